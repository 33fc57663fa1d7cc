//! `auth apply`: makes users and roles match a file, and enables authentication.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use futures::{StreamExt, stream};

use super::file::{self, AuthFile, MARK, keys};
use super::passwords::{self, Passwords};
use super::{ROOT, enable_with_root, first_root};
use crate::commands::command;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::{Flag, Parsed};
use etcd_base::types::go_formats::io_error;
use etcd_cli::command::Command;
use etcd_cli::command::failure::Failure;
use etcd_cli::command::output::show;
use etcd_proto::authpb::{Permission, UserAddOptions};
use etcd_proto::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleGetRequest, AuthRoleGrantPermissionRequest, AuthRoleListRequest,
    AuthRoleRevokePermissionRequest, AuthStatusRequest, AuthUserAddRequest, AuthUserDeleteRequest,
    AuthUserGetRequest, AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest,
};

const PASSWORD_DIR: Flag<String> = Flag::new(
    "password-dir",
    "directory with passwords, in files that are named after their users",
);

pub(crate) static COMMAND: Command = Command {
    flags: &[PASSWORD_DIR.spec],
    run: Some(|_, parsed, environment| block_on(run(parsed, environment))),
    description: "The file is YAML or JSON, such as\n\
                  {roles: {app: [{prefix: app/, access: readwrite}]}, users: {alice: [app]}}\n\n\
                  Its roles get exactly these permissions, and its users exactly these roles. New users log in by\n\
                  certificate, or see --password-dir. Users that an earlier file named and this one does not are\n\
                  deleted; root and other users stay as they are. After an interruption, run the command again.",
    example: "auth apply users.yaml",
    ..command(
        "auth apply",
        "<file> [flags]",
        "Makes users and roles match a file, and enables authentication",
    )
};

async fn run(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let [path] = parsed.arguments.as_slice() else {
        return Err(Failure::bad_args("auth apply requires a file as its argument"));
    };
    let wanted = read(Path::new(path))?;
    let session = Session::open(&mut parsed.values, environment).await?;
    let passwords = match parsed.values.non_empty(&PASSWORD_DIR) {
        Some(dir) => passwords::read(Path::new(&dir), &wanted)?,
        None => Passwords::new(),
    };
    apply(session, wanted, &passwords).await?;
    report("Users and roles match the file, and authentication is enabled")
}

async fn apply(session: Session, wanted: AuthFile, passwords: &Passwords) -> Result<(), Failure> {
    let mut auth = session.client.auth();
    let is_enabled = session.request(auth.auth_status(AuthStatusRequest {})).await?.enabled;
    let users = session.request(auth.user_list(AuthUserListRequest {})).await?.users;
    let roles = session.request(auth.role_list(AuthRoleListRequest {})).await?.roles;
    let users = BTreeSet::from_iter(users);
    let roles = BTreeSet::from_iter(roles);
    let has_root = users.contains(ROOT);
    if !has_root && !passwords.contains_key(ROOT) {
        first_root::check_certificate(&session)?;
    }
    let mut demoted = Vec::new();
    for user in users.iter().filter(|user| *user != ROOT && !wanted.users.contains_key(*user)) {
        let held = roles_of(&session, user).await?;
        let holds = |role| held.iter().any(|one| one == role);
        if holds(MARK) && holds(ROOT) {
            demoted.push(user.as_str());
        } else if holds(MARK) {
            // Later, this user would briefly get what the file adds to its roles.
            delete_user(&session, user).await?;
        }
    }
    let named = wanted.roles.iter().map(|(role, all)| (role.as_str(), all.as_slice()));
    for (role, permissions) in named.chain([(MARK, [].as_slice())]) {
        if !roles.contains(role) {
            session.request(auth.role_add(AuthRoleAddRequest { name: role.to_owned() })).await?;
            report(&format!("Role {role} created"))?;
        }
        set_permissions(&session, role, permissions).await?;
    }
    for (user, roles) in &wanted.users {
        if !users.contains(user) {
            add_user(&session, user, passwords.get(user)).await?;
        }
        let held = roles_of(&session, user).await?;
        set_roles(&session, user, &held, roles).await?;
        if held.iter().any(|role| role == ROOT) && !roles.contains(ROOT) {
            demoted.push(user);
        }
    }
    if is_enabled {
        passwords::update(&session, passwords, &wanted).await?;
        return demote(&session, demoted, &wanted).await;
    }
    demote(&session, demoted, &wanted).await?;
    if let Some(password) = passwords.get(ROOT) {
        // It may have been added without a password, and a change would then have no effect.
        let mut held = Vec::new();
        if has_root {
            held = roles_of(&session, ROOT).await?;
            for role in held.iter().filter(|role| *role != ROOT) {
                eprintln!(
                    "Warning: user root is deleted and added again; if that is interrupted, grant it the role {role} again"
                );
            }
            delete_user(&session, ROOT).await?;
        }
        add_user(&session, ROOT, Some(password)).await?;
        for role in held {
            grant_role(&session, ROOT, &role).await?;
        }
    }
    if has_root || passwords.contains_key(ROOT) {
        enable_with_root(&session).await?;
    } else {
        first_root::enable(&session).await?;
        report("User root created")?;
    }
    passwords::update(&session, passwords, &wanted).await
}

