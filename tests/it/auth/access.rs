//! Who may call what while auth is enabled: one table, played on real etcd as well.

use etcd::proto::authpb::permission::Type;

use super::ask::{Ask, Tokens, play};
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::session::{Session, put};

/// What a caller is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Told {
    /// To log in first.
    LogIn,
    /// That it may not.
    Denied,
    /// The answer, whatever that is.
    Answer,
}
use Told::{Answer, Denied, LogIn};

impl Told {
    fn of(record: &str) -> Self {
        match record {
            text if text.contains("user name is empty") => LogIn,
            text if text.contains("permission denied") => Denied,
            _ => Answer,
        }
    }
}

const CALLERS: [&str; 3] = ["nobody", "alice", "root"];

/// What a caller without a login, the user `alice` and root are told. `alice` may read and write the keys
/// that begin with `a`; lease 5 has a key of hers, lease 6 one of root's.
fn table() -> Vec<(Ask, [Told; 3])> {
    let everybody_logged_in = [LogIn, Answer, Answer];
    let root_alone = [LogIn, Denied, Answer];
    vec![
        (Ask::Get("a", ""), everybody_logged_in),
        (Ask::Get("b", ""), root_alone),
        (Ask::Put(put("a2", "2")), everybody_logged_in),
        (Ask::Put(put("b2", "2")), root_alone),
        (Ask::Watch("a", ""), everybody_logged_in),
        (Ask::Watch("b", ""), root_alone),
        (Ask::Compact(1), root_alone),
        (Ask::MemberList, everybody_logged_in),
        (Ask::MemberRemove, root_alone),
        (Ask::MemberUpdate("http://127.0.0.1:1"), root_alone),
        (Ask::MemberPromote, root_alone),
        (Ask::Status, everybody_logged_in),
        (Ask::Alarms, everybody_logged_in),
        (Ask::Disarm, root_alone),
        (Ask::Defragment, root_alone),
        (Ask::Hash, root_alone),
        (Ask::HashKv, root_alone),
        (Ask::Snapshot, root_alone),
        (Ask::MoveLeader, root_alone),
        (Ask::Downgrade, root_alone),
        (Ask::Lock("al", 5), everybody_logged_in),
        (Ask::Lock("b", 6), root_alone),
        (Ask::Unlock("al/5"), everybody_logged_in),
        (Ask::Unlock("b/6"), root_alone),
        (Ask::Campaign("ae", 5), everybody_logged_in),
        (Ask::Campaign("b", 6), root_alone),
        (Ask::Leader("ae"), everybody_logged_in),
        (Ask::Leader("b"), root_alone),
        (Ask::LeaseGrant(7), everybody_logged_in),
        (Ask::Renew(5), everybody_logged_in),
        (Ask::Renew(6), root_alone),
        (Ask::Renew(99), everybody_logged_in),
        (Ask::TimeToLive(6, false), everybody_logged_in),
        (Ask::TimeToLive(5, true), everybody_logged_in),
        (Ask::TimeToLive(6, true), root_alone),
        (Ask::Leases, root_alone),
        (Ask::LeaseRevoke(6), root_alone),
        // What is left is all hers.
        (Ask::Leases, everybody_logged_in),
        (Ask::LeaseRevoke(5), everybody_logged_in),
        (Ask::UserGet("alice"), everybody_logged_in),
        (Ask::UserGet("root"), root_alone),
        (Ask::UserList, root_alone),
        (Ask::RoleGet("a"), everybody_logged_in),
        (Ask::RoleGet("root"), root_alone),
        (Ask::RoleList, root_alone),
        (Ask::UserAdd("bob", "pw"), root_alone),
        (Ask::RoleAdd("b"), root_alone),
    ]
}

async fn prepare(session: &mut Session, tokens: &mut Tokens) {
    let with_lease =
        |key, lease| Ask::Put(etcd::proto::etcdserverpb::PutRequest { lease, ..put(key, "1") });
    let steps = [
        Ask::UserAdd("root", "rootpw"),
        Ask::Grant("root", "root"),
        Ask::RoleAdd("a"),
        Ask::Allow("a", Type::Readwrite, "a", "b"),
        Ask::UserAdd("alice", "pw"),
        Ask::Grant("alice", "a"),
        Ask::LeaseGrant(5),
        Ask::LeaseGrant(6),
        with_lease("a", 5),
        with_lease("b", 6),
        Ask::Enable,
        Ask::Login("alice", "pw"),
        Ask::Login("root", "rootpw"),
    ];
    play(session, tokens, &steps.map(|ask| ("nobody", ask))).await;
}

/// Plays the table and lists the rows that turn out differently.
async fn faults(kind: &Kind) -> Vec<String> {
    let server = Server::start(kind);
    let mut tokens = Tokens::default();
    let mut session = Session::connect(&server.url()).await;
    prepare(&mut session, &mut tokens).await;
    let mut faults = Vec::new();
    for (ask, expected) in table() {
        for (who, expected) in CALLERS.into_iter().zip(expected) {
            let mut asked = Session::connect(&server.url()).await;
            play(&mut asked, &mut tokens, &[(who, ask.clone())]).await;
            let record = asked.into_record().pop().unwrap();
            if Told::of(&record) != expected {
                faults.push(format!("{who} should be told {expected:?}: {record}"));
            }
        }
    }
    faults
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_may_call_what() {
    assert_eq!(faults(&Kind::Ours).await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs real etcd"]
async fn who_may_call_what_is_as_in_etcd() {
    let folder = reference::patched();
    assert_eq!(faults(&Kind::Reference(folder)).await, Vec::<String>::new());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whether_auth_is_enabled_is_told_without_a_login() {
    let server = Server::start(&Kind::Ours);
    let mut session = Session::connect(&server.url()).await;
    let mut tokens = Tokens::default();
    prepare(&mut session, &mut tokens).await;
    play(&mut session, &mut tokens, &[("nobody", Ask::AuthStatus)]).await;
    let told = session.into_record().pop().unwrap();
    assert!(told.contains("enabled: true"), "{told}");
}
