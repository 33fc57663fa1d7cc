//! `auth apply`: makes users and roles match a file, and enables authentication.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use futures::{StreamExt, stream};

use super::accounts::{
    Accounts, add_role, add_user, delete_user, grant_role, permission_changes, report, revoke_role,
};
use super::needs::{self, Need};
use super::passwords::{self, Passwords};
use super::plan::Task;
use super::{ROOT, enabling};
use crate::commands::command;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::{Flag, Parsed};
use etcd_base::types::go_formats::io_error;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::guard::{ACCEPT_LOSS, Consent, DRY_RUN, Decision, YES};
use etcd_config::auth_file::{self, APPLY_MARK, AuthFile, RoleChanges};
use etcd_config::yaml;
use etcd_proto::authpb::Permission;
use etcd_proto::etcdserverpb::{AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest};

const PASSWORD_DIR: Flag<String> = Flag::new(
    "password-dir",
    "directory with passwords, in files that are named after their users",
);

pub(crate) static COMMAND: Command = Command {
    flags: &[PASSWORD_DIR.spec, DRY_RUN.spec, YES.spec, ACCEPT_LOSS.spec],
    run: Some(|_, parsed, environment| block_on(run(parsed, environment))),
    description: "The file is YAML or JSON, such as\n\
                  {roles: {app: [{prefix: app/, access: readwrite}]}, users: {alice: [app]}}\n\n\
                  Each role in the file gets exactly the listed permissions, and each user\n\
                  exactly the listed roles. New users log in by certificate, unless\n\
                  --password-dir has their password. Users that were in a previously applied file\n\
                  but are missing from this file are deleted, except root and the users that the\n\
                  caller and the package's services log in as. Deleting needs your consent, or\n\
                  --accept-loss=access. After an interruption, run the command again.",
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
    let consent = Consent::of(&parsed.values).map_err(|it| Failure::bad_args(it.to_string()))?;
    let wanted = read(Path::new(path))?;
    let session = Session::open(&mut parsed.values, environment).await?;
    let passwords = match parsed.values.non_empty(&PASSWORD_DIR) {
        Some(dir) => passwords::read(Path::new(&dir), &wanted)?,
        None => Passwords::new(),
    };
    let before = Accounts::read(&session).await?;
    let needs = needs::find(&session, &before, environment).await?;
    let task = Task { before, wanted, passwords, needs };
    let plan = task.plan(&session).await?;
    let mut noted = BTreeSet::new();
    for Need { user, client, .. } in task.kept() {
        if task.before.holds(user, APPLY_MARK) && noted.insert(user) {
            eprintln!(
                "note: the user {user} is not listed in the applied file, but is kept \
                 because {client} logs in as that user"
            );
        }
    }
    match plan.decide(&consent).map_err(|it| Failure::new(ExitKind::Error, it.to_string()))? {
        Decision::DryRun if plan.changes.is_empty() => {}
        Decision::DryRun => return report(&plan.text()),
        Decision::Proceed => apply(&session, &task).await?,
    }
    report("Users and roles match the file, and authentication is enabled")
}

async fn apply(session: &Session, task: &Task) -> Result<(), Failure> {
    let Task { before, wanted, passwords, .. } = task;
    enabling::remove_leftover(session, before).await?;
    // Later, these users would briefly get what the file adds to their roles.
    for user in task.deleted().filter(|user| !before.holds(user, ROOT)) {
        delete_user(session, user).await?;
    }
    let named = wanted.roles.iter().map(|(role, all)| (role.as_str(), all.as_slice()));
    for (role, permissions) in named.chain([(APPLY_MARK, [].as_slice())]) {
        if !before.roles.contains(role) {
            add_role(session, role).await?;
        }
        set_permissions(session, role, permissions).await?;
    }
    for (user, roles) in &wanted.users {
        if !before.users.contains_key(user) {
            let need = task.needs.iter().find(|need| need.user == *user);
            let password = passwords.get(user).or(need.and_then(|need| need.password.as_ref()));
            add_user(session, user, password.map(String::as_str)).await?;
        }
        set_roles(session, user, before.roles_of(user), roles).await?;
    }
    if before.is_enabled {
        passwords::update(session, passwords, wanted).await?;
        return demote(session, task).await;
    }
    demote(session, task).await?;
    needs::meet(session, &Vec::from_iter(task.kept().cloned())).await?;
    enabling::enable(session, before, passwords, wanted, enabling::Proof::RootHasPassword).await
}

fn read(path: &Path) -> Result<AuthFile, Failure> {
    let name = path.display();
    let text = fs::read(path)
        .and_then(|bytes| yaml::text_of(&bytes))
        .map_err(|error| Failure::bad_args(format!("open {name}: {}", io_error(&error))))?;
    let file = auth_file::parse(&text)
        .map_err(|error| Failure::bad_args(format!("{name}:{}: {}", error.line, error.text)))?;
    for warning in &file.warnings {
        eprintln!("Warning: {name}:{}: {}", warning.line, warning.text);
    }
    Ok(file)
}

/// Takes the role root from these users, or deletes them. Every request needs that role, so this
/// follows all other changes, and the caller comes last.
async fn demote(session: &Session, task: &Task) -> Result<(), Failure> {
    let caller = needs::of_caller(session).map(|caller| caller.user);
    let mut users = Vec::from_iter(task.demoted());
    users.sort_by_key(|user| Some(*user) == caller.as_deref());
    for user in users {
        if task.wanted.users.contains_key(user) {
            revoke_role(session, user, ROOT).await?;
        } else {
            delete_user(session, user).await?;
        }
    }
    Ok(())
}

async fn set_permissions(
    session: &Session,
    role: &str,
    wanted: &[Permission],
) -> Result<(), Failure> {
    let mut changes = permission_changes(session, role, wanted).await?;
    let is_changed = !changes.is_empty();
    // The server keeps permissions sorted, and changes at their end cost it least.
    changes.grants.sort_by_key(|&one| (&one.key, &one.range_end));
    pipeline(changes.grants.into_iter(), async |one| {
        let request =
            AuthRoleGrantPermissionRequest { name: role.to_owned(), perm: Some(one.clone()) };
        session.request(session.client.auth().role_grant_permission(request)).await.map(drop)
    })
    .await?;
    pipeline(changes.revocations.into_iter().rev(), async |(key, range_end)| {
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

/// Leaves the role root to [`demote`].
pub(super) async fn set_roles(
    session: &Session,
    user: &str,
    held: &[String],
    wanted: &BTreeSet<String>,
) -> Result<(), Failure> {
    let changes = RoleChanges::between(held, wanted, APPLY_MARK);
    for role in changes.grants {
        grant_role(session, user, role).await?;
    }
    for role in changes.revocations.into_iter().filter(|role| *role != ROOT) {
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
