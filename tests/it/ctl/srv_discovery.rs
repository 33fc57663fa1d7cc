//! `--discovery-srv` in both `etcdctl` programs, against a DNS server that the test runs.

use etcd::certs::Purpose;

use crate::discovery::name_server;
use crate::support::own_network;
use crate::support::pki::{Pki, valid};
use crate::support::reference;
use crate::support::server::Kind;

const SCRIPT: &str = r#"
mkdir copy; cp /etc/hosts /etc/passwd /etc/nsswitch.conf copy/ 2>/dev/null || true
mount -t tmpfs none /etc; cp copy/* /etc/; echo 'nameserver 127.0.0.1' > /etc/resolv.conf
cat > zone <<'ZONE'
_etcd-client._tcp.example.org SRV 2379 localhost
_etcd-client-other._tcp.example.org SRV 2379 localhost
_etcd-client-ssl._tcp.dead.example.org SRV 1 localhost
_etcd-client-ssl._tcp.secure.example.org SRV 3379 localhost
localhost A 127.0.0.1
ZONE
NAME_SERVER
./etcd > etcd.log 2>&1 &
until grep -q 'ready to serve client requests' etcd.log 2>/dev/null; do kill -0 $! || exit 1; done
say() {
  echo "$ $*"
  code=0; "$@" > out 2>&1 || code=$?
  grep -v '^{.*"logger"' out | grep -v '^hint: ' || true
  echo "=> $code"
}
say ./etcdctl --discovery-srv example.org put foo bar
say ./etcdctl -d example.org --endpoints=127.0.0.1:1 get foo
say ./etcdctl --discovery-srv example.org --discovery-srv-name other get foo
say ./etcdctl --discovery-srv example.org --discovery-srv-name none get foo
say ./etcdctl --discovery-srv nowhere.example.org get foo
say ./etcdctl --discovery-srv dead.example.org --command-timeout=300ms --insecure-skip-tls-verify get foo
"#;

/// Intended differences: etcd's `etcdctl` falls back to `--endpoints` if all discovered endpoints
/// are insecure, and its `endpoint` commands always use `--endpoints`.
const OURS: &str = r"
say ./etcdctl --discovery-srv example.org --insecure-discovery=false get foo
say ./etcdctl --discovery-srv example.org --endpoints=127.0.0.1:1 endpoint health -w json | sed 's/took.*/took/'
";

/// The gateway and the proxy get a dead `--endpoints`, so only the SRV records can work.
const PROXIES: &str = r"
port=23790
for proxy in gateway grpc-proxy; do
  port=$((port + 1))
  ./etcd $proxy start --discovery-srv example.org --insecure-discovery --endpoints=127.0.0.1:1 \
    --listen-addr=127.0.0.1:$port > $proxy.log 2>&1 &
  until grep -qE 'ready to proxy|started gRPC proxy' $proxy.log 2>/dev/null; do kill -0 $! || exit 1; done
  say ./etcdctl --endpoints=127.0.0.1:$port put through $proxy
done
";

/// A member with a certificate for its domain, and gateways that trust its CA or a different one.
const TRUST: &str = r"
./etcd --data-dir secure --listen-peer-urls http://127.0.0.1:3380 --cert-file $PKI/domain.crt --key-file $PKI/domain.key \
  --listen-client-urls https://127.0.0.1:3379 --advertise-client-urls https://localhost:3379 > secure.log 2>&1 &
until grep -q 'ready to serve client requests' secure.log 2>/dev/null; do kill -0 $! || exit 1; done
say ./etcd gateway start --discovery-srv secure.example.org --trusted-ca-file $PKI/stranger.crt
./etcd gateway start --discovery-srv secure.example.org --trusted-ca-file $PKI/ca.crt > gateway.log 2>&1 &
until grep -q 'ready to proxy' gateway.log 2>/dev/null; do kill -0 $! || exit 1; done
say ./etcdctl --endpoints=https://localhost:23790 --cacert $PKI/ca.crt put through trusted
";

fn play(program: &Kind, script: &str) -> Option<String> {
    let programs = [("etcd", Kind::Ours.program("etcd")), ("etcdctl", program.program("etcdctl"))];
    own_network::run(&script.replace("NAME_SERVER", &name_server::start()), &programs)
}

#[test]
fn servers_are_found_by_their_records() {
    let Some(ours) = play(&Kind::Ours, &format!("{SCRIPT}{OURS}")) else { return };
    let (ours, more) =
        ours.split_once("$ ./etcdctl --discovery-srv example.org --insecure").unwrap();
    assert!(ours.contains("put foo bar\nOK\n=> 0\n"), "{ours}");
    let absent = "Error: dns lookup errors: lookup _etcd-client-ssl._tcp.nowhere.example.org on \
                  127.0.0.1:53: no such host and lookup _etcd-client._tcp.nowhere.example.org on ";
    assert!(ours.contains(absent), "{ours}");
    let expected = "-discovery=false get foo
ignoring discovered insecure endpoint \"http://localhost:2379\"
Error: example.org has no SRV records of endpoints with TLS
=> 1
$ ./etcdctl --discovery-srv example.org --endpoints=127.0.0.1:1 endpoint health -w json
[{\"endpoint\":\"http://localhost:2379\",\"health\":true,\"took
=> 0
";
    assert_eq!(more, expected);
    let Some(dir) = reference::optional() else { return };
    assert_eq!(play(&Kind::Reference(dir), SCRIPT).unwrap(), ours);
}

#[test]
fn the_gateway_and_the_proxy_find_servers_by_their_records() {
    let Some(said) = play(&Kind::Ours, &format!("{SCRIPT}{PROXIES}")) else { return };
    for proxy in ["gateway", "grpc-proxy"] {
        assert!(said.contains(&format!("put through {proxy}\nOK\n=> 0\n")), "{said}");
    }
}

#[test]
fn the_gateway_uses_only_srv_endpoints_signed_by_its_ca() {
    let pki = Pki::new();
    pki.issue("domain", Purpose::Server, &["secure.example.org", "localhost"], valid());
    let script = format!("PKI='{}'\n{SCRIPT}{TRUST}", pki.file("").display());
    let Some(said) = play(&Kind::Ours, &script) else { return };
    assert!(said.contains("no endpoints found\n=> 1\n"), "{said}");
    assert!(said.ends_with("put through trusted\nOK\n=> 0\n"), "{said}");
}
