//! Compares Range, Put, DeleteRange and Compact with etcd, for every option and every invalid value
//! that does not crash etcd.

use etcd::proto::etcdserverpb::request_op::Request;
use etcd::proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, HashKvRequest, PutRequest, RangeRequest, RequestOp,
    TxnRequest,
};

use crate::compat::side_by_side;
use crate::support::session::{Session, put_request};

side_by_side!(range_options, play_range);
side_by_side!(put_options, play_put);
side_by_side!(delete_range_options, play_delete);
side_by_side!(compaction_and_hash, play_compaction);
side_by_side!(a_hash_outlives_the_compaction_at_its_revision, play_hashed_compaction);
side_by_side!(compaction_of_an_empty_store, play_empty_compaction);
side_by_side!(hash_of_keys_deleted_and_written_anew_at_once, play_rebirth);

fn range(key: &'static str, end: &'static str) -> RangeRequest {
    RangeRequest { key: key.into(), range_end: end.into(), ..RangeRequest::default() }
}

async fn record_range(session: &mut Session, request: RangeRequest) {
    let result = session.kv.range(request.clone()).await;
    session.keep(request, result);
}

/// Twelve keys of differing version, creation order and value, one deleted and one re-created.
async fn record_sample_keys(session: &mut Session) {
    for (key, value) in [
        ("b", "3"),
        ("a", "9"),
        ("d", "1"),
        ("c", "5"),
        ("ab", ""),
        ("e", "2"),
        ("a", "8"),
        ("b", "4"),
        ("b", "7"),
        ("f", "6"),
        ("zz", "0"),
        ("\u{7f}", "x"),
        ("c", "50"),
    ] {
        let request = put_request(key, value);
        let result = session.kv.put(request.clone()).await;
        session.keep(request, result);
    }
    for key in ["d", "e"] {
        let request = DeleteRangeRequest { key: key.into(), ..DeleteRangeRequest::default() };
        let result = session.kv.delete_range(request.clone()).await;
        session.keep(request, result);
    }
    let request = put_request("e", "back");
    let result = session.kv.put(request.clone()).await;
    session.keep(request, result);
}

async fn play_range(session: &mut Session) {
    record_range(session, range("a", "\0")).await;
    record_sample_keys(session).await;
    let intervals = [
        ("a", ""),
        ("missing", ""),
        ("a", "c"),
        ("a", "z"),
        ("c", "a"),
        ("b", "\0"),
        ("\0", "\0"),
        ("", ""),
        ("", "z"),
    ];
    for (key, end) in intervals {
        record_range(session, range(key, end)).await;
        for revision in [-1, 1, 2, 5, 9, 14, 15, 16, 17, 18, 99] {
            record_range(session, RangeRequest { revision, ..range(key, end) }).await;
        }
        for limit in [-1, 1, 3, 100] {
            record_range(session, RangeRequest { limit, ..range(key, end) }).await;
            record_range(session, RangeRequest { limit, keys_only: true, ..range(key, end) }).await;
            record_range(session, RangeRequest { limit, count_only: true, ..range(key, end) })
                .await;
            record_range(session, RangeRequest { limit, serializable: true, ..range(key, end) })
                .await;
        }
    }
    sorted_ranges(session).await;
    filtered_ranges(session).await;
}

/// The order of ties is unspecified, so the sorted values and versions here are distinct.
async fn sorted_ranges(session: &mut Session) {
    for sort_order in 0..=2 {
        for sort_target in [0, 2, 3, 4] {
            for (limit, revision) in [(0, 0), (1, 0), (3, 0), (3, 12), (0, 12), (50, 0)] {
                let request =
                    RangeRequest { sort_order, sort_target, limit, revision, ..range("a", "\0") };
                record_range(session, request.clone()).await;
                record_range(session, RangeRequest { keys_only: true, ..request }).await;
            }
        }
        // Version: one pair without ties.
        record_range(session, RangeRequest { sort_order, sort_target: 1, ..range("a", "c") }).await;
    }
}

async fn filtered_ranges(session: &mut Session) {
    for bound in [-1, 0, 1, 4, 8, 15, 40] {
        for limit in [0, 2] {
            let all = RangeRequest { limit, ..range("\0", "\0") };
            record_range(session, RangeRequest { min_mod_revision: bound, ..all.clone() }).await;
            record_range(session, RangeRequest { max_mod_revision: bound, ..all.clone() }).await;
            record_range(session, RangeRequest { min_create_revision: bound, ..all.clone() }).await;
            record_range(session, RangeRequest { max_create_revision: bound, ..all.clone() }).await;
            let both = RangeRequest { min_mod_revision: 3, max_mod_revision: bound, ..all };
            record_range(session, both.clone()).await;
            record_range(session, RangeRequest { count_only: true, ..both }).await;
        }
    }
}

