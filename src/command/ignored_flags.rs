//! Warns of the flags that a command of our own accepts but does not obey. They are not refused,
//! because aliases and scripts give the same flags to every command.

use super::variables::{is_among, is_own, name};
use super::{Command, Environment};
use etcd_base::args::{Spec, Values};

/// The global flags that few commands of our own obey, and those commands.
const OBEYED_BY: [(&str, &[&str]); 3] = [
    ("hex", &["etcdctl du", "etcdctl ls", "etcdctl member replace"]),
    ("timeout", &["etcdutl du", "etcdutl import", "etcdutl wal"]),
    (
        "write-out",
        &[
            "etcdctl archive history",
            "etcdctl archive list",
            "etcdctl doctor",
            "etcdctl du",
            "etcdctl endpoint encryption",
            "etcdctl limit",
            "etcdctl ls",
            "etcdctl member replace",
            "etcdctl top",
            "etcdctl undo",
            "etcdutl audit verify",
            "etcdutl du",
            "etcdutl encryption status",
            "etcdutl wal",
        ],
    ),
];

/// The commands that connect to no cluster.
const OFFLINE: [&str; 11] = [
    "etcdctl archive attachments",
    "etcdctl archive configure",
    "etcdctl archive export",
    "etcdctl archive history",
    "etcdctl archive keygen",
    "etcdctl archive list",
    "etcdctl archive prune",
    "etcdctl archive restore",
    "etcdctl archive snapshot",
    "etcdctl archive verify",
    "etcdctl man",
];

/// A command, some of its flags, and the flags of which they need one.
const NEEDS: [(&str, &[&str], &[&str]); 2] = [
    (
        "etcdctl undo",
        &["archive", "encryption-key", "encryption-old-keys", "identity", "scratch-dir"],
        &["deletion", "to-revision", "to-time"],
    ),
    (
        "etcdctl undo",
        &["encryption-key", "encryption-old-keys", "identity", "scratch-dir"],
        &["archive"],
    ),
];

/// `typed` has the flags of the command line alone. A variable is there for other commands too, so
/// only that of a global flag gets a warning.
pub fn warn(command: &Command, typed: &Values, environment: &Environment) {
    if !is_own(command) {
        return;
    }
    let given = Given { command, typed, environment };
    let line = format!("`{} {}`", command.tool.name, command.path);
    for flag in command.all_flags().into_iter().filter(|flag| given.is_set(flag)) {
        let long = flag.name;
        let is_typed = typed.is_given(&flag);
        let unused = (is_typed && is_unused_connection_flag(command, long)).then(String::new);
        let Some(when) = given.ignored(long).or(unused) else { continue };
        if is_typed {
            eprintln!("warning: --{long} has no effect on {line}{when}");
        } else if is_global(command, long) {
            eprintln!("warning: {} has no effect on {line}{when}", name(command.tool.name, long));
        }
    }
}

fn is_global(command: &Command, flag: &str) -> bool {
    command.tool.global.iter().any(|global| global.name == flag)
}

fn is_unused_connection_flag(command: &Command, flag: &str) -> bool {
    match flag {
        "emulated-version" | "write-out" => false,
        "max-request-bytes" => true,
        "command-timeout" if is_among(command, &["etcdctl archive run", "etcdctl follow"]) => true,
        _ => is_global(command, flag) && is_among(command, &OFFLINE),
    }
}

struct Given<'a> {
    command: &'a Command,
    typed: &'a Values,
    environment: &'a Environment,
}

impl Given<'_> {
    /// The flag's value from the command line or its variable.
    fn value(&self, flag: &Spec) -> Option<String> {
        let variable = self.environment.get(&name(self.command.tool.name, flag.name));
        let variable =
            variable.filter(|text| !text.is_empty()).and_then(|text| flag.check(text).ok());
        self.typed.given(flag).map(str::to_owned).or(variable)
    }

    /// Whether the flag asks for something other than its default.
    fn is_set(&self, flag: &Spec) -> bool {
        self.value(flag).is_some_and(|text| text != flag.default)
    }

    fn value_of(&self, flag: &str) -> Option<String> {
        self.value(self.command.all_flags().iter().find(|known| known.name == flag)?)
    }

    /// If the command ignores the flag: under which condition, or `""` for always.
    fn ignored(&self, flag: &str) -> Option<String> {
        let command = self.command;
        let obeyed = OBEYED_BY.iter().find(|row| row.0 == flag && is_global(command, flag));
        if obeyed.is_some_and(|(_, commands)| !is_among(command, commands)) {
            return Some(String::new());
        }
        if flag == "hex" && self.value_of("write-out").as_deref() == Some("json") {
            // JSON has keys in base64, and IDs in hexadecimal only in the layout of etcd 3.7.
            let is_new = self.command.tool.global.iter().any(|global| {
                global.name == "emulated-version" && self.typed.text(global) == "3.7"
            });
            let has_ids = is_new && is_among(command, &["etcdctl member"]);
            return (!has_ids).then(|| " with -w json".to_owned());
        }
        let mut rows =
            NEEDS.iter().filter(|row| is_among(command, &[row.0]) && row.1.contains(&flag));
        let unmet = rows.find(|row| row.2.iter().all(|other| self.value_of(other).is_none()));
        unmet.map(|row| format!(" without --{}", row.2.join(" or --")))
    }
}
