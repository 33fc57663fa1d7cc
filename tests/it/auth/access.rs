//! Who may call which method while auth is enabled: one table, also run against real etcd.

use etcd::proto::authpb::permission::Type;

use super::calls::{Call, Tokens, play};
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::session::{Session, put_request};

/// The expected result of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expect {
    /// Rejected because the caller has not logged in.
    LogIn,
    /// Rejected with "permission denied".
    Denied,
    /// Passed authorization, whatever the response was.
    Allowed,
}
use Expect::{Allowed, Denied, LogIn};

impl Expect {
    fn of(record: &str) -> Self {
        match record {
            text if text.contains("user name is empty") => LogIn,
            text if text.contains("permission denied") => Denied,
            _ => Allowed,
        }
    }
}

const CALLERS: [&str; 3] = ["nobody", "alice", "root"];

/// Expected results for an anonymous caller, `alice` and root. `alice` may read and write the
/// prefix `a`; lease 5 holds one of her keys, lease 6 one of root's.
fn table() -> Vec<(Call, [Expect; 3])> {
    let everybody_logged_in = [LogIn, Allowed, Allowed];
    let root_alone = [LogIn, Denied, Allowed];
    vec![
        (Call::Get("a", ""), everybody_logged_in),
        (Call::Get("b", ""), root_alone),
        (Call::Put(put_request("a2", "2")), everybody_logged_in),
        (Call::Put(put_request("b2", "2")), root_alone),
        (Call::Watch("a", ""), everybody_logged_in),
        (Call::Watch("b", ""), root_alone),
        (Call::Compact(1), root_alone),
        (Call::MemberList, everybody_logged_in),
        (Call::MemberRemove, root_alone),
        (Call::MemberUpdate("http://127.0.0.1:1"), root_alone),
        (Call::MemberPromote, root_alone),
        (Call::Status, everybody_logged_in),
        (Call::Alarms, everybody_logged_in),
        (Call::Disarm, root_alone),
        (Call::Defragment, root_alone),
        (Call::Hash, root_alone),
        (Call::HashKv, root_alone),
        (Call::Snapshot, root_alone),
        (Call::MoveLeader, root_alone),
        (Call::Downgrade, root_alone),
        (Call::Lock("al", 5), everybody_logged_in),
        (Call::Lock("b", 6), root_alone),
        (Call::Unlock("al/5"), everybody_logged_in),
        (Call::Unlock("b/6"), root_alone),
        (Call::Campaign("ae", 5), everybody_logged_in),
        (Call::Campaign("b", 6), root_alone),
        (Call::Leader("ae"), everybody_logged_in),
        (Call::Leader("b"), root_alone),
        (Call::LeaseGrant(7), everybody_logged_in),
        (Call::Renew(5), everybody_logged_in),
        (Call::Renew(6), root_alone),
        (Call::Renew(99), everybody_logged_in),
        (Call::TimeToLive(6, false), everybody_logged_in),
        (Call::TimeToLive(5, true), everybody_logged_in),
        (Call::TimeToLive(6, true), root_alone),
        (Call::Leases, root_alone),
        (Call::LeaseRevoke(6), root_alone),
        // With lease 6 revoked, alice may read the keys of all remaining leases.
        (Call::Leases, everybody_logged_in),
        (Call::LeaseRevoke(5), everybody_logged_in),
        (Call::UserGet("alice"), everybody_logged_in),
        (Call::UserGet("root"), root_alone),
        (Call::UserList, root_alone),
        (Call::RoleGet("a"), everybody_logged_in),
        (Call::RoleGet("root"), root_alone),
        (Call::RoleList, root_alone),
        (Call::UserAdd("bob", "pw"), root_alone),
        (Call::RoleAdd("b"), root_alone),
    ]
}

pub(super) async fn prepare(session: &mut Session, tokens: &mut Tokens) {
    let with_lease = |key, lease| {
        Call::Put(etcd::proto::etcdserverpb::PutRequest { lease, ..put_request(key, "1") })
    };
    let steps = [
        Call::UserAdd("root", "rootpw"),
        Call::Grant("root", "root"),
        Call::RoleAdd("a"),
        Call::Allow("a", Type::Readwrite, "a", "b"),
        Call::UserAdd("alice", "pw"),
        Call::Grant("alice", "a"),
        Call::LeaseGrant(5),
        Call::LeaseGrant(6),
        with_lease("a", 5),
        with_lease("b", 6),
        Call::Enable,
        Call::Login("alice", "pw"),
        Call::Login("root", "rootpw"),
    ];
    play(session, tokens, &steps.map(|call| ("nobody", call))).await;
}

/// Runs the table and lists the rows with an unexpected result.
async fn mismatches(kind: &Kind) -> Vec<String> {
    let server = Server::start(kind);
    let mut tokens = Tokens::default();
    let mut session = Session::connect(&server.url()).await;
    prepare(&mut session, &mut tokens).await;
    let mut mismatches = Vec::new();
    for (call, expected) in table() {
        for (who, expected) in CALLERS.into_iter().zip(expected) {
            let mut own_session = Session::connect(&server.url()).await;
            play(&mut own_session, &mut tokens, &[(who, call.clone())]).await;
            let record = own_session.into_record().pop().unwrap();
            if Expect::of(&record) != expected {
                mismatches.push(format!("{who} should get {expected:?}: {record}"));
            }
        }
    }
    mismatches
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_may_call_what() {
    assert_eq!(mismatches(&Kind::Ours).await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn who_may_call_what_is_as_in_etcd() {
    let dir = reference::patched();
    assert_eq!(mismatches(&Kind::Reference(dir)).await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn auth_status_needs_no_login() {
    let server = Server::start(&Kind::Ours);
    let mut session = Session::connect(&server.url()).await;
    let mut tokens = Tokens::default();
    prepare(&mut session, &mut tokens).await;
    play(&mut session, &mut tokens, &[("nobody", Call::AuthStatus)]).await;
    let record = session.into_record().pop().unwrap();
    assert!(record.contains("enabled: true"), "{record}");
}
