//! Tools that replace, prune and reinstall the chart's objects.

use std::fs;
use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use crate::support::server::Kind;
use crate::support::statefulset::api::{CA_SECRET, RECORD, ROOT_SECRET};
use crate::support::statefulset::set::{StatefulSet, until};

fn replace_objects(set: &StatefulSet) {
    for object in [RECORD, CA_SECRET, ROOT_SECRET] {
        set.api.empty(object);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_cas_come_back_from_a_volume_and_new_ones_need_a_request() {
    let mut set = StatefulSet::declare(1);
    let key = set.dir.path().join("key");
    let mut keygen = Command::new(Kind::Ours.program("etcdutl"));
    assert!(keygen.args(["encryption", "keygen"]).arg(&key).output().unwrap().status.success());
    set.kubelet.flags.push(format!("--encryption-key={}", key.display()));
    set.create([0]);
    set.voters(1).await;
    set.write(0, "kept").await;
    let cas = set.api.data(CA_SECRET);
    let copy = set.kubelet.volume(0).join("etcd-0.cas");
    let stored: Value = serde_json::from_slice(&fs::read(&copy).unwrap()).unwrap();
    let entries = STANDARD.decode(stored["entries"].as_str().unwrap()).unwrap();
    assert!(!String::from_utf8_lossy(&entries).contains("PRIVATE KEY"));

    set.kill([0]);
    replace_objects(&set);
    set.create([0]);
    set.voters(1).await;
    assert!(set.api.data(CA_SECRET) == cas, "the CAs were replaced");

    // The volume has no copy of the CAs either.
    set.kill([0]);
    replace_objects(&set);
    fs::remove_file(&copy).unwrap();
    set.create([0]);
    set.logs(0, &["no copy of the CAs", "new-cas: create"]).await;
    assert_eq!(set.api.data(CA_SECRET), [].into());
    set.api.patch(RECORD, &[("new-cas", Some("create"))]);
    set.voters(1).await;
    set.hold(1, &["kept"]).await;
    until("the request to end", async || set.api.get(RECORD, "new-cas").is_none().then_some(()))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn with_too_few_replicas_nothing_is_founded_and_data_never_yields_to_an_empty_cluster() {
    let mut set = StatefulSet::install(3).await;
    set.write(2, "kept").await;
    set.hold(3, &["kept"]).await;
    set.kill(0..3);
    set.api.state().claims = vec!["data-etcd-1".to_owned(), "data-etcd-2".to_owned()];
    set.api.state().replicas = 1;
    set.create([0]);
    set.logs(0, &["Set replicas back to 3"]).await;
    assert!(!set.kubelet.log(0).concat().contains("recover-from"));

    set.api.empty(RECORD);
    set.lose_volumes([0]);
    set.logs(0, &["PVCs of etcd-1, etcd-2", "Set replicas back", "at most 3"]).await;
    set.keep_waiting([0]).await;

    // The volumes are bound again only after a cluster has begun empty.
    set.api.state().claims.clear();
    set.voters(1).await;
    set.scale(3).await;
    for ordinal in [1, 2] {
        set.logs(ordinal, &["have been bootstrapped empty", "recover-from"]).await;
    }
    set.api.patch(RECORD, &[("recover-from", Some("etcd-2"))]);
    set.voters(3).await;
    set.hold(3, &["kept"]).await;
}
