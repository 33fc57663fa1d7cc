//! Which clients a proxy admits.

use std::process::Command;

use etcd::certs::Layout;

use crate::cert::CertDir;
use crate::cert::load::url;
use crate::cert::machines::{Machine, assert_refused};
use crate::cert::revocation::ctl;
use crate::cert::who_can_do_what::request;
use crate::support::cluster::address;
use crate::support::command::CommandOutput;
use crate::support::http;
use crate::support::process::Process;
use crate::support::proxy::{self, Proxy};
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

#[test]
fn a_proxy_uses_the_list_beside_its_ca_or_says_that_it_has_none() {
    let certs = CertDir::ready();
    certs.run(&["issue", "client", "app"]).good();
    let server = Server::start(&Kind::Ours);
    let start = || {
        let flags =
            [("cert", "server.crt"), ("key", "server.key"), ("trusted-ca", "client-ca.crt")]
                .map(|(flag, name)| format!("--{flag}-file={}", certs.path(name).display()));
        Proxy::start(&server.url(), &flags.each_ref().map(String::as_str))
    };
    let warns = |proxy: &Proxy| proxy.process.output().concat().contains("serves revoked clients");
    let proxy = start();
    let url = format!("https://{}", proxy.address);
    let serves = |client| request(&certs, &url, Some(client), "/health").is_some();
    assert!(serves("clients/app") && !warns(&proxy));
    certs.run(&["revoke", "app"]).good();
    eventually("the refusal", || (!serves("clients/app")).then_some(()));
    assert!(serves("clients/admin"));

    std::fs::remove_file(certs.path("client.crl")).unwrap();
    assert!(warns(&start()));
}

/// Asserts that the proxy at `address` serves keys to the client `app`, and nothing without a certificate.
fn assert_requires_certificates(certs: &CertDir, address: &str) {
    let words = ["put", "k", "v", "--command-timeout=1m"];
    CommandOutput::run(&mut ctl(&Kind::Ours, certs, address, "app", &words)).good();
    for scheme in ["http", "https"] {
        assert_eq!(request(certs, &format!("{scheme}://{address}"), None, "/health"), None);
    }
}

#[test]
fn with_the_built_in_cas_a_proxy_requires_certificates() {
    let certs = CertDir::ready();
    certs.run(&["issue", "client", "app"]).good();
    certs.run(&["issue", "client", "proxy", "--no-common-name"]).good();
    let server = certs.server();
    let metrics = address::reserve();
    let [ca, cert, key] = certs.client_flags("proxy");
    let [own_cert, own_key] = [("cert", "server.crt"), ("key", "server.key")]
        .map(|(flag, name)| format!("--{flag}-file={}", certs.path(name).display()));
    let for_metrics = format!("--metrics-addr=http://{metrics}");
    let [by_default, with_own] = [&[&*for_metrics][..], &[&own_cert, &own_key]]
        .map(|more| Proxy::start(&server.url(), &[&[&*ca, &cert, &key], more].concat()));
    assert_requires_certificates(&certs, &by_default.address);
    assert_requires_certificates(&certs, &with_own.address);
    let status = |path| http::request(&metrics.to_string(), "GET", path).status;
    eventually("health", || (status("/health") == 200).then_some(()));
    assert_eq!(status("/v2/keys/"), 404);
}

#[test]
fn a_proxys_directory_gets_only_its_own_certificate_as_a_client() {
    let certs = CertDir::ready();
    certs.run(&["issue", "server", "proxy", "--out=proxy-pki"]).good();
    certs.run(&["issue", "client", "proxy", "--no-common-name", "--out=proxy-pki/clients"]).good();
    let leaves = Layout::of(&certs.home.path("proxy-pki")).leaves();
    let names: Vec<_> = leaves.iter().map(|(name, _)| name.as_str()).collect();
    assert_eq!(names, ["server", "clients/proxy"]);
}

/// Issues the certificate that a refusal asks for, and returns the flags that it names.
fn follow_advice(certs: &CertDir, refused: &mut Command) -> Vec<String> {
    let output = CommandOutput::run(refused);
    assert_refused(&output, "serves only clients that have a certificate");
    let (_, advice) = output.stderr.split_once("On a machine with the CA keys").unwrap();
    let quoted: Vec<_> = advice.split('`').skip(1).step_by(2).collect();
    let mut shell = Command::new("/bin/sh");
    shell.env_clear().env("PATH", Kind::Ours.program("etcd").parent().unwrap());
    shell.args(["-c", &format!("{} --pki-dir pki", quoted[0])]).current_dir(certs.home.dir());
    CommandOutput::run(&mut shell).good();
    quoted[1].split(' ').map(str::to_owned).collect()
}

#[test]
fn a_proxy_without_a_server_certificate_says_how_to_get_one() {
    let machine = Machine::first();
    let certs = &machine.certs;
    certs.run(&["issue", "client", "app"]).good();
    let issue = |dir: &str, flags: [&str; 3]| {
        let dir = certs.home.path(dir);
        let out = format!("--out={}", dir.display());
        certs.run(&["issue", "client", "proxy", "--no-common-name", &out]).good();
        let files = flags.into_iter().zip(["ca.crt", "proxy.crt", "proxy.key"]);
        Vec::from_iter(files.map(|(flag, name)| format!("--{flag}={}", dir.join(name).display())))
    };

    let own = issue("grpc", ["cacert", "cert", "key"]);
    let mut flags: Vec<_> = own.iter().map(String::as_str).collect();
    let member = url(machine.at.0);
    let (mut refused, _home) = proxy::command(&flags);
    let advised =
        follow_advice(certs, refused.args(["--listen-addr=127.0.0.1:0", "--endpoints", &member]));
    flags.extend(advised.iter().map(String::as_str));
    assert_requires_certificates(certs, &Proxy::start(&member, &flags).address);

    let own = issue("server", ["trusted-ca-file", "cert-file", "key-file"]);
    let at = address::reserve();
    let in_proxy_mode = |scheme: &str| {
        let mut command = machine.command("--proxy=on --data-dir=proxy-data");
        command.args(["--peer-cert-file=pki/peer.crt", "--peer-key-file=pki/peer.key"]);
        command.arg("--peer-trusted-ca-file=pki/peer-ca.crt").args(&own);
        command.arg(format!("--initial-cluster=m1={}", url(machine.at.1)));
        command.arg(format!("--listen-client-urls={scheme}://{at}"));
        command
    };
    let start = |command: &mut Command| {
        let mut proxy = Process::start(command);
        proxy.wait_line("the proxy", |line| line.contains("ready to serve").then_some(()));
        proxy
    };
    let advised = follow_advice(certs, &mut in_proxy_mode("http"));
    let mut protected = start(in_proxy_mode("https").args(advised));
    assert_requires_certificates(certs, &at.to_string());
    protected.kill();
    let _open = start(in_proxy_mode("http").arg("--proxy-insecure-allow-any-client"));
    assert_eq!(http::post(&at.to_string(), "/v3/kv/range", &[], r#"{"key":"aw=="}"#).status, 200);
}
