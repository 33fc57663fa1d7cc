//! `--compact-near-quota`: history alone never stops writes, and `NOSPACE` ends when there is room.

use etcd::client::{Client, Options};
use etcd::proto::etcdserverpb::alarm_request::AlarmAction;
use etcd::proto::etcdserverpb::{AlarmRequest, AlarmType, RangeRequest, WatchCreateRequest};
use futures::future::join_all;
use serde_json::Value;
use tonic::Status;

use crate::support::cluster::requests::{delete, get, local, one, put, rpc, try_put};
use crate::support::cluster::retrying::is_transient;
use crate::support::cluster::{Cluster, Plan};
use crate::support::session::{self, WatchSession, opening};
use crate::support::wait::{comes_true, eventually};

const QUOTA: &str = "--quota-backend-bytes=8000000";
const SETTING: &str = "--compact-near-quota";
const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";
const COMPACTED: &str = "compacted the oldest history to stay within the space quota";
const COMPACTIONS: &str = "etcd_rs_quota_compactions_total";

async fn put_large(client: &Client, key: &str) -> Result<i64, Status> {
    try_put(client, session::put_request(key, &"v".repeat(200_000))).await
}

/// Repeats a write that an election on a busy machine has ended, but none that was refused.
async fn overwrite(client: &Client) {
    comes_true("a write", async || match put_large(client, "key").await {
        Err(status) if is_transient(&status) && !status.message().contains("too many") => None,
        written => Some(written.unwrap()),
    })
    .await;
}

/// Writes the keys that `key` names until a write is refused, and returns how many succeeded.
async fn write_until_refused(client: &Client, key: impl Fn(usize) -> String) -> usize {
    for written in 0..50 {
        if let Err(status) = put_large(client, &key(written)).await {
            assert_eq!(status.message(), NO_SPACE);
            return written;
        }
    }
    panic!("10 MB fit in the quota");
}

async fn alarm(client: &Client, action: AlarmAction, kind: AlarmType) -> Vec<AlarmType> {
    let request = AlarmRequest { action: action.into(), member_id: 7, alarm: kind.into() };
    let response = rpc(client.maintenance().alarm(request)).await.unwrap();
    response.alarms.iter().map(|raised| raised.alarm()).collect()
}

async fn alarms(client: &Client) -> Vec<AlarmType> {
    alarm(client, AlarmAction::Get, AlarmType::None).await
}

