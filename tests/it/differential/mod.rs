//! Random sequences of operations, played on real etcd and on ours side by side: the answers, the
//! event streams and the hash over the history must be equal. `docs/testing.md` tells how to run it
//! for hours and how to replay what it finds.

mod answers;
mod campaign;
mod compare;
mod excluded;
mod generate;
mod leases;
mod player;
mod requests;
mod revisions;
mod selfcheck;
mod shrink;
mod step;
mod stream;
mod watcher;
mod watching;

use std::path::Path;

use compare::Verdict;
use revisions::Revisions;
use step::{Action, Sequence};

use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::session::Session;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs real etcd"]
async fn random_sequences_read_the_same() {
    let folder = reference::folder();
    let kinds = (Kind::Reference(folder), Kind::Ours);
    match std::env::var_os("ETCD_DIFFERENTIAL_REPLAY") {
        Some(path) => replay(&kinds, Path::new(&path)).await,
        None => campaign::run(&kinds).await,
    }
}

/// A server of ours with the history that a seed makes.
pub(crate) async fn server_with_history(seed: u64, operations: usize) -> Server {
    let (server, played) =
        player::play_on(&Kind::Ours, &generate::sequence(seed, operations)).await;
    assert!(played.halt.is_none() && played.faults.is_empty(), "{played:?}");
    server
}

/// Writes on any server what a seed makes; what is refused is left out.
pub(crate) async fn go_on(server: &Server, seed: u64, operations: usize) {
    let mut session = Session::connect(&server.url()).await;
    let mut revisions = Revisions { newest: 1, compacted: -1 };
    for step in generate::sequence(seed, operations).steps {
        let header = match step.action {
            Some(Action::Put(put)) => session.kv.put(put).await.map(|it| it.into_inner().header),
            Some(Action::Delete(delete)) => {
                session.kv.delete_range(delete).await.map(|it| it.into_inner().header)
            }
            Some(Action::Txn(mut txn)) => {
                revisions.txn(&mut txn);
                session.kv.txn(txn).await.map(|it| it.into_inner().header)
            }
            Some(Action::Compact(mut request)) => {
                request.revision = revisions.resolve(request.revision);
                // Real etcd takes a first one at zero, and forgets what it hashes.
                if request.revision < 1 {
                    continue;
                }
                let answer = session.kv.compact(request).await;
                if answer.is_ok() {
                    revisions.compacted = request.revision;
                }
                answer.map(|it| it.into_inner().header)
            }
            Some(Action::Grant(grant)) => {
                session.lease.lease_grant(grant).await.map(|it| it.into_inner().header)
            }
            Some(Action::Revoke(revoke)) => {
                session.lease.lease_revoke(revoke).await.map(|it| it.into_inner().header)
            }
            _ => continue,
        };
        if let Ok(Some(header)) = header {
            revisions.newest = header.revision;
        }
    }
}

/// Plays a sequence that was saved.
async fn replay((reference, subject): &(Kind, Kind), path: &Path) {
    let text = std::fs::read_to_string(path)
        .unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()));
    let sequence = Sequence::from_text(&text)
        .unwrap_or_else(|error| panic!("{} is no saved sequence: {error}", path.display()));
    match compare::side_by_side(reference, subject, &sequence).await {
        Verdict::Same(counts) => eprintln!("no difference: {counts:?}"),
        Verdict::Void(why) => panic!("nothing can be said, the machine is too slow: {why}"),
        Verdict::Parted(parting) => panic!("{}", parting.describe(&sequence)),
    }
}
