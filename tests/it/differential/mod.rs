//! Random sequences of operations, run on real etcd and on ours side by side: responses, event
//! streams and the hash over the history must be equal.
//! `docs/internals/testing.md` shows a long run.
//!
//! A sequence that differs is shrunk and saved in `target/tmp/differential`, and
//! `ETCD_DIFFERENTIAL_REPLAY` names such a file to run again. `campaign.rs` has the other
//! variables.

mod campaign;
mod compare;
mod excluded;
mod generate;
mod leases;
mod normalize;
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

use campaign::Kinds;
use compare::Verdict;
use etcd::proto::etcdserverpb::CompactionRequest;
use revisions::Revisions;
use step::{Action, Sequence};
use tokio::task::block_in_place;

use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::session::Session;
use crate::support::wait::eventually;

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[ignore = "needs real etcd"]
async fn random_sequences_read_the_same() {
    let dir = reference::folder();
    let kinds = Kinds { reference: Kind::Reference(dir), subject: Kind::Ours };
    match std::env::var_os("ETCD_DIFFERENTIAL_REPLAY") {
        Some(path) => replay(&kinds, Path::new(&path)).await,
        None => campaign::run(&kinds).await,
    }
}

/// Starts our server and runs the sequence of `seed` on it.
pub(crate) async fn server_with_history(seed: u64, operations: usize) -> Server {
    let (server, played) =
        player::play_on(&Kind::Ours, &generate::sequence(seed, operations)).await;
    assert!(played.halt.is_none() && played.violations.is_empty(), "{played:?}");
    server
}

/// Sends the writes of a seed's sequence to a running server, ignoring errors. Its compactions
/// overtake no watcher, and have ended when it returns.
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
                // Skip a compaction at zero, which breaks `HashKV` in real etcd.
                if request.revision < 1 {
                    continue;
                }
                block_in_place(|| wait_for_watchers(server));
                let response = session.kv.compact(request).await;
                if response.is_ok() {
                    revisions.compacted = request.revision;
                }
                response.map(|it| it.into_inner().header)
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
    if revisions.compacted > 0 {
        // etcd rejects a repeated physical compaction only after the earlier ones have ended.
        let request = CompactionRequest { revision: revisions.compacted, physical: true };
        let _rejected = session.kv.compact(request).await;
    }
}

/// Waits until no watcher of a server lags, since a compaction would cancel it.
pub(crate) fn wait_for_watchers(server: &Server) {
    eventually("the watchers to catch up", || {
        (server.metric("etcd_debugging_mvcc_slow_watcher_total") == 0.0).then_some(())
    });
}

/// Replays a saved sequence on both servers.
async fn replay(Kinds { reference, subject }: &Kinds, path: &Path) {
    let text = std::fs::read_to_string(path)
        .unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()));
    let sequence = Sequence::from_text(&text)
        .unwrap_or_else(|error| panic!("{} is no saved sequence: {error}", path.display()));
    match compare::side_by_side(reference, subject, &sequence).await {
        Verdict::Same(counts) => eprintln!("no difference: {counts:?}"),
        Verdict::Void(why) => panic!("nothing can be said, the machine is too slow: {why}"),
        Verdict::Differs(difference) => panic!("{}", difference.describe(&sequence)),
    }
}
