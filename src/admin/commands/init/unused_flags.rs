//! Refuses or warns of the server's flags that `etcd init` accepts and does not pass on to the server.

use super::Configured;
use crate::commands::args::Args;
use crate::error::CommandError;
use crate::machine::settings::{DATA_DIR, INITIAL_STATE, Settings};
use etcd_base::types::shell::shell_path;
use etcd_config::Config;

/// The flags that protect data, and are not written into the configuration.
const PROTECTIONS: [&str; 6] = [
    "encryption-key",
    "audit-log-output",
    "client-cert-allowed-cn",
    "client-cert-allowed-hostname",
    "peer-cert-allowed-cn",
    "peer-cert-allowed-hostname",
];

fn given(args: &Args) -> Vec<&str> {
    let flags = args.rest.iter().filter(|word| word.starts_with('-'));
    flags.filter_map(|word| word.trim_start_matches('-').split('=').next()).collect()
}

/// For a run that writes the member's configuration.
pub(super) fn refuse_protections(args: &Args) -> Result<(), CommandError> {
    let Some(name) = given(args).into_iter().find(|name| PROTECTIONS.contains(name)) else {
        return Ok(());
    };
    Err(CommandError::Usage(format!(
        "`etcd init` does not save --{name}, so the member would run without it; nothing was \
         changed. Repeat the command without --{name} and --now, and add the setting to the \
         member's configuration before you start the member"
    )))
}

/// The warnings leave out the values, which may be secrets.
pub(super) fn warn(args: &Args, configured: Option<&Configured>, config: &Config) {
    let is_used = |name: &str| match configured {
        Some(configured) => configured.settings.get(name).is_some(),
        None => {
            ![DATA_DIR, INITIAL_STATE].contains(&name) && Settings::of(config).get(name).is_some()
        }
    };
    let given = given(args);
    for name in etcd_config::server_flags().map(|flag| flag.name) {
        if !given.contains(&name) || is_used(name) {
            continue;
        }
        let set = format!("to set it afterwards: etcd config set {name}=VALUE");
        let remedy = match configured.map(|configured| &configured.machine) {
            Some(machine) if machine.is_service => set,
            Some(machine) => format!("{set} --config-file {}", shell_path(&machine.file)),
            None => "pass the flag to the server at startup".to_owned(),
        };
        eprintln!("warning: `etcd init` does not save --{name}; {remedy}");
    }
}
