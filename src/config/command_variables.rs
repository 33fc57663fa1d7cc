//! Variables that are no settings, but from which the command line is built, as in
//! `ExecStart=/usr/bin/etcd $ETCD_OPTS`. Removing such a variable would remove its flags.

use std::collections::BTreeSet;
use std::ffi::OsString;

use super::systemd_unit::Directives;

/// What a unit says about the variables that its commands use.
#[derive(Clone, Debug, Default)]
pub struct CommandVariables {
    named: BTreeSet<String>,
    /// Whether the unit runs a script, which may read any variable.
    runs_script: bool,
}

impl CommandVariables {
    pub(super) fn of(directives: &Directives, runs_script: bool) -> Self {
        let keys = ["ExecCondition", "ExecStartPre", "ExecStart", "ExecStartPost", "ExecReload"];
        let keys = keys.into_iter().chain(["ExecStop", "ExecStopPost"]);
        let words = keys.flat_map(|key| directives.items(&[key]));
        Self { named: words.flat_map(|word| references(&word)).collect(), runs_script }
    }

    /// Whether a command of the unit has `$NAME` or `${NAME}`.
    pub fn names(&self, variable: &str) -> bool {
        self.named.contains(variable)
    }

    pub(super) fn may_use(&self, variable: &str) -> bool {
        self.runs_script || self.names(variable)
    }
}

fn references(word: &str) -> Vec<String> {
    let is_part = |letter: &char| letter.is_ascii_alphanumeric() || *letter == '_';
    let name = |rest: &str| rest.trim_start_matches('{').chars().take_while(is_part).collect();
    word.split('$').skip(1).map(name).collect()
}

/// Whether every word of `value` occurs in the arguments. A server does not know what has started
/// it, so this is its only sign that a variable was expanded into its command line.
pub(super) fn is_in_arguments(value: &str, args: &[OsString]) -> bool {
    let occurs = |word: &str| args.iter().any(|arg| arg.to_string_lossy().contains(word));
    value.split([' ', '\t', '\n', '"', '\'']).filter(|word| !word.is_empty()).all(occurs)
}
