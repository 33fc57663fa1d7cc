//! The cluster authorises every client of the proxy by that client's own token.

use etcd::client::{Client, Options};
use etcd::proto::authpb::Permission;
use etcd::proto::authpb::permission::Type;
use etcd::proto::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest, AuthUserAddRequest, AuthUserChangePasswordRequest,
    AuthUserGrantRoleRequest, RangeRequest, WatchCreateRequest,
};
use http::HeaderValue;
use tonic::Code;

use crate::support::cluster::address;
use crate::support::pki::Pki;
use crate::support::proxy::{Proxy, client};
use crate::support::server::{Kind, Server};
use crate::support::session::{WatchSession, opening, put_request};
use crate::support::wait::{comes_true, within};

pub(super) async fn user(name: &str, endpoint: &str) -> Client {
    let user = Some((name.to_owned(), "p".to_owned()));
    let options = Options { endpoints: vec![endpoint.to_owned()], user, ..Options::default() };
    within("a login", Client::connect(&options)).await.unwrap()
}

/// Users `root`, `reader` who may read `k`, and `stranger` who may do nothing.
async fn enable(endpoint: &str) {
    enable_with(&client(endpoint).await, &[]).await;
}

/// Like [`enable`], with more users who have the role `root`.
pub(super) async fn enable_with(client: &Client, administrators: &[&str]) {
    let mut auth = client.auth();
    for name in [&["root", "reader", "stranger"][..], administrators].concat() {
        let name = name.to_owned();
        let password = "p".to_owned();
        let request = AuthUserAddRequest { name: name.clone(), password, ..Default::default() };
        auth.user_add(request).await.unwrap();
        auth.role_add(AuthRoleAddRequest { name: name.clone() }).await.unwrap();
        let user = name.clone();
        let role = name;
        auth.user_grant_role(AuthUserGrantRoleRequest { user, role }).await.unwrap();
    }
    for name in administrators {
        let user = (*name).to_owned();
        let role = "root".to_owned();
        auth.user_grant_role(AuthUserGrantRoleRequest { user, role }).await.unwrap();
    }
    let perm = Permission { perm_type: Type::Read.into(), key: "k".into(), ..Default::default() };
    let request = AuthRoleGrantPermissionRequest { name: "reader".to_owned(), perm: Some(perm) };
    auth.role_grant_permission(request).await.unwrap();
    auth.auth_enable(AuthEnableRequest {}).await.unwrap();
}

pub(super) fn read() -> RangeRequest {
    RangeRequest { key: "k".into(), serializable: true, ..RangeRequest::default() }
}

pub(super) async fn watch(client: &Client) -> (WatchSession, String) {
    let mut watch = WatchSession::over(client);
    let request = WatchCreateRequest { key: "k".into(), ..WatchCreateRequest::default() };
    watch.send(opening(request)).await;
    let response = watch.next().await;
    assert!(
        response.created && response.canceled != response.cancel_reason.is_empty(),
        "{response:?}"
    );
    (watch, response.cancel_reason)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_gets_from_the_proxy_what_others_may_read() {
    for kind in Kind::available() {
        let server = Server::start(&kind);
        let proxy = Proxy::before(&server);
        enable(&proxy.address).await;
        let [root, reader, stranger] = [
            user("root", &proxy.address).await,
            user("reader", &proxy.address).await,
            user("stranger", &proxy.address).await,
        ];
        root.kv().put(put_request("k", "secret")).await.unwrap();
        let (mut events, reason) = watch(&reader).await;
        assert_eq!(reason, "");
        for _ in 0..3 {
            assert_eq!(reader.kv().range(read()).await.unwrap().into_inner().count, 1);
            let refused = stranger.kv().range(read()).await.unwrap_err();
            assert_eq!(refused.code(), Code::PermissionDenied);
            assert!(watch(&stranger).await.1.contains("permission denied"));
        }
        root.kv().put(put_request("k", "more")).await.unwrap();
        assert_eq!(events.next().await.events[0].kv.as_ref().unwrap().value, "more");
        let revoked = AuthRoleRevokePermissionRequest {
            role: "reader".to_owned(),
            key: "k".into(),
            ..Default::default()
        };
        root.auth().role_revoke_permission(revoked).await.unwrap();
        reader.kv().range(read()).await.unwrap_err();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_token_gets_the_error_of_the_cluster() {
    for kind in Kind::available() {
        let server = Server::start(&kind);
        let proxy = Proxy::before(&server);
        enable(&proxy.address).await;
        let with_token = |endpoint: &str| {
            let token = Some(HeaderValue::from_static("gone.1"));
            let options =
                Options { endpoints: vec![endpoint.to_owned()], token, ..Options::default() };
            Client::lazy(&options).unwrap()
        };
        let mut response = Vec::new();
        for endpoint in [server.address(), &proxy.address] {
            let client = with_token(endpoint);
            let read = client.kv().range(read()).await.unwrap_err();
            let written = client.kv().put(put_request("k", "v")).await.unwrap_err();
            let texts = [read, written].map(|it| format!("{:?} {}", it.code(), it.message()));
            response.push((texts, watch(&client).await.1));
        }
        assert_eq!(response[0], response[1]);
        assert!(response[0].1.contains("invalid auth token"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_in_use_is_refused_once_its_permission_is_revoked_elsewhere() {
    for kind in Kind::available() {
        let server = Server::start(&kind);
        let proxy = Proxy::before(&server);
        enable(server.address()).await;
        let root = user("root", server.address()).await;
        let reader = user("reader", &proxy.address).await;
        reader.kv().range(read()).await.unwrap();
        let revoked = AuthRoleRevokePermissionRequest {
            role: "reader".to_owned(),
            key: "k".into(),
            ..Default::default()
        };
        root.auth().role_revoke_permission(revoked).await.unwrap();
        let refused = comes_true("a refusal", async || reader.kv().range(read()).await.err()).await;
        assert_eq!(refused.code(), Code::PermissionDenied);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shared_watch_goes_on_when_the_token_that_opened_it_ends() {
    let listen = format!("--listen-client-urls=http://{}", address::reserve());
    let keys = Pki::new();
    let signed = format!(
        "--auth-token=jwt,priv-key={},sign-method=ES256",
        keys.file("server.key").display()
    );
    let mut server =
        Server::start_with(&Kind::Ours, "http", &[&listen, &signed, "--bcrypt-cost=4"]);
    let proxy = Proxy::before(&server);
    enable(server.address()).await;
    let (mut first, _) = watch(&user("reader", &proxy.address).await).await;
    let root = user("root", server.address()).await;
    let change = AuthUserChangePasswordRequest {
        name: "reader".to_owned(),
        password: "new".to_owned(),
        ..Default::default()
    };
    root.auth().user_change_password(change).await.unwrap();
    let (mut second, reason) = watch(&user("root", &proxy.address).await).await;
    assert_eq!(reason, "");
    // The restart makes the proxy reopen its upstream watch with the outdated token.
    server.restart();
    within("the end of the first watch", first.receive()).await.unwrap_err();
    user("root", server.address()).await.kv().put(put_request("k", "v")).await.unwrap();
    assert_eq!(second.next().await.events[0].kv.as_ref().unwrap().value, "v");
}