fn read(path: &Path) -> Result<AuthFile, Failure> {
    let name = path.display();
    let text = std::fs::read_to_string(path)
        .map_err(|error| Failure::bad_args(format!("open {name}: {}", io_error(&error))))?;
    let file = file::parse(&text)
        .map_err(|error| Failure::bad_args(format!("{name}:{}: {}", error.line, error.text)))?;
    for warning in &file.warnings {
        eprintln!("Warning: {name}:{}: {}", warning.line, warning.text);
    }
    Ok(file)
}

pub(super) fn report(line: &str) -> Result<(), Failure> {
    show(format!("{line}\n").as_bytes())
}

async fn roles_of(session: &Session, user: &str) -> Result<Vec<String>, Failure> {
    let request = AuthUserGetRequest { name: user.to_owned() };
    Ok(session.request(session.client.auth().user_get(request)).await?.roles)
}

/// Takes the role root from these users, or deletes them. Every request needs that role, so this
/// follows all other changes, and the caller comes last.
async fn demote(session: &Session, mut users: Vec<&str>, wanted: &AuthFile) -> Result<(), Failure> {
    let login = session.options().user.as_ref().map(|(name, _)| name.clone());
    let caller = login.or_else(|| first_root::common_name(session));
    users.sort_by_key(|user| Some(*user) == caller.as_deref());
    for user in users {
        if wanted.users.contains_key(user) {
            revoke_role(session, user, ROOT).await?;
        } else {
            delete_user(session, user).await?;
        }
    }
    Ok(())
}

async fn grant_role(session: &Session, user: &str, role: &str) -> Result<(), Failure> {
    let request = AuthUserGrantRoleRequest { user: user.to_owned(), role: role.to_owned() };
    session.request(session.client.auth().user_grant_role(request)).await?;
    report(&format!("Role {role} is granted to user {user}"))
}

async fn revoke_role(session: &Session, user: &str, role: &str) -> Result<(), Failure> {
    let request = AuthUserRevokeRoleRequest { name: user.to_owned(), role: role.to_owned() };
    session.request(session.client.auth().user_revoke_role(request)).await?;
    report(&format!("Role {role} is revoked from user {user}"))
}

pub(super) async fn delete_user(session: &Session, user: &str) -> Result<(), Failure> {
    let request = AuthUserDeleteRequest { name: user.to_owned() };
    session.request(session.client.auth().user_delete(request)).await?;
    report(&format!("User {user} deleted"))
}

pub(super) async fn add_user(
    session: &Session,
    user: &str,
    password: Option<&String>,
) -> Result<(), Failure> {
    let request = AuthUserAddRequest {
        name: user.to_owned(),
        password: password.cloned().unwrap_or_default(),
        options: Some(UserAddOptions { no_password: password.is_none() }),
        ..AuthUserAddRequest::default()
    };
    session.request(session.client.auth().user_add(request)).await?;
    report(&format!("User {user} created"))
}

