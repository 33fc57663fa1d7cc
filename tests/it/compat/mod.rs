//! Runs the same requests against real etcd and ours, and compares the responses.

mod clients;
mod concurrency;
mod ctl;
pub(crate) mod differences;
mod gateway;
mod http;
mod json_clients;
mod kv;
mod lease;
mod maintenance;
mod metrics;

mod snapshots;
mod txn;
mod utl;
mod versions;
mod watch;
mod websocket;

use std::time::{Duration, Instant};

pub(crate) use crate::support::server::{Kind, Server};
pub(crate) use crate::support::session::Session;

/// Plays `scenario` on a fresh real server and on a fresh one of ours and compares the records.
macro_rules! side_by_side {
    ($name:ident, $scenario:path) => {
        $crate::compat::side_by_side!($name, $scenario, $crate::support::reference::folder);
    };
    ($name:ident, $scenario:path, $folder:path) => {
        #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
        #[ignore = "needs real etcd"]
        async fn $name() {
            let folder = $folder();
            let reference = $crate::compat::Kind::Reference(folder.clone());
            let expected = $crate::compat::record(&reference, $scenario).await;
            let got = $crate::compat::record(&$crate::compat::Kind::Ours, $scenario).await;
            $crate::compat::differences::assert_same_as(&folder, &expected, &got);
        }
    };
}
pub(crate) use side_by_side;

/// The line with which a scenario voids its record.
const TOO_SLOW: &str = "the machine was too slow for this scenario";
/// Runs of a scenario before the machine counts as too slow for it.
const ATTEMPTS: usize = 10;

/// Voids the record if more than `limit` has passed, as when a short lease may have expired.
fn void_after(session: &mut Session, begun: Instant, limit: Duration) {
    if begun.elapsed() > limit {
        session.note(TOO_SLOW);
    }
}

/// Plays a scenario on fresh servers until its record is not void.
pub(crate) async fn record(kind: &Kind, scenario: impl AsyncFn(&mut Session)) -> Vec<String> {
    let mut timeouts = 0;
    for _ in 0..ATTEMPTS {
        let server = Server::start(kind);
        let mut session = Session::connect(&server.url()).await;
        scenario(&mut session).await;
        let record = session.into_record();
        // Three timeouts are not caused by load.
        if *kind != Kind::Ours && timeouts < 2 && has_timeout(&record) {
            timeouts += 1;
        } else if !record.iter().any(|line| line == TOO_SLOW) {
            return record;
        }
    }
    panic!("{TOO_SLOW}, {ATTEMPTS} times");
}

/// Whether a request timed out. Such a record of the reference is useless, so the scenario is
/// repeated.
fn has_timeout(record: &[String]) -> bool {
    let silent = record.iter().find(|line| line.contains("Timeout expired"));
    silent.inspect(|request| eprintln!("the reference timed out on: {request}")).is_some()
}

/// Fails with the first lines in which the records differ.
pub(crate) fn assert_same(expected: &[String], got: &[String]) {
    let differences: Vec<String> = expected
        .iter()
        .zip(got)
        .filter(|(expected, got)| expected != got)
        .take(8)
        .map(|(expected, got)| format!("\n etcd: {expected}\n ours: {got}"))
        .collect();
    assert!(differences.is_empty(), "responses differ from etcd's:{}", differences.concat());
    assert_eq!(expected.len(), got.len(), "one of the records is longer");
}
