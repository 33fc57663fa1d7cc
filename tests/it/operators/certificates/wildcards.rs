//! Members whose certificates have only a wildcard name, as in a StatefulSet.

use std::time::Duration;

use etcd::certs::{Ca, Key, Leaf, Purpose, Validity};
use etcd::types::clock::unix_time;

use crate::discovery::name_server;
use crate::support::server::Kind;
use crate::support::{own_network, reference};

/// All members connect from 127.0.0.1; only its second PTR record matches the wildcard.
const ZONE: &str = "e1.peers.test A 127.0.0.1
e2.peers.test A 127.0.0.1
1.0.0.127.in-addr.arpa PTR e1.clients.test
1.0.0.127.in-addr.arpa PTR e1.peers.test";

const MEMBERS: &str = r#"
members=e1=https://e1.peers.test:12380,e2=https://e2.peers.test:22380
for n in 1 2; do
  ./etcd --name e$n --initial-cluster $members --listen-peer-urls https://127.0.0.1:${n}2380 \
    --initial-advertise-peer-urls https://e$n.peers.test:${n}2380 \
    --listen-client-urls http://127.0.0.1:${n}2379 --advertise-client-urls http://127.0.0.1:${n}2379 \
    --peer-cert-file peer.crt --peer-key-file peer.key --peer-trusted-ca-file ca.crt --peer-client-cert-auth 2> e$n.log &
done
attempts=0
until ./etcdctl --endpoints 127.0.0.1:12379 put k v 2> put.log; do
  attempts=$((attempts + 1))
  [ $attempts -lt 60 ] || { tail put.log e1.log >&2; exit 1; }
  sleep 1
done
"#;

/// Names in `/etc/hosts` take precedence over DNS, and we reread that file for each connection.
const HOSTS: &str = r#"
for names in 'localhost pod.e1.PEERS.test' 'e1.otherpeers.test peers.test # e1.peers.test'; do
  echo "127.0.0.1 $names" > /etc/hosts
  if curl -sf --noproxy '*' --resolve e1.peers.test:12380:127.0.0.1 --cacert ca.crt --cert peer.crt --key peer.key \
    -o /dev/null https://e1.peers.test:12380/version; then echo admitted; else echo refused; fi
done
"#;

fn play(kind: &Kind, more: &str) -> Option<String> {
    let validity = Validity::starting(unix_time(), Duration::from_secs(86_400));
    let ca = Ca::root("ca", validity, Key::generate().unwrap()).unwrap();
    let common_name = "peer".to_owned();
    let hosts = vec!["*.peers.test".to_owned()];
    let peer = ca.issue(&Leaf { common_name, hosts, purpose: Purpose::Peer, validity }).unwrap();
    let files = [
        ("ca.crt", ca.certificate()),
        ("peer.crt", &peer.certificate),
        ("peer.key", peer.key.expose()),
        ("zone", ZONE),
        ("etc/hosts", ""),
        ("etc/resolv.conf", "nameserver 127.0.0.1"),
        ("etc/nsswitch.conf", "hosts: files dns"),
    ];
    let files = files.map(|(name, text)| format!("cat > {name} <<'TEXT'\n{text}\nTEXT\n")).concat();
    let prepare =
        format!("umask 077; mkdir etc\n{files}mount --bind etc /etc; mount -t proc proc /proc");
    let script = format!("{prepare}\n{}{MEMBERS}{more}", name_server::start());
    own_network::run(&script, &["etcd", "etcdctl"].map(|name| (name, kind.program(name))))
}

#[test]
fn a_wildcard_admits_the_addresses_that_are_named_in_its_domain() {
    let Some(printed) = play(&Kind::Ours, HOSTS) else { return };
    assert_eq!(printed, "OK\nadmitted\nrefused\n");
}

#[test]
#[ignore = "needs real etcd"]
fn real_members_admit_each_other_by_the_same_records() {
    let Some(printed) = play(&Kind::Reference(reference::folder()), "") else { return };
    assert_eq!(printed, "OK\n");
}
