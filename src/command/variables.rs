//! The variables of a command's flags: `--dry-run` of `etcdctl` is `ETCDCTL_DRY_RUN`.

use super::failure::Failure;
use super::{Command, Environment};
use etcd_base::args::{Spec, Values};

/// The commands and groups that etcd's tools do not have.
const OWN: [&str; 21] = [
    "etcdctl archive",
    "etcdctl auth apply",
    "etcdctl auth init",
    "etcdctl doctor",
    "etcdctl du",
    "etcdctl endpoint encryption",
    "etcdctl follow",
    "etcdctl freeze",
    "etcdctl limit",
    "etcdctl ls",
    "etcdctl man",
    "etcdctl member replace",
    "etcdctl snapshot backup",
    "etcdctl top",
    "etcdctl undo",
    "etcdutl audit",
    "etcdutl du",
    "etcdutl encryption",
    "etcdutl import",
    "etcdutl revert",
    "etcdutl wal",
];

/// The flags that choose what is restored, or consent to a loss. A variable outlives the command
/// that it was meant for, so theirs are refused.
const COMMAND_LINE_ONLY: [&str; 14] = [
    "accept-loss",
    "all-keys",
    "cluster-id",
    "deletion",
    "drop-v2",
    "drop-v2-auth",
    "force",
    "forget",
    "no-encryption",
    "restore-expired",
    "timeline",
    "to-revision",
    "to-time",
    "yes",
];

/// Whether etcd's tool lacks the command. Those that it has ignore the variables of their flags.
pub fn is_own(command: &Command) -> bool {
    is_among(command, &OWN)
}

/// Whether the flag gives a key. etcd has none of these, so every command obeys their variables:
/// one that was ignored would leave data in plaintext.
pub fn is_key(flag: &Spec) -> bool {
    ["encrypt-to", "encryption-key", "encryption-old-keys", "identity"].contains(&flag.name)
}

/// Whether one of `lines` names the command or a group above it.
pub(super) fn is_among(command: &Command, lines: &[&str]) -> bool {
    let line = format!("{} {} ", command.tool.name, command.path);
    lines.iter().any(|known| line.starts_with(&format!("{known} ")))
}

pub fn name(tool: &str, flag: &str) -> String {
    format!("{tool}_{flag}").to_uppercase().replace('-', "_")
}

/// Sets the command's flags that `has_variable` selects, unless they are given, and returns the
/// remaining variables. One that cannot be obeyed is an error: a command must not run with other
/// settings than were meant.
pub fn apply(
    command: &Command,
    has_variable: impl Fn(&Spec) -> bool,
    values: &mut Values,
    environment: &Environment,
) -> Result<Environment, Failure> {
    let mut rest = environment.clone();
    for flag in command.all_flags().into_iter().filter(has_variable) {
        let name = name(command.tool.name, flag.name);
        let text = rest.remove(&name).unwrap_or_default();
        if text.is_empty() || values.is_given(&flag) {
            continue;
        }
        if !COMMAND_LINE_ONLY.contains(&flag.name) {
            values.set(&flag, &text).map_err(|why| Failure::bad_args(format!("{name}: {why}")))?;
        } else if flag.check(&text).as_deref() != Ok(flag.default) {
            return Err(Failure::bad_args(format!(
                "{name}: --{} is accepted only on the command line; pass the flag, or unset the \
                 variable",
                flag.name
            )));
        }
    }
    Ok(rest)
}
