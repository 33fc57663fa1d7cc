//! Lifetimes: users survive restarts and crashes, simple tokens do not. Also has helpers for other
//! auth tests.

use std::time::{Duration, Instant};

use etcd::client::{Client, Options};
use etcd::proto::authpb::Permission;
use etcd::proto::authpb::permission::Type;
use etcd::proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest,
    AuthStatusRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, AuthUserListRequest,
};
use tonic::{Code, Status};

use crate::support::cluster::requests::{put, refusal, rpc, try_get, try_put};
use crate::support::http;
use crate::support::server::{Kind, Server};
use crate::support::session;
use crate::support::wait::{LIMIT, comes_true, within};

/// A client that has not logged in.
pub(crate) fn stranger(url: &str) -> Client {
    let endpoints = vec![url.to_owned()];
    Client::lazy(&Options { endpoints, dial_timeout: LIMIT, ..Options::default() }).unwrap()
}

pub(crate) async fn login(url: &str, name: &str, password: &str) -> Client {
    try_login(url, name, password).await.unwrap()
}

pub(super) async fn try_login(url: &str, name: &str, password: &str) -> Result<Client, String> {
    let user = Some((name.to_owned(), password.to_owned()));
    let options = Options {
        endpoints: vec![url.to_owned()],
        user,
        dial_timeout: LIMIT,
        ..Options::default()
    };
    within("a login", Client::connect(&options)).await.map_err(|error| error.to_string())
}

pub(crate) async fn add_user(client: &Client, name: &str, password: &str) -> Result<(), Status> {
    let request = AuthUserAddRequest {
        name: name.into(),
        password: password.into(),
        ..AuthUserAddRequest::default()
    };
    rpc(client.auth().user_add(request)).await.map(drop)
}

pub(crate) async fn grant_role(client: &Client, user: &str, role: &str) -> Result<(), Status> {
    let request = AuthUserGrantRoleRequest { user: user.into(), role: role.into() };
    rpc(client.auth().user_grant_role(request)).await.map(drop)
}

/// A role that may read and write what begins with its name.
pub(super) async fn add_role(client: &Client, role: &str) {
    let mut auth = client.auth();
    rpc(auth.role_add(AuthRoleAddRequest { name: role.into() })).await.unwrap();
    let perm = Permission {
        perm_type: Type::Readwrite as i32,
        key: role.to_owned().into(),
        range_end: etcd::types::range::prefix_end(role.as_bytes()).unwrap(),
    };
    let request = AuthRoleGrantPermissionRequest { name: role.into(), perm: Some(perm) };
    rpc(auth.role_grant_permission(request)).await.unwrap();
}