/// Grants before it revokes, so that access which both states allow is never interrupted.
async fn set_permissions(
    session: &Session,
    role: &str,
    wanted: &[Permission],
) -> Result<(), Failure> {
    let mut auth = session.client.auth();
    let request = AuthRoleGetRequest { role: role.to_owned() };
    let held = session.request(auth.role_get(request)).await?.perm;
    let mut surplus: BTreeMap<_, _> = held.iter().map(|one| (keys(one), one.perm_type)).collect();
    // A grant replaces the permission for the same keys.
    let mut missing: BTreeMap<_, _> = wanted.iter().map(|one| (keys(one), one)).collect();
    missing.retain(|keys, one| surplus.remove(keys) != Some(one.perm_type));
    let is_changed = !missing.is_empty() || !surplus.is_empty();
    // The server keeps permissions sorted, and changes at their end cost it least.
    pipeline(missing.into_values(), async |one| {
        let request =
            AuthRoleGrantPermissionRequest { name: role.to_owned(), perm: Some(one.clone()) };
        session.request(session.client.auth().role_grant_permission(request)).await.map(drop)
    })
    .await?;
    pipeline(surplus.into_keys().rev(), async |(key, range_end)| {
        let request = AuthRoleRevokePermissionRequest { role: role.to_owned(), key, range_end };
        session.request(session.client.auth().role_revoke_permission(request)).await.map(drop)
    })
    .await?;
    if is_changed { report(&format!("Role {role} updated")) } else { Ok(()) }
}

/// Keeps many requests in flight, so that they share log entries and writes of their role.
/// After a failure it sends the rest one by one, since a rate limit refuses a burst.
async fn pipeline<T: Clone>(
    items: impl Iterator<Item = T>,
    send: impl AsyncFn(T) -> Result<(), Failure>,
) -> Result<(), Failure> {
    const IN_FLIGHT: usize = 128;
    let rest = RefCell::new(Vec::new());
    let attempt = async |item: T| {
        let has_failed = !rest.borrow().is_empty();
        if has_failed || send(item.clone()).await.is_err() {
            rest.borrow_mut().push(item);
        }
    };
    stream::iter(items).for_each_concurrent(IN_FLIGHT, attempt).await;
    for item in rest.take() {
        send(item).await?;
    }
    Ok(())
}

/// Grants the mark first, so that an interrupted run leaves no unmarked user with permissions.
/// Leaves the role root to [`demote`].
pub(super) async fn set_roles(
    session: &Session,
    user: &str,
    held: &[String],
    wanted: &BTreeSet<String>,
) -> Result<(), Failure> {
    let all = [MARK].into_iter().chain(wanted.iter().map(String::as_str));
    for role in all.filter(|role| !held.iter().any(|one| one == role)) {
        grant_role(session, user, role).await?;
    }
    for role in held.iter().filter(|role| *role != MARK && *role != ROOT && !wanted.contains(*role))
    {
        revoke_role(session, user, role).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn each_request_is_executed_once_however_few_the_server_takes_at_a_time() {
        for (limit, expected_peak) in [(0, 0), (1, 1), (50, 50), (500, 128)] {
            let running = Cell::new(0);
            let peak = Cell::new(0);
            let done = RefCell::new(Vec::new());
            let send = async |item: u32| {
                if running.get() == limit {
                    return Err(Failure::bad_args("refused"));
                }
                running.set(running.get() + 1);
                peak.set(peak.get().max(running.get()));
                tokio::task::yield_now().await;
                running.set(running.get() - 1);
                done.borrow_mut().push(item);
                Ok(())
            };
            assert_eq!(pipeline(0..300, send).await.is_ok(), limit > 0);
            let mut done = done.take();
            done.sort_unstable();
            assert!(limit == 0 || done.into_iter().eq(0..300));
            assert_eq!(peak.get(), expected_peak);
        }
    }
}