fn logged(cluster: &Cluster, member: usize, words: &str) -> Vec<Value> {
    let lines = cluster.members[member].output().into_iter().filter(|line| line.contains(words));
    lines.map(|line| serde_json::from_str(&line).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_stops_no_write_and_live_data_does_until_it_is_deleted() {
    let cluster = Cluster::start(Plan::of(1).flags(&[QUOTA, SETTING])).await;
    let client = cluster.client(0);
    let mut revision = 0;
    for _ in 0..100 {
        revision = put_large(&client, "key").await.unwrap();
    }
    let recent = local(&client, RangeRequest { revision: revision - 15, ..one("key") }).await;
    assert_eq!(recent.kvs.len(), 1);
    assert!(cluster.metric(0, COMPACTIONS).unwrap() >= 1.0);
    eventually("a log line", || logged(&cluster, 0, COMPACTED).pop());

    assert_eq!(write_until_refused(&client, |number| format!("live/{number}")).await, 38);
    comes_true("the alarm", async || {
        assert_eq!(put_large(&client, "more").await.unwrap_err().message(), NO_SPACE);
        (alarms(&client).await == [AlarmType::Nospace]).then_some(())
    })
    .await;
    let small = try_put(&client, session::put_request("small", "1")).await;
    assert_eq!(small.unwrap_err().message(), NO_SPACE);

    for number in 0..10 {
        assert!(delete(&client, &format!("live/{number}")).await);
    }
    comes_true("the end of the alarm", async || alarms(&client).await.is_empty().then_some(()))
        .await;
    put_large(&client, "more").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_setting_for_new_clusters_spares_an_older_one_and_its_later_members() {
    let is_on = |cluster: &Cluster, member| cluster.metric(member, COMPACTIONS).is_some();
    for is_new in [true, false] {
        let flags = ["--compact-near-quota-if-new", "--strict-reconfig-check=false"];
        let mut cluster = Cluster::start(Plan::of(1).flags(&flags)).await;
        assert!(is_on(&cluster, 0));
        cluster.stop(0);
        cluster.launch_with(0, &["--compact-near-quota=false"]);
        cluster.wait_ready(0).await;
        assert!(!is_on(&cluster, 0));
        cluster.stop(0);
        if !is_new {
            std::fs::remove_file(cluster.members[0].data().join("member/history")).unwrap();
        }
        cluster.restart(0).await;
        cluster.grow(0).await;
        assert_eq!([0, 1].map(|member| is_on(&cluster, member)), [is_new; 2]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_setting_frees_a_store_that_history_has_filled_and_never_ends_corrupt() {
    let mut cluster = Cluster::start(Plan::of(1).flags(&[QUOTA])).await;
    let client = cluster.client(0);
    assert_eq!(write_until_refused(&client, |_| "key".to_owned()).await, 39);
    assert_eq!(alarms(&client).await, [AlarmType::Nospace]);
    assert_eq!(local(&client, RangeRequest { revision: 2, ..one("key") }).await.kvs.len(), 1);
    alarm(&client, AlarmAction::Activate, AlarmType::Corrupt).await;

    cluster.stop(0);
    cluster.launch_with(0, &[SETTING]);
    cluster.wait_ready(0).await;
    let client = cluster.client(0);
    assert!(alarms(&client).await.contains(&AlarmType::Corrupt));
    assert_eq!(cluster.metric(0, COMPACTIONS), Some(0.0));
    alarm(&client, AlarmAction::Deactivate, AlarmType::Corrupt).await;
    comes_true("the end of the alarm", async || alarms(&client).await.is_empty().then_some(()))
        .await;
    put(&client, "key", "again").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_writers_at_all_members_of_a_production_cluster_are_never_refused() {
    let cluster = Cluster::start(Plan::production().flags(&[QUOTA, SETTING])).await;
    let writers = (0..12).map(|writer| {
        let client = cluster.client(writer % 3);
        async move {
            for _ in 0..8 {
                overwrite(&client).await;
            }
        }
    });
    join_all(writers).await;
    let compactions = (0..3).map(|member| cluster.metric(member, COMPACTIONS).unwrap());
    assert!(compactions.sum::<f64>() >= 1.0);
    for member in 0..3 {
        assert_eq!(get(&cluster.client(member), "key").await.unwrap().len(), 200_000);
        assert_eq!(logged(&cluster, member, "alarm raised"), [] as [Value; 0]);
    }
    cluster.same_everywhere().await;
}

/// Watches all keys as the archive's agent does, and reads no event.
async fn stalled_watcher(cluster: &Cluster, member: usize) -> WatchSession {
    let endpoints = vec![cluster.members[member].client_url()];
    let options = Options { endpoints, stream_window: 64 << 10, ..cluster.options() };
    let mut watch = WatchSession::over(&Client::connect(&options).await.unwrap());
    let all =
        WatchCreateRequest { key: vec![0].into(), range_end: vec![0].into(), ..Default::default() };
    watch.send(opening(all)).await;
    assert!(watch.next().await.created);
    watch
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watcher_of_all_keys_at_another_member_is_overtaken_only_at_the_last_moment() {
    let cluster = Cluster::start(Plan::of(3).steady().flags(&[QUOTA, SETTING])).await;
    let follower = cluster.follower().await;
    let writer = cluster.leader().await;
    let client = cluster.client(writer);
    // A member that is slow to report its watchers is skipped, so one attempt may not do.
    let warning = comes_true("a compaction past the watcher", async || {
        let _watch = stalled_watcher(&cluster, follower).await;
        for _ in 0..90 {
            overwrite(&client).await;
            if let Some(warning) = logged(&cluster, writer, "client that watches all keys").pop() {
                return Some(warning);
            }
        }
        None
    })
    .await;
    let compactions = logged(&cluster, writer, COMPACTED);
    let forced = compactions.iter().find(|line| line["revision"] == warning["revision"]).unwrap();
    assert!(forced["used-bytes"].as_u64().unwrap() > 7_600_000, "{forced}");
}
