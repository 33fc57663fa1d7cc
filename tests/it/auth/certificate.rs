//! With `--client-cert-auth`, a certificate's common name is the user name.

use etcd::certs::Purpose;
use etcd::client::{Client, Options};
use etcd::proto::etcdserverpb::{AuthUserListRequest, MemberRemoveRequest};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request};

use super::lifetimes::{add_user, begin, grant_role};
use crate::support::cluster::requests::{get, put, refusal, rpc, try_get};
use crate::support::pki::{Pki, valid};
use crate::support::server::{Kind, Server};
use crate::support::wait::within;

pub(super) fn client(server: &Server, pki: &Pki, name: &str) -> Client {
    let tls = Some(pki.client("ca.crt", Some(name)));
    let endpoints = vec![server.url()];
    Client::lazy(&Options { endpoints, tls, ..Options::default() }).unwrap()
}

async fn login(
    server: &Server,
    pki: &Pki,
    certificate: &str,
    user: &str,
    password: &str,
) -> Client {
    let options = Options {
        endpoints: vec![server.url()],
        tls: Some(pki.client("ca.crt", Some(certificate))),
        user: Some((user.to_owned(), password.to_owned())),
        ..Options::default()
    };
    within("a login", Client::connect(&options)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_stands_for_its_user_and_a_token_goes_before_it() {
    let pki = Pki::new();
    for name in ["alice", "root", "stranger-name"] {
        pki.issue(name, Purpose::Client, &[], valid());
    }
    let mut server = Server::start_tls(&Kind::Ours, &pki, &["--bcrypt-cost=4"]);
    begin(&client(&server, &pki, "client")).await;
    let alice = client(&server, &pki, "alice");
    let root = client(&server, &pki, "root");
    put(&alice, "a", "1").await;
    assert_eq!(refusal(try_get(&alice, "b").await).0, Code::PermissionDenied);
    assert_eq!(get(&alice, "a").await.as_deref(), Some("1"));
    put(&root, "b", "2").await;
    // A common name that matches no user has no permissions.
    let unknown = client(&server, &pki, "stranger-name");
    assert_eq!(refusal(try_get(&unknown, "a").await).1, "etcdserver: permission denied");
    let list = rpc(unknown.auth().user_list(AuthUserListRequest {})).await;
    assert_eq!(refusal(list).1, "etcdserver: user name not found");
    // With alice's certificate and root's token, the caller is root.
    let both = login(&server, &pki, "alice", "root", "rootpw").await;
    assert_eq!(get(&both, "b").await.as_deref(), Some("2"));
    // An invalid token is rejected even with a valid certificate.
    let mut request = Request::new(crate::support::cluster::requests::one("a"));
    request.metadata_mut().insert("token", MetadataValue::from_static("no.1"));
    let refused = refusal(rpc(root.kv().range(request)).await);
    assert_eq!(refused.1, "etcdserver: invalid auth token");
    // For requests from a gRPC gateway, the certificate is the gateway's and names no user.
    let mut request = Request::new(crate::support::cluster::requests::one("a"));
    request.metadata_mut().insert("grpcgateway-accept", MetadataValue::from_static("x"));
    assert_eq!(refusal(rpc(root.kv().range(request)).await).1, "etcdserver: user name is empty");
    // A user with an empty password can authenticate by certificate.
    add_user(&root, "client", "").await.unwrap();
    grant_role(&root, "client", "a").await.unwrap();
    assert_eq!(get(&client(&server, &pki, "client"), "a").await.as_deref(), Some("1"));
    // The audit log names both the user and the certificate.
    let removed = both.cluster().member_remove(MemberRemoveRequest { id: 7 }).await;
    assert_eq!(removed.unwrap_err().message(), "etcdserver: member not found");
    let (user, name) = server.process.wait_line("the line of the trail", |line| {
        let line: serde_json::Value = serde_json::from_str(line).ok()?;
        let matches = line["msg"] == "administrative call" && line["method"] == "MemberRemove";
        let text = |field: &str| line[field].as_str().map(str::to_owned);
        matches.then(|| Some((text("user")?, text("common-name")?)))?
    });
    assert_eq!((user.as_str(), name.as_str()), ("root", "alice"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_certificate_that_is_not_demanded_names_nobody() {
    let pki = Pki::new();
    pki.issue("alice", Purpose::Client, &[], valid());
    let flags: Vec<String> =
        pki.server_flags().into_iter().filter(|flag| flag != "--client-cert-auth").collect();
    let mut flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    flags.push("--bcrypt-cost=4");
    let server = Server::start_with(&Kind::Ours, "https", &flags);
    begin(&client(&server, &pki, "client")).await;
    let refused = refusal(try_get(&client(&server, &pki, "alice"), "a").await);
    assert_eq!(refused.1, "etcdserver: user name is empty");
}

/// Certificates are checked on each call, so changes to users cannot outdate them as they do
/// tokens.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_has_a_certificate_is_served_while_users_change() {
    let pki = Pki::new();
    pki.issue("root", Purpose::Client, &[], valid());
    let server = Server::start_tls(&Kind::Ours, &pki, &["--bcrypt-cost=4"]);
    begin(&client(&server, &pki, "client")).await;
    let changing = client(&server, &pki, "root");
    let writing = client(&server, &pki, "root");
    let changes = async {
        for number in 0..100 {
            add_user(&changing, &format!("user-{number}"), "password").await.unwrap();
        }
    };
    let writes = async {
        for _ in 0..300 {
            put(&writing, "a", "1").await;
        }
    };
    tokio::join!(changes, writes);
}
