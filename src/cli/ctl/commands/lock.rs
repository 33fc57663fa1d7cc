//! `lock`: a lock held until a signal comes or as long as a command runs.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::process::{self, ExitStatus, Stdio};

use bytes::Bytes;
use rustix::process::{Pid, Signal as Raw, kill_process};

use crate::cli::command::Command;
use crate::cli::command::failure::{Exit, Failure};
use crate::cli::command::flags::{Flag, Kind, Parsed};
use crate::cli::ctl::commands::key_range::bytes;
use crate::cli::ctl::commands::{command, exec_command};
use crate::cli::ctl::concurrency::session::{Claim, SESSION_TTL, failed};
use crate::cli::ctl::concurrency::waiters::Place;
use crate::cli::ctl::session::{Environment, block_on};
use crate::tasks::Signal;

static FLAGS: &[Flag] = &[Flag {
    name: "ttl",
    short: None,
    kind: Kind::Number,
    default: "10",
    help: "timeout of the session: seconds until the lock of a dead client is free",
}];

pub(in crate::cli::ctl) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| block_on(lock(parsed, environment))),
    description: "Waits for the lock. With a command it runs that while it holds the lock, and has its exit\n\
                  code; without one it prints the key of the lock and holds it until it is stopped.\n\
                  The command finds the key in ETCD_LOCK_KEY and in ETCD_LOCK_REV the revision from\n\
                  which on it holds the lock. Flags of the command go behind two dashes.",
    example: "lock backup -- sh -c 'tar -cf /backup/data.tar /data'",
    ..command("lock", "<lockname> [exec-command arg1 arg2 ...] [flags]", "Acquires a named lock")
};

async fn lock(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let [name, command @ ..] = parsed.arguments.as_slice() else {
        let text = "lock takes a lock name argument and an optional command to execute";
        return Err(Failure::bad_args(text));
    };
    let (name, command) = (bytes(name), command.to_vec());
    let ttl = match parsed.values.number("ttl") {
        ttl if ttl > 0 => ttl,
        _ => SESSION_TTL,
    };
    let mut claim = Claim::begin(parsed, environment, ttl, "session expired").await?;
    let outcome = locked(&mut claim, &name, &command).await;
    claim.end(outcome).await
}

async fn locked(claim: &mut Claim, name: &[u8], command: &[OsString]) -> Result<(), Failure> {
    let place = claim.wait_for(name, Bytes::new()).await?;
    if let [program, arguments @ ..] = command {
        return run(claim, &place, program, arguments).await;
    }
    claim.print(&place, "lock lost on init").await?;
    claim.hold().await
}

/// Runs a command to its end. The lock is held as long as it runs, so a request to stop does not end us
/// first: SIGTERM is passed on, and an interrupt from the terminal reached the command anyway. SIGHUP ends
/// us unless `nohup` started us; the lock then goes when its lease ends.
async fn run(
    claim: &mut Claim,
    place: &Place,
    program: &OsStr,
    arguments: &[OsString],
) -> Result<(), Failure> {
    let started = process::Command::new(program)
        .args(arguments)
        .env("ETCD_LOCK_KEY", OsStr::from_bytes(&place.key))
        .env("ETCD_LOCK_REV", place.revision.to_string())
        .stdin(Stdio::null())
        .spawn();
    let mut running =
        started.map_err(|error| failed(exec_command::start_fault(program, &error)))?;
    let pid = i32::try_from(running.id()).ok().and_then(Pid::from_raw);
    let mut waiting = tokio::task::spawn_blocking(move || running.wait());
    let status: ExitStatus = loop {
        tokio::select! {
            ended = &mut waiting => {
                let status = ended.map_err(|error| failed(error.to_string()))?;
                break status.map_err(|error| failed(error.to_string()))?;
            }
            signal = claim.next() => match (signal, pid) {
                (Some(Signal::Terminate), Some(pid)) => {
                    // It may have ended this very moment.
                    let _ = kill_process(pid, Raw::TERM);
                }
                (Some(_), _) => {}
                (None, _) => eprintln!("the lock was lost while the command still runs"),
            },
        }
    };
    match exec_command::end_fault(status) {
        None => Ok(()),
        Some(fault) => Err(Failure::new(Exit::Child(exec_command::code(status)), fault)),
    }
}
