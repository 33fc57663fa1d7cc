//! The first start of a StatefulSet.

use etcd::certs::{Ca, CertificateRole, Key, Leaf, Purpose, certificates_in};
use etcd::config::Tls;
use etcd::proto::etcdserverpb::AuthRoleAddRequest;

use crate::support::pki::valid;
use crate::support::statefulset::api::{APP_SECRET, CA_SECRET, RECORD, ROOT_SECRET};
use crate::support::statefulset::kubelet::{Ports, SERVER_NAME};
use crate::support::statefulset::set::{StatefulSet, until};

/// The files that the pods of 1.0.2 gave to a user of the chart.
fn user_without_stated_role(set: &StatefulSet, name: &str) -> Tls {
    let [chain, key] = ["client-ca.crt", "client-ca.key"].map(|name| set.api.get(CA_SECRET, name));
    let key = Key::from_pem(CA_SECRET, &key.unwrap()).unwrap();
    let ca = Ca::load(CA_SECRET, chain.as_ref().unwrap(), key).unwrap();
    let common_name = name.to_owned();
    let leaf = Leaf { common_name, hosts: Vec::new(), purpose: Purpose::Client, validity: valid() };
    let issued = ca.issue(&leaf).unwrap();
    let files = set.mount(APP_SECRET);
    std::fs::write(files.cert_file.as_ref().unwrap(), issued.certificate).unwrap();
    std::fs::write(files.key_file.as_ref().unwrap(), issued.key.expose()).unwrap();
    files
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn pods_found_one_cluster_with_mutual_tls_once_all_are_known_to_be_empty() {
    let mut set = StatefulSet::declare(3);
    set.create([0, 1]);
    for key in ["empty.etcd-0", "empty.etcd-1"] {
        until(key, async || set.api.get(RECORD, key)).await;
    }
    for ordinal in [0, 1] {
        set.logs(ordinal, &["still waiting for: etcd-2"]).await;
        assert_eq!(set.probe(ordinal, "/readyz").await, None);
    }
    // The last volume might have data, and its CAs.
    assert_eq!(set.api.data(CA_SECRET), [].into());
    assert_eq!(set.api.get(RECORD, "history"), None);

    set.create([2]);
    set.voters(3).await;
    set.ensure(2, &["put", "by-exec", "v"]).await;
    set.hold(3, &["by-exec"]).await;
    let record = set.api.data(RECORD);
    assert!(!record.keys().any(|key| key.starts_with("empty.")), "{record:?}");
    assert_eq!([0, 1, 2].map(|ordinal| set.kubelet.restarts(ordinal)), [0; 3]);

    let Ports { client, peer, .. } = set.kubelet.ports;
    until("the Secret of app", async || set.api.get(APP_SECRET, "tls.crt")).await;
    let root = set.mount(ROOT_SECRET);
    let app = set.mount(APP_SECRET);
    let roles = [&root, &app].map(|tls| certificates_in(tls.cert_file.as_ref().unwrap())[0].role());
    assert_eq!(roles, [CertificateRole::Administrator, CertificateRole::Application].map(Some));
    set.ensure(0, &["role", "add", "without-authentication"]).await;
    let user = set.client_with(0, user_without_stated_role(&set, "admin"));
    let refusal = user.auth().role_add(AuthRoleAddRequest { name: "mine".to_owned() }).await;
    assert_eq!(refusal.unwrap_err().code(), tonic::Code::PermissionDenied);
    let sibling = set.peer_files(1);
    let anonymous = Tls { cert_file: None, key_file: None, ..root.clone() };
    let served = until("a client's admission", async || set.admits(0, client, &app).await).await;
    for host in ["etcd-0.etcd.invalid", SERVER_NAME, "localhost", "127.0.0.1", "::1"] {
        assert!(served.hosts.iter().any(|named| named == host), "{host}: {:?}", served.hosts);
    }
    let served = until("a peer's admission", async || set.admits(0, peer, &sibling).await).await;
    assert_eq!(served.hosts, ["etcd-0.etcd.invalid"]);
    for (port, tls) in [(peer, &root), (peer, &anonymous), (client, &sibling), (client, &anonymous)]
    {
        assert_eq!(set.admits(0, port, tls).await, None, "{tls:?}");
    }
}
