//! Other people's TLS libraries judge every chain that we can serve, with each `ca.crt` that a client
//! may have kept.

mod clients;
mod history;

use etcd::certs::{ChainLimit, KeyType};

use clients::{Client, Connection, Depth};
use history::Event::{self, EndCrossSigning, Finish, Recover, Switch, SwitchBack, Trust};
use history::{History, INTERMEDIATE_PATH_LENGTH, Keys, Origin, Recovery, TrustedFile};

const ROTATE: &[Event] = &[Trust, Switch, Finish];
/// Java follows five CAs, and the shortest path has one for each rotation.
const MAX_ROTATIONS_FOR_JAVA: usize = 5;
/// Each batch starts a JVM, and each idle server takes some CPU time too.
const SERVERS_AT_A_TIME: usize = 16;

/// How the CAs began, and what has happened to them since.
#[derive(Debug)]
struct Case {
    origin: Origin,
    events: Vec<Event>,
}

fn case(origin: Origin, events: &[&[Event]]) -> Case {
    Case { origin, events: events.concat() }
}

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Connects,
    /// The operator has accepted this loss.
    IsRefused,
    /// A plan and the manual must name the limit.
    MayFail(ChainLimit),
}

fn expected(origin: Origin, history: &History, file: &TrustedFile, client: Client) -> Outcome {
    let rotations = history.signing_root.saturating_sub(file.newest_root);
    let has_oldest_root = file.newest_root == history.oldest_root && file.has_root;
    let has_intermediate =
        matches!(origin, Origin::BelowIntermediate | Origin::BelowUnsentIntermediate);
    // The path has the client CA, and one root for the takeover and for each rotation.
    let exceeds_path_length = has_intermediate
        && file.newest_root == 0
        && rotations + 1 > usize::from(INTERMEDIATE_PATH_LENGTH);
    match client {
        _ if rotations == 0 => Outcome::Connects,
        _ if file.newest_root < history.oldest_root => Outcome::IsRefused,
        Client::Go => Outcome::Connects,
        Client::Java if rotations <= MAX_ROTATIONS_FOR_JAVA => Outcome::Connects,
        Client::Java => Outcome::MayFail(ChainLimit::EarlierRoots),
        _ if origin == Origin::RootWithPathLength => Outcome::MayFail(ChainLimit::PathLength),
        _ if exceeds_path_length => Outcome::MayFail(ChainLimit::EarlierRoots),
        Client::Nginx { depth: Depth::Default, .. } => Outcome::MayFail(ChainLimit::Depth),
        Client::GnuTls if rotations > 1 && !has_oldest_root => {
            Outcome::MayFail(ChainLimit::EarlierRoots)
        }
        Client::GnuTls | Client::Nss | Client::OpenSsl | Client::Nginx { .. } => Outcome::Connects,
    }
}

fn is_named(limit: ChainLimit, history: &History) -> bool {
    let words = match limit {
        ChainLimit::Depth => format!("`grpc_ssl_verify_depth` to {}", ChainLimit::SAFE_DEPTH),
        ChainLimit::EarlierRoots => "| GnuTLS".to_owned(),
        ChainLimit::PathLength => "path length constraint".to_owned(),
    };
    let manual = include_str!("../../../../docs/reference/certificates.md");
    manual.contains(&words) && history.planned_limits.contains(&limit)
}

fn judge(key_type: &str, cases: &[Case]) {
    let keys = Keys::generate(KeyType::parse(key_type).unwrap());
    let wrong = cases.chunks(SERVERS_AT_A_TIME).flat_map(|cases| wrong_cells(cases, &keys));
    let wrong = Vec::from_iter(wrong);
    assert!(wrong.is_empty(), "with {key_type} keys:\n{}", wrong.join("\n"));
}

