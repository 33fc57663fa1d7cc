//! Several members with certificates from one directory, and which certificates their peer ports
//! refuse.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use etcd::certs::{Ca, Key, Leaf, Purpose, Validity, write_certificate, write_key};
use etcd::types::clock::unix_time;

use crate::cert::CertDir;
use crate::cert::enrol::Addresses;
use crate::cert::load::url;
use crate::cert::who_can_do_what::request;
use crate::support::cluster::address;
use crate::support::process::Process;
use crate::support::server::Kind;
use crate::support::wait::eventually;

/// Starts a member with the certificate files in `dir`.
pub(super) fn member(dir: &Path, name: &str, at: Addresses, cluster: &str) -> Process {
    member_with(dir, name, at, cluster, &[])
}

fn member_with(dir: &Path, name: &str, at: Addresses, cluster: &str, more: &[String]) -> Process {
    let file = |name: &str| dir.join(name).display().to_string();
    let client = format!("https://{}", at.0);
    let peer = format!("https://{}", at.1);
    let mut command = Kind::Ours.command("etcd");
    command.current_dir(dir).args([
        format!("--name={name}"),
        "--data-dir=data".to_owned(),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
        format!("--listen-peer-urls={peer}"),
        format!("--initial-advertise-peer-urls={peer}"),
        format!("--initial-cluster={cluster}"),
        format!("--cert-file={}", file("server.crt")),
        format!("--key-file={}", file("server.key")),
        "--client-cert-auth".to_owned(),
        format!("--trusted-ca-file={}", file("client-ca.crt")),
        format!("--client-crl-file={}", file("client.crl")),
        format!("--peer-cert-file={}", file("peer.crt")),
        format!("--peer-key-file={}", file("peer.key")),
        "--peer-client-cert-auth".to_owned(),
        format!("--peer-trusted-ca-file={}", file("peer-ca.crt")),
        format!("--peer-crl-file={}", file("peer.crl")),
    ]);
    Process::start(command.args(more))
}

/// Puts a key as the client `admin`; `None` if that fails.
fn put_as_admin(certs: &CertDir, at: SocketAddr) -> Option<()> {
    let mut command = Kind::Ours.command("etcdctl");
    command.arg(format!("--endpoints=https://{at}")).args(certs.client_flags("admin"));
    command.args(["put", "k", "v"]).output().unwrap().status.success().then_some(())
}

/// With `--peer-client-cert-file` a member dials with a client-only certificate and serves with a
/// server-only one.
#[test]
fn members_call_each_other_with_the_certificate_that_is_named_for_it() {
    let certs = CertDir::ready();
    let names = ["m1", "m2"];
    let addresses = names.map(|_| (address::reserve(), address::reserve()));
    let cluster: Vec<String> =
        names.iter().zip(addresses).map(|(name, at)| format!("{name}=https://{}", at.1)).collect();
    let cluster = cluster.join(",");
    let host = address::host().to_string();
    let key = Key::from_pem("key", &certs.read("ca/peer-ca.key")).unwrap();
    let ca = Ca::load("authority", &certs.read("peer-ca.crt"), key).unwrap();
    let mut members = Vec::new();
    for (name, at) in names.into_iter().zip(addresses) {
        certs.run(&["issue", "server", name, "--san", &host]).good();
        let dir = certs.path(&format!("nodes/{name}"));
        for (stem, purpose) in [("peer", Purpose::Server), ("calls", Purpose::Client)] {
            // Include 127.0.0.1, which the kernel may choose as the source address.
            let hosts = vec![host.clone(), "127.0.0.1".to_owned()];
            let validity = Validity::starting(unix_time(), Duration::from_secs(86_400));
            let leaf = Leaf { common_name: name.to_owned(), hosts, purpose, validity };
            let issued = ca.issue(&leaf).unwrap();
            write_certificate(&dir.join(format!("{stem}.crt")), &issued.certificate).unwrap();
            write_key(&dir.join(format!("{stem}.key")), &issued.key).unwrap();
        }
        let flag = |what: &str, end: &str| {
            format!("--peer-client-{what}-file={}", dir.join(format!("calls.{end}")).display())
        };
        let flags = [flag("cert", "crt"), flag("key", "key")];
        members.push(member_with(&dir, name, at, &cluster, &flags));
    }
    for (client, _) in &addresses {
        eventually("a write through each member", || put_as_admin(&certs, *client));
    }
}

