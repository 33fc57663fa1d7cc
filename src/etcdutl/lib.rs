//! The `etcdutl` program, which works on snapshot files and data directories without a server.
//!
//! Each command is a static in `commands`. The public items are for `etcdctl`, which has some of the
//! same commands and flags, such as `snapshot restore`.

mod commands;
pub mod data_dir;
pub mod encryption;
mod global_flags;
pub mod new_cluster;
pub mod offline;
pub mod usage;

use std::ffi::OsString;
use std::process::ExitCode;

pub use commands::snapshot::{restore, restore_flags, snapshot_status};
pub use commands::stopped_member::defrag;
use etcd_base::args::Spec;
use etcd_base::types::version::Level;
use etcd_command::dispatch::{finish, resolve};
use etcd_command::failure::Failure;
use etcd_command::{Environment, Tool, help, ignored_flags, variables};

pub static ETCDUTL: Tool = Tool {
    name: "etcdutl",
    commands: commands::COMMANDS,
    global: global_flags::GLOBAL,
    help: |command, _| help::render(command),
    show_usage: |command, _| {
        eprint!("{}", help::usage(command));
        Ok(())
    },
    hint: |_| None,
};

/// Runs one command line. `arguments` excludes the program's name.
pub fn run(
    arguments: &[OsString],
    environment: impl IntoIterator<Item = (String, String)>,
) -> ExitCode {
    finish(execute(arguments, &environment.into_iter().collect()))
}

fn execute(arguments: &[OsString], environment: &Environment) -> Result<(), Failure> {
    // Help and usage errors of `etcdutl` are the same for every `--emulated-version`.
    let Some((command, run, mut parsed)) = resolve(&ETCDUTL, Level::V3_5, arguments)? else {
        return Ok(());
    };
    let typed = parsed.values.clone();
    let is_own = variables::is_own(command);
    let has_variable = |flag: &Spec| {
        variables::is_key(flag) || is_own && flag.name != global_flags::EMULATED_VERSION.name
    };
    variables::apply(command, has_variable, &mut parsed.values, environment)?;
    ignored_flags::warn(command, &typed, environment);
    global_flags::apply(&mut parsed.values, environment)?;
    run(command, &mut parsed, environment)
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_command::help::render;

    #[test]
    fn help_has_the_layout_of_cobra() {
        let root = render(ETCDUTL.find("").unwrap());
        assert!(
            root.starts_with("Usage:\n  etcdutl [command]\n\nAvailable Commands:\n  audit "),
            "{root}"
        );
        assert!(root.contains("\n  snapshot    Manages"), "{root}");
        assert!(root.contains("\n  -w, --write-out string          output"), "{root}");
        let restore = render(ETCDUTL.find("snapshot restore").unwrap());
        for line in [
            "\n  etcdutl snapshot restore <filename> [flags]\n",
            "\n      --bump-revision uint                   how much",
            "\n  -h, --help                                 help for restore\n",
            "(default \"etcd-cluster\")\n",
            "\nGlobal Flags:\n      --emulated-version string ",
            "\n  -w, --write-out string",
        ] {
            assert!(restore.contains(line), "{line}: {restore}");
        }
    }
}
