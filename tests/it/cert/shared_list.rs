//! Everything on a machine reads one revocation list, wherever the certificate was revoked.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use etcd::certs::{Layout, Side};
use etcd::config::{Tls, TlsLimits};
use etcd::telemetry::metrics::Registry;
use etcd::transport::{Credentials, Metrics};
use etcd_base::types::certificate::is_identity_entry;

use crate::cert::CertDir;
use crate::cert::load::url;
use crate::cert::machines::Machine;
use crate::cert::revocation::{closed, ctl, sees};
use crate::cert::who_can_do_what::request;
use crate::support::process::Process;
use crate::support::proxy::Proxy;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

fn revoked(certs: &CertDir) -> usize {
    let entries = Layout::of(&certs.path("")).trust_state().revoked;
    entries.iter().filter(|entry| !is_identity_entry(entry)).count()
}

/// The directory of another machine, which has no CA keys.
fn issue_server(cas: &CertDir, more: &[&str]) -> CertDir {
    let certs = CertDir::new();
    let out = format!("--out={}", certs.path("").display());
    cas.run(&[&["issue", "server", "edge", &out], more].concat()).good();
    certs
}

/// A proxy with the files of `certs`, in front of `backend`.
fn proxy(certs: &CertDir, trusted: &str, backend: &Server) -> Proxy {
    let flags = [("cert", "server.crt"), ("key", "server.key"), ("trusted-ca", trusted)]
        .map(|(flag, name)| format!("--{flag}-file={}", certs.path(name).display()));
    Proxy::start(&backend.url(), &flags.each_ref().map(String::as_str))
}

#[test]
fn a_revocation_reaches_the_files_and_the_proxies_of_other_machines() {
    let [mut first, second, third] = Machine::three(&[]);
    first.etcd("cert issue client app").good();
    first.etcd("cert issue peer m4").good();
    let edge = issue_server(&first.certs, &["--issuer", &url(first.issuer_at)]);
    // It has no elections, which would fail a put or end a watch.
    let backend = Server::start(&Kind::Ours);
    let proxies =
        [proxy(&second.certs, "client-ca.crt", &backend), proxy(&edge, "ca.crt", &backend)];
    let _watchers = proxies.each_ref().map(|Proxy { address, .. }| {
        let words = ["--dial-timeout=1m", "watch", "k"];
        let watcher = Process::start(&mut ctl(&Kind::Ours, &first.certs, address, "app", &words));
        sees(&first.certs, address, &watcher, "before");
        watcher
    });

    // Without an issuer, only the members pass the list on.
    first.issuer.take().unwrap().kill();
    first.etcd("cert revoke app").good();
    let count = revoked(&first.certs);
    for machine in [&second, &third] {
        eventually("the list", || (revoked(&machine.certs) == count).then_some(()));
        assert_eq!(machine.certs.mode("client.crl"), 0o644);
    }
    let status = third.etcd("cert status").stdout;
    assert!(count > 0 && status.contains(&format!("{count} revoked")), "{status}");
    let watch_ends = |proxy: &Proxy| (closed(&proxy.process) > 0).then_some(());
    eventually("the end of the watch beside a member", || watch_ends(&proxies[0]));

    first.start_issuer();
    eventually("the end of the watch without a member", || watch_ends(&proxies[1]));
    assert_eq!(revoked(&edge), count);
    for proxy in &proxies {
        let url = format!("https://{}", proxy.address);
        assert_eq!(request(&first.certs, &url, Some("clients/app"), "/health"), None);
        eventually("a response", || request(&first.certs, &url, Some("clients/admin"), "/health"));
    }

    // The root also admits peer certificates.
    let url = format!("https://{}", proxies[1].address);
    let as_peer = || request(&first.certs, &url, Some("nodes/m4/peer"), "/health");
    eventually("a response to the peer", as_peer);
    first.etcd("cert revoke m4 --accept-loss=quorum").good();
    eventually("the refusal of the peer", || as_peer().is_none().then_some(()));
}

/// A member's credentials, with `received.crl` for the file in its data directory.
fn credentials(certs: &CertDir) -> Credentials {
    let tls = Tls {
        trusted_ca_file: Some(certs.path("client-ca.crt")),
        crl_file: Some(certs.path("client.crl")),
        passed_crl_file: Some(certs.home.path("received.crl")),
        ..Tls::default()
    };
    Credentials::open(tls, TlsLimits::default(), Metrics::new(&Registry::new())).unwrap()
}

#[test]
fn a_revocation_outlasts_a_read_only_list_and_an_older_copy() {
    let cas = CertDir::ready();
    let node = issue_server(&cas, &[]);
    cas.run(&["issue", "client", "app"]).good();
    cas.run(&["revoke", "app"]).good();
    let list = Layout::of(&cas.path("")).revocation_lists(Side::Client).remove(0);
    let is_enforced = |held: &Credentials| held.live().revoked.contains(&list.revoked[0].serial);
    let path = node.path("client.crl");
    let older = node.read("client.crl");

    fs::set_permissions(&path, Permissions::from_mode(0o444)).unwrap();
    credentials(&node).take_list(&list.der).unwrap();
    assert!(is_enforced(&credentials(&node)));
    assert_eq!(node.read("client.crl"), older);

    // Earlier releases also leave what they have received in the data directory.
    fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
    let running = credentials(&node);
    assert_eq!(node.read("client.crl"), list.to_pem());
    assert!(!node.home.path("received.crl").exists());

    fs::write(&path, older).unwrap();
    running.reload().unwrap();
    assert!(is_enforced(&running));
    running.write_lists();
    assert_eq!(node.read("client.crl"), list.to_pem());
}
