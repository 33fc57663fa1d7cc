//! Every method of the Auth service: its effect, its errors and the order of its checks.

use etcd::proto::authpb::permission::Type;

use super::calls::{Call, Tokens, play};
use crate::compat::side_by_side;
use crate::support::reference;
use crate::support::session::{Session, put_request};

side_by_side!(users_and_roles_with_auth_disabled, before, reference::patched);
side_by_side!(users_and_roles_with_auth_enabled, while_enabled, reference::patched);
side_by_side!(tokens_live_and_end, tokens, reference::patched);
side_by_side!(the_revision_counts_changes_and_nothing_else, revisions, reference::patched);

const NOBODY: &str = "nobody";

fn calls_by(who: &'static str, calls: Vec<Call>) -> Vec<(&'static str, Call)> {
    calls.into_iter().map(|call| (who, call)).collect()
}

async fn before(session: &mut Session) {
    let long: &'static str =
        "a password of more than seventy-two bytes, which is more than bcrypt takes in";
    let calls = vec![
        Call::AuthStatus,
        Call::Disable,
        Call::Enable,
        Call::Login("root", "pw"),
        Call::UserAdd("", "pw"),
        Call::UserAdd("root", "rootpw"),
        Call::UserAdd("root", "again"),
        Call::UserAdd("empty", ""),
        Call::UserAdd("long", long),
        Call::UserAddWithout("cn"),
        Call::Enable,
        Call::UserGet("root"),
        Call::UserGet("missing"),
        Call::UserList,
        Call::UserDelete("missing"),
        Call::Password("missing", "pw"),
        Call::Password("cn", "pw"),
        Call::Password("root", "other"),
        Call::Password("root", ""),
        Call::Password("root", long),
    ];
    play(session, &mut Tokens::default(), &calls_by(NOBODY, calls)).await;
    play(session, &mut Tokens::default(), &calls_by(NOBODY, roles())).await;
}

/// Calls about roles, to be run after the users have been created.
fn roles() -> Vec<Call> {
    vec![
        Call::RoleAdd(""),
        Call::RoleAdd("r1"),
        Call::RoleAdd("r1"),
        Call::RoleAdd("a-role"),
        Call::RoleGet("r1"),
        Call::RoleGet("root"),
        Call::RoleGet("missing"),
        Call::RoleList,
        Call::RoleDelete("missing"),
        Call::AllowNothing("r1"),
        Call::AllowNothing("missing"),
        Call::Allow("missing", Type::Read, "a", ""),
        Call::Allow("missing", Type::Read, "", ""),
        Call::Allow("r1", Type::Read, "", "\0"),
        Call::Allow("r1", Type::Read, "b", "a"),
        Call::Allow("r1", Type::Read, "b", "b"),
        Call::Allow("r1", Type::Read, "m", "n"),
        Call::Allow("r1", Type::Read, "a", ""),
        Call::Allow("r1", Type::Write, "a", ""),
        Call::Allow("r1", Type::Readwrite, "x", "\0"),
        Call::RoleGet("r1"),
        Call::Forbid("missing", "a", ""),
        Call::Forbid("r1", "a", "b"),
        Call::Forbid("r1", "m", "n"),
        Call::Forbid("r1", "m", "n"),
        Call::RoleGet("r1"),
        Call::Grant("missing", "r1"),
        Call::Grant("root", "missing"),
        Call::Grant("missing", "missing"),
        Call::Grant("root", "root"),
        Call::Grant("root", "r1"),
        Call::Grant("root", "r1"),
        Call::Grant("root", "a-role"),
        Call::UserGet("root"),
        Call::Revoke("missing", "r1"),
        Call::Revoke("root", "missing"),
        Call::Revoke("root", "r1"),
        Call::RoleDelete("a-role"),
        Call::UserGet("root"),
        Call::Revoke("root", "root"),
        Call::Enable,
        Call::UserDelete("cn"),
        Call::UserDelete("root"),
        Call::UserList,
        Call::AuthStatus,
    ]
}

fn prepared() -> Vec<(&'static str, Call)> {
    calls_by(
        NOBODY,
        vec![
            Call::UserAdd("root", "rootpw"),
            Call::Grant("root", "root"),
            Call::UserAdd("alice", "pw"),
            Call::RoleAdd("r1"),
            Call::Allow("r1", Type::Readwrite, "k", "l"),
            Call::Grant("alice", "r1"),
            Call::UserAddWithout("cn"),
            Call::Enable,
        ],
    )
}

