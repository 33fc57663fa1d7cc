//! The keys `restore` and `recover-from` on a cluster whose members still have their stores.

use std::path::Path;

use crate::support::server::Kind;
use crate::support::statefulset::api::RECORD;
use crate::support::statefulset::set::{StatefulSet, until};

/// Does what the chart's Job does, from a snapshot.
pub(super) fn run_job(set: &StatefulSet, snapshot: &Path, id: &str) {
    let url = set.kubelet.peer_url(0);
    let mut command = Kind::Ours.command("etcdutl");
    command.args(["snapshot", "restore", "--name=etcd-0"]).arg(snapshot);
    command.arg("--data-dir").arg(set.kubelet.volume(0).join(format!("restore-{id}")));
    command.arg(format!("--initial-cluster=etcd-0={url}"));
    command.arg(format!("--initial-advertise-peer-urls={url}"));
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

/// Waits until each pod has exited once more than `restarts` says, and then waits.
async fn all_stop(set: &StatefulSet, restarts: usize) {
    let have_exited = || (0..3).all(|ordinal| set.kubelet.restarts(ordinal) > restarts);
    until("all members to exit", async || have_exited().then_some(())).await;
    set.keep_waiting(0..3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_restore_replaces_the_history_once_and_works_at_the_first_installation() {
    let mut set = StatefulSet::install(3).await;
    set.write(0, "saved").await;
    let snapshot = set.dir.path().join("snapshot.db");
    set.ensure(0, &["snapshot", "save", snapshot.to_str().unwrap()]).await;
    set.write(0, "unsaved").await;

    // A restore that is withdrawn before its Job has finished changes nothing.
    set.api.patch(RECORD, &[("restore", Some("one"))]);
    all_stop(&set, 0).await;
    set.api.patch(RECORD, &[("restore", None)]);
    set.voters(3).await;
    set.hold(3, &["saved", "unsaved"]).await;

    // A rollback requests it again.
    let restarts = [0, 1, 2].map(|ordinal| set.kubelet.restarts(ordinal));
    set.api.patch(RECORD, &[("restore", Some("one"))]);
    run_job(&set, &snapshot, "one");
    until("the refusal", async || set.api.get(RECORD, "restore-skipped")).await;
    set.hold(3, &["saved", "unsaved"]).await;
    assert_eq!(set.api.get(RECORD, "restored"), None);
    assert_eq!([0, 1, 2].map(|ordinal| set.kubelet.restarts(ordinal)), restarts);

    // Pod 2 misses the restore, and comes back with a store of the old history.
    set.kill([2]);
    set.api.patch(RECORD, &[("restore", Some("two"))]);
    run_job(&set, &snapshot, "two");
    until("the restore", async || set.api.get(RECORD, "restored").filter(|id| id == "two")).await;
    set.voters(2).await;
    set.create([2]);
    set.voters(3).await;
    set.hold(3, &["saved"]).await;
    assert!(set.entries(0).contains(&"before-two".to_owned()), "{:?}", set.entries(0));

    // The value is still set, and the Job runs again at the next upgrade.
    set.write(1, "later").await;
    set.delete(0..3).await;
    run_job(&set, &snapshot, "two");
    set.create(0..3);
    set.voters(3).await;
    set.hold(3, &["saved", "later"]).await;

    // A replaced ConfigMap has only the request.
    let restarts = [0, 1, 2].map(|ordinal| set.kubelet.restarts(ordinal));
    set.api.patch(RECORD, &[("restored", None), ("history", None)]);
    until("the record", async || set.api.get(RECORD, "restored")).await;
    assert_eq!([0, 1, 2].map(|ordinal| set.kubelet.restarts(ordinal)), restarts);
    set.kill(0..3);

    let mut new = StatefulSet::declare(1);
    new.api.patch(RECORD, &[("restore", Some("first"))]);
    new.create([0]);
    new.keep_waiting([0]).await;
    run_job(&new, &snapshot, "first");
    new.voters(1).await;
    new.hold(1, &["saved"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_earlier_id_restores_again_although_the_first_volume_and_the_record_are_replaced() {
    let mut set = StatefulSet::declare(3);
    // Three restores that no list records.
    for name in ["before-one", "before-two"] {
        std::fs::create_dir_all(set.kubelet.volume(0).join(name)).unwrap();
    }
    set.api.patch(RECORD, &[("restored", Some("three"))]);
    set.create(0..3);
    set.voters(3).await;
    let snapshot = set.dir.path().join("snapshot.db");
    set.ensure(0, &["snapshot", "save", snapshot.to_str().unwrap()]).await;
    set.write(0, "later").await;

    // A rollback.
    let restarts = [0, 1, 2].map(|ordinal| set.kubelet.restarts(ordinal));
    set.api.patch(RECORD, &[("restore", Some("two"))]);
    until("the record", async || set.api.get(RECORD, "restored").filter(|id| id == "two")).await;
    assert_eq!([0, 1, 2].map(|ordinal| set.kubelet.restarts(ordinal)), restarts);

    // A reinstallation.
    set.kill(0..3);
    set.api.empty(RECORD);
    set.api.patch(RECORD, &[("restore", Some("one"))]);
    std::fs::remove_dir_all(set.kubelet.volume(0)).unwrap();
    set.create([0]);
    run_job(&set, &snapshot, "one");
    set.create([1, 2]);
    set.voters(3).await;
    set.hold(3, &["later"]).await;
    assert_eq!(set.api.get(RECORD, "restores").unwrap(), "one\nthree\ntwo");

    set.api.patch(RECORD, &[("restore", None)]);
    let unused = set.kubelet.volume(0).join("restore-one");
    until("the unused store to be deleted", async || (!unused.exists()).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn pods_with_old_stores_serve_nothing_of_their_own_after_a_recovery() {
    let mut set = StatefulSet::install(3).await;
    set.write(1, "kept").await;
    set.kill([0, 2]);
    set.api.patch(RECORD, &[("recover-from", Some("etcd-1"))]);
    let is_done = || set.api.get(RECORD, "recover-from").is_none();
    until("the recovery", async || is_done().then_some(())).await;
    set.write(1, "later").await;

    // These two were a majority of the old cluster.
    set.kill([1]);
    set.api.state().pruned.push(RECORD);
    set.create([0, 2]);
    for ordinal in [0, 2] {
        set.logs(ordinal, &["the Kubernetes API is unavailable, so"]).await;
        set.polls(ordinal, 5).await;
        set.keep_waiting([ordinal]).await;
    }
    set.api.state().pruned.clear();
    set.keep_waiting([0, 2]).await;
    set.switch_api_off(2).await;
    assert_eq!(tokio::join!(set.serves(0), set.serves(2)), (false, false));
    set.api.state().is_down = false;

    // They are the first to start after the record was lost, as at a reinstallation.
    set.kill([0, 2]);
    set.api.empty(RECORD);
    set.create([0, 2]);
    set.keep_waiting([0, 2]).await;
    set.create([1]);
    set.write(1, "last").await;
    until("the history", async || set.api.get(RECORD, "history")).await;
    set.voters(3).await;
    set.hold(3, &["kept", "later", "last"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_recovery_from_a_pod_that_is_behind_a_running_one_must_be_forced() {
    let mut set = StatefulSet::install(3).await;
    set.write(2, "old").await;
    set.kill([2]);
    set.write(1, "new").await;
    set.kill([0]);
    let history = set.api.get(RECORD, "history");
    set.api.patch(RECORD, &[("recover-from", Some("etcd-2"))]);
    set.create([0]);
    until("the end of a waiting pod's log", async || set.api.get(RECORD, "stopped.etcd-0")).await;
    set.create([2]);
    set.logs(2, &["is ahead of etcd-2", "recover-force: etcd-2"]).await;
    set.voters(3).await;
    set.hold(3, &["old", "new"]).await;
    assert_eq!(set.api.get(RECORD, "history"), history);

    set.kill([2]);
    set.write(1, "given-up").await;
    set.api.patch(RECORD, &[("recover-from", Some("etcd-2")), ("recover-force", Some("etcd-2"))]);
    set.create([2]);
    set.voters(3).await;
    set.hold(3, &["old", "new"]).await;
    assert_eq!(Vec::from_iter(set.api.data(RECORD).keys()), ["history", "recovered"]);
}
