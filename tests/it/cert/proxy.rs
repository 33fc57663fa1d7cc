//! Revoked clients at the gRPC proxy.

use crate::cert::CertDir;
use crate::cert::who_can_do_what::request;
use crate::support::proxy::Proxy;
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
