//! Pods that come back on empty volumes.

use crate::durability::damage::flip_all;
use crate::support::cluster::requests::try_get;
use crate::support::statefulset::api::{APP_SECRET, RECORD};
use crate::support::statefulset::set::{StatefulSet, until};
use crate::support::writer::Writer;

/// What the line of a pod that cannot join must hold: the cause, and both remedies.
const NO_QUORUM: [&str; 3] = ["has no quorum", "recover-from", "restore"];

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn each_pod_replaces_its_old_self_with_authentication_enabled() {
    let mut set = StatefulSet::install(3).await;
    set.ensure(0, &["user", "add", "root", "--no-password"]).await;
    set.ensure(0, &["user", "grant-role", "root", "root"]).await;
    set.ensure(0, &["auth", "enable"]).await;
    let history = set.api.get(RECORD, "history");
    let mut writer = Writer::default();
    let mut ids = set.voters(3).await;
    for ordinal in 0..3 {
        let client = set.client((ordinal + 1) % 3);
        set.lose_volumes([ordinal]);
        let now = writer.during(client, set.voters(3)).await;
        let replaced: Vec<usize> = (0..3).filter(|other| now[*other] != ids[*other]).collect();
        assert_eq!(replaced, [ordinal]);
        ids = now;
    }
    writer.lost_nothing(&set, 3).await;
    assert_eq!(set.api.get(RECORD, "history"), history);
    let no_user = set.client_with(0, set.mount(APP_SECRET));
    until("the refusal of a user that does not exist", async || {
        let status = try_get(&no_user, "x").await.unwrap_err();
        (status.message() == "etcdserver: permission denied").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_pod_with_a_damaged_log_replaces_its_old_self() {
    let mut set = StatefulSet::install(3).await;
    set.write(1, "kept").await;
    let before = set.voters(3).await;
    set.kill([1]);
    flip_all(&set.kubelet.volume(1).join("data"), ".wal");
    set.create([1]);
    let mut writer = Writer::default();
    let after = writer.during(set.client(0), set.voters(3)).await;
    assert_eq!([0, 1, 2].map(|ordinal| before[ordinal] == after[ordinal]), [true, false, true]);
    writer.lost_nothing(&set, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn without_a_majority_of_volumes_nothing_is_founded_until_the_survivor_is_named() {
    let mut set = StatefulSet::install(3).await;
    set.write(2, "kept").await;
    let history = set.api.get(RECORD, "history");
    set.lose_volumes([0, 1]);
    for ordinal in [0, 1] {
        set.logs(ordinal, &NO_QUORUM).await;
    }
    set.keep_waiting([0, 1]).await;

    set.kill([2]);
    set.keep_waiting([0, 1]).await;
    assert_eq!(set.api.get(RECORD, "history"), history);

    // Now only the survivor's volume knows that there is data.
    set.api.empty(RECORD);
    set.keep_waiting([0, 1]).await;
    set.api.state().replicas = 0;
    set.keep_waiting([0]).await;
    assert_eq!(set.api.get(RECORD, "history"), None);
    set.api.state().replicas = 3;
    set.create([2]);
    set.polls(2, 2).await;
    set.keep_waiting([0, 1]).await;

    set.api.patch(RECORD, &[("recover-from", Some("etcd-0"))]);
    set.logs(0, &["recover-from", "has no data"]).await;
    set.keep_waiting([0, 1]).await;

    set.api.patch(RECORD, &[("recover-from", Some("etcd-2"))]);
    set.voters(3).await;
    assert_eq!(set.api.get(RECORD, "recover-from"), None);
    set.write(0, "later").await;
    set.hold(3, &["kept", "later"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn without_any_volume_a_cluster_begins_empty_only_on_purpose() {
    let mut set = StatefulSet::install(2).await;
    set.write(0, "lost").await;
    let history = set.api.get(RECORD, "history");
    set.lose_volumes(0..2);
    for ordinal in 0..2 {
        set.logs(ordinal, &["restore", "history"]).await;
    }
    set.keep_waiting(0..2).await;
    assert_eq!(set.api.get(RECORD, "history"), history);

    set.api.patch(RECORD, &[("history", None)]);
    set.voters(2).await;
    set.hold(2, &[]).await;
    assert_ne!(set.api.get(RECORD, "history"), history);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_recovery_from_a_pod_that_does_not_exist_stops_no_member() {
    let mut set = StatefulSet::install(2).await;
    set.api.patch(RECORD, &[("recover-from", Some("ectd-1"))]);
    let is_withdrawn = async || set.api.get(RECORD, "recover-from").is_none().then_some(());
    until("the request to be withdrawn", is_withdrawn).await;
    // A pod beyond the replicas is refused too, also without a quorum.
    set.kill([1]);
    set.api.patch(RECORD, &[("recover-from", Some("etcd-2"))]);
    set.logs(0, &["\"error\"", "did not specify a pod", "etcd-2", "etcd-0,etcd-1"]).await;
    assert_eq!(set.api.get(RECORD, "recover-from"), None);
    set.create([1]);
    set.write(1, "served").await;
    assert_eq!([0, 1].map(|ordinal| set.kubelet.restarts(ordinal)), [0, 0]);
}
