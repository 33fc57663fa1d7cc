//! Pods that stop, and come back at other addresses.

use std::net::Ipv4Addr;

use etcd::proto::etcdserverpb::StatusRequest;

use crate::support::statefulset::api::RECORD;
use crate::support::statefulset::clients::attempt;
use crate::support::statefulset::set::{StatefulSet, until};
use crate::support::writer::Writer;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_rolling_restart_loses_no_write_and_peers_are_known_by_the_addresses_in_the_api() {
    let mut set = StatefulSet::install(3).await;
    let ids = set.voters(3).await;
    let mut writer = Writer::default();
    for ordinal in [2, 1, 0] {
        let client = set.client((ordinal + 1) % 3);
        let restart = async {
            set.delete([ordinal]).await;
            set.create([ordinal]);
            until("a ready pod", async || {
                set.probe(ordinal, "/readyz").await.filter(|s| *s == 200)
            })
            .await;
        };
        writer.during(client, restart).await;
    }
    assert_eq!(set.voters(3).await, ids);
    writer.lost_nothing(&set, 3).await;

    // The connections of pod 2 come from an address that the API does not list for it.
    set.kill([2]);
    let host = set.kubelet.create(2, &set.api);
    set.list(2, &[host]);
    set.polls(2, 1).await;
    // Pod 0 goes by the earlier list until it has read the new one.
    let peer = set.kubelet.ports.peer;
    until("its refusal", async || {
        set.admits(0, peer, &set.peer_files(2)).await.is_none().then_some(())
    })
    .await;
    set.logs(0, &["127.0.0.1", "does not match", "etcd-2.etcd.invalid"]).await;
    set.list(2, &[host, Ipv4Addr::LOCALHOST]);
    until("its admission", async || set.admits(0, peer, &set.peer_files(2)).await).await;
    assert_eq!(set.voters(3).await, ids);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_pod_that_the_quorum_needs_outlasts_sigterm_unless_all_are_stopping() {
    let mut set = StatefulSet::install(3).await;
    set.kill([2]);
    set.write(1, "before").await;
    set.kubelet.terminate(1);
    set.polls(0, 2).await;
    set.write(1, "after").await;
    assert!(!set.kubelet.has_ended(1));
    set.create([2]);
    set.wait_deleted(1).await;
    set.write(2, "without").await;

    // A second signal ends the wait.
    set.kubelet.terminate(0);
    set.polls(2, 2).await;
    assert!(!set.kubelet.has_ended(0));
    set.delete([0]).await;

    // Without a quorum there is nothing to wait for.
    set.delete([2]).await;
    set.create(0..3);
    set.voters(3).await;
    set.delete(0..3).await;
    set.create(0..3);
    set.voters(3).await;
    set.hold(3, &["before", "after", "without"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn members_serve_and_start_while_the_api_is_down() {
    let (set, single) = tokio::join!(StatefulSet::install(3), StatefulSet::install(1));
    let ids = set.voters(3).await;
    single.write(0, "kept").await;
    single.api.state().is_down = true;
    single.kubelet.crash(0);
    single.hold(1, &["kept"]).await;

    set.api.state().is_down = true;
    set.write(2, "before").await;
    // There is no DNS here, so pod 2 finds its peers only when the API is back.
    set.kubelet.crash(2);
    set.write(0, "after").await;
    set.logs(2, &["the Kubernetes API is unavailable, so"]).await;
    set.api.state().is_down = false;
    assert_eq!(set.voters(3).await, ids);
    set.hold(3, &["before", "after"]).await;
    assert_eq!([0, 1, 2].map(|ordinal| set.kubelet.restarts(ordinal)), [0, 0, 1]);

    // Without the record, the other members confirm the history.
    set.api.state().pruned.push(RECORD);
    set.kubelet.crash(2);
    set.write(2, "confirmed").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_pod_that_restarts_without_a_quorum_logs_its_last_stored_entry() {
    let mut set = StatefulSet::install(2).await;
    let client = set.client(0);
    let status = async || attempt(client.maintenance().status(StatusRequest {})).await;
    let before = until("the status", status).await;
    // The reported index includes the revision.
    let committed = before.raft_index - before.header.unwrap().revision.cast_unsigned();
    set.write(0, "last").await;
    set.kill(0..2);
    set.create([0]);
    let (term, index) = until("the last entry in the log", async || {
        set.kubelet.log(0).iter().find_map(|line| {
            let fields: serde_json::Value = serde_json::from_str(line).ok()?;
            fields["log-term"].as_u64().zip(fields["log-index"].as_u64())
        })
    })
    .await;
    assert!(term >= before.raft_term && index > committed, "{term} and {index} after {before:?}");
}
