//! `etcd reload`, which the units run for `systemctl reload`. Not every system has `/bin/kill`, and
//! SELinux logs a denial when a unit with `NoNewPrivileges` starts a shell.

use std::ffi::OsString;

use rustix::process::{Pid, Signal, kill_process};

use etcd_config::Exit;

const USAGE: &str = "\
Usage:
  etcd reload PID

Sends SIGHUP to a server or an issuer, which then reads its certificates again and reopens its logs.
";

/// `args` are the words after `reload`.
pub fn run(args: &[OsString]) -> Exit {
    let exit = |code, stderr| Exit { code, stdout: String::new(), stderr };
    let pid = match args {
        [.., help] if help == "-h" || help == "--help" => {
            return Exit { code: 0, stdout: USAGE.to_owned(), stderr: String::new() };
        }
        [word] => word.to_str().and_then(|word| word.parse::<i32>().ok()),
        _ => None,
    };
    let Some(pid) = pid.filter(|pid| *pid > 0).and_then(Pid::from_raw) else {
        return exit(2, USAGE.to_owned());
    };
    match kill_process(pid, Signal::HUP) {
        Ok(()) => exit(0, String::new()),
        Err(error) => {
            let pid = pid.as_raw_nonzero();
            exit(1, format!("etcd reload: cannot send SIGHUP to process {pid}: {error}\n"))
        }
    }
}
