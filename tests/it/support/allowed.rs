//! Skips checks that need privileges, such as namespaces and mounts, which this machine denies.

use std::io::Write;
use std::process::{Command, ExitStatus, Stdio};

/// Reports a check that cannot run on this machine. The line bypasses libtest's capture, so that people see it and
/// `.ci/run` counts it.
pub(crate) fn skip(what: &str) {
    let thread = std::thread::current();
    let line = format!("\nSKIPPED: {}: {what}\n", thread.name().unwrap_or("a test"));
    std::io::stderr().write_all(line.as_bytes()).unwrap();
}

/// Whether `attempt` works here; if not, `what` is reported as skipped.
pub(crate) fn allowed(attempt: &mut Command, what: &str) -> bool {
    let ended = attempt.stdout(Stdio::null()).stderr(Stdio::null()).status();
    let works = ended.as_ref().is_ok_and(ExitStatus::success);
    if !works {
        skip(&format!("{what}: this user cannot run {}", attempt.get_program().display()));
    }
    works
}

/// Whether a tmpfs can be mounted in a private mount namespace.
pub(crate) fn own_disk() -> bool {
    // Creating the namespace may be allowed even where mounting in it is not.
    let mount = ["--mount", "mount", "-t", "tmpfs", "small", "/tmp"];
    allowed(Command::new("unshare").args(mount), "a full disk")
}
