//! The facts of a pod's start, and the steps of it that concern only pods.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use futures::future::try_join_all;
use tokio::time::{Instant, sleep};

use crate::record::Record;
use crate::{POLL_INTERVAL, Pod, RETRY, quiet_log, recovery, waiting};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::url::Url;
use etcd_cluster::startup::set_aside;
use etcd_lifecycle::{
    ApiFailure, ClusterRecord, Contents, Facts, Flags, LogEnd, PodFacts, PodStage, PodWait,
    Recovery, RestoreProgress, Source, Step, Wait,
};

/// How many ordinals beyond the replicas are searched for claims.
const SPARE_CLAIMS: u32 = 6;

/// The ConfigMap and the facts in it, or why it cannot be read.
pub(crate) type Reading = Result<(Record, ClusterRecord), String>;

/// What a pod remembers between the steps of its start.
#[derive(Clone)]
pub(crate) struct Arrival {
    began: Option<Instant>,
    /// The ConfigMap as it was last read, if it ever was.
    record: Option<Arc<Record>>,
    /// Whether the pod is held although its marker could not be created.
    is_held_in_memory: bool,
    has_taken_restore: bool,

    quiet: Arc<RateLimitedLog>,
}

impl Default for Arrival {
    fn default() -> Self {
        let quiet = Arc::new(quiet_log());
        Self {
            began: None,
            record: None,
            is_held_in_memory: false,
            has_taken_restore: false,

            quiet,
        }
    }
}

impl Pod {
    /// What Kubernetes and the volume say now, and the peer URLs of the pods to ask.
    pub async fn facts(&mut self, contents: &Contents) -> (PodFacts, Vec<Url>) {
        let began = *self.arrival.began.get_or_insert_with(Instant::now);
        let mut read = self.read_record(!contents.holds_data()).await;
        if let Ok((record, _)) = &mut read {
            record.note_withdrawn_restores(self);
        }
        let mut facts = self.pod_facts(PodStage::Store, &read);
        if let Ok((record, _)) = read {
            self.arrival.record = Some(Arc::new(record));
        }
        if let Err(failure) = &mut facts.record {
            failure.is_lasting = self.arrival.record.is_none() && began.elapsed() >= POLL_INTERVAL;
        }
        if let Some(Recovery::Restore(id)) = facts.request() {
            facts.restore = recovery::progress(&self.config, id, contents);
        }
        let replicas = facts.record.as_ref().map_or(0, |record| record.replicas);
        // The first pod bootstraps a cluster of one, while the others only say that they wait.
        let others = if facts.source() == Source::Bootstrapped { 0 } else { replicas };
        (facts, (0..others).map(|ordinal| self.peer_url(ordinal)).collect())
    }

    fn pod_facts(&self, stage: PodStage, read: &Reading) -> PodFacts {
        let failure = |error: &String| ApiFailure { error: error.clone(), is_lasting: false };
        PodFacts {
            ordinal: self.ordinal,
            is_held: self.arrival.is_held_in_memory || self.hold_file().exists(),
            record: read.as_ref().map(|(_, facts)| facts.clone()).map_err(failure),
            restore: RestoreProgress::NotWritten,
            restored: read.as_ref().ok().and_then(|(record, _)| record.restored()),
            stage,
        }
    }

    /// The facts of a stage in which no setting counts.
    pub(crate) fn facts_at(&self, stage: PodStage, read: &Reading, contents: Contents) -> Facts {
        Facts { pod: Some(self.pod_facts(stage, read)), ..Facts::new(Flags::default(), contents) }
    }

    /// Takes a step, or waits for a moment if that fails.
    pub async fn take_step(&mut self, step: &Step, facts: &Facts) {
        let taken = match step {
            Step::Hold => {
                self.arrival.is_held_in_memory = !self.hold();
                Ok(())
            }
            Step::RecordEmpty | Step::RecordStore(_) | Step::RecordRestored(_) => {
                match &self.arrival.record {
                    Some(record) => record.report(self, step).await,
                    None => Err(step.to_string()),
                }
            }
            Step::RefuseRecovery { ahead } => match &self.arrival.record {
                Some(record) => record.refuse_survivor(self, *ahead).await,
                None => Err(step.to_string()),
            },
            Step::SetAside => self.set_store_aside(&facts.contents),
            Step::TakeRestore(id) => {
                self.arrival.has_taken_restore = true;
                recovery::take_restored(&self.config, id)
            }
            Step::Wait(Wait::Pod(wait)) => self
                .record_stored_end(wait, facts)
                .await
                .and(Err(waiting::describe(self, wait, facts))),
            other => Err(other.to_string()),
        };
        if let Err(reason) = taken {
            self.wait(&reason).await;
        }
    }

