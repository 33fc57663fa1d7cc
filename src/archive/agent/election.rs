//! Chooses the active agent of an archive through the heartbeat in its store, so that the cluster
//! is never written to. Two agents that are active for a moment do no harm: they write the same
//! history under different names.
//!
//! A lock in etcd would need a writable cluster, and one in S3 needs conditional writes, which some
//! servers lack.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::Agent;
use super::monitor::Operation;
use super::standby::Standby;
use super::uploads::Uploads;
use crate::ArchiveError;
use crate::names::{Heartbeat, Time};
use etcd_base::tasks::Stop;
use etcd_proto::etcdserverpb::ResponseHeader;

/// The number of heartbeats that the active agent writes per takeover timeout.
pub(super) const HEARTBEATS: u32 = 4;
const MAX_STANDBY_INTERVAL: Duration = Duration::from_secs(1);
/// The pause between writing a claim and reading it back, in which a concurrent claim can overwrite
/// it.
const CLAIM_PAUSE: Duration = Duration::from_millis(300);

pub(super) struct Election<'a> {
    agent: &'a Agent,
    process: u64,
    /// The last heartbeat read or written.
    last: Heartbeat,
}

impl<'a> Election<'a> {
    pub(super) fn new(agent: &'a Agent) -> Self {
        Self { agent, process: fastrand::u64(1..), last: Heartbeat::default() }
    }

    async fn read(&self) -> Result<Option<Heartbeat>, ArchiveError> {
        match self.agent.store.heartbeat().await {
            Err(ArchiveError::Damaged { .. }) => Ok(None),
            read => read,
        }
    }

    /// Writes a heartbeat. Until this agent has uploaded a segment, the heartbeat keeps the
    /// position of the previous agent.
    async fn write(
        &mut self,
        uploads: Option<&Uploads<'_>>,
        released: bool,
    ) -> Result<(), ArchiveError> {
        let mut last = self.last.clone();
        last.process = self.process;
        last.count += 1;
        last.released = released;
        last.pid = std::process::id();
        last.agent.clone_from(&self.agent.settings.name);
        last.cluster = self.agent.last_seen().1;
        last.seen = self.agent.revision.load(Ordering::Relaxed);
        last.expires = Some(Time::now().plus(self.agent.settings.takeover_timeout));
        self.agent.monitor.describe(&mut last);
        if let Some(stored) = uploads.and_then(|uploads| *uploads.stored.borrow()) {
            let timeline = stored.timeline.to_string();
            if timeline != last.timeline || stored.revision >= last.revision {
                last.timeline = timeline;
                last.revision = stored.revision;
                last.time = stored.time;
            }
        }
        self.agent.store.put_heartbeat(&last).await?;
        self.agent.monitor.succeeded(Operation::Heartbeat);
        self.last = last;
        Ok(())
    }

    /// Stands by until no other agent is active, and this one can reach the cluster.
    pub(super) async fn win(&mut self) {
        let monitor = &self.agent.monitor;
        let limit = self.agent.settings.takeover_timeout;
        let mut unchanged_since = Instant::now();
        let mut standby = Standby::new(self.agent);
        loop {
            let header = standby.header().await;
            match self.read().await {
                Err(error) => {
                    monitor.failed(Operation::Heartbeat, error);
                    // The active agent cannot reach the object store either, so restart its
                    // takeover timeout.
                    unchanged_since = Instant::now();
                }
                Ok(read) => {
                    let is_free = read.as_ref().is_none_or(|other| {
                        !self.is_rival(other) || self.is_dead_predecessor(other)
                    });
                    if let Some(read) = read.filter(|read| *read != self.last) {
                        if !is_free {
                            monitor.succeeded(Operation::Heartbeat);
                        }
                        self.last = read;
                        unchanged_since = Instant::now();
                    }
                    match header {
                        Some(header) if is_free || unchanged_since.elapsed() >= limit => {
                            match self.claim(&header).await {
                                Ok(true) => return,
                                Ok(false) => {}
                                Err(error) => monitor.failed(Operation::Heartbeat, error),
                            }
                        }
                        Some(header) => standby.follow(&header, &self.last).await,
                        None => {}
                    }
                }
            }
            sleep((limit / HEARTBEATS).min(MAX_STANDBY_INTERVAL)).await;
        }
    }

    /// Whether the first heartbeat that this agent reads is from an earlier process on this machine,
    /// as after a crash. If that is wrong, the other agent makes way.
    fn is_dead_predecessor(&self, heartbeat: &Heartbeat) -> bool {
        let Heartbeat { agent, pid, .. } = heartbeat;
        let program = |pid: u32| std::fs::read(format!("/proc/{pid}/comm")).ok();
        let own = std::process::id();
        self.last == Heartbeat::default()
            && *agent == self.agent.settings.name
            && *pid != 0
            && (*pid == own || program(*pid) != program(own))
    }

    fn is_rival(&self, heartbeat: &Heartbeat) -> bool {
        heartbeat.process != self.process && !heartbeat.released
    }

    async fn claim(&mut self, header: &ResponseHeader) -> Result<bool, ArchiveError> {
        self.agent.admitted().await?.check_cluster(header)?;
        self.agent.monitor.reset();
        self.write(None, false).await?;
        sleep(CLAIM_PAUSE).await;
        Ok(self.read().await?.is_some_and(|read| read.process == self.process))
    }

    /// Writes heartbeats while the cluster responds. Returns the name of the agent that took over,
    /// or `None` on `stop`. A write is not abandoned, because it might land after the release.
    pub(super) async fn hold(&mut self, uploads: &Uploads<'_>, stop: &Stop) -> Option<String> {
        let limit = self.agent.settings.takeover_timeout;
        let mut written = Instant::now();
        loop {
            let reading = async {
                sleep(limit / HEARTBEATS).await;
                self.read().await
            };
            let read = stop.until(reading).await?;
            let result = match read {
                Ok(Some(other)) if self.is_rival(&other) => return Some(other.agent),
                Ok(_) if self.agent.last_seen().0 < written => Ok(()),
                Ok(_) => {
                    written = Instant::now();
                    self.write(Some(uploads), false).await
                }
                Err(error) => Err(error),
            };
            if let Err(error) = result {
                self.agent.monitor.failed(Operation::Heartbeat, error);
            }
        }
    }

    /// Lets another agent take over at once.
    pub(super) async fn release(&mut self, uploads: &Uploads<'_>) -> Result<(), ArchiveError> {
        if self.last.process != self.process
            || self.read().await?.is_some_and(|other| self.is_rival(&other))
        {
            return Ok(());
        }
        self.write(Some(uploads), true).await
    }
}
