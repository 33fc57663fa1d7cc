//! A peer port with TLS that does not verify certificates.

use super::{Operator, finding};
use crate::support::pki::Pki;
use crate::support::server::{Kind, Server};

#[test]
fn log_and_doctor_name_a_peer_port_without_a_ca() {
    let pki = Pki::new();
    let ca = format!("--peer-trusted-ca-file={}", pki.file("ca.crt").display());
    for (more, is_named) in [("--name=default", true), (ca.as_str(), false)] {
        let flags = [
            "--peer-auto-tls",
            "--listen-peer-urls=https://127.0.0.1:0",
            "--initial-advertise-peer-urls=https://127.0.0.1:0",
            "--initial-cluster=default=https://127.0.0.1:0",
            more,
        ];
        let server = Server::start_with(&Kind::Ours, "http", &flags);
        let report = Operator::new(&server.url(), &[]).loses(&[]);
        let found = finding(&report, "peers-unverified", "default demands no certificate");
        assert_eq!(found.is_some(), is_named, "{report}");
        assert_eq!(
            server.process.output().concat().contains("does not verify certificates"),
            is_named
        );
    }
}
