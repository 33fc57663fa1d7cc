//! Objects that are emptied while no pod runs, so that only the volumes know what they held.

use etcd::certs::Ca;

use super::restoring::run_job;
use crate::support::pki::valid;
use crate::support::statefulset::api::{CA_SECRET, RECORD};
use crate::support::statefulset::set::{StatefulSet, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_majority_that_has_missed_a_recovery_does_not_fill_an_emptied_record() {
    let mut set = StatefulSet::install(3).await;
    set.write(1, "kept").await;
    set.kill(0..3);
    set.api.patch(RECORD, &[("recover-from", Some("etcd-1"))]);
    set.create([1]);
    set.write(1, "later").await;
    let history = set.api.get(RECORD, "history").unwrap();
    set.kill([1]);
    set.api.empty(RECORD);
    set.create([0, 2]);
    set.logs(0, &["and etcd-1 may have newer data"]).await;
    set.keep_waiting([0, 2]).await;
    set.create([1]);
    set.voters(3).await;
    set.hold(3, &["kept", "later"]).await;

    // A majority that has missed nothing has the same facts, and follows the advice.
    set.kill(0..3);
    set.api.empty(RECORD);
    set.create([0, 2]);
    set.logs(0, &[&format!("history: !!str {history}")]).await;
    set.api.patch(RECORD, &[("history", Some(&history))]);
    set.write(0, "last").await;
    until("the reports to go", async || (set.api.data(RECORD).len() == 1).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_first_pod_that_has_lost_its_volume_does_not_repeat_a_restore() {
    let mut set = StatefulSet::install(3).await;
    set.write(0, "saved").await;
    let snapshot = set.dir.path().join("snapshot.db");
    set.ensure(0, &["snapshot", "save", snapshot.to_str().unwrap()]).await;
    set.kill(0..3);
    set.api.empty(RECORD);
    set.api.patch(RECORD, &[("restore", Some("one")), ("recover-force", Some("one"))]);
    run_job(&set, &snapshot, "one");
    set.create([0]);
    set.write(0, "later").await;
    set.create([1, 2]);
    set.voters(3).await;

    set.kill([1, 2, 0]);
    set.api.empty(RECORD);
    set.api.patch(RECORD, &[("restore", Some("one"))]);
    std::fs::remove_dir_all(set.kubelet.volume(0)).unwrap();
    set.create([0]);
    run_job(&set, &snapshot, "one");
    set.logs(
        0,
        &["cannot tell whether the restore", "Start etcd-1, etcd-2", "recover-force: !!str one"],
    )
    .await;
    set.create([1, 2]);
    set.voters(3).await;
    set.hold(3, &["saved", "later"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_the_newest_copy_of_the_cas_fills_their_secret_without_a_request() {
    let mut set = StatefulSet::install(2).await;
    set.kill(0..2);
    let next = Ca::create("next", valid()).unwrap();
    let entries = [("client-ca.crt", next.certificate()), ("client-ca.key", next.key().expose())];
    set.api.patch(CA_SECRET, &entries.map(|(name, text)| (name, Some(text))));
    let cas = set.api.data(CA_SECRET);
    set.create([1]);
    set.polls(1, 2).await;
    set.kill([1]);
    set.api.empty(CA_SECRET);
    set.create([0]);
    set.logs(0, &["etcd-1 may have newer CAs", "cas-from: etcd-0"]).await;
    assert!(set.api.data(CA_SECRET).is_empty());
    set.create([1]);
    set.voters(2).await;
    assert!(set.api.data(CA_SECRET) == cas, "the outdated CAs are back");

    set.kill(0..2);
    set.api.empty(CA_SECRET);
    set.api.patch(RECORD, &[("cas-from", Some("etcd-1"))]);
    set.create([1]);
    until("the CAs", async || (set.api.data(CA_SECRET) == cas).then_some(())).await;
    until("the request to end", async || (set.api.data(RECORD).len() == 1).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn claims_that_cannot_be_read_prevent_a_bootstrap_and_no_repair() {
    let mut set = StatefulSet::declare(3);
    set.api.state().hides_claims = true;
    set.create(0..3);
    set.logs(0, &["403", "Role permission to get persistentvolumeclaims"]).await;
    assert!(set.api.data(CA_SECRET).is_empty() && set.api.get(RECORD, "history").is_none());
    set.api.state().hides_claims = false;
    set.voters(3).await;
    set.api.state().hides_claims = true;
    set.lose_volumes([0]);
    set.voters(3).await;
}
