//! A core for the proxy alone, as where its clients and its cluster are on other machines.
//!
//! On shared cores the client's work is taken from the proxy, and the more of it the faster the proxy is.

use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

use crate::Error;

/// The core of the proxy, and those of everything else.
pub(crate) struct Cores {
    proxy: CpuSet,
    others: CpuSet,
}

impl Cores {
    /// Keeps one core free of this thread, and of the threads and processes that it starts.
    ///
    /// # Errors
    /// If there is only one.
    pub(crate) fn set_aside() -> Result<Self, Error> {
        let (mut proxy, mut others) = (CpuSet::new(), sched_getaffinity(None)?);
        let first = (0..CpuSet::MAX_CPU).find(|core| others.is_set(*core));
        let core = first.filter(|_| others.count() > 1).ok_or("--proxy-apart needs two cores")?;
        proxy.set(core);
        others.unset(core);
        sched_setaffinity(None, &others)?;
        Ok(Self { proxy, others })
    }

    /// What `start` starts runs on the core that was set aside.
    ///
    /// # Errors
    /// Those of `start`, or if the system refuses.
    pub(crate) fn of_proxy<T>(&self, start: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
        sched_setaffinity(None, &self.proxy)?;
        let started = start();
        sched_setaffinity(None, &self.others)?;
        started
    }
}
