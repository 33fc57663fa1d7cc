//! `auth …`, and what the commands about users and roles share.

mod accounts;
pub(super) mod apply;
mod enabling;
pub(super) mod init;
mod needs;
mod passwords;
mod plan;
mod recognition;

use prost::Message;
use tonic::Status;

use crate::commands::command;
use crate::print::auth as print;
use crate::session::{Environment, Session, block_on};
use etcd_base::args::Parsed;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_command::output::show;
use etcd_proto::etcdserverpb::{
    AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthStatusRequest,
    AuthUserGrantRoleRequest, ResponseHeader,
};

pub(super) static GROUP: Command =
    command("auth", "<enable or disable> [flags]", "Enables and disables authentication");

pub(super) fn print_done<M: Message>(
    session: &Session,
    response: &M,
    header: Option<&ResponseHeader>,
    sentence: &str,
) -> Result<(), Failure> {
    show(&print::done(session.output, response, header, sentence)?)
}

async fn open_without_arguments(
    command: &str,
    parsed: &mut Parsed,
    environment: &Environment,
) -> Result<Session, Failure> {
    if !parsed.arguments.is_empty() {
        let text = format!("auth {command} command does not accept any arguments");
        return Err(Failure::bad_args(text));
    }
    Session::open(&mut parsed.values, environment).await
}

pub(super) static ENABLE: Command = Command {
    run: Some(|_, parsed, environment| block_on(enable(parsed, environment))),
    description: "Once authentication is enabled, every application needs a user. The user root must exist; it\n\
                  gets the role root automatically. An administrator's certificate needs no user.",
    example: "auth enable",
    ..command("auth enable", "[flags]", "Enables authentication")
};

/// The name of both the administrator's user and its role.
const ROOT: &str = "root";

const NO_ROOT_ROLE: &str = "etcdserver: root user does not have root role";

const ROLE_EXISTS: &str = "etcdserver: role name already exists";

async fn enable(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let session = open_without_arguments("enable", parsed, environment).await?;
    enable_with_root(&session).await?;
    show(b"Authentication Enabled\n")
}

/// Enables authentication. If the user `root` lacks the role `root`, grants it and tries again.
async fn enable_with_root(session: &Session) -> Result<(), Failure> {
    let client = &session.client;
    let try_it =
        || session.call(client, async { client.auth().auth_enable(AuthEnableRequest {}).await });
    let refused = |status: Status| Failure::new(ExitKind::Error, describe(&status));
    match try_it().await {
        Ok(_) => return Ok(()),
        Err(status) if status.message() == NO_ROOT_ROLE => {}
        Err(status) => return Err(refused(status)),
    }
    let role = AuthRoleAddRequest { name: ROOT.to_owned() };
    match session.call(client, client.auth().role_add(role)).await {
        Err(status) if status.message() != ROLE_EXISTS => return Err(refused(status)),
        _ => {}
    }
    let grant = AuthUserGrantRoleRequest { user: ROOT.to_owned(), role: ROOT.to_owned() };
    session.request(client.auth().user_grant_role(grant)).await?;
    try_it().await.map(drop).map_err(refused)
}

pub(super) static DISABLE: Command = Command {
    run: Some(|_, parsed, environment| block_on(disable(parsed, environment))),
    example: "--user root auth disable",
    ..command("auth disable", "[flags]", "Disables authentication")
};

async fn disable(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let session = open_without_arguments("disable", parsed, environment).await?;
    session.request(session.client.auth().auth_disable(AuthDisableRequest {})).await?;
    show(b"Authentication Disabled\n")
}

pub(super) static STATUS: Command = Command {
    run: Some(|_, parsed, environment| block_on(status(parsed, environment))),
    example: "auth status",
    ..command("auth status", "[flags]", "Prints whether authentication is enabled")
};

async fn status(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let session = open_without_arguments("status", parsed, environment).await?;
    let response = session.request(session.client.auth().auth_status(AuthStatusRequest {})).await?;
    show(&print::status(session.output, &response)?)
}