#[test]
fn three_members_from_one_directory_and_a_client_is_none_of_them() {
    let certs = CertDir::ready();
    let names = ["m1", "m2", "m3"];
    let addresses: Vec<_> = names.map(|_| (address::reserve(), address::reserve())).to_vec();
    let cluster: Vec<String> =
        names.iter().zip(&addresses).map(|(name, at)| format!("{name}=https://{}", at.1)).collect();
    let cluster = cluster.join(",");
    let host = address::host().to_string();
    let mut members = Vec::new();
    for (name, at) in names.iter().zip(&addresses) {
        certs.run(&["issue", "server", name, "--san", &host]).good();
        certs.run(&["issue", "peer", name, "--san", &host]).good();
        assert!(
            !certs.path(&format!("nodes/{name}/ca")).exists(),
            "keys of authorities went along"
        );
        members.push(member(&certs.path(&format!("nodes/{name}")), name, *at, &cluster));
    }
    for (client, _) in &addresses {
        eventually("a write through each member", || put_as_admin(&certs, *client));
    }
    // The peer port refuses a client certificate.
    let url = format!("https://{}", addresses[0].1);
    let result = certs.run(&["verify", &url, "--cacert", "pki/peer-ca.crt"]);
    assert_eq!(result.code, Some(1), "{}", result.stdout);
    assert!(result.stdout.contains("refuses the client certificate"), "{}", result.stdout);
    members[0].wait_line("the reason", |line| {
        let reason = "certificate signed by an unknown authority";
        (line.contains("rejected connection") && line.contains(reason)).then_some(())
    });
    // The peer port accepts a peer certificate until it is revoked.
    let pair = ["--cert", "pki/nodes/m2/peer.crt", "--key", "pki/nodes/m2/peer.key"];
    let verify = [&["verify", &url, "--cacert", "pki/peer-ca.crt"][..], &pair].concat();
    let result = certs.run(&verify);
    assert!(result.stdout.contains("accepted the client certificate"), "{}", result.stdout);
    certs.run(&["revoke", "m2"]).good();
    eventually("the refusal", || (certs.run(&verify).code == Some(1)).then_some(()));
    members[0].wait_line("the reason", |line| {
        (line.contains("rejected connection") && line.contains("revoked")).then_some(())
    });
}

/// As in etcd's tutorials. The second member has only `ca.crt` and its own certificates.
#[test]
fn the_root_on_both_ports_admits_no_client_as_a_peer_and_no_revoked_client() {
    let certs = CertDir::ready();
    certs.run(&["issue", "client", "app"]).good();
    let [first, second] = [(); 2].map(|()| (address::reserve(), address::reserve()));
    let cluster = format!("m1={},m2={}", url(first.1), url(second.1));
    let flags = [
        "--trusted-ca-file=ca.crt",
        "--peer-trusted-ca-file=ca.crt",
        "--client-crl-file=",
        "--peer-crl-file=",
        "--peer-skip-client-san-verification",
    ];
    let host = address::host().to_string();
    let mut members = [("m1", first), ("m2", second)].map(|(name, at)| {
        certs.run(&["issue", "server", name, "--san", &host]).good();
        certs.run(&["issue", "peer", name, "--san", &host]).good();
        let dir = certs.path(&format!("nodes/{name}"));
        if name == "m2" {
            for file in ["client-ca.crt", "peer-ca.crt", "client.crl", "peer.crl"] {
                std::fs::remove_file(dir.join(file)).unwrap();
            }
        }
        member_with(&dir, name, at, &cluster, &flags.map(str::to_owned))
    });
    let admits = |at, pair| request(&certs, &url(at), Some(pair), "/version").is_some();
    for ((client, peer), member) in [first, second].into_iter().zip(&mut members) {
        eventually("a write", || put_as_admin(&certs, client));
        assert!(admits(client, "clients/app") && admits(peer, "peer"));
        assert!(!admits(peer, "clients/app") && !admits(peer, "clients/admin"));
        member.wait_line("the reason", |line| line.contains("is from the client CA").then_some(()));
    }
    certs.run(&["revoke", "app"]).good();
    for (client, _) in [first, second] {
        eventually("the refusal", || (!admits(client, "clients/app")).then_some(()));
        assert!(admits(client, "clients/admin"));
    }
    assert!(certs.path("nodes/m2/data/revocations/client.crl").exists());
}
