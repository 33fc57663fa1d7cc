//! `etcd cert …`: issues, checks, renews and revokes certificates.

mod checks;
pub(crate) mod commands;
pub(crate) mod context;
pub mod copied_ca;
pub(crate) mod gitignore;
mod handshake;
pub(crate) mod role;

use std::ffi::OsString;

pub use commands::GROUP;

use etcd_base::types::version::Level;
use etcd_command::dispatch::usage_error;
use etcd_command::failure::Failure;
use etcd_command::find::find_exact;
use etcd_command::go_flags::USAGE_EXIT_CODE;
use etcd_command::help;
use etcd_command::output::{show_exit, show_help};
use etcd_config::Exit;

use crate::daemon_help::is_help_word;

/// Responds to the `words` after `etcd cert` if they do not begin with a subcommand.
pub(crate) fn explain(words: &[OsString]) -> Result<(), Failure> {
    let unknown = match words {
        [] => {
            let stderr = help::render(&GROUP);
            return show_exit(&Exit { code: USAGE_EXIT_CODE, stdout: String::new(), stderr });
        }
        _ if words.iter().all(|word| is_help_word(word)) => {
            return show_help(&help::render(&GROUP));
        }
        [word, name] if word == "help" => match find_exact(&GROUP, &words[1..]) {
            (command, []) => return show_help(&help::render(command)),
            _ => name,
        },
        [name, ..] => name,
    };
    let known: Vec<&str> =
        GROUP.visible_subcommands().iter().map(|command| command.name()).collect();
    let name = unknown.to_string_lossy();
    let error = format!("there is no command {name:?}; the commands are {}", known.join(", "));
    Err(usage_error(&GROUP, Level::default(), words, error))
}

/// Fuzzing entry point for the parser of `init --set` files.
#[cfg(any(test, feature = "testing"))]
pub fn described(bytes: &[u8]) {
    let _ = commands::init::described_set::Set::parse(&String::from_utf8_lossy(bytes));
}
