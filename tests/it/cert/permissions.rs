//! Every method and every HTTP path, for every role, with authentication off and on.

use std::fs;

use bytes::{BufMut, Bytes};
use etcd::certs::Purpose;
use etcd::client::Client;
use etcd::proto::etcdserverpb::alarm_request::AlarmAction;
use etcd::proto::etcdserverpb::{AlarmRequest, AuthEnableRequest, RangeRequest};
use etcd::proto::v3lockpb::LockRequest;
use etcd::types::certificate::CertificateRole;
use etcd::types::method::Method;
use http::{Request, StatusCode};
use prost::Message;
use tonic::Status;
use tonic::body::Body;
use tower::ServiceExt;

use crate::cert::{CertDir, load};
use crate::support::command::CommandOutput;
use crate::support::pki::{Pki, valid};
use crate::support::server::Server;
use crate::support::wait::within;

const OF_MONITORS: &str =
    "Status MemberList Alarm AuthStatus HealthCheck HealthWatch MemberEncryption";
const OF_APPLICATIONS: &str = "Range RangeStream Put DeleteRange Txn Compact Watch LeaseGrant \
    LeaseRevoke LeaseKeepAlive LeaseTimeToLive LeaseLeases Defragment Hash HashKv Snapshot \
    Authenticate UserGet UserList RoleGet RoleList Lock Unlock Campaign Proclaim Leader Observe \
    Resign Usage List Activity Progress LimitList RecordBackup";
const OF_ADMINISTRATORS: &str = "MemberAdd MemberRemove MemberUpdate MemberPromote MemberReplace \
    MoveLeader Downgrade AuthEnable AuthDisable UserAdd UserDelete UserChangePassword \
    UserGrantRole UserRevokeRole RoleAdd RoleDelete RoleGrantPermission RoleRevokePermission \
    LimitSet LimitDelete";

/// The verb and path of an HTTP request, and the least role for it. No member has the ID 7.
const PAGES: [(&str, &str, CertificateRole); 14] = [
    ("GET", "/health", CertificateRole::Monitor),
    ("GET", "/livez", CertificateRole::Monitor),
    ("GET", "/readyz", CertificateRole::Monitor),
    ("GET", "/metrics", CertificateRole::Monitor),
    ("GET", "/version", CertificateRole::Monitor),
    ("GET", "/v2/stats/self", CertificateRole::Monitor),
    ("GET", "/v2/members", CertificateRole::Monitor),
    ("GET", "/debug/vars", CertificateRole::Application),
    ("GET", "/v2/keys/", CertificateRole::Application),
    ("PUT", "/v2/keys/k", CertificateRole::Application),
    ("DELETE", "/v2/keys/k", CertificateRole::Application),
    ("PUT", "/v2/members/7", CertificateRole::Administrator),
    ("DELETE", "/v2/members/7", CertificateRole::Administrator),
    ("POST", "/v2/members", CertificateRole::Administrator),
];

pub(super) fn least_role(method: Method) -> CertificateRole {
    let name = format!("{method:?}");
    let lists =
        CertificateRole::ALL.into_iter().zip([OF_MONITORS, OF_APPLICATIONS, OF_ADMINISTRATORS]);
    let roles = lists.filter(|(_, list)| list.split(' ').any(|listed| listed == name));
    match Vec::from_iter(roles).as_slice() {
        [(role, _)] => *role,
        _ => panic!("{name} must be in one list"),
    }
}

/// The JSON gateway's path for a method.
pub(super) fn json_path(method: Method) -> Option<String> {
    let rpc = format!("\"/{}/{}\"),", method.service(), method.name());
    let table = include_str!("../../../src/api/json_gateway/paths.rs");
    let row = table.lines().find(|row| row.ends_with(&rpc))?;
    Some(format!("/v3/{}", row.split('"').nth(1)?))
}

