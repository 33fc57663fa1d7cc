//! One test for each security advisory that etcd fixed between 3.5.21 and 3.5.33. The version that
//! the server reports claims these fixes.

use std::io::{ErrorKind, Read};
use std::net::TcpStream;

use etcd::certs::Purpose;
use etcd::client::{Client, Options};
use etcd::proto::authpb::permission::Type;
use etcd::proto::etcdserverpb::request_op::Request;
use etcd::proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};

use super::access::prepare;
use super::calls::{Call, Tokens, play};
use crate::support::cluster::requests::{one, rpc};
use crate::support::pki::{Pki, valid};
use crate::support::server::{Kind, Server};
use crate::support::session::{Session, put_request};
use crate::support::wait::{LIMIT, within};

const DENIED: &str = "etcdserver: permission denied";
const NOT_LOGGED_IN: &str = "etcdserver: user name is empty";

/// A server with authentication enabled. `alice` may read and write the prefix `a`. Key `a` is on
/// lease 5, and key `b`, which only root may touch, on lease 6.
struct Fixture {
    server: Server,
    tokens: Tokens,
}

impl Fixture {
    async fn start() -> Self {
        let server = Server::start_with(&Kind::Ours, "http", &["--bcrypt-cost=4"]);
        let mut tokens = Tokens::default();
        prepare(&mut Session::connect(&server.url()).await, &mut tokens).await;
        Self { server, tokens }
    }

    /// Makes a call as `user`, and asserts that the recorded response or error contains `expected`.
    async fn check(&mut self, user: &str, call: Call, expected: &str) {
        let mut session = Session::connect(&self.server.url()).await;
        play(&mut session, &mut self.tokens, &[(user, call)]).await;
        let record = session.into_record().pop().unwrap();
        let (_, result) = record.rsplit_once("=>").unwrap();
        assert!(result.contains(expected), "{user} should get {expected:?}: {record}");
    }

    /// Gives `alice` one more permission, on a single key.
    async fn allow(&mut self, kind: Type, key: &'static str) {
        self.check("root", Call::Allow("a", kind, key, ""), "AuthRoleGrantPermissionResponse")
            .await;
    }
}

/// A transaction with `request` in its success or failure branch, inside `depth` others.
fn txn(request: Request, depth: usize, in_failure: bool) -> Call {
    let ops = vec![RequestOp { request: Some(request) }];
    let (success, failure) = if in_failure { (vec![], ops) } else { (ops, vec![]) };
    let inner = TxnRequest { compare: vec![], success, failure };
    match depth {
        0 => Call::Txn(inner),
        _ => txn(Request::RequestTxn(inner), depth - 1, false),
    }
}

/// Whether a gRPC client with the certificate `name` can read a key.
async fn is_served(server: &Server, pki: &Pki, name: &str) -> bool {
    let tls = Some(pki.client("ca.crt", Some(name)));
    let options = Options { endpoints: vec![server.url()], tls, ..Options::default() };
    let Ok(client) = within("a connection", Client::connect(&options)).await else { return false };
    rpc(client.kv().range(one("key"))).await.is_ok()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cve_2026_33413_member_list_alarms_leases_and_compaction_need_authorization() {
    let mut fixture = Fixture::start().await;
    let privileged = [
        Call::Disarm,
        Call::Compact(2),
        Call::Renew(6),
        Call::TimeToLive(6, true),
        Call::Leases,
        Call::LeaseRevoke(6),
    ];
    let for_any_user =
        [Call::MemberList, Call::Alarms, Call::LeaseGrant(7), Call::TimeToLive(6, false)];
    for call in privileged.iter().chain(&for_any_user) {
        fixture.check("nobody", call.clone(), NOT_LOGGED_IN).await;
    }
    for call in privileged {
        fixture.check("alice", call, DENIED).await;
    }

    // The rejected calls had no effect, and are allowed to those with permission.
    fixture.check("alice", Call::LeaseGrant(7), "LeaseGrantResponse").await;
    fixture.check("root", Call::Compact(2), "CompactionResponse").await;
    fixture.check("root", Call::LeaseRevoke(6), "LeaseRevokeResponse").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cve_2026_33343_nested_transactions_need_key_permissions() {
    let mut fixture = Fixture::start().await;
    let operations = |key: &'static str| {
        [
            Request::RequestRange(RangeRequest { key: key.into(), ..Default::default() }),
            Request::RequestPut(put_request(key, "2")),
            Request::RequestDeleteRange(DeleteRangeRequest {
                key: key.into(),
                ..Default::default()
            }),
        ]
    };
    for (depth, in_failure) in [(1, false), (1, true), (3, false), (3, true)] {
        for (own, foreign) in operations("a").into_iter().zip(operations("b")) {
            fixture.check("alice", txn(foreign, depth, in_failure), DENIED).await;
            fixture.check("alice", txn(own, depth, in_failure), "TxnResponse").await;
        }
    }
    fixture.check("root", Call::Get("b", ""), "value: b\"1\"").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cve_2026_44283_prev_kv_and_leases_of_puts_in_transactions_need_permissions() {
    let mut fixture = Fixture::start().await;
    fixture.allow(Type::Write, "w").await;
    for depth in [0, 1] {
        let write = |request| txn(Request::RequestPut(request), depth, false);
        fixture.check("alice", write(put_request("w", "1")), "TxnResponse").await;
        fixture
            .check("alice", write(PutRequest { prev_kv: true, ..put_request("w", "2") }), DENIED)
            .await;
        fixture
            .check("alice", write(PutRequest { lease: 5, ..put_request("a2", "1") }), "TxnResponse")
            .await;
        fixture
            .check("alice", write(PutRequest { lease: 6, ..put_request("a2", "1") }), DENIED)
            .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cve_2026_73499_an_open_ended_watch_needs_permission_on_every_key() {
    const CREATED: &str = "0 false";
    let mut fixture = Fixture::start().await;
    fixture.allow(Type::Read, "k").await;
    fixture.check("alice", Call::Watch("k", ""), CREATED).await;
    fixture.check("alice", Call::Watch("k", "\0"), DENIED).await;
    fixture.check("root", Call::Watch("k", "\0"), CREATED).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cve_2026_73500_a_connection_without_a_client_hello_is_closed() {
    let pki = Pki::new();
    let server = Server::start_tls(&Kind::Ours, &pki, &[]);
    let mut silent = TcpStream::connect(server.address()).unwrap();
    silent.set_read_timeout(Some(LIMIT)).unwrap();
    assert!(is_served(&server, &pki, "client").await);

    // The server may close the connection or reset it.
    if let Err(error) = tokio::task::block_in_place(|| silent.read_to_end(&mut Vec::new())) {
        assert_eq!(error.kind(), ErrorKind::ConnectionReset, "the connection is still open");
    }
    assert!(is_served(&server, &pki, "client").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ghsa_3wh4_j44w_pg92_the_crl_applies_to_grpc_beside_a_separate_http_listener() {
    let pki = Pki::new();
    pki.issue("revoked", Purpose::Client, &[], valid());
    let crl = format!("--client-crl-file={}", pki.revoke("revoked").display());
    let server = Server::start_tls(
        &Kind::Ours,
        &pki,
        &[&crl, "--listen-client-http-urls=https://localhost:0"],
    );
    assert!(is_served(&server, &pki, "client").await);
    assert!(!is_served(&server, &pki, "revoked").await);
}
