//! The `user` commands.

use crate::commands::auth::print_done;
use crate::commands::role::show_role;
use crate::commands::{command, exactly};
use crate::print::auth as print;
use crate::session::{Environment, Session, block_on, prompt_password};
use etcd_base::args::password::{stripped, warn_of_invisible};
use etcd_base::args::{Flag, Parsed, Values};
use etcd_command::Command;
use etcd_command::failure::Failure;
use etcd_command::output::show;
use etcd_proto::authpb::UserAddOptions;
use etcd_proto::etcdserverpb::{
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserRevokeRoleRequest,
};

pub(super) const INTERACTIVE: Flag<bool> = Flag::new(
    "interactive",
    "prompt for the password; if false, read it as one word from standard input",
)
.default("true");

pub(super) static GROUP: Command = command("user", "<subcommand> [flags]", "User management");

/// Prompts twice for a password or, with `--interactive=false`, reads one word from standard input.
pub(super) fn new_password(values: &Values, user: &str) -> Result<String, Failure> {
    if !values.get(&INTERACTIVE) {
        let mut line = String::new();
        std::io::stdin()
            .read_line(&mut line)
            .map_err(|error| Failure::bad_args(format!("cannot read the password: {error}")))?;
        return Ok(stripped(&line).split_whitespace().next().unwrap_or_default().to_owned());
    }
    let typed = prompt_password(&format!("Password of {user}: "))?;
    let password = stripped(&typed);
    if password.is_empty() {
        return Err(Failure::bad_args("empty password"));
    }
    let again = prompt_password(&format!("Type password of {user} again for confirmation: "))?;
    if password != stripped(&again) {
        return Err(Failure::bad_args("given passwords are different"));
    }
    warn_of_invisible(user, password);
    Ok(password.to_owned())
}

const NEW_USER_PASSWORD: Flag<String> =
    Flag::new("new-user-password", "the password; other users may see it in the process list");
const NO_PASSWORD: Flag<bool> = Flag::new(
    "no-password",
    "create the user without a password, for certificate authentication only",
);

pub(super) static ADD: Command = Command {
    flags: &[INTERACTIVE.spec, NEW_USER_PASSWORD.spec, NO_PASSWORD.spec],
    run: Some(|_, parsed, environment| block_on(add_user(parsed, environment))),
    example: "user add alice",
    ..command("user add", "<user name or user:password> [options] [flags]", "Adds a user")
};

async fn add_user(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let error = "user add command requires user name as its argument";
    let [argument] = exactly(parsed, error)?;
    let (name, password) = new_user(&parsed.values, argument)?;
    let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
    let no_password = parsed.values.get(&NO_PASSWORD);
    let request = AuthUserAddRequest {
        name: name.clone(),
        password,
        options: Some(UserAddOptions { no_password }),
        ..AuthUserAddRequest::default()
    };
    let response = session.request(session.client.auth().user_add(request)).await?;
    print_done(&session, &response, response.header.as_ref(), &format!("User {name} created"))
}

fn new_user(values: &Values, argument: String) -> Result<(String, String), Failure> {
    if values.get(&NO_PASSWORD) {
        return Ok((argument, String::new()));
    }
    let given = values.text(&NEW_USER_PASSWORD);
    if !given.is_empty() {
        warn_of_invisible(&argument, given);
        return Ok((argument, given.to_owned()));
    }
    match argument.split_once(':') {
        Some(("", _)) => Err(Failure::bad_args("empty user name is not allowed")),
        Some((name, password)) => {
            warn_of_invisible(name, password);
            Ok((name.to_owned(), password.to_owned()))
        }
        None => {
            let password = new_password(values, &argument)?;
            Ok((argument, password))
        }
    }
}

pub(super) static DELETE: Command = Command {
    run: Some(|_, parsed, environment| block_on(delete(parsed, environment))),
    example: "user delete alice",
    ..command("user delete", "<user name> [flags]", "Deletes a user")
};

async fn delete(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let [name] = exactly(parsed, "user delete command requires user name as its argument")?;
    let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
    let request = AuthUserDeleteRequest { name: name.clone() };
    let response = session.request(session.client.auth().user_delete(request)).await?;
    print_done(&session, &response, response.header.as_ref(), &format!("User {name} deleted"))
}

const DETAIL: Flag<bool> = Flag::new("detail", "also list the permissions of the user's roles");

pub(super) static GET: Command = Command {
    flags: &[DETAIL.spec],
    run: Some(|_, parsed, environment| block_on(get_user(parsed, environment))),
    example: "user get alice --detail",
    ..command("user get", "<user name> [options] [flags]", "Lists the roles of a user")
};

async fn get_user(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let [name] = exactly(parsed, "user get command requires user name as its argument")?;
    let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
    let request = AuthUserGetRequest { name: name.clone() };
    let response = session.request(session.client.auth().user_get(request)).await?;
    if !parsed.values.get(&DETAIL) {
        return show(&print::user(session.output, &name, &response)?);
    }
    show(format!("User: {name}\n").as_bytes())?;
    for role in response.roles {
        show(b"\n")?;
        show_role(&session, role).await?;
    }
    Ok(())
}

pub(super) static LIST: Command = Command {
    run: Some(|_, parsed, environment| block_on(list_users(parsed, environment))),
    example: "user list",
    ..command("user list", "[flags]", "Lists the users")
};

async fn list_users(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let [] = exactly(parsed, "user list command requires no arguments")?;
    let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
    let response = session.request(session.client.auth().user_list(AuthUserListRequest {})).await?;
    show(&print::users(session.output, &response)?)
}

pub(super) static PASSWD: Command = Command {
    flags: &[INTERACTIVE.spec],
    run: Some(|_, parsed, environment| block_on(change_password(parsed, environment))),
    example: "user passwd alice",
    ..command("user passwd", "<user name> [options] [flags]", "Changes the password of a user")
};

async fn change_password(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let error = "user passwd command requires user name as its argument";
    let [name] = exactly(parsed, error)?;
    let password = new_password(&parsed.values, &name)?;
    let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
    let request = AuthUserChangePasswordRequest { name, password, ..Default::default() };
    let response = session.request(session.client.auth().user_change_password(request)).await?;
    print_done(&session, &response, response.header.as_ref(), "Password updated")
}

pub(super) static GRANT_ROLE: Command = Command {
    run: Some(|_, parsed, environment| block_on(grant_role(parsed, environment))),
    example: "user grant-role alice reader",
    ..command("user grant-role", "<user name> <role name> [flags]", "Grants a role to a user")
};

async fn grant_role(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let error = "user grant command requires user name and role name as its argument";
    let [user, role] = exactly(parsed, error)?;
    let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
    let sentence = format!("Role {role} is granted to user {user}");
    let request = AuthUserGrantRoleRequest { user, role };
    let response = session.request(session.client.auth().user_grant_role(request)).await?;
    print_done(&session, &response, response.header.as_ref(), &sentence)
}

pub(super) static REVOKE_ROLE: Command = Command {
    run: Some(|_, parsed, environment| block_on(revoke_role(parsed, environment))),
    example: "user revoke-role alice reader",
    ..command("user revoke-role", "<user name> <role name> [flags]", "Revokes a role from a user")
};

async fn revoke_role(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let error = "user revoke-role requires user name and role name as its argument";
    let [name, role] = exactly(parsed, error)?;
    let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
    let sentence = format!("Role {role} is revoked from user {name}");
    let request = AuthUserRevokeRoleRequest { name, role };
    let response = session.request(session.client.auth().user_revoke_role(request)).await?;
    print_done(&session, &response, response.header.as_ref(), &sentence)
}