/// A request that reaches the check of key permissions, and waits for nothing, in protobuf and JSON.
pub(super) fn request_of(method: Method) -> (Vec<u8>, &'static str) {
    let key = RangeRequest { key: "k".into(), ..RangeRequest::default() }.encode_to_vec();
    match method {
        Method::Range | Method::RangeStream | Method::Put | Method::DeleteRange => {
            (key, r#"{"key":"aw=="}"#)
        }
        Method::Leader | Method::Observe => (key, r#"{"name":"aw=="}"#),
        Method::Lock | Method::Campaign => {
            let lock = LockRequest { name: "k".into(), lease: 99 };
            (lock.encode_to_vec(), r#"{"name":"aw==","lease":99}"#)
        }
        Method::Watch => (Vec::new(), r#"{"create_request":{"key":"aw=="}}"#),
        _ => (Vec::new(), "{}"),
    }
}

async fn send(
    client: &Client,
    request: http::request::Builder,
    body: impl Into<Bytes>,
) -> http::Response<Body> {
    let body = Body::new(http_body_util::Full::new(body.into()));
    within("a response", client.transport().oneshot(request.body(body).unwrap())).await.unwrap()
}

/// The error that denies a gRPC call, if one does.
pub(super) async fn denial(client: &Client, method: Method, message: &[u8]) -> Option<String> {
    let mut framed = vec![0];
    framed.put_u32(message.len().try_into().unwrap());
    framed.extend(message);
    let request = Request::post(format!("/{}/{}", method.service(), method.name()));
    let response = send(client, request.header("content-type", "application/grpc"), framed).await;
    let text = Status::from_header_map(response.headers())?.message().to_owned();
    // Requests about users name none, and get the same errors for that.
    let is_about_users = format!("{method:?}").starts_with("User");
    let lacks_user = text.contains("user name") && !is_about_users;
    (text.contains("permission denied") || lacks_user).then_some(text)
}

pub(super) async fn status(
    client: &Client,
    verb: &str,
    path: &str,
    body: &'static str,
) -> StatusCode {
    let request = Request::builder().method(verb).uri(path);
    send(client, request.header("content-type", "application/json"), body).await.status()
}

/// A member with the built-in CAs, which also trusts another CA.
struct Fixture {
    certs: CertDir,
    foreign: Pki,
    server: Server,
    is_auth_enabled: bool,
}

impl Fixture {
    fn start() -> Self {
        let certs = CertDir::ready();
        for (name, role) in
            [("ops", "administrator"), ("shop", "application"), ("prometheus", "monitor")]
        {
            certs.run(&["issue", "client", name, "--role", role]).good();
        }
        certs.run(&["issue", "client", "deploy"]).good();
        let foreign = Pki::new();
        let mark = CertificateRole::Administrator.mark();
        foreign.issue("admin", Purpose::Client, &[&mark], valid());
        foreign.issue("shop", Purpose::Client, &[], valid());
        let trusted = certs.path("trusted.crt");
        let other = fs::read_to_string(foreign.file("ca.crt")).unwrap();
        fs::write(&trusted, certs.read("client-ca.crt") + &other).unwrap();
        let trusted = format!("--trusted-ca-file={}", trusted.display());
        let server = certs.server_with(&[&trusted, "--enable-v2", "--bcrypt-cost=4"]);
        let fixture = Self { certs, foreign, server, is_auth_enabled: false };
        // An observer gets its first response only if the election has a leader.
        fixture.administer("put k/1 leader");
        fixture
    }

    fn administer(&self, line: &str) {
        let mut command = self.server.etcdctl(line);
        CommandOutput::of(&command.args(self.certs.client_flags("ops")).output().unwrap()).good();
    }

    fn client(&self, name: &str) -> Client {
        Client::lazy(&self.certs.client(vec![self.server.url()], name)).unwrap()
    }

    fn foreign_client(&self, name: &str) -> Client {
        let root = self.certs.path("ca.crt");
        let options = load::options(vec![self.server.url()], &root, &self.foreign.file(name));
        Client::lazy(&options).unwrap()
    }

    async fn undo(&self, method: Method) {
        if method == Method::AuthDisable && self.is_auth_enabled {
            self.client("ops").auth().auth_enable(AuthEnableRequest {}).await.unwrap();
        }
    }

    /// The error for each method over gRPC, and whether JSON denies it, if JSON has the method.
    async fn denials(&self, client: &Client) -> Vec<(Method, Option<String>, Option<bool>)> {
        let mut all = Vec::new();
        for &method in Method::ALL {
            let (message, json) = request_of(method);
            let by_grpc = denial(client, method, &message).await;
            self.undo(method).await;
            let by_json = match json_path(method) {
                Some(path) => Some(status(client, "POST", &path, json).await),
                None => None,
            };
            self.undo(method).await;
            all.push((method, by_grpc, by_json.map(|status| status == StatusCode::FORBIDDEN)));
        }
        all
    }

    /// Checks that the client may call exactly the methods of `role`.
    async fn check_methods(&self, client: &Client, role: CertificateRole) {
        for (method, by_grpc, by_json) in self.denials(client).await {
            let is_denied = role < least_role(method);
            assert_eq!(by_grpc.is_some(), is_denied, "{method:?} as {role}: {by_grpc:?}");
            assert_eq!(by_json.unwrap_or(is_denied), is_denied, "{method:?} as {role} by JSON");
        }
    }
}

/// Checks that the client may request exactly the pages of `role`.
pub(super) async fn check_pages(client: &Client, role: CertificateRole) {
    for (verb, path, least) in PAGES {
        // The member's own peer URL cannot be added again.
        let body = if verb == "GET" { "" } else { r#"{"peerURLs":["https://127.0.0.1:0"]}"# };
        let status = status(client, verb, path, body).await;
        let is_denied = [StatusCode::FORBIDDEN, StatusCode::UNAUTHORIZED].contains(&status);
        assert_eq!(is_denied, role < least, "{verb} {path} as {role}: {status}");
    }
}

pub(super) async fn check_alarms(client: &Client, role: CertificateRole) {
    for (action, least) in [
        (AlarmAction::Deactivate, CertificateRole::Application),
        (AlarmAction::Activate, CertificateRole::Administrator),
    ] {
        let request = AlarmRequest { action: action.into(), ..AlarmRequest::default() };
        let denial = denial(client, Method::Alarm, &request.encode_to_vec()).await;
        assert_eq!(denial.is_some(), role < least, "{action:?} as {role}: {denial:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
pub(super) async fn without_authentication_the_role_decides() {
    let fixture = Fixture::start();
    for (client, role) in [
        (fixture.client("ops"), CertificateRole::Administrator),
        (fixture.client("admin"), CertificateRole::Administrator),
        (fixture.client("shop"), CertificateRole::Application),
        (fixture.client("prometheus"), CertificateRole::Monitor),
        // As with the Go etcd, a certificate of another CA may do everything.
        (fixture.foreign_client("shop"), CertificateRole::Administrator),
    ] {
        fixture.check_methods(&client, role).await;
        check_pages(&client, role).await;
        check_alarms(&client, role).await;
    }
    let refusal = denial(&fixture.client("shop"), Method::MemberRemove, &[]).await.unwrap();
    let reason = "the certificate \"shop\" has the role application, and this request needs the \
         role administrator";
    assert!(refusal.contains(reason), "{refusal}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
pub(super) async fn with_authentication_only_an_application_is_a_user() {
    let mut fixture = Fixture::start();
    for user in ["root", "deploy", "prometheus"] {
        fixture.administer(&format!("user add {user} --no-password"));
        fixture.administer(&format!("user grant-role {user} root"));
    }
    fixture.administer("user add shop --no-password");
    fixture.administer("auth enable");
    fixture.is_auth_enabled = true;
    for (name, role) in [
        ("ops", CertificateRole::Administrator),
        ("admin", CertificateRole::Administrator),
        ("prometheus", CertificateRole::Monitor),
    ] {
        fixture.check_methods(&fixture.client(name), role).await;
        check_pages(&fixture.client(name), role).await;
        check_alarms(&fixture.client(name), role).await;
    }
    fixture.check_methods(&fixture.client("deploy"), CertificateRole::Administrator).await;
    // The v2 API knows no users.
    check_pages(&fixture.client("deploy"), CertificateRole::Application).await;

    let of_shop = fixture.denials(&fixture.client("shop")).await;
    assert_eq!(of_shop, fixture.denials(&fixture.foreign_client("shop")).await);
    let of_foreign_admin = fixture.denials(&fixture.foreign_client("admin")).await;
    for denials in [of_shop, of_foreign_admin] {
        let is_denied = |wanted| denials.iter().any(|row| row.0 == wanted && row.1.is_some());
        for method in [Method::Put, Method::Snapshot, Method::MemberRemove, Method::AuthDisable] {
            assert!(is_denied(method), "{method:?}: {denials:?}");
        }
        assert!(!is_denied(Method::LeaseGrant), "{denials:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_header_can_only_lower_a_role() {
    let fixture = Fixture::start();
    for (header, value) in [("grpcgateway-accept", "*/*"), ("origin", "https://example.org")] {
        for (name, verb, path, is_denied) in [
            ("ops", "POST", "/v3/cluster/member/remove", true),
            ("ops", "DELETE", "/v2/members/7", true),
            ("ops", "POST", "/v3/kv/range", false),
            ("shop", "POST", "/v3/cluster/member/remove", true),
            ("prometheus", "POST", "/v3/kv/range", true),
        ] {
            let request = Request::builder().method(verb).uri(path).header(header, value);
            let status = send(&fixture.client(name), request, "{}").await.status();
            assert_eq!(status == StatusCode::FORBIDDEN, is_denied, "{name} {path} {header}");
        }
    }
}
