//! `etcd config set` and `etcd config unset`: change the member's settings.

use super::args::Args;
use super::handler::{command, perform_as};
use crate::cert::context::Context;
use crate::config::change::{self, Request};
use crate::error::CommandError;
use crate::report::Report;
use etcd_base::args::flags;
use etcd_base::args::suggest::nearest;
use etcd_command::Command;
use etcd_command::go_flags::{OUTPUT, WRITE_OUT};
use etcd_command::guard::DRY_RUN;
use etcd_config::server_flags;

flags! { FLAGS + [DRY_RUN, WRITE_OUT, OUTPUT];
    CONFIG_FILE: String = "config-file",
        "The member's configuration file, if the member is not etcd.service.", placeholder("FILE");
}

const DESCRIPTION: &str = "\
Edits the file that the member takes the setting from: the YAML file, the environment file or
the systemd unit. NAME is the name of the server's flag. If the new settings are not valid, the
files stay as they are. The change takes effect when the member restarts.";

pub(crate) static SET: Command = Command {
    description: DESCRIPTION,
    example: "config set auto-compaction-retention=24h",
    flags: FLAGS,
    inherited: &[],
    run: Some(|_, parsed, env| perform_as("etcd config set", set, parsed, env)),
    ..command("config set", "NAME=VALUE... [flags]", "Changes settings of this member")
};

pub(crate) static UNSET: Command = Command {
    description: DESCRIPTION,
    example: "config unset force-new-cluster",
    flags: FLAGS,
    inherited: &[],
    run: Some(|_, parsed, env| perform_as("etcd config unset", unset, parsed, env)),
    ..command("config unset", "NAME... [flags]", "Removes settings of this member")
};

fn set(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let mut changes = Vec::new();
    for word in &args.rest {
        match word.split_once('=') {
            Some((name, value)) if !value.contains(char::is_control) => {
                changes.push((name.to_owned(), Some(value.to_owned())));
            }
            _ => return Err(CommandError::Usage("write NAME=VALUE, on one line".to_owned())),
        }
    }
    change::run(&request(changes, args)?, context)
}

fn unset(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let changes = args.rest.iter().map(|name| (name.clone(), None)).collect();
    change::run(&request(changes, args)?, context)
}

fn request(changes: Vec<(String, Option<String>)>, args: &Args) -> Result<Request, CommandError> {
    check_names(&changes)?;
    let config_file = args.get(&CONFIG_FILE).map(str::to_owned);
    Ok(Request { changes, config_file, is_dry_run: args.on(&DRY_RUN) })
}

fn check_names(changes: &[(String, Option<String>)]) -> Result<(), CommandError> {
    let names = || server_flags().map(|flag| flag.name);
    let problem = match changes.iter().find(|(name, _)| names().all(|known| known != *name)) {
        Some((name, _)) => {
            let as_flag = name.trim_start_matches("ETCD_").to_lowercase().replace('_', "-");
            let similar = names().find(|it| *it == as_flag).or_else(|| nearest(&as_flag, names()));
            let hint = similar.map(|name| format!(" (did you mean {name}?)"));
            format!("there is no setting {name:?}{}", hint.unwrap_or_default())
        }
        None if changes.is_empty() => "name a setting".to_owned(),
        None => return Ok(()),
    };
    Err(CommandError::Usage(format!("{problem}; `etcd config show` lists the settings")))
}
