//! The CAs in the Secret, and the certificates that pods issue with them.

use std::net::TcpStream;

use etcd::certs::{Ca, certificates_in};
use etcd::config::Tls;

use crate::support::pki::valid;
use crate::support::statefulset::api::{APP_SECRET, CA_SECRET, ROOT_SECRET};
use crate::support::statefulset::kubelet::Ports;
use crate::support::statefulset::set::{StatefulSet, until};

fn serial(tls: &Tls) -> Vec<u8> {
    certificates_in(tls.cert_file.as_ref().unwrap()).remove(0).serial
}

/// The serial numbers of the certificates that the first two pods present and keep for `etcdctl`,
/// and of those in the Secrets; `None` if a pod refuses one.
async fn serials(set: &StatefulSet) -> Option<Vec<Vec<u8>>> {
    let Ports { client, peer, .. } = set.kubelet.ports;
    let root = set.mount(ROOT_SECRET);
    let app = set.mount(APP_SECRET);
    let mut serials = vec![serial(&root), serial(&app)];
    for ordinal in 0..2 {
        serials.push(set.admits(ordinal, client, &app).await?.serial);
        serials.push(set.admits(ordinal, peer, &set.peer_files(1 - ordinal)).await?.serial);
        let file = set.kubelet.pki_file(ordinal, "client.crt");
        serials.push(certificates_in(&file).remove(0).serial);
    }
    Some(serials)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn certificates_are_renewed_and_emptied_secrets_are_refilled_without_a_restart() {
    let mut set = StatefulSet::declare(2);
    set.kubelet.flags.push("--statefulset-cert-ttl=1m".to_owned());
    set.create(0..2);
    set.voters(2).await;
    until("the Secret of app", async || set.api.get(APP_SECRET, "tls.crt")).await;
    let first = until("the first certificates", async || serials(&set).await).await;

    let cas = set.api.data(CA_SECRET);
    let keys = ["client-ca.crt", "client-ca.key", "peer-ca.crt", "peer-ca.key"];
    assert_eq!(Vec::from_iter(cas.keys()), keys);
    set.api.empty(CA_SECRET);
    set.api.empty(APP_SECRET);
    for (secret, key) in [(CA_SECRET, "peer-ca.key"), (APP_SECRET, "tls.key")] {
        until(secret, async || set.api.get(secret, key)).await;
    }
    assert!(set.api.data(CA_SECRET) == cas, "the CAs were replaced");

    until("the renewal of every certificate", async || {
        serials(&set).await.filter(|now| now.iter().all(|serial| !first.contains(serial)))
    })
    .await;
    set.write(1, "renewed").await;
    assert_eq!([0, 1].map(|ordinal| set.kubelet.restarts(ordinal)), [0, 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn given_cas_are_used_once_they_have_their_keys_and_can_be_replaced() {
    let [clients, peers, next] =
        ["clients", "peers", "next"].map(|name| Ca::create(name, valid()).unwrap());
    let mut set = StatefulSet::declare(1);
    // Pods read the Secret twelve times in this period.
    set.kubelet.flags.push("--statefulset-cert-ttl=3m".to_owned());
    let certificates = [
        ("client-ca.crt", Some(clients.certificate())),
        ("peer-ca.crt", Some(peers.certificate())),
    ];
    set.api.patch(CA_SECRET, &certificates);
    let given = set.api.data(CA_SECRET);
    set.create([0]);
    set.logs(0, &["etcd-pki", "client-ca.key"]).await;
    assert_eq!(set.api.data(CA_SECRET), given);
    let Ports { client, peer, metrics } = set.kubelet.ports;
    for port in [client, peer, metrics] {
        assert!(TcpStream::connect(set.kubelet.address(0, port)).is_err(), "{port}");
    }

    let keys = [("client-ca.key", clients.key()), ("peer-ca.key", peers.key())];
    set.api.patch(CA_SECRET, &keys.map(|(name, key)| (name, Some(key.expose()))));
    set.voters(1).await;
    assert_eq!(set.api.get(ROOT_SECRET, "ca.crt").unwrap(), clients.certificate());
    let old = set.mount(ROOT_SECRET);
    // The name constraints of such a CA could forbid the SAN of a role.
    assert_eq!(certificates_in(old.cert_file.as_ref().unwrap())[0].hosts, [""; 0]);

    // The first CA of a bundle signs, and all are trusted.
    let bundle = format!("{}{}", next.certificate(), clients.certificate());
    let next = [("client-ca.crt", Some(&*bundle)), ("client-ca.key", Some(next.key().expose()))];
    set.api.patch(CA_SECRET, &next);
    until("certificates of the next CA", async || {
        let new = set.mount(ROOT_SECRET);
        let issued = certificates_in(new.cert_file.as_ref().unwrap()).remove(0);
        let served = set.admits(0, client, &new).await?;
        (issued.issuer_name == "next" && served.issuer_name == "next").then_some(())
    })
    .await;
    until("a client of the old CA", async || set.admits(0, client, &old).await).await;
    set.write(0, "replaced").await;
    assert_eq!(set.kubelet.restarts(0), 0);
}
