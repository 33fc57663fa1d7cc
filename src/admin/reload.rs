//! `etcd reload`, which the units run for `systemctl reload`. Not every system has `/bin/kill`, and
//! SELinux logs a denial when a unit with `NoNewPrivileges` starts a shell.

use std::ffi::OsString;
use std::fs;

use rustix::process::{Pid, Signal, kill_process};

use etcd_config::Exit;

const USAGE: &str = "\
Usage:
  etcd reload PID

Sends SIGHUP to a server or a certificate issuer, which then reloads its
certificates and reopens its logs. Other processes are never signalled,
because SIGHUP could terminate them.
";

/// `args` are the words after `reload`.
pub fn run(args: &[OsString], env: impl IntoIterator<Item = (String, String)>) -> Exit {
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
    let number = pid.as_raw_nonzero().to_string();
    let is_main = env.into_iter().any(|(name, value)| name == "MAINPID" && value == number);
    let checked = match fs::read_to_string(format!("/proc/{number}/status")) {
        Ok(status) => check_reloads(&status),
        // With `hidepid` a server is invisible even to its own user, but systemd vouches for it.
        Err(_) if is_main => Ok(()),
        Err(error) => {
            Err(format!("the process does not exist, or this user cannot see it ({error})"))
        }
    };
    match checked.and_then(|()| kill_process(pid, Signal::HUP).map_err(|error| error.to_string())) {
        Ok(()) => exit(0, String::new()),
        Err(why) => {
            exit(1, format!("etcd reload: no signal was sent to process {number}: {why}\n"))
        }
    }
}

/// Judges by `/proc/PID/status`, because only root may read the link to a server's executable.
fn check_reloads(status: &str) -> Result<(), String> {
    let field = |name: &str| {
        status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim()
    };
    let name = field("Name:");
    let is_own_name = fs::read_to_string("/proc/self/comm").is_ok_and(|own| own.trim() == name);
    if name != "etcd" && !is_own_name {
        return Err(format!(
            "the process is {name:?}, not etcd; specify the PID of a server or an issuer"
        ));
    }
    let caught = u64::from_str_radix(field("SigCgt:"), 16).unwrap_or_default();
    let catches = |signal: Signal| caught & (1 << (signal.as_raw() - 1)) != 0;
    // Go's runtime catches nearly every signal, SIGURG among them, and exits on SIGHUP.
    if !catches(Signal::HUP) || catches(Signal::URG) {
        return Err(
            "SIGHUP could terminate the process, because it is still starting, is a Go etcd, or \
                    is neither a server nor an issuer"
                .to_owned(),
        );
    }
    Ok(())
}
