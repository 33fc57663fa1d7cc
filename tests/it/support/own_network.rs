//! Runs shell scripts that use fixed ports in a private network namespace.

use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::support::allowed::allowed;
use crate::support::process::install;

/// Runs a shell script in a new network namespace, in a directory that holds `programs`, and
/// returns its output. `None` if namespaces are not [`allowed`].
pub(crate) fn run(script: &str, programs: &[(&str, PathBuf)]) -> Option<String> {
    let isolated = |script: &str| {
        let mut command = Command::new("unshare");
        let path = std::env::var_os("PATH").unwrap_or_default();
        command.env_clear().env("PATH", path);
        // The shell is PID 1 of its namespace, so everything that it starts ends with it.
        command.args([
            "--user",
            "--map-root-user",
            "--net",
            "--mount",
            "--pid",
            "--fork",
            "--kill-child",
        ]);
        command.args(["sh", "-euc", script]);
        command.stdin(Stdio::null());
        command
    };
    if !allowed(&mut isolated("ip link set lo up"), "what runs in a network of its own") {
        return None;
    }
    let folder = tempfile::tempdir().unwrap();
    for (name, program) in programs {
        install(program, &folder.path().join(name));
    }
    let script = format!("ip link set lo up\n{script}");
    let output = isolated(&script).current_dir(folder.path()).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{}\n{printed}\n{errors}", output.status);
    Some(printed)
}