/// Serves the chain of each case, and connects with each client and each `ca.crt`.
fn wrong_cells(cases: &[Case], keys: &Keys) -> Vec<String> {
    let histories = Vec::from_iter(cases.iter().map(|case| History::of(case, keys)));
    let servers = Vec::from_iter(histories.iter().map(History::serve));
    let mut wrong = Vec::new();
    for client in Client::ALL {
        let mut cells = Vec::new();
        let mut connections = Vec::new();
        for ((case, history), server) in cases.iter().zip(&histories).zip(&servers) {
            // nginx has never verified anything with an intermediate CA alone.
            let is_usable = |file: &&TrustedFile| file.has_root || !client.is_nginx();
            for file in history.trusted_files.iter().filter(is_usable) {
                cells.push((case, history, file));
                connections.push(Connection {
                    address: server.address().to_owned(),
                    trusted: file.path.clone(),
                    identity: history.client(client == Client::Nss),
                });
            }
        }
        let results = client.connect(&connections);
        assert_eq!(results.len(), cells.len(), "{client:?}: {results:?}");
        for ((case, history, file), result) in cells.into_iter().zip(results) {
            let outcome = expected(case.origin, history, file, client);
            let is_right = match outcome {
                Outcome::Connects => result.is_ok(),
                Outcome::IsRefused => result.is_err(),
                Outcome::MayFail(limit) => is_named(limit, history),
            };
            if !is_right {
                let name = file.path.file_name().unwrap().display();
                wrong.push(format!("{client:?}, {name}, {case:?}: {outcome:?}, but {result:?}"));
            }
        }
    }
    wrong
}

fn all_cases() -> Vec<Case> {
    let recover = Recover(Recovery::FromBackup);
    let mut cases = Vec::new();
    for origin in Origin::ALL {
        for phases in 0..=ROTATE.len() {
            cases.push(case(origin, &[&ROTATE[..phases]]));
        }
        cases.push(case(origin, &[&[Trust, Switch, SwitchBack, Finish]]));
        cases.push(case(origin, &[ROTATE, &[EndCrossSigning]]));
        cases.push(case(origin, &[&[recover]]));
        cases.push(case(origin, &[&[Recover(Recovery::OnMember)]]));
    }
    for origin in [Origin::New, Origin::BelowRoot, Origin::BelowIntermediate] {
        for phases in 1..=ROTATE.len() {
            cases.push(case(origin, &[ROTATE, &ROTATE[..phases]]));
        }
        cases.push(case(origin, &[ROTATE, &[recover]]));
        cases.push(case(origin, &[&[EndCrossSigning]]));
    }
    let events: [&[&[Event]]; 8] = [
        &[&[Trust, Switch, recover]],
        &[&[recover], ROTATE],
        &[ROTATE, ROTATE, &[recover, recover]],
        &[ROTATE, ROTATE, &[Recover(Recovery::OnMember)]],
        &[ROTATE, ROTATE, &[EndCrossSigning, recover]],
        &[ROTATE, &[EndCrossSigning], ROTATE, ROTATE],
        &[ROTATE; 5],
        &[ROTATE; 6],
    ];
    cases.extend(events.map(|events| case(Origin::New, events)));
    cases
}

#[test]
#[ignore = "needs nginx, and the clients in Go and Java"]
fn a_sample_of_chains_connects_as_promised() {
    let cases = [
        case(Origin::New, &[ROTATE, &[EndCrossSigning], ROTATE, ROTATE]),
        case(Origin::BelowIntermediate, &[&[Recover(Recovery::FromBackup)]]),
    ];
    judge("ecdsa", &cases);
}

#[test]
#[ignore = "needs nginx, and the clients in Go and Java"]
fn every_chain_connects_as_promised_with_ecdsa_keys() {
    judge("ecdsa", &all_cases());
}

#[test]
#[ignore = "needs nginx, and the clients in Go and Java"]
fn every_chain_connects_as_promised_with_rsa_keys() {
    judge("rsa", &all_cases());
}
