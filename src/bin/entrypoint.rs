//! The container image's entrypoint: `etcd`, called by a link of another name.
//!
//! The Go etcd's image has no entrypoint, so its arguments begin with a program. Ours also takes the
//! daemon's arguments alone.

use std::env;
use std::ffi::OsStr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};

const NAME: &str = "etcd-entrypoint";
const PROGRAMS: [&str; 3] = ["etcd", "etcdctl", "etcdutl"];

/// Replaces the process by the program that the first argument names, or else by the daemon.
/// Returns `None` if this is not the entrypoint, and an exit code if execve(2) fails.
pub(crate) fn dispatch() -> Option<ExitCode> {
    let mut arguments = env::args_os().peekable();
    let own = arguments.next().filter(|own| Path::new(own).ends_with(NAME))?;
    // The last part of `--data-dir=/var/lib/etcd` is no program.
    let is_program = |word: &OsStr| {
        let name = Path::new(word).file_name().unwrap_or_default();
        !word.as_encoded_bytes().starts_with(b"-") && PROGRAMS.iter().any(|known| name == *known)
    };
    let program = arguments.next_if(|first| is_program(first));
    let program = program.map_or_else(|| Path::new(&own).with_file_name("etcd"), Into::into);
    let error = Command::new(&program).args(arguments).exec();
    eprintln!("etcd: cannot run {}: {error}", program.display());
    Some(ExitCode::FAILURE)
}
