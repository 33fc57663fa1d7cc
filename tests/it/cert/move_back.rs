//! The revocation lists that `etcdutl revert` leaves for the Go etcd.

use std::fs;

use crate::cert::CertDir;
use crate::cert::who_can_do_what::request;
use crate::support::command::CommandOutput;
use crate::support::reference;
use crate::support::server::{Kind, Server};

#[test]
#[ignore = "needs real etcd"]
fn the_go_etcd_refuses_exactly_the_revoked_clients() {
    let [certs, other] = [(); 2].map(|()| CertDir::ready());
    for certs in [&certs, &other] {
        certs.run(&["issue", "client", "app"]).good();
        certs.run(&["revoke", "app"]).good();
    }
    let mut ours = Server::start(&Kind::Ours);
    ours.process.kill();
    let data = ours.home().join("data");
    let flag = format!("--client-crl-file={}", data.join("revocations/client.der").display());
    // In the second round the member has its own list from one CA, and was sent that of another.
    for own in [&certs, &other] {
        let mut revert = Kind::Ours.command("etcdutl");
        revert.args(["revert", "--data-dir"]).arg(&data);
        revert.arg("--client-crl-file").arg(own.path("client.crl"));
        let said = CommandOutput::of(&revert.output().unwrap()).good().stderr;
        assert!(said.contains(&flag), "{said}");
        assert!(said.contains("a revoked holder may have other certificates"), "{said}");
        for folder in [reference::newest(), reference::patched()] {
            let server = own.server_of(&Kind::Reference(folder), &[&flag]);
            assert!(request(own, &server.url(), Some("clients/admin"), "/version").is_some());
            assert_eq!(request(own, &server.url(), Some("clients/app"), "/version"), None);
        }
        fs::copy(certs.path("client.crl"), data.join("revocations/client.crl")).unwrap();
    }
    let server = certs.server_of(&Kind::Reference(reference::newest()), &[&flag]);
    assert!(request(&certs, &server.url(), Some("clients/admin"), "/version").is_some());
    assert_eq!(request(&certs, &server.url(), Some("clients/app"), "/version"), None);
}
