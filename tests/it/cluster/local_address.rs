//! The feature gate `SetMemberLocalAddr`, for members that share a host with several addresses.

use etcd::certs::Purpose;

use crate::support::own_network;
use crate::support::pki::{Pki, valid};
use crate::support::server::Kind;

/// Member 2 joins member 1. Each certificate names only its member's own address, and peers check
/// it against the source of a connection. Left to itself, the kernel dials a local address from
/// that same address, so every connection is rejected.
const SCRIPT: &str = r#"
ip addr add 10.7.0.1/32 dev lo
ip addr add 10.7.0.2/32 dev lo
member() { # NUMBER FLAG...
  n=$1; shift
  : > m$n.log
  ./etcd --name m$n --feature-gates=SetMemberLocalAddr=$gate \
    --listen-client-urls http://127.0.0.1:${n}2379 --advertise-client-urls http://127.0.0.1:${n}2379 \
    --listen-peer-urls https://10.7.0.$n:2380 --initial-advertise-peer-urls https://10.7.0.$n:2380 \
    --peer-cert-file "$pki/m$n.crt" --peer-key-file "$pki/m$n.key" \
    --peer-trusted-ca-file "$pki/ca.crt" --peer-client-cert-auth "$@" >> m$n.log 2>&1 &
}
logs() { # NUMBER PATTERN
  for _ in $(seq 1200); do
    grep -Eq "$2" m$1.log && return
    sleep 0.1
  done
  cat m1.log m2.log >&2
  exit 1
}
ctl() { ./etcdctl --dial-timeout=1m --command-timeout=1m "$@"; }
member 1
logs 1 'ready to serve client requests'
ctl --endpoints 127.0.0.1:12379 member add m2 --learner --peer-urls https://10.7.0.2:2380 > added
member 2 --initial-cluster-state existing \
  --initial-cluster m1=https://10.7.0.1:2380,m2=https://10.7.0.2:2380
logs 2 'ready to serve client requests|cannot fetch cluster info'
if grep -q 'cannot fetch cluster info' m2.log; then
  logs 1 'rejected connection'
  echo rejected
else
  # Each member logs this once a connection that it dialled was accepted.
  logs 1 'established TCP streaming connection'
  logs 2 'established TCP streaming connection'
  echo joined
fi
"#;

#[test]
fn set_member_local_addr_dials_peers_from_the_advertised_address() {
    let pki = Pki::new();
    for (name, address) in [("m1", "10.7.0.1"), ("m2", "10.7.0.2")] {
        pki.issue(name, Purpose::Peer, &[address], valid());
    }
    let ca = pki.file("ca.crt");
    let programs = ["etcd", "etcdctl"].map(|name| (name, Kind::Ours.program(name)));
    for (gate, expected) in [(true, "joined\n"), (false, "rejected\n")] {
        let script = format!("gate={gate} pki='{}'{SCRIPT}", ca.parent().unwrap().display());
        let Some(printed) = own_network::run(&script, &programs) else { return };
        assert_eq!(printed, expected, "SetMemberLocalAddr={gate}");
    }
}