async fn play_put(session: &mut Session) {
    let mut requests = vec![
        put_request("", "x"),
        put_request("k", ""),
        put_request("k", "1"),
        PutRequest { prev_kv: true, ..put_request("k", "2") },
        PutRequest { prev_kv: true, ..put_request("fresh", "2") },
        PutRequest { ignore_value: true, ..put_request("k", "") },
        PutRequest { ignore_value: true, ..put_request("k", "no") },
        PutRequest { ignore_value: true, ..put_request("none", "") },
        PutRequest { ignore_lease: true, ..put_request("k", "3") },
        PutRequest { ignore_lease: true, ..put_request("none", "3") },
        PutRequest { ignore_lease: true, lease: 5, ..put_request("k", "3") },
        PutRequest {
            ignore_lease: true,
            ignore_value: true,
            prev_kv: true,
            ..put_request("k", "")
        },
        PutRequest { ignore_lease: true, ignore_value: true, lease: 5, ..put_request("k", "v") },
        PutRequest { ignore_value: true, lease: 5, ..put_request("k", "v") },
        PutRequest { lease: 404, ..put_request("k", "3") },
        PutRequest { lease: -404, ..put_request("k", "3") },
        PutRequest { lease: 404, ignore_value: true, ..put_request("none", "") },
        put_request("k", "3"),
    ];
    requests.push(put_request("big", &"x".repeat(1 << 20)));
    for request in requests {
        let result = session.kv.put(request.clone()).await;
        let shortened =
            PutRequest { value: request.value.slice(..request.value.len().min(8)), ..request };
        session.keep(shortened, result);
    }
    for size in [1_572_800, 1_572_900, 2_000_000, 2_097_000, 2_200_000] {
        let result = session.kv.put(put_request("huge", &"x".repeat(size))).await;
        session.keep(format!("put of {size} bytes"), result);
    }
    record_range(session, RangeRequest { keys_only: true, ..range("\0", "\0") }).await;
}

async fn play_delete(session: &mut Session) {
    record_sample_keys(session).await;
    for (key, end, prev_kv) in [
        ("", "", false),
        ("a", "", true),
        ("a", "", true),
        ("missing", "", true),
        ("c", "a", true),
        ("b", "d", true),
        ("e", "\0", false),
        ("\0", "\0", true),
        ("\0", "\0", true),
    ] {
        let request = DeleteRangeRequest { key: key.into(), range_end: end.into(), prev_kv };
        let result = session.kv.delete_range(request.clone()).await;
        session.keep(request, result);
    }
    record_range(session, range("\0", "\0")).await;
    record_range(session, RangeRequest { revision: 15, ..range("\0", "\0") }).await;
}

async fn hash(session: &mut Session, revision: i64) {
    let request = HashKvRequest { revision };
    let result = session.maintenance.hash_kv(request).await;
    session.keep(request, result);
}

/// A separate test, because real etcd caches the hash of such a compaction under revision 0 and
/// then returns it for every request for the current hash.
async fn play_empty_compaction(session: &mut Session) {
    for revision in [0, -1, 0, 2, 1] {
        let request = CompactionRequest { revision, physical: false };
        let result = session.kv.compact(request).await;
        session.keep(request, result);
    }
}

async fn play_compaction(session: &mut Session) {
    record_sample_keys(session).await;
    for revision in [0, 1, 5, 17, 18, -1, i64::MIN] {
        hash(session, revision).await;
    }
    for revision in [5, 5, 3, 0, -7, 99, 14, 15, 17] {
        let request = CompactionRequest { revision, physical: true };
        let result = session.kv.compact(request).await;
        session.keep(request, result);
        for at in [0, 1, 4, 5, 6, 13, 14, 15, 16, 17, 18] {
            record_range(session, RangeRequest { revision: at, ..range("\0", "\0") }).await;
            record_range(
                session,
                RangeRequest { revision: at, count_only: true, ..range("a", "c") },
            )
            .await;
        }
        for at in [0, -1, -17] {
            hash(session, at).await;
        }
    }
    record_sample_keys(session).await;
    hash(session, 0).await;
}

async fn play_hashed_compaction(session: &mut Session) {
    for value in ["1", "2", "3"] {
        let result = session.kv.put(put_request("a", value)).await;
        session.keep("put", result);
    }
    let request = DeleteRangeRequest { key: "a".into(), ..DeleteRangeRequest::default() };
    let result = session.kv.delete_range(request).await;
    session.keep("deletion", result);
    hash(session, 5).await;
    let result = session.kv.compact(CompactionRequest { revision: 5, physical: true }).await;
    session.keep("compaction", result);
    hash(session, 5).await;
    hash(session, 0).await;
}

/// One transaction deletes everything and writes one key anew; a later write changes what is kept.
async fn play_rebirth(session: &mut Session) {
    let result = session.kv.put(put_request("c", "1")).await;
    session.keep("put", result);
    let everything = DeleteRangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..DeleteRangeRequest::default()
    };
    let ops = [
        Request::RequestPut(put_request("b", "1")),
        Request::RequestDeleteRange(everything),
        Request::RequestPut(put_request("c", "2")),
    ];
    let success = ops.into_iter().map(|op| RequestOp { request: Some(op) }).collect();
    let result = session.kv.txn(TxnRequest { success, ..TxnRequest::default() }).await;
    session.keep("txn", result);
    let result = session.kv.compact(CompactionRequest { revision: 2, physical: true }).await;
    session.keep("compaction", result);
    for revision in [0, 3] {
        hash(session, revision).await;
    }
    let result = session.kv.put(put_request("d", "1")).await;
    session.keep("put", result);
    for revision in [0, 3, 4] {
        hash(session, revision).await;
    }
}
