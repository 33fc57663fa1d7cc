//! The `role` commands.

use bytes::Bytes;

use crate::commands::auth::print_done;
use crate::commands::kv::key_range::{FROM_KEY, PREFIX};
use crate::commands::{command, exactly, texts};
use crate::print::auth as print;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::{Parsed, Spec, Values};
use etcd_base::types::range::{UNBOUNDED, prefix_end};
use etcd_command::Command;
use etcd_command::failure::Failure;
use etcd_command::output::show;
use etcd_proto::authpb::Permission;
use etcd_proto::authpb::permission::Type;
use etcd_proto::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleGrantPermissionRequest,
    AuthRoleListRequest, AuthRoleRevokePermissionRequest,
};

const RANGE: &[Spec] = &[FROM_KEY.spec, PREFIX.spec];

pub(super) static GROUP: Command = command("role", "<subcommand> [flags]", "Role management");

pub(super) async fn show_role(session: &Session, role: String) -> Result<(), Failure> {
    let request = AuthRoleGetRequest { role: role.clone() };
    let response = session.request(session.client.auth().role_get(request)).await?;
    show(&print::role(session.output, &role, &response)?)
}

/// The key range of a permission, from the arguments, `--prefix` and `--from-key`.
fn range(values: &Values, keys: &[String]) -> Result<(Bytes, Bytes), Failure> {
    let prefix = values.get(&PREFIX);
    let from = values.get(&FROM_KEY);
    let open = Bytes::from_static(UNBOUNDED);
    let key = keys.first().cloned().unwrap_or_default();
    if prefix && from && (key.is_empty() || keys.len() == 1) {
        return Err(Failure::bad_args("--from-key and --prefix flags are mutually exclusive"));
    }
    if key.is_empty() {
        // The empty key is invalid, so the smallest key, `\0`, stands for it.
        let end = if prefix || from { open.clone() } else { Bytes::new() };
        return Ok((open, end));
    }
    let end = match keys.get(1) {
        Some(_) if prefix => {
            return Err(Failure::bad_args("unexpected endkey argument with --prefix flag"));
        }
        Some(_) if from => {
            return Err(Failure::bad_args("unexpected endkey argument with --from-key flag"));
        }
        Some(end) => Bytes::from(end.clone()),
        None if prefix => prefix_end(key.as_bytes()).unwrap_or(open),
        None if from => open,
        None => Bytes::new(),
    };
    Ok((Bytes::from(key), end))
}

pub(super) static ADD: Command = Command {
    run: Some(|_, parsed, environment| block_on(add(parsed, environment))),
    example: "role add reader",
    ..command("role add", "<role name> [flags]", "Adds a role")
};

async fn add(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let [name] = exactly(parsed, "role add command requires role name as its argument")?;
    let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
    let request = AuthRoleAddRequest { name: name.clone() };
    let response = session.request(session.client.auth().role_add(request)).await?;
    print_done(&session, &response, response.header.as_ref(), &format!("Role {name} created"))
}

pub(super) static DELETE: Command = Command {
    run: Some(|_, parsed, environment| block_on(delete(parsed, environment))),
    example: "role delete reader",
    ..command("role delete", "<role name> [flags]", "Deletes a role")
};

async fn delete(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let [role] = exactly(parsed, "role delete command requires role name as its argument")?;
    let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
    let sentence = format!("Role {role} deleted");
    let request = AuthRoleDeleteRequest { role };
    let response = session.request(session.client.auth().role_delete(request)).await?;
    print_done(&session, &response, response.header.as_ref(), &sentence)
}

pub(super) static GET: Command = Command {
    run: Some(|_, parsed, environment| block_on(get(parsed, environment))),
    example: "role get reader",
    ..command("role get", "<role name> [flags]", "Prints the permissions of a role")
};

async fn get(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let [role] = exactly(parsed, "role get command requires role name as its argument")?;
    show_role(&Session::open_without_timeout(&mut parsed.values, environment).await?, role).await
}

pub(super) static LIST: Command = Command {
    run: Some(|_, parsed, environment| block_on(list(parsed, environment))),
    example: "role list",
    ..command("role list", "[flags]", "Lists the roles")
};

async fn list(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let [] = exactly(parsed, "role list command requires no arguments")?;
    let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
    let response = session.request(session.client.auth().role_list(AuthRoleListRequest {})).await?;
    show(&print::roles(session.output, &response)?)
}

pub(super) static GRANT_PERMISSION: Command = Command {
    flags: RANGE,
    run: Some(|_, parsed, environment| block_on(grant(parsed, environment))),
    example: "role grant-permission reader read /config/ --prefix",
    ..command(
        "role grant-permission",
        "[options] <role name> <permission type> <key> [endkey] [flags]",
        "Grants a role permission to read, write or readwrite keys",
    )
};

async fn grant(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let words = texts(parsed);
    let [name, kind, keys @ ..] = words.as_slice() else { return Err(grant_arguments()) };
    if keys.is_empty() {
        return Err(grant_arguments());
    }
    let wanted = Type::from_str_name(&kind.to_uppercase());
    let kind =
        wanted.ok_or_else(|| Failure::bad_args(format!("invalid permission type: {kind}")))?;
    let (key, range_end) = range(&parsed.values, keys)?;
    let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
    let perm = Permission { perm_type: kind.into(), key, range_end };
    let request = AuthRoleGrantPermissionRequest { name: name.clone(), perm: Some(perm) };
    let response = session.request(session.client.auth().role_grant_permission(request)).await?;
    print_done(&session, &response, response.header.as_ref(), &format!("Role {name} updated"))
}

fn grant_arguments() -> Failure {
    Failure::bad_args(
        "role grant command requires role name, permission type, and key [endkey] as its argument",
    )
}

pub(super) static REVOKE_PERMISSION: Command = Command {
    flags: RANGE,
    run: Some(|_, parsed, environment| block_on(revoke(parsed, environment))),
    example: "role revoke-permission reader /config/ --prefix",
    ..command(
        "role revoke-permission",
        "<role name> <key> [endkey] [flags]",
        "Revokes a permission from a role",
    )
};

async fn revoke(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let words = texts(parsed);
    let error =
        "role revoke-permission command requires role name and key [endkey] as its argument";
    let [role, keys @ ..] = words.as_slice() else { return Err(Failure::bad_args(error)) };
    let Some(shown) = keys.first() else { return Err(Failure::bad_args(error)) };
    let (key, range_end) = range(&parsed.values, keys)?;
    let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
    let sentence = print::revoked_sentence(role, shown.as_bytes(), &range_end);
    let request = AuthRoleRevokePermissionRequest { role: role.clone(), key, range_end };
    let response = session.request(session.client.auth().role_revoke_permission(request)).await?;
    print_done(&session, &response, response.header.as_ref(), &sentence)
}
