//! A watch lasts as long as its user may read its range.

use etcd::certs::Purpose;
use etcd::client::{Client, Options};
use etcd::proto::etcdserverpb::{
    AuthRoleDeleteRequest, AuthRoleRevokePermissionRequest, AuthUserChangePasswordRequest,
    AuthUserDeleteRequest, AuthUserRevokeRoleRequest, WatchCreateRequest,
};
use etcd::proto::v3electionpb::LeaderRequest;
use tonic::Code;

use super::certificate::client;
use super::lifetimes::{add_role, add_user, begin, grant_role, login, stranger};
use crate::support::cluster::production::{ANONYMOUS, APPLICATION, ensure};
use crate::support::cluster::requests::{put, rpc, try_get, try_put};
use crate::support::cluster::{Cluster, Plan};
use crate::support::pki::{Pki, valid};
use crate::support::proxy::Proxy;
use crate::support::server::{Kind, Server};
use crate::support::session::{WatchSession, opening, put_request};
use crate::support::wait::{LIMIT, comes_true, within};

async fn assert_canceled(stream: &mut WatchSession, id: i64) {
    let reason = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    let response = stream.next().await;
    assert!(response.canceled && !response.created, "{response:?}");
    assert_eq!((response.watch_id, response.cancel_reason.as_str()), (id, reason));
}

async fn watch(client: &Client, key: &'static str) -> WatchSession {
    let mut stream = WatchSession::over(client);
    stream.send(opening(WatchCreateRequest { key: key.into(), ..Default::default() })).await;
    assert!(!stream.next().await.canceled);
    stream
}

