//! The step in which `etcdctl snapshot save` writes to the disk that holds the store.

use std::fs::File;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::Error;
use crate::figures::{Figure, Outcome};
use crate::identity::Identity;
use crate::process::Usage;
use crate::report::machine;
use crate::workloads::large::RECORD_BYTES;
use crate::workloads::large::contents::VALUE_BYTES;
use crate::workloads::step::Step;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The step fails before it leaves less disk space, so that the member raises no alarm.
const MIN_FREE_BYTES: u64 = 600_000_000;
/// The disk's speed is measured with as many bytes as the store has, up to these.
const MAX_TRIAL_BYTES: u64 = 1_000_000_000;

pub(super) async fn run(step: Step<'_>, keys: u64, identity: &Identity) -> Result<Outcome, Error> {
    let store_bytes = keys * RECORD_BYTES;
    let disk = machine::write_speed(store_bytes.min(MAX_TRIAL_BYTES))?;
    let dir = tempfile::tempdir()?;
    let (file, log) = (dir.path().join("snapshot.db"), dir.path().join("log"));
    let mut command = Command::new(step.server.tool());
    command.env_clear().stdin(Stdio::null()).stdout(Stdio::null()).stderr(File::create(&log)?);
    command.args(identity.tool_flags(step.server.address()?));
    command.args(["snapshot", "save"]).arg(&file);
    let mut tool_cpu = Duration::ZERO;
    let outcome = step.measure(async {
        let before = Usage::of_children()?;
        Tool(command.spawn()?).finish(&log).await?;
        tool_cpu = Usage::of_children()? - before;
        Ok(())
    });
    let mut outcome = outcome.await?;
    if let (None, Some(&seconds)) = (&outcome.error, outcome.sample.get(&Figure::Duration)) {
        let bytes = file.metadata()?.len() as f64;
        if bytes < keys as f64 * VALUE_BYTES as f64 {
            outcome.error = Some("the file is smaller than the values".to_owned());
        }
        outcome.sample.extend([
            (Figure::ToolCpuTime, tool_cpu.as_secs_f64()),
            (Figure::FileSize, bytes / 1e6),
            (Figure::DiskSpeed, disk / 1e6),
            // Counts the store's bytes, so that padding in the file does not pass for speed.
            (Figure::OfDiskSpeed, store_bytes as f64 / seconds / disk),
        ]);
    }
    Ok(outcome)
}

/// An `etcdctl` process, killed on drop.
struct Tool(Child);

impl Tool {
    async fn finish(mut self, log: &Path) -> Result<(), Error> {
        loop {
            match self.0.try_wait()? {
                Some(status) if status.success() => return Ok(()),
                Some(status) => {
                    let log = std::fs::read_to_string(log)?;
                    let last = log.lines().last().unwrap_or_default();
                    return Err(format!("etcdctl ended with {status}: {last}").into());
                }
                None if machine::free_bytes()? < MIN_FREE_BYTES => {
                    return Err("the snapshot file does not fit on the disk".into());
                }
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        // Killing fails if the process has already exited.
        let _dead = self.0.kill();
        let _reaped = self.0.wait();
    }
}
