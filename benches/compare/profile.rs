//! Samples of running members by `perf record`.

use std::path::PathBuf;
use std::process::{Child, Command};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::Error;

/// Where and how samples are recorded.
#[derive(Clone, Debug)]
pub(crate) struct Perf {
    pub(crate) dir: PathBuf,
    /// The value of perf's `--call-graph`.
    pub(crate) call_graph: String,
}

/// A recording, which ends on drop.
pub(crate) struct Profile {
    perf: Child,
    file: PathBuf,
}

impl Perf {
    /// Starts to record `processes` into `NAME.data`, in place of an earlier round's recording.
    pub(crate) fn record(&self, name: &str, processes: &[u32]) -> Result<Profile, Error> {
        std::fs::create_dir_all(&self.dir)?;
        let file = self.dir.join(format!("{name}.data"));
        std::fs::write(&file, [])?;
        let processes: Vec<String> = processes.iter().map(u32::to_string).collect();
        let mut perf = Command::new("perf");
        perf.args(["record", "-q", "-F", "499", "--call-graph", &self.call_graph]);
        // Either would delay perf's end, and with it the kill that follows a load, by a second.
        perf.args(["--no-buildid", "--no-bpf-event"]);
        perf.args(["-p", &processes.join(","), "-o"]).arg(&file);
        Ok(Profile { perf: perf.spawn()?, file })
    }
}

impl Profile {
    /// Waits until perf takes samples, so that the start of a short step is not lost.
    pub(crate) async fn attached(mut self) -> Result<Self, Error> {
        while self.file.metadata().map_or(0, |file| file.len()) == 0 {
            if let Some(status) = self.perf.try_wait()? {
                return Err(format!("perf ended with {status}").into());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(self)
    }
}

impl Drop for Profile {
    fn drop(&mut self) {
        // perf completes its file on SIGINT.
        if matches!(self.perf.try_wait(), Ok(None)) {
            let _ended = kill_process(Pid::from_child(&self.perf), Signal::INT);
            let _reaped = self.perf.wait();
        }
    }
}
