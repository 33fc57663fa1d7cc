//! Stops a command together with the processes that it has started.
//!
//! The command shares the process group of `etcdctl`, so that a terminal's input and signals reach
//! it. Its descendants are therefore found in `/proc`.

use std::fs;
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_process, set_child_subreaper};
use tokio::time::{Instant, sleep};

/// The time between SIGTERM and SIGKILL.
const GRACE: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

struct Process {
    pid: Pid,
    parent: Pid,
}

/// Sends SIGTERM to the child process `command` and to its descendants, and waits for them to exit.
/// Those that remain after [`GRACE`] get SIGKILL.
pub(crate) async fn stop(command: Pid) {
    // A shell that was replaced by `etcdctl` may have left it other children.
    let inherited: Vec<Pid> =
        children(&running(), getpid()).filter(|child| *child != command).collect();
    // From now on, the children of a process that exits become ours. If this fails, they still get
    // SIGTERM.
    let _ = set_child_subreaper(Some(getpid()));
    let mut tree = descendants(&inherited);
    if tree.is_empty() {
        // Without `/proc`, only the command itself is known.
        tree.push(command);
    }
    send(Signal::TERM, &tree);
    let deadline = Instant::now() + GRACE;
    while !tree.is_empty() && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        tree = descendants(&inherited);
    }
    send(Signal::KILL, &tree);
}

fn send(signal: Signal, processes: &[Pid]) {
    for pid in processes {
        // The process may have exited just now, or belong to another user.
        let _ = kill_process(*pid, signal);
    }
}

/// The descendants of this process, parents first, without the trees of the `inherited` children.
fn descendants(inherited: &[Pid]) -> Vec<Pid> {
    let all = running();
    let mut found: Vec<Pid> =
        children(&all, getpid()).filter(|child| !inherited.contains(child)).collect();
    let mut visited = 0;
    while let Some(parent) = found.get(visited).copied() {
        found.extend(children(&all, parent));
        visited += 1;
    }
    found
}

fn children(all: &[Process], parent: Pid) -> impl Iterator<Item = Pid> {
    all.iter().filter(move |process| process.parent == parent).map(|process| process.pid)
}

fn running() -> Vec<Process> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?));
    pids.filter_map(|pid| {
        let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
        Some(Process { pid, parent: parent_if_running(&String::from_utf8_lossy(&stat))? })
    })
    .collect()
}

/// Reads `PID (NAME) STATE PARENT ...`, where the name may contain any character.
fn parent_if_running(stat: &str) -> Option<Pid> {
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    let has_exited = matches!(fields.next()?, "Z" | "X");
    Pid::from_raw(fields.next()?.parse().ok()?).filter(|_| !has_exited)
}