async fn assert_event(stream: &mut WatchSession, value: &str) {
    let response = stream.next().await;
    let values: Vec<_> = response.events.iter().flat_map(|event| &event.kv).collect();
    assert!(values.len() == 1 && values[0].value == value, "{response:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_ends_with_its_permission_and_not_with_its_token() {
    let server = Server::start_with(&Kind::Ours, "http", &["--bcrypt-cost=4"]);
    begin(&stranger(&server.url())).await;
    let proxy = Proxy::before(&server);
    let root = login(&server.url(), "root", "rootpw").await;
    let mut auth = root.auth();
    for role in ["b", "c", "d"] {
        add_role(&root, role).await;
        grant_role(&root, "alice", role).await.unwrap();
    }
    let direct = login(&server.url(), "alice", "pw").await;
    let proxied = login(&proxy.address, "alice", "pw").await;
    let mut streams = [WatchSession::over(&direct), WatchSession::over(&proxied)];
    for key in ["a", "b", "c", "d"] {
        for stream in &mut streams {
            stream
                .send(opening(WatchCreateRequest { key: key.into(), ..Default::default() }))
                .await;
            assert!(!stream.next().await.canceled);
        }
        // Only an event shows that the proxy's own watch has reached the member.
        put(&root, key, "first").await;
        for stream in &mut streams {
            assert_eq!(stream.next().await.events.len(), 1);
        }
    }

    // This invalidates the tokens of both streams.
    let change = AuthUserChangePasswordRequest {
        name: "alice".into(),
        password: "new".into(),
        ..Default::default()
    };
    rpc(auth.user_change_password(change)).await.unwrap();

    let keys = ["a", "b", "c", "d"];
    for (id, key) in (0..).zip(keys) {
        match key {
            "a" => {
                let permission = AuthRoleRevokePermissionRequest {
                    role: "a".into(),
                    key: "a".into(),
                    range_end: "b".into(),
                };
                rpc(auth.role_revoke_permission(permission)).await.unwrap();
            }
            "b" => revoke_role(&root, "b").await,
            "c" => {
                rpc(auth.role_delete(AuthRoleDeleteRequest { role: "c".into() })).await.unwrap();
            }
            _ => {
                let user = AuthUserDeleteRequest { name: "alice".into() };
                rpc(auth.user_delete(user)).await.unwrap();
            }
        }
        put(&root, key, "secret").await;
        for stream in &mut streams {
            assert_canceled(stream, id).await;
        }
        for permitted in keys.into_iter().filter(|later| *later > key) {
            put(&root, permitted, key).await;
            for stream in &mut streams {
                assert_event(stream, key).await;
            }
        }
    }
}

async fn revoke_role(root: &Client, role: &str) {
    let request = AuthUserRevokeRoleRequest { name: "alice".into(), role: role.into() };
    rpc(root.auth().user_revoke_role(request)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_of_a_range_ends_when_a_part_of_it_is_revoked() {
    let server = Server::start_with(&Kind::Ours, "http", &["--bcrypt-cost=4"]);
    begin(&stranger(&server.url())).await;
    let root = login(&server.url(), "root", "rootpw").await;
    add_role(&root, "b").await;
    for role in ["b", "root"] {
        grant_role(&root, "alice", role).await.unwrap();
    }
    let mut stream = WatchSession::over(&login(&server.url(), "alice", "pw").await);
    let both = WatchCreateRequest { key: "a".into(), range_end: "c".into(), ..Default::default() };
    stream.send(opening(both)).await;
    assert!(!stream.next().await.canceled);

    revoke_role(&root, "root").await;
    put(&root, "b", "covered by two roles").await;
    assert_event(&mut stream, "covered by two roles").await;
    revoke_role(&root, "b").await;
    assert_canceled(&mut stream, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_without_permission_no_longer_observes_an_election() {
    let server = Server::start_with(&Kind::Ours, "http", &["--bcrypt-cost=4"]);
    begin(&stranger(&server.url())).await;
    let root = login(&server.url(), "root", "rootpw").await;
    let alice = login(&server.url(), "alice", "pw").await;
    for deletes_user in [false, true] {
        grant_role(&root, "alice", "a").await.unwrap();
        put(&root, "a/1", "first").await;
        let mut leaders =
            rpc(alice.election().observe(LeaderRequest { name: "a".into() })).await.unwrap();
        within("the leader", leaders.message()).await.unwrap().unwrap();

        if deletes_user {
            let user = AuthUserDeleteRequest { name: "alice".into() };
            rpc(root.auth().user_delete(user)).await.unwrap();
        } else {
            revoke_role(&root, "a").await;
        }
        put(&root, "a/1", "secret").await;
        let ended = within("the end of the stream", leaders.message()).await.unwrap_err();
        assert!(ended.message().contains("permission denied"), "{ended:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn enabling_authentication_makes_clients_without_a_user_watch_again() {
    let server = Server::start_with(&Kind::Ours, "http", &["--bcrypt-cost=4"]);
    let proxy = Proxy::before(&server);
    let direct = stranger(&server.url());
    let mut streams = [watch(&direct, "a").await, watch(&stranger(&proxy.address), "a").await];
    put(&direct, "a", "public").await;
    for stream in &mut streams {
        assert_event(stream, "public").await;
    }
    begin(&direct).await;
    put(&login(&server.url(), "root", "rootpw").await, "a", "secret").await;
    for stream in &mut streams {
        assert_eq!(stream.receive().await.unwrap_err().code(), Code::Unavailable);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn enabling_authentication_gives_a_watch_the_permissions_of_its_certificate() {
    let pki = Pki::new();
    for name in ["alice", "root"] {
        pki.issue(name, Purpose::Client, &[], valid());
    }
    let server = Server::start_tls(&Kind::Ours, &pki, &["--bcrypt-cost=4"]);
    let [alice, root] = ["alice", "root"].map(|name| client(&server, &pki, name));
    let mut permitted = watch(&alice, "a").await;
    let mut forbidden = watch(&alice, "b").await;
    begin(&root).await;
    put(&root, "b", "secret").await;
    put(&root, "a", "own").await;
    assert_canceled(&mut forbidden, 0).await;
    assert_event(&mut permitted, "own").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_a_user_on_one_member_ends_its_watches_on_the_others() {
    let cluster = Cluster::start(Plan::production().steady()).await;
    let root = cluster.client(0);
    ensure(async || add_user(&root, ANONYMOUS, "unused").await).await;
    ensure(async || grant_role(&root, ANONYMOUS, APPLICATION.name).await).await;
    // One client is known by its certificate, and the other by its password.
    let password = (APPLICATION.name.to_owned(), APPLICATION.password.to_owned());
    let mut streams = Vec::new();
    for (member, user) in [(1, None), (2, Some(password))] {
        // The read makes that member apply the grant.
        comes_true("a read", async || try_get(&cluster.client(member), "k").await.ok()).await;
        let options = Options {
            endpoints: vec![cluster.members[member].client_url()],
            tls: Some(cluster.anonymous_tls()),
            user,
            dial_timeout: LIMIT,
            ..Options::default()
        };
        let client = comes_true("a login", async || Client::connect(&options).await.ok()).await;
        let mut stream = WatchSession::over(&client);
        stream.send(opening(WatchCreateRequest { key: "k".into(), ..Default::default() })).await;
        assert!(!stream.next().await.canceled);
        streams.push(stream);
    }

    for name in [ANONYMOUS, APPLICATION.name] {
        comes_true("the deletion", async || {
            let deleted =
                rpc(root.auth().user_delete(AuthUserDeleteRequest { name: name.into() })).await;
            deleted.err().filter(|status| status.message().ends_with("user name not found"))
        })
        .await;
    }
    comes_true("a write", async || try_put(&root, put_request("k", "secret")).await.ok()).await;
    for stream in &mut streams {
        assert_canceled(stream, 0).await;
    }
}
