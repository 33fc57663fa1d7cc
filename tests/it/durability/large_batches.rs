//! Batches whose records reach the state database ahead of the rest: large values, which skip its
//! journal, and the tombstones of a large deletion.

use std::os::unix::fs::DirBuilderExt;

use etcd::proto::etcdserverpb::request_op::Request;
use etcd::proto::etcdserverpb::{
    DeleteRangeRequest, HashKvRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest,
};
use fastrand::Rng;

use super::faults::count;
use super::power::Disk;
use super::subject::{Start, Subject};
use crate::support::session::{Session, put_request};
use crate::support::wait::{comes_true, within};

/// At this scale, 32 KiB of records skip the journal.
const SCALE: (&str, &str) = ("STORAGE_SCALE", "256");
/// A batch of so many keys, each with a value of [`VALUE_BYTES`], skips the journal.
const KEYS: usize = 4;
const VALUE_BYTES: usize = 12_000;
/// A deletion of this many keys is written in chunks.
const LARGE_DELETION: usize = 130 * 128;

fn transaction(first: usize, keys: usize, value_bytes: usize) -> TxnRequest {
    let op = |number: usize| {
        let put = put_request(&format!("key/{number:08}"), &format!("{number:0value_bytes$}"));
        RequestOp { request: Some(Request::RequestPut(put)) }
    };
    TxnRequest { success: (first..first + keys).map(op).collect(), ..TxnRequest::default() }
}

async fn read_all(session: &mut Session) -> RangeResponse {
    let all = RangeRequest { key: "key/".into(), range_end: "key0".into(), ..Default::default() };
    within("a range", session.kv.range(all)).await.unwrap().into_inner()
}

/// Writes large values until the member dies at the given visit of the fail point before, inside
/// or after their table, and cuts the power. Returns the number of acknowledged keys.
async fn cut_power_at(subject: &Subject, visit: u64, batch: usize) -> usize {
    std::fs::DirBuilder::new().mode(0o700).create(subject.data()).unwrap();
    let mut disk = Disk::settled(&subject.data());
    let trace = subject.home().join("trace");
    let point = format!("apply-uncommitted:{visit}");
    let environment =
        [SCALE, ("SHIM_TRACE", trace.to_str().unwrap()), ("FAIL_POINT", point.as_str())];
    let mut keys = 0;
    if let Start::Serving(mut process, url) = subject.start_on_shim(&environment) {
        if let Some(mut session) = Session::try_connect(&url).await {
            while within("puts", session.kv.txn(transaction(keys, batch, VALUE_BYTES)))
                .await
                .is_ok()
            {
                keys += batch;
            }
        }
        process.wait_end();
    }
    disk.replay(&trace);
    disk.cut_power(&mut Rng::with_seed(visit));
    keys
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_values_survive_a_power_cut_between_their_table_and_their_batch() {
    survive_power_cuts(KEYS).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn values_that_were_gathered_from_many_batches_survive_such_a_power_cut() {
    survive_power_cuts(1).await;
}

async fn survive_power_cuts(batch: usize) {
    let mut undone = 0;
    // How many commits a start makes varies, so go on until two cuts have come in between.
    for visit in 6..40 {
        let subject = Subject::new(&[]);
        let acknowledged = cut_power_at(&subject, visit, batch).await;
        let (process, url) = subject.start(&[SCALE]).serving("a start after the power cut");
        let RangeResponse { header, kvs, .. } = read_all(&mut Session::connect(&url).await).await;
        assert!(kvs.len() >= acknowledged, "{} of {acknowledged} keys", kvs.len());
        assert_eq!(kvs.len(), batch * usize::try_from(header.unwrap().revision - 1).unwrap());
        for (number, kv) in kvs.iter().enumerate() {
            assert!(kv.value == format!("{number:0VALUE_BYTES$}").as_bytes(), "value {number}");
        }
        undone += usize::from(process.has_logged("rolling back a large"));
        if undone == 2 {
            return;
        }
    }
    panic!("no power cut came between a table and its batch");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_deletion_waits_for_space_and_survives_a_crash_meanwhile() {
    for (rule, crashes) in [("write /tables/ 28", true), ("write .jnl 28", false)] {
        let subject = Subject::new(&[]);
        let (mut process, mut url) = subject.start_on_shim(&[SCALE]).serving(rule);
        let mut session = Session::connect(&url).await;
        for first in (0..LARGE_DELETION).step_by(128) {
            within("puts", session.kv.txn(transaction(first, 128, 1))).await.unwrap();
        }
        // A stop flushes the memtables, so that the deletion is the first to miss the space.
        drop(session);
        process.signal("TERM");
        process.wait_end();
        (process, url) = subject.start_on_shim(&[SCALE]).serving(rule);
        let mut session = Session::connect(&url).await;
        subject.set_rules(rule);
        let all =
            DeleteRangeRequest { key: "key/".into(), range_end: "key0".into(), prev_kv: false };
        let is_accepted = within("a deletion", session.kv.delete_range(all)).await.is_ok();
        comes_true(rule, async || process.has_logged("is waiting for space").then_some(())).await;
        if crashes {
            process.kill();
        }
        subject.clear_rules();
        if crashes {
            (process, url) = subject.start(&[SCALE]).serving(rule);
        }
        let mut session = Session::connect(&url).await;
        comes_true("space", async || session.kv.put(put_request("other", "")).await.ok()).await;
        let left = count(&mut session).await;
        assert!(left == 0 || left == LARGE_DELETION && !is_accepted, "{rule}: {left} keys");
        let hash = session.maintenance.hash_kv(HashKvRequest::default());
        let before = within("a hash", hash).await.unwrap().into_inner();
        process.kill();
        let (_process, url) = subject.start(&[SCALE]).serving(rule);
        let mut session = Session::connect(&url).await;
        assert_eq!(count(&mut session).await, left, "{rule}");
        let hash = session.maintenance.hash_kv(HashKvRequest::default());
        assert_eq!(within("a hash", hash).await.unwrap().into_inner().hash, before.hash, "{rule}");
    }
}
