//! `auth init`: enables authentication so that the caller and the package's services keep working.

use super::accounts::{Accounts, report};
use super::passwords::Passwords;
use super::{ROOT, enabling, needs, open_without_arguments};
use crate::commands::command;
use crate::commands::user::{INTERACTIVE, new_password};
use crate::session::{Environment, block_on};
use etcd_base::args::Parsed;
use etcd_command::Command;
use etcd_command::failure::Failure;
use etcd_config::auth_file::AuthFile;

pub(crate) static COMMAND: Command = Command {
    flags: &[INTERACTIVE.spec],
    run: Some(|_, parsed, environment| block_on(run(parsed, environment))),
    description: "Adds the user root, and enables authentication. An administrator's certificate from the\n\
                  built-in CAs needs no user. Any other caller gets the role root, and this machine's\n\
                  backup job and archive agent get the users that they need. A caller without a\n\
                  certificate or --user is prompted for root's new password, as is one during a\n\
                  transition. Afterwards, every application must log in as an etcd user. A second\n\
                  run adds only what is missing.",
    example: "auth init",
    ..command("auth init", "[flags]", "Adds the first users, and enables authentication")
};

async fn run(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let session = open_without_arguments("init", parsed, environment).await?;
    let accounts = Accounts::read(&session).await?;
    let needs = needs::find(&session, &accounts, environment).await?;
    let mut passwords = Passwords::new();
    let needs_password = needs::of_caller(&session).is_none()
        || (!accounts.users.contains_key(ROOT) && needs::may_lose_certificate(&session));
    if needs_password && !accounts.is_enabled {
        let password = new_password(&parsed.values, ROOT)?;
        if password.is_empty() {
            return Err(Failure::bad_args("empty password"));
        }
        passwords.insert(ROOT.to_owned(), password);
    }
    enabling::remove_leftover(&session, &accounts).await?;
    needs::meet(&session, &needs).await?;
    if !accounts.is_enabled {
        let proof = enabling::Proof::Login;
        enabling::enable(&session, &accounts, &passwords, &AuthFile::default(), proof).await?;
    }
    report("Authentication is enabled")
}
