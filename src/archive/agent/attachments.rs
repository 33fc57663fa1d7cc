//! Copies the cluster's public trust and policy into the archive whenever they change.

use std::time::{Duration, Instant};

use super::Agent;
use super::election::HEARTBEATS;
use super::monitor::Operation;
use super::probe::Probe;
use super::timeline::Timeline;
use crate::ArchiveError;
use crate::attachments::save;
use crate::names::Time;
use etcd_snapshot::cluster::Cluster;

const MAX_INTERVAL: Duration = Duration::from_secs(5);
/// The time after which the agent checks that the store still has the newest version.
const RECHECK_INTERVAL: Duration = Duration::from_secs(120);

struct Saved {
    json: String,
    sequence: u64,
    at: Instant,
}

pub(super) struct AttachmentsPoll<'a> {
    timeline: &'a Timeline<'a>,
    probe: Probe,
    saved: Option<Saved>,
}

impl<'a> AttachmentsPoll<'a> {
    pub(super) fn new(timeline: &'a Timeline<'a>, cluster: &Cluster) -> Self {
        Self { timeline, probe: Probe::new(cluster.clone()), saved: None }
    }

    pub(super) fn interval(&self) -> Duration {
        (self.timeline.agent.settings.takeover_timeout / HEARTBEATS).min(MAX_INTERVAL)
    }

    pub(super) async fn run_once(&mut self) {
        let monitor = &self.timeline.agent.monitor;
        let time = self.timeline.now();
        let json = match self.probe.attachments().await {
            Ok(Some(json)) => json,
            Ok(None) => return,
            Err(error) => return monitor.failed(Operation::Attachments, error),
        };
        monitor.succeeded(Operation::Attachments);
        match self.store(json, time).await {
            Ok(sequence) => monitor.has_attachments(sequence, time),
            Err(error) => monitor.failed(Operation::Store, error),
        }
    }

    async fn store(&mut self, json: String, time: Time) -> Result<u64, ArchiveError> {
        let Agent { store, keys, .. } = self.timeline.agent;
        let saved = match self.saved.take() {
            Some(saved) if saved.json == json && saved.at.elapsed() < RECHECK_INTERVAL => saved,
            _ => {
                let id = self.timeline.id;
                let sequence = save(store, &keys.recipients(), id, time, &json).await?;
                Saved { json, sequence, at: Instant::now() }
            }
        };
        Ok(self.saved.insert(saved).sequence)
    }
}