/// Creates `root`, and `alice` with permission on the prefix `a`, then enables authentication.
pub(crate) async fn begin(client: &Client) {
    add_user(client, "root", "rootpw").await.unwrap();
    grant_role(client, "root", "root").await.unwrap();
    add_role(client, "a").await;
    add_user(client, "alice", "pw").await.unwrap();
    grant_role(client, "alice", "a").await.unwrap();
    rpc(client.auth().auth_enable(AuthEnableRequest {})).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_outlive_a_crash_and_a_restart_and_tokens_do_not() {
    let mut server = Server::start_with(&Kind::Ours, "http", &["--bcrypt-cost=4"]);
    begin(&stranger(&server.url())).await;
    let root = login(&server.url(), "root", "rootpw").await;
    // The last thing that is acknowledged before the crash.
    add_user(&root, "late", "pw").await.unwrap();
    server.restart();
    let url = server.url();
    let refused = refusal(try_get(&stranger(&url), "a").await);
    assert_eq!(refused.1, "etcdserver: user name is empty");
    let old = Client::lazy(&Options { endpoints: vec![url.clone()], ..Options::default() });
    let old = old.unwrap().with_token_of(&root);
    assert_eq!(refusal(try_get(&old, "a").await).1, "etcdserver: invalid auth token");
    let alice = login(&url, "alice", "pw").await;
    assert!(put(&alice, "a", "1").await > 1);
    assert_eq!(refusal(try_get(&alice, "b").await).0, Code::PermissionDenied);
    let late = login(&url, "late", "pw").await;
    assert_eq!(refusal(try_get(&late, "a").await).0, Code::PermissionDenied);
    // Restart once more, this time with a clean shutdown.
    server.process.signal("TERM");
    server.process.wait_end();
    server.restart();
    let root = login(&server.url(), "root", "rootpw").await;
    let status = rpc(root.auth().auth_status(AuthStatusRequest {})).await.unwrap();
    assert_eq!((status.enabled, status.auth_revision), (true, 8));
    let users = rpc(root.auth().user_list(AuthUserListRequest {})).await.unwrap().users;
    assert_eq!(users, ["alice", "late", "root"]);
    rpc(root.auth().auth_disable(AuthDisableRequest {})).await.unwrap();
    assert_eq!(try_get(&stranger(&server.url()), "a").await.unwrap().as_deref(), Some("1"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_unused_simple_tokens_expire() {
    let flags = ["--bcrypt-cost=4", "--auth-token-ttl=2"];
    let server = Server::start_with(&Kind::Ours, "http", &flags);
    begin(&stranger(&server.url())).await;
    // Nothing waits for the disk between a login and the use of its token.
    let kept = login(&server.url(), "alice", "pw").await;
    try_get(&kept, "a").await.unwrap();
    let shown = login(&server.url(), "alice", "pw").await;
    let begun = Instant::now();
    while Instant::now() - begun < Duration::from_secs(4) {
        assert!(try_get(&shown, "a").await.is_ok(), "it is shown all the time");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(refusal(try_get(&kept, "a").await).1, "etcdserver: invalid auth token");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_expiry_and_health_probes_work_with_auth_enabled() {
    use etcd::proto::etcdserverpb::{LeaseGrantRequest, PutRequest};
    use etcd::proto::health::HealthCheckRequest;

    let server = Server::start_with(&Kind::Ours, "http", &["--bcrypt-cost=4"]);
    let nobody = stranger(&server.url());
    begin(&nobody).await;
    let alice = login(&server.url(), "alice", "pw").await;
    let granted = LeaseGrantRequest { id: 0, ttl: 1 };
    comes_true("a key on a lease that has not expired yet", async || {
        let lease = rpc(alice.lease().lease_grant(granted)).await.unwrap().id;
        let attached =
            try_put(&alice, PutRequest { lease, ..session::put_request("a", "1") }).await;
        attached.inspect_err(|status| assert_eq!(status.code(), Code::NotFound, "{status}")).ok()
    })
    .await;
    // The server revokes an expired lease without any user.
    comes_true("the lease to run out", async || {
        try_get(&alice, "a").await.unwrap().is_none().then_some(())
    })
    .await;
    for path in ["/health", "/livez", "/readyz", "/health?serializable=true"] {
        // A slow sync makes a member unhealthy for a while.
        let status = || http::request(server.address(), "GET", path).status;
        comes_true(path, async || (status() == 200).then_some(())).await;
    }
    let mut health = nobody.health();
    let check = health.check(HealthCheckRequest::default());
    assert_eq!(rpc(check).await.unwrap().status, 1);
    let metrics = http::request(server.address(), "GET", "/metrics").body;
    assert!(metrics.lines().any(|line| line == "etcd_debugging_auth_revision 7"), "{metrics}");
}

/// A flood of failed logins must not keep other clients from being served.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guessed_passwords_wait_and_do_not_fill_the_machine() {
    use etcd::proto::etcdserverpb::AuthenticateRequest;
    use tokio::task::JoinSet;

    let server = Server::start_with(&Kind::Ours, "http", &["--bcrypt-cost=12"]);
    begin(&stranger(&server.url())).await;
    let alice = login(&server.url(), "alice", "pw").await;
    let mut guesses = JoinSet::new();
    for _ in 0..400 {
        let mut auth = stranger(&server.url()).auth();
        guesses.spawn(async move {
            let request = AuthenticateRequest { name: "root".into(), password: "x".into() };
            auth.authenticate(request).await.unwrap_err()
        });
    }
    let first = within("a guess to be checked", guesses.join_next()).await.unwrap().unwrap();
    assert!(put(&alice, "a", "1").await > 1, "who has a token is served meanwhile");
    let checked = std::iter::from_fn(|| guesses.try_join_next()).map(Result::unwrap);
    checked.chain([first]).for_each(|status| assert_eq!(status.code(), Code::InvalidArgument));
    assert!(!guesses.is_empty(), "the put has waited for all guesses");
    guesses.abort_all();
}
