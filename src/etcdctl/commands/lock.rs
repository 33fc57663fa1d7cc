//! `lock`: holds a lock until a signal arrives, or while a command runs.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::process;
use std::process::{ExitStatus, Stdio};

use bytes::Bytes;
use rustix::process::{Pid, Signal as Raw, kill_process};

use crate::commands::kv::key_range::bytes;
use crate::commands::{command, exec_command};
use crate::concurrency::process_tree;
use crate::concurrency::session::{LeaseSession, SESSION_TTL, Wording, failed};
use crate::concurrency::waiters::HeldKey;
use crate::session::{Environment, block_on};
use etcd_base::args::{Parsed, flags};
use etcd_base::tasks::Signal;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure};

flags! { FLAGS;
    TTL: i64 = "ttl",
        "session TTL in seconds; if etcdctl dies, the lock is released after this \
         time", default("10");
}

const WORDING: Wording = Wording { expired: "session expired", held: "the lock" };

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| block_on(lock(parsed, environment))),
    description: "Waits for the lock. If you pass a command, etcdctl runs the command under the \
                  lock, and\n\
                  returns its exit code. Otherwise etcdctl prints the key of the lock and holds \
                  it until it is\n\
                  stopped. The command receives the lock's key in ETCD_LOCK_KEY, and the \
                  revision at which the\n\
                  lock was acquired in ETCD_LOCK_REV. Flags of the command go after two dashes.\n\n\
                  If the lock is lost, the exit code is 1. The command and its child processes \
                  then get SIGTERM,\n\
                  and SIGKILL after 10 seconds.",
    example: "lock backup -- sh -c 'tar -cf /backup/data.tar /data'",
    ..command("lock", "<lockname> [exec-command arg1 arg2 ...] [flags]", "Acquires a named lock")
};

async fn lock(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let [name, command @ ..] = parsed.arguments.as_slice() else {
        let text = "lock takes a lock name argument and an optional command to execute";
        return Err(Failure::bad_args(text));
    };
    let name = bytes(name);
    let command = command.to_vec();
    let ttl = match parsed.values.get(&TTL) {
        ttl if ttl > 0 => ttl,
        _ => SESSION_TTL,
    };
    let mut lease_session = LeaseSession::begin(parsed, environment, ttl, WORDING).await?;
    let outcome = locked(&mut lease_session, &name, &command).await;
    lease_session.end(outcome).await
}

async fn locked(
    lease_session: &mut LeaseSession,
    name: &[u8],
    command: &[OsString],
) -> Result<(), Failure> {
    let held = lease_session.wait_for(name, Bytes::new()).await?;
    if let [program, arguments @ ..] = command {
        return run(lease_session, &held, program, arguments).await;
    }
    lease_session.print(&held, "lock lost on init").await?;
    lease_session.next().await;
    Ok(())
}

/// Runs a command under the lock. Signals must not release the lock before the command exits:
/// SIGTERM is forwarded to it, and a terminal's SIGINT reaches it directly. SIGHUP kills `etcdctl`
/// unless it runs under `nohup`; the lock is then released when its lease expires.
///
/// A command whose lock is lost is stopped, because another client may hold the lock by then.
async fn run(
    lease_session: &mut LeaseSession,
    held: &HeldKey,
    program: &OsStr,
    arguments: &[OsString],
) -> Result<(), Failure> {
    let started = process::Command::new(program)
        .args(arguments)
        .env("ETCD_LOCK_KEY", OsStr::from_bytes(&held.key))
        .env("ETCD_LOCK_REV", held.revision.to_string())
        .stdin(Stdio::null())
        .spawn();
    let mut running =
        started.map_err(|error| failed(exec_command::start_error(program, &error)))?;
    let pid = i32::try_from(running.id()).ok().and_then(Pid::from_raw);
    let mut waiting = tokio::task::spawn_blocking(move || running.wait());
    let status: ExitStatus = loop {
        tokio::select! {
            ended = &mut waiting => {
                let status = ended.map_err(|error| failed(error.to_string()))?;
                break status.map_err(|error| failed(error.to_string()))?;
            }
            signal = lease_session.next() => match (signal, pid) {
                (Some(Signal::Terminate), Some(pid)) => {
                    // Signalling fails if the child has just exited.
                    let _ = kill_process(pid, Raw::TERM);
                }
                (Some(_), _) => {}
                (None, _) => {
                    eprintln!("the lock was lost, so the command is being stopped");
                    if let Some(pid) = pid {
                        process_tree::stop(pid).await;
                    }
                    // The loss is the error to report, whatever the command's exit status is.
                    let _ = waiting.await;
                    return Ok(());
                }
            },
        }
    };
    match exec_command::exit_error(status) {
        None => lease_session.confirm(held).await,
        Some(error) => Err(Failure::new(ExitKind::Child(exec_command::code(status)), error)),
    }
}