async fn while_enabled(session: &mut Session) {
    let mut tokens = Tokens::default();
    play(session, &mut tokens, &prepared()).await;
    let logins = vec![
        Call::Login("root", "wrong"),
        Call::Login("missing", "pw"),
        Call::Login("cn", ""),
        Call::Login("cn", "pw"),
        Call::Login("", ""),
        Call::Login("root", "rootpw"),
        Call::Login("alice", "pw"),
    ];
    play(session, &mut tokens, &calls_by(NOBODY, logins)).await;
    let calls = [
        Call::Enable,
        Call::UserList,
        Call::RoleList,
        Call::UserGet("alice"),
        Call::UserGet("root"),
        Call::UserGet("missing"),
        Call::RoleGet("r1"),
        Call::RoleGet("root"),
        Call::RoleGet("missing"),
        Call::UserAdd("bob", "pw"),
        Call::UserAdd("", "pw"),
        Call::UserDelete("root"),
        Call::UserDelete("missing"),
        Call::Password("alice", "pw"),
        Call::Grant("alice", "missing"),
        Call::Revoke("root", "root"),
        Call::RoleAdd("r2"),
        Call::RoleAdd(""),
        Call::RoleDelete("root"),
        Call::RoleDelete("r2"),
        Call::AllowNothing("r1"),
        Call::Allow("r1", Type::Read, "z", ""),
        Call::Forbid("r1", "z", ""),
        Call::MemberAdd("http://127.0.0.1:1"),
        Call::MemberRemove,
        Call::MemberUpdate("http://127.0.0.1:1"),
        Call::MemberPromote,
        Call::MemberList,
        Call::Defragment,
        Call::HashKv,
        Call::Status,
        Call::Alarms,
        Call::Leases,
        Call::Disable,
    ];
    // Root runs last, because setting alice's password invalidates her token.
    for who in [NOBODY, "no-token", "no.token", "alice"] {
        play(session, &mut tokens, &calls_by(who, calls.to_vec())).await;
    }
    let all_but_adding = calls.iter().filter(|call| {
        !matches!(call, Call::MemberAdd(_) | Call::HashKv | Call::Disable | Call::Leases)
    });
    play(session, &mut tokens, &calls_by("root", all_but_adding.cloned().collect())).await;
    play(session, &mut tokens, &calls_by("root", vec![Call::Disable, Call::Disable])).await;
    play(session, &mut tokens, &calls_by("anything", vec![Call::UserList, Call::Get("k", "")]))
        .await;
}

async fn tokens(session: &mut Session) {
    let mut tokens = Tokens::default();
    play(session, &mut tokens, &prepared()).await;
    let steps = vec![
        (NOBODY, Call::Login("root", "rootpw")),
        (NOBODY, Call::Login("alice", "pw")),
        ("alice", Call::Put(put_request("k", "1"))),
        ("alice", Call::Get("k", "")),
        ("alice", Call::GetLocal("k", "")),
        // Changes to other users do not invalidate a simple token.
        ("root", Call::UserAdd("bob", "pw")),
        ("alice", Call::Get("k", "")),
        ("root", Call::Password("alice", "new")),
        ("alice", Call::Get("k", "")),
        ("alice", Call::Put(put_request("k", "2"))),
        (NOBODY, Call::Login("alice", "pw")),
        (NOBODY, Call::Login("alice", "new")),
        ("alice", Call::Get("k", "")),
        ("root", Call::Revoke("alice", "r1")),
        ("alice", Call::Get("k", "")),
        ("root", Call::Grant("alice", "r1")),
        ("alice", Call::Get("k", "")),
        ("root", Call::RoleDelete("r1")),
        ("alice", Call::Get("k", "")),
        ("root", Call::Password("alice", "")),
        (NOBODY, Call::Login("alice", "")),
        (NOBODY, Call::Login("alice", "new")),
        (NOBODY, Call::Login("bob", "pw")),
        ("root", Call::UserDelete("bob")),
        ("bob", Call::Get("k", "")),
        ("bob", Call::UserGet("bob")),
        ("root", Call::UserAdd("bob", "pw")),
        ("bob", Call::Get("k", "")),
        ("root", Call::Disable),
        (NOBODY, Call::Enable),
        ("root", Call::UserList),
        ("AAAAAAAAAAAAAAAA.1", Call::UserList),
        ("AAAAAAAAAAAAAAAA.x", Call::UserList),
        ("AAAAAAAAAAAAAAAA.-1", Call::UserList),
    ];
    play(session, &mut tokens, &steps).await;
}

async fn revisions(session: &mut Session) {
    let changes = vec![
        Call::UserAdd("root", "pw"),
        Call::UserAdd("root", "pw"),
        Call::RoleAdd("r"),
        Call::Grant("root", "root"),
        Call::Grant("root", "root"),
        Call::Grant("root", "r"),
        Call::Allow("r", Type::Read, "a", ""),
        Call::Allow("r", Type::Read, "a", ""),
        Call::Forbid("r", "a", ""),
        Call::Forbid("r", "a", ""),
        Call::Revoke("root", "r"),
        Call::Password("root", "other"),
        Call::Enable,
    ];
    let mut tokens = Tokens::default();
    for change in changes {
        // Once auth is enabled, etcd 3.5 restricts AuthStatus to root; ours allows everybody, like
        // etcd 3.7.
        let is_public = !matches!(change, Call::Enable);
        let steps = [change].into_iter().chain(is_public.then_some(Call::AuthStatus));
        play(session, &mut tokens, &calls_by(NOBODY, steps.collect())).await;
    }
    let last = vec![
        Call::Login("root", "other"),
        Call::AuthStatus,
        Call::RoleDelete("r"),
        Call::AuthStatus,
        Call::Enable,
        Call::AuthStatus,
        Call::Disable,
    ];
    play(session, &mut tokens, &calls_by("root", last)).await;
    play(
        session,
        &mut tokens,
        &calls_by(NOBODY, vec![Call::AuthStatus, Call::UserDelete("root"), Call::AuthStatus]),
    )
    .await;
}
