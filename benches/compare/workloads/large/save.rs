//! The step in which `etcdctl snapshot save` writes to the disk that holds the store.

use std::process::Command;
use std::time::Duration;

use crate::Error;
use crate::etcdctl::Etcdctl;
use crate::figures::{Figure, Outcome};
use crate::identity::Identity;
use crate::process::Usage;
use crate::report::machine;
use crate::workloads::large::RECORD_BYTES;
use crate::workloads::large::contents::VALUE_BYTES;
use crate::workloads::step::Step;

/// The disk's speed is measured with as many bytes as the store has, up to these.
const MAX_TRIAL_BYTES: u64 = 1_000_000_000;

pub(super) async fn run(step: Step<'_>, keys: u64, identity: &Identity) -> Result<Outcome, Error> {
    let store_bytes = keys * RECORD_BYTES;
    let disk = machine::write_speed(store_bytes.min(MAX_TRIAL_BYTES))?;
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("snapshot.db");
    let mut command = Command::new(step.server.tool());
    command.args(identity.tool_flags(step.server.address()?));
    command.args(["snapshot", "save"]).arg(&file);
    let mut tool_cpu = Duration::ZERO;
    let outcome = step.measure(async {
        let before = Usage::of_children()?;
        Etcdctl::start(&mut command)?.finish().await?;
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
