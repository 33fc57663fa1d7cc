//! A deletion of so many keys that its tombstones are written after the response.

use etcd::client::Client;
use etcd::proto::etcdserverpb::{DeleteRangeRequest, RangeRequest, TxnRequest};
use futures::future::join_all;

use crate::support::cluster::requests::{end, prefix, put_op, range};
use crate::support::cluster::retrying::RetryingClient;
use crate::support::cluster::{Cluster, Plan};
use crate::support::wait::LIMIT;

/// Their product is above the 16,384 keys from which a deletion is large.
const TRANSACTIONS: i64 = 1 + 4 * IN_FLIGHT;
const PUTS: i64 = 128;
const IN_FLIGHT: i64 = 32;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_deletion_is_one_revision_and_survives_a_crash_of_all_members() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let client = cluster.retrying_client(0).with_timeout(LIMIT);
    let load = async |mut client: RetryingClient, number: i64| {
        let success = (0..PUTS).map(|key| put_op(&format!("k/{number}/{key}"), "")).collect();
        let txn = &TxnRequest { success, ..TxnRequest::default() };
        let send = |client: Client| async move { client.kv().txn(txn.clone()).await };
        client.call(send).await.unwrap();
        client
    };
    // The first call logs in for all.
    let mut client = load(client, 0).await;
    for first in (1..TRANSACTIONS).step_by(IN_FLIGHT as usize) {
        join_all((first..first + IN_FLIGHT).map(|number| load(client.clone(), number))).await;
    }
    let all = &DeleteRangeRequest { key: "k/".into(), range_end: end("k/"), prev_kv: false };
    let delete = |client: Client| async move { client.kv().delete_range(all.clone()).await };
    let deleted = client.call(delete).await.unwrap().header.unwrap().revision;
    (0..3).for_each(|member| cluster.kill(member));
    (0..3).for_each(|member| cluster.launch(member));
    for member in 0..3 {
        cluster.wait_ready(member).await;
    }
    assert_eq!(cluster.same_everywhere().await.revision, deleted);
    for (revision, keys) in [(deleted - 1, TRANSACTIONS * PUTS), (deleted, 0)] {
        let request = RangeRequest { revision, count_only: true, ..prefix("k/") };
        assert_eq!(range(&cluster.client(0), request).await.count, keys);
    }
}
