//! A watch lasts as long as its user.

use etcd::client::{Client, Options};
use etcd::proto::etcdserverpb::{
    AuthRoleDeleteRequest, AuthRoleRevokePermissionRequest, AuthUserChangePasswordRequest,
    AuthUserDeleteRequest, AuthUserRevokeRoleRequest, WatchCreateRequest,
};
use etcd::proto::v3electionpb::LeaderRequest;

use super::lifetimes::{add_role, add_user, begin, grant_role, login, stranger};
use crate::support::cluster::production::{ANONYMOUS, APPLICATION, ensure};
use crate::support::cluster::requests::{put, rpc, try_get, try_put};
use crate::support::cluster::{Cluster, Plan};
use crate::support::proxy::Proxy;
use crate::support::server::{Kind, Server};
use crate::support::session::{WatchSession, opening, put_request};
use crate::support::wait::{LIMIT, comes_true, within};

async fn assert_all_canceled(stream: &mut WatchSession, watchers: i64) {
    let reason = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";
    let mut ids = Vec::new();
    for _ in 0..watchers {
        let response = stream.next().await;
        assert!(response.canceled && !response.created, "{response:?}");
        assert_eq!(response.cancel_reason, reason);
        ids.push(response.watch_id);
    }
    ids.sort_unstable();
    assert_eq!(ids, Vec::from_iter(0..watchers));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_ends_with_its_user_and_not_with_its_token_or_a_permission() {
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

    let permission = AuthRoleRevokePermissionRequest {
        role: "a".into(),
        key: "a".into(),
        range_end: "b".into(),
    };
    rpc(auth.role_revoke_permission(permission)).await.unwrap();
    let role = AuthUserRevokeRoleRequest { name: "alice".into(), role: "b".into() };
    rpc(auth.user_revoke_role(role)).await.unwrap();
    rpc(auth.role_delete(AuthRoleDeleteRequest { role: "c".into() })).await.unwrap();
    for key in ["a", "b", "c", "d"] {
        put(&root, key, "second").await;
        for stream in &mut streams {
            assert_eq!(stream.next().await.events[0].kv.as_ref().unwrap().value, "second");
        }
    }

    rpc(auth.user_delete(AuthUserDeleteRequest { name: "alice".into() })).await.unwrap();
    put(&root, "d", "secret").await;
    for stream in &mut streams {
        assert_all_canceled(stream, 4).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_user_no_longer_observes_an_election() {
    let server = Server::start_with(&Kind::Ours, "http", &["--bcrypt-cost=4"]);
    begin(&stranger(&server.url())).await;
    let root = login(&server.url(), "root", "rootpw").await;
    let alice = login(&server.url(), "alice", "pw").await;
    put(&root, "a/1", "first").await;
    let mut leaders =
        rpc(alice.election().observe(LeaderRequest { name: "a".into() })).await.unwrap();
    within("the leader", leaders.message()).await.unwrap().unwrap();

    rpc(root.auth().user_delete(AuthUserDeleteRequest { name: "alice".into() })).await.unwrap();
    put(&root, "a/1", "secret").await;
    let ended = within("the end of the stream", leaders.message()).await.unwrap_err();
    assert!(ended.message().contains("permission denied"), "{ended:?}");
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
        assert_all_canceled(stream, 1).await;
    }
}