    pub(crate) async fn wait(&self, reason: &str) {
        // Pods that start together wait for each other for a moment.
        if self.arrival.began.is_some_and(|began| began.elapsed() < POLL_INTERVAL) {
            tracing::debug!(reason, "this pod waits");
        } else {
            self.arrival.quiet.log(|_| tracing::warn!(reason, "this pod waits"));
        }
        sleep(RETRY).await;
    }

    /// A pod that starts during a recovery from another says how far it is, like one that stops.
    async fn record_stored_end(&self, wait: &PodWait, facts: &Facts) -> Result<(), String> {
        let history = facts.contents.intact_data().and_then(|store| store.lineage.history.id());
        match (wait, &self.arrival.record, history.zip(facts.last_entry)) {
            (PodWait::OtherSurvivor(_), Some(record), Some((history, last_entry))) => {
                record.set_stopped(self, LogEnd { history, last_entry }).await
            }
            _ => Ok(()),
        }
    }

    /// Notes that the member starts on the strength of these facts.
    pub fn arrive(&mut self, facts: &PodFacts, contents: &Contents) {
        if facts.restore == RestoreProgress::Taken && !self.arrival.has_taken_restore {
            tracing::warn!(
                "skipping a restore that has already run on this volume; to restore again, use a \
                 new restore ID"
            );
        }
        let _absent = fs::remove_file(self.hold_file());
        self.source = facts.source();
        *self.confirmed_at.lock() = facts.starts_current(contents).then(|| self.api.outages());
    }

    /// Whether the users were still those of a backup at this start.
    pub fn has_restored_users(&self) -> bool {
        matches!(self.source, Source::Recovered(Recovery::Restore(_)))
            || self.arrival.record.as_ref().is_some_and(|it| it.has_restored_users())
    }

    /// Records that the declared users have replaced those of the backup.
    pub async fn forget_restored_users(&self) -> Result<(), String> {
        Record::read(self).await?.forget_restored_users(self).await
    }

    /// Whether the ID of a restore was set at this start, so that the data may have just been restored.
    pub fn follows_restore(&self) -> bool {
        self.has_restored_users()
            || self.arrival.record.as_ref().is_some_and(|it| it.restored().is_some())
    }

    /// Waits until the record names a pod to continue with, and returns why the start then ends.
    pub async fn survivor_named(&self) -> String {
        loop {
            sleep(POLL_INTERVAL).await;
            if let Ok(Some(Recovery::Survivor(name))) =
                Record::read(self).await.map(|it| it.recovery())
            {
                return format!(
                    "this pod is restarting, because a recovery of the cluster from the data of \
                     pod {name} is requested"
                );
            }
        }
    }

    /// The first pod reads the claims too, if it `is_empty`.
    pub(crate) async fn read_record(&self, is_empty: bool) -> Reading {
        let set = &self.config.statefulset;
        let (replicas, record) =
            tokio::try_join!(self.api.replicas(&set.name), Record::read(self))?;
        let mut facts = record.facts(self, replicas);
        if self.ordinal == 0 && replicas > 0 && is_empty {
            let mut claims = Vec::new();
            for ordinal in replicas..replicas.saturating_add(SPARE_CLAIMS) {
                claims.push(self.unmounted_claim(&record, ordinal));
            }
            match try_join_all(claims).await {
                Ok(found) => facts.unmounted.extend(found.into_iter().flatten()),
                Err(error) => facts.claims_error = Some(error),
            }
        }
        Ok((record, facts))
    }

    async fn unmounted_claim(&self, record: &Record, ordinal: u32) -> Result<Option<u32>, String> {
        let pod = self.config.statefulset.pod(ordinal);
        let is_bound = self.api.is_bound(&format!("data-{pod}")).await?;
        Ok((is_bound && !record.says_empty(&pod)).then_some(ordinal))
    }

    /// Keeps this pod from starting with its store while the record cannot be read or is empty,
    /// since it has said that the cluster continues with other data. Returns whether that is
    /// stored.
    pub(crate) fn hold(&self) -> bool {
        let created = fs::File::create(self.hold_file());
        if let Err(error) = &created {
            tracing::warn!(%error, file = %self.hold_file().display(), "failed to create a marker \
                 file; without that file, this pod could start with outdated data after a restore \
                 or recovery");
        }
        created.is_ok()
    }

    fn hold_file(&self) -> PathBuf {
        self.file("held")
    }

    fn set_store_aside(&self, contents: &Contents) -> Result<(), String> {
        let kept = set_aside(&self.config).map_err(|error| error.to_string())?.unwrap_or_default();
        tracing::warn!(
            "history-id" = contents.store().map(|store| store.lineage.history.to_string()),
            "set-aside" = %kept.display(),
            "the cluster was restored or recovered from other data, so this pod has moved its old \
             data to a separate directory"
        );
        Ok(())
    }
}
