//! Workloads of an archive in a directory: the agent's snapshot of a large store, and a restore.

use std::process::Command;
use std::time::Instant;

use fastrand::Rng;
use tempfile::TempDir;

use crate::Error;
use crate::client::calls::{PUT, RANGE};
use crate::client::keys;
use crate::client::unary::Unary;
use crate::etcdctl::Etcdctl;
use crate::feature::metric;
use crate::figures::{Figure, Outcome, Sample};
use crate::identity::Identity;
use crate::options::Options;
use crate::process::Usage;
use crate::server::{Server, free_addresses};
use crate::workloads::step::{Step, within};

const LARGE_VALUE_BYTES: usize = 2_048;
/// Puts in flight while the changes for a restore are made.
const WRITERS: u64 = 500;

/// A running `etcdctl archive run`, with its default settings.
pub(crate) struct Agent {
    process: Etcdctl,
    metrics: String,
    dir: TempDir,
}

impl Agent {
    /// Returns once the archive can be restored.
    pub(crate) async fn start(server: &Server, identity: &Identity) -> Result<Self, Error> {
        let dir = tempfile::tempdir()?;
        let metrics = free_addresses(1)?.remove(0);
        let mut command = archive_command(server, &dir, "run");
        command.args(identity.tool_flags(server.address()?)).args(["--listen-metrics", &metrics]);
        let mut process = Etcdctl::start(&mut command)?;
        process.wait_until(|agent| Ok(agent.output()?.contains("Restorable from"))).await?;
        Ok(Self { process, metrics, dir })
    }

    pub(crate) fn usage(&self) -> Result<Usage, Error> {
        self.process.usage()
    }

    /// Waits until the archive has all that the server has, and returns that revision.
    pub(crate) async fn catch_up(
        &mut self,
        server: &Server,
        identity: &Identity,
    ) -> Result<i64, Error> {
        let response = server.wire(identity).await?.call(RANGE, &keys::get(0)).await?;
        let revision = response.header.unwrap_or_default().revision;
        let stored = || metric(&self.metrics, "etcd_rs_archive_revision");
        self.process.wait_until(|_| Ok(stored()? >= revision as f64)).await?;
        Ok(revision)
    }
}

fn archive_command(server: &Server, dir: &TempDir, verb: &str) -> Command {
    let mut command = Command::new(server.tool());
    command.current_dir(dir).args(["archive", verb, "--archive"]).arg(dir.path().join("archive"));
    command
}

/// The agent's first snapshot, of a store of `--megabytes`.
pub(crate) async fn snapshot(
    server: &Server,
    identity: &Identity,
    options: &Options,
) -> Result<Outcome, Error> {
    let count = options.scale.megabytes * 1_000_000 / LARGE_VALUE_BYTES;
    let put = |number, rng: &mut Rng| keys::put_of(LARGE_VALUE_BYTES, number, rng);
    keys::fill_with(&server.connect(identity, 1).await?, count as u64, put).await?;
    server.idle().await?;
    let wire = server.wire(identity).await?;
    let timeout = options.timeout;
    let step = Step { name: "archive", server, puts: Some(&wire), until_idle: false, timeout };
    // Kept beyond the step, because deleting the archive stalls the disk.
    let mut agent = None;
    let outcome = step.measure(async {
        agent = Some(Agent::start(server, identity).await?);
        Ok(())
    });
    let mut outcome = outcome.await?;
    if let Some(agent) = agent {
        let usage = agent.usage()?;
        outcome.sample.insert(Figure::AgentPeak, usage.peak as f64 / 1e6);
        outcome.sample.insert(Figure::ToolCpuTime, usage.cpu.as_secs_f64());
    }
    Ok(outcome)
}

/// A restore from an empty snapshot and `count` puts, each of a new key and in a revision of its
/// own. The time is that of the whole command.
pub(crate) async fn restore(
    count: u64,
    server: &Server,
    identity: &Identity,
    options: &Options,
) -> Result<Sample, Error> {
    let mut agent = within(options.timeout, Agent::start(server, identity)).await?;
    let wires = Unary::beside(&server.connect(identity, 1).await?).await?;
    let wire = wires.first().ok_or("no connection")?;
    let write = |writer| async move {
        let mut rng = Rng::with_seed(writer);
        for number in (writer..count).step_by(WRITERS as usize) {
            wire.call(PUT, &keys::put(number, &mut rng)).await?;
        }
        Ok::<(), Error>(())
    };
    futures::future::try_join_all((0..WRITERS).map(write)).await?;
    let revision = within(options.timeout, agent.catch_up(server, identity)).await?;
    let Agent { process, dir, .. } = agent;
    within(options.timeout, process.stop()).await?;
    server.idle().await?;

    let mut command = archive_command(server, &dir, "restore");
    let start = Instant::now();
    let before = Usage::of_children()?;
    let restoring = Etcdctl::start(command.arg("--data-dir=restored"))?;
    let output = within(options.timeout, restoring.finish()).await?;
    let seconds = start.elapsed().as_secs_f64();
    if !output.contains(&format!("revision {revision}")) {
        return Err(format!("the restore did not reach revision {revision}: {output}").into());
    }
    Ok(Sample::from([
        (Figure::Rate, count as f64 / seconds),
        (Figure::Duration, seconds),
        (Figure::ToolCpuTime, (Usage::of_children()? - before).as_secs_f64()),
    ]))
}
