//! `etcd cert` makes a CA, and issues and revokes certificates.

use etcd::client::Client;
use etcd::config::Tls;

use crate::client_of;
use crate::support::cluster::requests::{get, put, try_get};
use crate::support::home::Home;
use crate::support::server::{Kind, Server};
use crate::support::wait::comes_true;

/// Makes the directory `pki`, and starts a server with mutual TLS from its files.
fn init_and_serve(home: &Home) -> Server {
    home.ok("etcd cert init --pki-dir=pki");
    let flag = |name: &str, file: &str| format!("--{name}={}", home.path(file).display());
    let flags = [
        &flag("cert-file", "pki/server.crt"),
        &flag("key-file", "pki/server.key"),
        &flag("trusted-ca-file", "pki/client-ca.crt"),
        &flag("client-crl-file", "pki/client.crl"),
        "--client-cert-auth",
    ];
    Server::start_with(&Kind::Ours, "https", &flags)
}

fn client_named(name: &str, home: &Home, server: &Server) -> Client {
    let tls = Tls {
        trusted_ca_file: Some(home.path("pki/ca.crt")),
        cert_file: Some(home.path(&format!("pki/clients/{name}.crt"))),
        key_file: Some(home.path(&format!("pki/clients/{name}.key"))),
        ..Tls::default()
    };
    client_of(&server.url(), Some(tls))
}

#[tokio::test]
async fn one_command_makes_all_that_mutual_tls_needs() {
    let home = Home::new();
    let server = init_and_serve(&home);
    let admin = client_named("admin", &home, &server);
    put(&admin, "colour", "blue").await;
    assert_eq!(get(&admin, "colour").await.as_deref(), Some("blue"));
}

#[tokio::test]
async fn a_running_server_refuses_a_client_once_it_is_revoked() {
    let home = Home::new();
    let server = init_and_serve(&home);
    home.ok("etcd cert issue client app --pki-dir=pki");
    put(&client_named("app", &home, &server), "colour", "blue").await;

    home.ok("etcd cert revoke app --pki-dir=pki");
    comes_true("the server to reject the revoked certificate", async || {
        try_get(&client_named("app", &home, &server), "colour").await.err()?;
        let is_rejection = |line: &String| line.contains("rejected") && line.contains("revoked");
        server.process.output().iter().any(is_rejection).then_some(())
    })
    .await;
    let admin = client_named("admin", &home, &server);
    assert_eq!(get(&admin, "colour").await.as_deref(), Some("blue"));
}
