//! The TLS settings that kube-bench reads from the environment of the service's process.

use std::path::PathBuf;

use crate::support::manager::Manager;
use crate::support::own_network;
use crate::support::server::Kind;

/// `environ` of a hardened process is readable only by the system's root. `/proc` is that of
/// the outer PID namespace, where the process has another number than `$!`.
const START: &str = "
export ETCD_PKI_DIR=$PWD/pki ETCD_HARDEN_PROCESS=false
./etcd cert init --pki-dir pki > /dev/null
start() {
  : > etcd.log
  ( read pid rest < /proc/self/stat; echo $pid > pid; exec ./etcd ) > etcd.log 2>&1 &
  until grep -q 'ready to serve client requests' etcd.log; do
    kill -0 $! 2>/dev/null || { cat etcd.log >&2; exit 1; }; sleep 0.05; done
}
settings() {
  tr '\\0' '\\n' < /proc/$(cat pid)/environ | grep -E '^ETCD_(PEER_)?(CERT|KEY|TRUSTED|CLIENT|AUTO)' |
    sed \"s,$PWD/,,\" | LC_ALL=C sort
}
stop() { kill $!; wait $! || true; }
";

fn run(script: &str) -> Option<String> {
    let manager = Manager::new();
    let programs: Vec<(&str, PathBuf)> = vec![("etcd", Kind::Ours.program("etcd"))];
    let socket = manager.path().display().to_string();
    own_network::run(&format!("export NOTIFY_SOCKET={socket}{START}{script}"), &programs)
}

#[test]
fn the_default_tls_settings_are_visible_to_kube_bench() {
    let script = "
start; cat /proc/$(cat pid)/comm; settings
grep -c unrecognized etcd.log || true; stop";
    let Some(output) = run(script) else { return };
    let expected = "etcd
ETCD_CERT_FILE=pki/server.crt
ETCD_CLIENT_CERT_AUTH=true
ETCD_KEY_FILE=pki/server.key
ETCD_PEER_CERT_FILE=pki/peer.crt
ETCD_PEER_CLIENT_CERT_AUTH=true
ETCD_PEER_KEY_FILE=pki/peer.key
ETCD_PEER_TRUSTED_CA_FILE=pki/peer-ca.crt
ETCD_TRUSTED_CA_FILE=pki/client-ca.crt
0
";
    assert_eq!(output, expected);
}

#[test]
fn weaker_tls_settings_of_a_yaml_file_hold_and_are_visible_too() {
    let script = "
cp pki/server.crt own.crt; cp pki/server.key own.key
cat > etcd.conf.yml <<TEXT
client-transport-security: {cert-file: $PWD/own.crt, key-file: $PWD/own.key}
peer-transport-security: {auto-tls: true}
TEXT
start; settings; grep -c 'ETCD_CERT_FILE' etcd.log || true; stop";
    let Some(output) = run(script) else { return };
    assert_eq!(
        output,
        "ETCD_CERT_FILE=own.crt\nETCD_KEY_FILE=own.key\nETCD_PEER_AUTO_TLS=true\n0\n"
    );
}
