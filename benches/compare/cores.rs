//! CPU affinity for `--proxy-apart`: the proxy gets a core to itself, as if its clients and its
//! cluster ran on other machines.
//!
//! On shared cores the client takes CPU time from the proxy, and more of it the faster the proxy
//! is.

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::Error;

pub(crate) struct Cores {
    proxy: CpuSet,
    others: CpuSet,
}

impl Cores {
    /// Reserves one core: this thread, and threads and processes started by it, no longer run
    /// there.
    pub(crate) fn set_aside() -> Result<Self, Error> {
        let mut proxy = CpuSet::new();
        let mut others = sched_getaffinity(None)?;
        let first = (0..CpuSet::MAX_CPU).find(|core| others.is_set(*core));
        let core = first.filter(|_| others.count() > 1).ok_or("--proxy-apart needs two cores")?;
        proxy.set(core);
        others.unset(core);
        sched_setaffinity(None, &others)?;
        Ok(Self { proxy, others })
    }

    /// Runs `start` so that the processes it spawns are pinned to the reserved core.
    pub(crate) fn of_proxy<T>(&self, start: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
        sched_setaffinity(None, &self.proxy)?;
        let started = start();
        sched_setaffinity(None, &self.others)?;
        started
    }
}
