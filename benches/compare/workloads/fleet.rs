//! Workload: a service registry on etcd's Go client, while each member is killed and restarted.

use std::io::{BufRead, BufReader, Lines, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::Error;
use crate::figures::{Figure, Sample};
use crate::identity::Identity;
use crate::options::Options;
use crate::server::Server;

/// A client has three connections, so a process with this many stays under 16,384 open files.
const CLIENTS_PER_PROCESS: u64 = 5_000;
/// A larger fleet gets a longer TTL, because it shares the processors with the members.
const CLIENTS_PER_TTL_SECOND: u64 = 300;
const MIN_TTL_SECONDS: u64 = 10;
/// Long enough for the others to elect a leader.
const DOWNTIME: Duration = Duration::from_secs(3);

/// See `tests/clients/go/fleet/report.go`.
#[derive(Deserialize)]
struct Report {
    failed_logins: f64,
    failed_requests: f64,
    lost_leases: f64,
    missed_events: f64,
    ended_watches: f64,
    reconnects: f64,
    missing_connections: f64,
    refusals: f64,
}

impl Report {
    fn failures(&self) -> f64 {
        self.failed_logins + self.failed_requests + self.ended_watches + self.missing_connections
    }
}

/// A process of `go-fleet`, which is connected to all members.
pub(crate) struct Part {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Part {
    pub(crate) fn start(
        flags: &[String],
        server: &Server,
        identity: &Identity,
        options: &Options,
    ) -> Result<Self, Error> {
        let urls: Vec<_> = server.addresses().map(|address| format!("https://{address}")).collect();
        let mut command = Command::new(options.fleet.as_ref().ok_or("--fleet is not given")?);
        command.env_clear().args(identity.client_flags()).args(flags);
        command.arg(format!("--endpoints={}", urls.join(",")));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let lines = BufReader::new(child.stdout.take().ok_or("no output")?).lines();
        Ok(Self { child, lines })
    }

    pub(crate) fn send(&mut self, command: &str) -> Result<(), Error> {
        Ok(writeln!(self.child.stdin.as_mut().ok_or("no input")?, "{command}")?)
    }

    pub(crate) fn report<T: DeserializeOwned>(&mut self) -> Result<T, Error> {
        Ok(serde_json::from_str(&self.lines.next().ok_or("go-fleet has ended")??)?)
    }

    /// Closes its input, and waits for its last checks.
    pub(crate) fn finish(mut self) -> Result<(), Error> {
        let status = self.child.wait()?;
        if status.success() { Ok(()) } else { Err(format!("go-fleet ended with {status}").into()) }
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        let _dead = self.child.kill();
        let _reaped = self.child.wait();
    }
}

pub(crate) async fn run(
    clients: u64,
    server: &mut Server,
    identity: &Identity,
    options: &Options,
) -> Result<Sample, Error> {
    let start = Instant::now();
    let mut parts = start_parts(clients, server, identity, options)?;
    let mut sample = Sample::new();
    let mut cpu = Duration::ZERO;
    record(&mut parts, server, &mut sample)?;
    let leader = server.leader(identity).await?;
    let members = server.addresses().count();
    for member in (0..members).map(|turn| (leader + turn) % members) {
        cpu += server.usages()?[member].cpu;
        server.end(member, Signal::KILL)?;
        tokio::time::sleep(DOWNTIME).await;
        server.revive(member)?;
        parts.iter_mut().try_for_each(|part| part.send("restarted"))?;
        record(&mut parts, server, &mut sample)?;
    }
    sample.insert(Figure::CpuTime, (cpu + server.usage()?.cpu).as_secs_f64());
    sample.insert(Figure::Duration, start.elapsed().as_secs_f64());
    Ok(sample)
}

fn start_parts(
    clients: u64,
    server: &Server,
    identity: &Identity,
    options: &Options,
) -> Result<Vec<Part>, Error> {
    let start = |part: u64| {
        let services = CLIENTS_PER_PROCESS.min(clients - part * CLIENTS_PER_PROCESS);
        let flags = [
            format!("--prefix=fleet/{part}/"),
            format!("--services={services}"),
            format!("--controllers={}", if part == 0 { 3 } else { 0 }),
            format!("--ttl={}", MIN_TTL_SECONDS.max(clients / CLIENTS_PER_TTL_SECOND)),
        ];
        Part::start(&flags, server, identity, options)
    };
    (0..clients.div_ceil(CLIENTS_PER_PROCESS)).map(start).collect()
}

/// Waits for the next report of each part. Keeps the highest value of each figure, because a
/// member's counters and peak memory end with its process.
fn record(parts: &mut [Part], server: &Server, sample: &mut Sample) -> Result<(), Error> {
    let reports: Vec<Report> = parts.iter_mut().map(Part::report).collect::<Result<_, _>>()?;
    let sum = |count: fn(&Report) -> f64| reports.iter().map(count).sum::<f64>();
    let mut raise = |figure, value: f64| {
        let highest = sample.entry(figure).or_default();
        *highest = highest.max(value);
    };
    raise(Figure::LeasesLost, sum(|report| report.lost_leases));
    raise(Figure::EventsMissed, sum(|report| report.missed_events));
    raise(Figure::Reconnects, sum(|report| report.reconnects));
    raise(Figure::ClientFailures, sum(Report::failures));
    if server.is_ours() {
        reports.iter().for_each(|report| raise(Figure::Refusals, report.refusals));
    }
    server.usages()?.iter().for_each(|usage| raise(Figure::Peak, usage.peak as f64 / 1e6));
    Ok(())
}
