//! Workload: `etcdctl` run repeatedly, as by a script. Measures wall time and CPU time.
//! Every `etcdctl` talks to the same server, the Go etcd.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::Error;
use crate::figures::{Figure, Sample};
use crate::identity::Identity;
use crate::process::Usage;
use crate::server::Server;

/// The same value size as in the other workloads.
const VALUE: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verb {
    Get,
    Put,
}

/// Runs the command repeatedly for `length`.
pub(crate) fn run(
    verb: Verb,
    tool: &Path,
    server: &Server,
    identity: &Identity,
    length: Duration,
) -> Result<Sample, Error> {
    let value = "v".repeat(VALUE);
    let mut command = Command::new(tool);
    command.env_clear().stdin(Stdio::null()).stdout(Stdio::null());
    command.args(identity.tool_flags(server.address()?));
    match verb {
        Verb::Get => command.args(["get", "key"]),
        Verb::Put => command.args(["put", "key", &value]),
    };
    // An unmeasured first run loads the program into the page cache.
    once(&mut command)?;
    let mut took = Vec::new();
    let start = Instant::now();
    let before = Usage::of_children()?;
    while start.elapsed() < length {
        let begun = Instant::now();
        once(&mut command)?;
        took.push(begun.elapsed().as_secs_f64() * 1e3);
    }
    let cpu = (Usage::of_children()? - before).as_secs_f64() * 1e3;
    took.sort_by(f64::total_cmp);
    Ok(Sample::from([
        (Figure::RunTook, took.get(took.len() / 2).copied().unwrap_or(f64::NAN)),
        (Figure::RunCpu, cpu / took.len() as f64),
    ]))
}

fn once(command: &mut Command) -> Result<(), Error> {
    let status = command.status()?;
    if status.success() { Ok(()) } else { Err(format!("{command:?} ended with {status}").into()) }
}
