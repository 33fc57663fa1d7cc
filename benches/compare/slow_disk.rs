//! Slow syncs for any program. The Go etcd makes its system calls without libc, so a preloaded
//! library would not reach it; strace does.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::Error;
use crate::report::machine;

/// The first argument that makes the benchmark program print the time of a sync.
pub(crate) const SUBCOMMAND: &str = "sync-time";
/// Number of syncs whose median is reported.
const SYNCS: usize = 31;

/// A command whose syncs return 4 ms later. The child process is `program` itself.
pub(crate) fn command(program: &Path) -> Command {
    let mut strace = Command::new("strace");
    strace.args(["-D", "-f", "-qq", "--seccomp-bpf", "-o", "/dev/null"]);
    // strace stops a thread at every call until it has made a traced one. Each new thread of Go
    // calls `sigaltstack` first, and each of glibc `set_robust_list`.
    strace.args(["-e", "trace=fsync,fdatasync,sigaltstack,set_robust_list"]);
    strace.args(["-e", "inject=fsync,fdatasync:delay_exit=4000"]).arg(program);
    strace
}

/// The median time of a sync under [`command`].
pub(crate) fn sync_time() -> Result<Duration, Error> {
    let output = command(&std::env::current_exe()?).arg(SUBCOMMAND).output();
    let output = output.map_err(|error| format!("cannot run strace: {error}"))?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).trim().into());
    }
    Ok(Duration::from_micros(String::from_utf8(output.stdout)?.trim().parse()?))
}

pub(crate) fn print_sync_time() -> Result<(), Error> {
    println!("{}", machine::sync_time_of(SYNCS)?.as_micros());
    Ok(())
}
