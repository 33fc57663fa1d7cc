//! Real etcd changes the files that it restores from ours. Only a deletion makes bbolt rebalance a
//! tree, which demands more of its shape than reading does.

use etcd::proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest};
use tokio::task::block_in_place;

use super::{facts, restored, run_etcdctl};
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::session::{Session, put_request};

/// Compacts away the old records, and then all others.
pub(super) async fn write_delete_and_compact(server: &Server) {
    let mut kv = Session::connect(&server.url()).await.kv;
    let revision =
        kv.put(put_request("a", "new")).await.unwrap().into_inner().header.unwrap().revision;
    kv.compact(CompactionRequest { revision, physical: true }).await.unwrap();
    let all = DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), prev_kv: false };
    kv.delete_range(all).await.unwrap();
    kv.put(put_request("only", "this")).await.unwrap();
    kv.compact(CompactionRequest { revision: revision + 2, physical: true }).await.unwrap();
    assert_eq!(run_etcdctl(server, "get --from-key !"), "only\nthis\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn real_etcd_deletes_from_a_leaf_that_follows_a_full_branch() {
    let server = Server::start(&Kind::Ours);
    let mut session = Session::connect(&server.url()).await;
    // Each of these records fills a leaf, and 123 leaves fill a branch.
    for number in 0..123 {
        session.kv.put(put_request(&format!("k{number:03}"), &"v".repeat(4010))).await.unwrap();
    }
    // Two of these roles do the same.
    for letter in ["a", "b"] {
        run_etcdctl(&server, &format!("role add {}", letter.repeat(2024)));
    }
    for words in ["put a 1", "put a 2", "role add y", "role add z", "snapshot save s.db"] {
        run_etcdctl(&server, words);
    }
    let change = async |server: &Server| {
        for words in ["role delete z", "compaction 126 --physical", "del k122", "put b 1"] {
            run_etcdctl(server, words);
        }
        facts(server).await
    };
    let expected = change(&server).await;
    for kind in [reference::folder(), reference::patched()].map(Kind::Reference) {
        let real = block_in_place(|| restored(&kind, &server.home().join("s.db")));
        assert_eq!(change(&real).await, expected, "{kind:?}");
        write_delete_and_compact(&real).await;
    }
}

#[test]
fn a_name_that_is_too_long_for_a_bbolt_key_is_refused() {
    let server = Server::start(&Kind::Ours);
    let longest = "n".repeat(32_768);
    for add in ["role add", "user add --no-password"] {
        run_etcdctl(&server, &format!("{add} {longest}"));
        let refused = server.etcdctl(&format!("{add} {longest}n")).output().unwrap();
        assert!(String::from_utf8_lossy(&refused.stderr).contains("at most 32768"), "{add}");
    }
}
