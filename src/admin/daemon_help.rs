//! `etcd help`, and the hint for a word that is not a command of `etcd`.

use std::ffi::{OsStr, OsString};

use crate::daemon::ETCD;
use etcd_base::args::help::{Padding, columns};
use etcd_base::args::{is_flag, suggest};
use etcd_command::{Command, other_programs};
use etcd_config::Exit;

/// The arguments with which `etcd` prints the help that `etcd help TOPIC` stands for, or else the
/// whole output.
pub fn resolve(topic: &[OsString]) -> Result<Vec<OsString>, Exit> {
    let words = topic.iter().take_while(|word| !is_flag(word));
    let words: Vec<_> = words.take(2).map(|word| word.to_string_lossy()).collect();
    let Some(first) = words.first().filter(|first| *first != "help") else {
        return Err(Exit { code: 0, stdout: overview(), stderr: String::new() });
    };
    // One text explains `etcd config show` and `etcd config check`.
    let subcommand = ETCD.find(&words.join(" ")).filter(|it| first != "config" || it.run.is_some());
    let Some(command) = subcommand.or_else(|| ETCD.find(first)) else {
        let stderr = format!("etcd help: there is no command {first:?}\n{}", advice(first));
        return Err(Exit { code: 2, stdout: String::new(), stderr });
    };
    Ok(command.path.split_whitespace().chain(["--help"]).map(OsString::from).collect())
}

pub(crate) fn is_help_flag(word: &OsStr) -> bool {
    matches!(word.to_str(), Some("-h" | "-help" | "--help"))
}

pub(crate) fn is_help_word(word: &OsStr) -> bool {
    word == "help" || is_help_flag(word)
}

/// The line to print after the server has refused `arguments`, if they begin with an unknown command.
pub fn hint(arguments: &[OsString]) -> Option<String> {
    let word = arguments.first()?.to_str()?;
    (word.starts_with(char::is_alphabetic) && ETCD.find(word).is_none()).then(|| advice(word))
}

fn advice(word: &str) -> String {
    if let Some(hint) = other_programs::hint(ETCD.name, word) {
        return hint + "\n";
    }
    let known = commands().into_iter().map(Command::name).chain(["--version"]);
    let similar = suggest::nearest(word, known).map(|name| format!("did you mean `etcd {name}`? "));
    format!("hint: {}`etcd help` lists the commands\n", similar.unwrap_or_default())
}

fn commands() -> Vec<&'static Command> {
    ETCD.find("").map(Command::visible_subcommands).unwrap_or_default()
}

/// Fits a terminal of 24 lines and 80 columns.
fn overview() -> String {
    let rows = commands().into_iter().map(|it| (it.name().to_owned(), it.about.to_owned()));
    format!(
        "Usage:\n  \
           etcd [flags]          Starts a server; `etcd --help` lists its flags\n  \
           etcd COMMAND [flags]  Runs a command; `etcd help COMMAND` explains it\n\n\
         Commands:\n{}\n\
         etcdctl works with a running cluster; `etcdctl doctor` finds faults.\n\
         etcdutl works with snapshots and with the data of stopped members.\n",
        columns("  ", Padding::Spaces(2), rows)
    )
}
