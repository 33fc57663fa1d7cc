//! Chooses the active agent of an archive through the heartbeat in its store, so that the cluster
//! is never written to. Two agents that are active for a moment do no harm: they write the same
//! history under different names.

use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::time::sleep;

use super::monitor::Operation;
use super::uploads::Uploads;
use super::{Agent, within};
use crate::archive::ArchiveError;
use crate::archive::names::{HEARTBEAT, Heartbeat};
use crate::backup::cluster::Cluster;
use crate::tasks::Stop;

/// The number of heartbeats that the active agent writes per takeover timeout.
const HEARTBEATS: u32 = 4;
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
        let last = &mut self.last;
        (last.process, last.count, last.released) = (self.process, last.count + 1, released);
        last.agent.clone_from(&self.agent.settings.name);
        last.cluster = self.agent.last_seen().1;
        if let Some(stored) = uploads.and_then(|uploads| *uploads.stored.borrow()) {
            let timeline = stored.timeline.to_string();
            if timeline != last.timeline || stored.revision >= last.revision {
                (last.timeline, last.revision, last.time) =
                    (timeline, stored.revision, stored.time);
            }
        }
        let text = serde_json::to_vec(last).unwrap_or_default();
        self.agent.store.put(HEARTBEAT, Bytes::from(text)).await
    }

    /// Stands by until no other agent is active, and this one can reach the cluster.
    pub(super) async fn win(&mut self) {
        let (monitor, limit) = (&self.agent.monitor, self.agent.settings.takeover_timeout);
        let (mut unchanged_since, mut cluster, mut announced) = (Instant::now(), None, 0);
        loop {
            let id = self.cluster_id(&mut cluster).await;
            match self.read().await {
                Err(error) => {
                    monitor.failed(Operation::Store, &error);
                    // The active agent cannot reach the object store either, so restart its
                    // takeover timeout.
                    unchanged_since = Instant::now();
                }
                Ok(read) => {
                    let is_free = read.as_ref().is_none_or(|other| !self.is_rival(other));
                    if let Some(read) = read.filter(|read| *read != self.last) {
                        (self.last, unchanged_since) = (read, Instant::now());
                    }
                    if id.is_some() && (is_free || unchanged_since.elapsed() >= limit) {
                        match self.claim().await {
                            Ok(true) => return,
                            Ok(false) => {}
                            Err(error) => monitor.failed(Operation::Store, &error),
                        }
                    } else if !is_free {
                        self.stand_by(id, &mut announced);
                    }
                }
            }
            sleep((limit / HEARTBEATS).min(MAX_STANDBY_INTERVAL)).await;
        }
    }

    fn is_rival(&self, heartbeat: &Heartbeat) -> bool {
        heartbeat.process != self.process && !heartbeat.released
    }

    fn stand_by(&self, cluster: Option<u64>, announced: &mut u64) {
        let (monitor, active) = (&self.agent.monitor, &self.last);
        if let Some(ours) = cluster.filter(|ours| *ours != active.cluster) {
            let why = format!(
                "the agent {:?} keeps this archive for cluster {:x}, so cluster {ours:x} is not backed up while it runs: \
                 give each cluster an archive of its own",
                active.agent, active.cluster
            );
            return monitor.failed(Operation::Cluster, &why);
        }
        monitor.stored(active.revision, active.time);
        if std::mem::replace(announced, active.process) != active.process {
            monitor.info(&format!("stands by: the agent {:?} is active", active.agent));
        }
    }

    /// The cluster's ID, if it can be reached; keeps the connection in `cluster`.
    async fn cluster_id(&self, cluster: &mut Option<Cluster>) -> Option<u64> {
        let reached = match cluster.take() {
            Some(old) => within(old.header()).await.map(|header| (old, header)),
            None => self.agent.connect().await,
        };
        match reached {
            Ok((reached, header)) => {
                self.agent.saw(&header);
                *cluster = Some(reached);
                Some(header.cluster_id)
            }
            Err(error) => {
                self.agent.monitor.failed(Operation::Cluster, &error);
                None
            }
        }
    }

    async fn claim(&mut self) -> Result<bool, ArchiveError> {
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
            let read = tokio::select! {
                read = reading => read,
                () = stop.stopped() => return None,
            };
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
                self.agent.monitor.failed(Operation::Store, &error);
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
