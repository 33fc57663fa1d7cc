//! Checks that the active agent archives the cluster of an agent that stands by. Clusters that were
//! started with the default flags have the same ID, so the ID does not show that.

use std::time::Instant;

use tokio::time::timeout;

use super::continuity::{Divergence, Tail};
use super::feed::receive;
use super::monitor::Operation;
use super::probe::Probe;
use super::revisions::Assembler;
use super::{Agent, REQUEST_TIMEOUT};
use crate::ArchiveError;
use crate::names::{Heartbeat, Time};
use etcd_proto::etcdserverpb::ResponseHeader;
use etcd_snapshot::SnapshotError;
use etcd_snapshot::cluster::Cluster;

/// The heartbeat this many after one that was read reports a revision from after that read.
const HEARTBEATS_TO_CATCH_UP: u64 = 3;
/// Takeover timeouts between two comparisons of a growing history.
const COMPARISON_INTERVAL: u32 = 3;

pub(super) struct Standby<'a> {
    agent: &'a Agent,
    probe: Option<Probe>,
    /// The heartbeat that was read before the last probe.
    previous: Heartbeat,
    /// A heartbeat count, and the revision that the active agent must have seen by then.
    expected: Option<(u64, i64)>,
    is_ahead: bool,
    /// When the history was last found to be the archived one, and the archive's revision then.
    compared: Option<(Instant, i64)>,
}

impl<'a> Standby<'a> {
    pub(super) fn new(agent: &'a Agent) -> Self {
        let previous = Heartbeat::default();
        Self { agent, probe: None, previous, expected: None, is_ahead: false, compared: None }
    }

    /// The cluster's newest revision, if it can be reached.
    pub(super) async fn header(&mut self) -> Option<ResponseHeader> {
        let reached = match self.probe.take() {
            Some(mut probe) => probe.next().await.map(|probed| (probe, probed.header)),
            None => {
                self.agent.connect().await.map(|(cluster, header)| (Probe::new(cluster), header))
            }
        };
        let failed = |error: SnapshotError| self.agent.monitor.failed(Operation::Cluster, error);
        let (probe, header) = reached.map_err(failed).ok()?;
        self.agent.saw(&header);
        self.agent.monitor.succeeded(Operation::Cluster);
        self.probe = Some(probe);
        Some(header)
    }

    /// Reports the active agent's progress as this agent's, if it is this cluster's. `header` must
    /// be from just before `active`.
    pub(super) async fn follow(&mut self, header: &ResponseHeader, active: &Heartbeat) {
        let monitor = &self.agent.monitor;
        let previous = std::mem::replace(&mut self.previous, active.clone());
        if (previous.process, &previous.timeline) != (active.process, &active.timeline) {
            if previous.process != active.process {
                monitor.info(&format!(
                    "this archive agent stands by: the agent {:?} is active",
                    active.agent
                ));
            }
            self.expected = None;
            self.is_ahead = false;
            self.compared = None;
        }
        if let Err(error) = active.check_release() {
            // The heartbeat of an agent that is gone is only waited out.
            let is_running = previous.process == active.process && previous.count != active.count;
            if is_running {
                monitor.failed(Operation::Standby, error);
            }
            return;
        }
        let why = if active.cluster != header.cluster_id {
            Some(format!(
                "the archived cluster's ID is {:x}, not {:x}",
                active.cluster, header.cluster_id
            ))
        } else if self.is_ahead(header, active)
            || (previous.process == active.process && previous.seen > header.revision)
        {
            Some(format!("it is at revision {}, not {}", active.seen, header.revision))
        } else if self.has_other_history(active).await {
            Some("both clusters have the same ID, but their data differs".to_owned())
        } else {
            None
        };
        match why {
            Some(why) => {
                let error = ArchiveError::OtherCluster { agent: active.agent.clone(), why };
                monitor.failed(Operation::Standby, error);
            }
            None => {
                monitor.succeeded(Operation::Standby);
                monitor.follow(active);
            }
        }
    }

    /// Whether this cluster has a revision that the active agent should have seen by now.
    fn is_ahead(&mut self, header: &ResponseHeader, active: &Heartbeat) -> bool {
        if let Some((_, revision)) = self.expected.take_if(|(count, _)| active.count >= *count) {
            self.is_ahead = active.seen < revision;
        }
        let count = active.count.saturating_add(HEARTBEATS_TO_CATCH_UP);
        self.expected.get_or_insert((count, header.revision));
        self.is_ahead &= active.seen < header.revision;
        self.is_ahead
    }

    async fn has_other_history(&mut self, active: &Heartbeat) -> bool {
        let interval = self.agent.settings.takeover_timeout * COMPARISON_INTERVAL;
        let is_recent =
            |(at, revision): (Instant, i64)| revision == active.revision || at.elapsed() < interval;
        let Some(probe) = self.probe.as_ref().filter(|_| !self.compared.is_some_and(is_recent))
        else {
            return false;
        };
        // A comparison that fails proves nothing; the revisions are still compared.
        let compared = timeout(REQUEST_TIMEOUT, self.compare(&probe.cluster)).await;
        let differs = matches!(compared, Ok(Ok(Err(divergence))) if divergence.is_other_history());
        self.compared = (!differs).then(|| (Instant::now(), active.revision));
        differs
    }

    /// Compares the archive's last revisions with the cluster's, as a takeover would.
    async fn compare(&self, cluster: &Cluster) -> Result<Result<(), Divergence>, ArchiveError> {
        let Agent { store, salt, settings, .. } = self.agent;
        let Some(tail) = Tail::load(store, salt).await? else { return Ok(Ok(())) };
        let header = cluster.header().await?;
        let compacted = cluster.compacted().await?;
        let mut overlap = match tail.overlap(&header, compacted, salt) {
            Ok(overlap) if !overlap.is_done() => overlap,
            done => return Ok(done.map(drop)),
        };
        let watch = cluster.watch_all(overlap.next, true).await;
        let failed =
            |status| SnapshotError::Rpc { what: "watch the keys", status: Box::new(status) };
        let mut watch = watch.map_err(failed)?;
        let mut assembler = Assembler::new(salt.clone(), settings.scratch_dir.clone());
        while !overlap.is_done() {
            for revision in assembler.push(receive(&mut watch).await?, Time(0), false)? {
                if let Err(divergence) = overlap.accept(&revision) {
                    return Ok(Err(divergence));
                }
            }
        }
        Ok(Ok(()))
    }
}
