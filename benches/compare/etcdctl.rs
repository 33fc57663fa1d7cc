//! An `etcdctl` process that runs while it is measured.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

use crate::Error;
use crate::process::Usage;
use crate::report::machine;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A wait fails before the process leaves less disk space, so that the member raises no alarm.
const MIN_FREE_BYTES: u64 = 600_000_000;

/// Killed on drop.
pub(crate) struct Etcdctl {
    child: Child,
    /// Both of its outputs.
    log: NamedTempFile,
}

impl Etcdctl {
    pub(crate) fn start(command: &mut Command) -> Result<Self, Error> {
        let log = NamedTempFile::new()?;
        command.env_clear().stdin(Stdio::null());
        command.stdout(log.as_file().try_clone()?).stderr(log.as_file().try_clone()?);
        Ok(Self { child: command.spawn()?, log })
    }

    pub(crate) fn output(&self) -> Result<String, Error> {
        Ok(std::fs::read_to_string(self.log.path())?)
    }

    pub(crate) fn usage(&self) -> Result<Usage, Error> {
        Usage::of(&self.child.id().to_string())
    }

    /// Waits until a condition holds, and fails if the process ends first.
    pub(crate) async fn wait_until(
        &mut self,
        is_reached: impl Fn(&Self) -> Result<bool, Error>,
    ) -> Result<(), Error> {
        while !self.has_ended()? {
            if is_reached(self)? {
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Err("etcdctl ended early".into())
    }

    /// Waits until the process has succeeded, and returns its output.
    pub(crate) async fn finish(mut self) -> Result<String, Error> {
        while !self.has_ended()? {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.output()
    }

    pub(crate) async fn stop(self) -> Result<(), Error> {
        kill_process(Pid::from_child(&self.child), Signal::TERM)?;
        self.finish().await.map(drop)
    }

    /// Fails if the process has failed, or is filling the disk.
    fn has_ended(&mut self) -> Result<bool, Error> {
        match self.child.try_wait()? {
            Some(status) if status.success() => Ok(true),
            Some(status) => {
                let output = self.output()?;
                let last = output.lines().last().unwrap_or_default();
                Err(format!("etcdctl ended with {status}: {last}").into())
            }
            None if machine::free_bytes()? < MIN_FREE_BYTES => {
                Err("what etcdctl writes does not fit on the disk".into())
            }
            None => Ok(false),
        }
    }
}

impl Drop for Etcdctl {
    fn drop(&mut self) {
        // Killing fails if the process has already exited.
        let _dead = self.child.kill();
        let _reaped = self.child.wait();
    }
}
