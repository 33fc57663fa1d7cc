//! Decides how a pod starts: it founds the cluster, goes on with its store, joins, or waits.

use std::fs;
use std::path::PathBuf;

use tokio::time::{Instant, sleep};

use super::record::{self, Record, Recovery};
use super::{POLL_INTERVAL, Pod, RETRY, is_surplus, quiet_log, recovery};
use crate::bootstrap::{RejoinError, Volume, mend, set_aside, standings};
use crate::config::Config;
use crate::files::parent;
use crate::transport::Credentials;
use crate::types::history::{History, HistoryId};

/// Where the history that a member starts with comes from.
#[derive(Clone)]
pub(super) enum Origin {
    /// Its store or the other members; with the recorded history, if that is known.
    Existing(Option<HistoryId>),
    Founded,
    Recovered(Recovery),
}

impl Pod {
    /// Waits until the member can start without a second history, and returns the settings to start
    /// with. Fails if its volume is unreadable.
    pub async fn arrive(
        &mut self,
        credentials: Option<&Credentials>,
    ) -> Result<Config, RejoinError> {
        let began = Instant::now();
        let quiet = quiet_log();
        let mut is_held = self.hold_file().exists();
        loop {
            let volume = Volume::read(&self.config)?;
            let replicas = self.api.replicas(&self.config.statefulset.name);
            let arrival = match tokio::try_join!(replicas, Record::read(self)) {
                Ok((replicas, record)) => {
                    is_held = true;
                    self.try_to_arrive(replicas, record, volume, credentials).await
                }
                // The API may depend on this cluster.
                Err(error)
                    if volume.can_start() && !is_held && began.elapsed() >= POLL_INTERVAL =>
                {
                    tracing::warn!(
                        error,
                        "this pod starts with its store, without the Kubernetes API"
                    );
                    return Ok(self.config_among(0));
                }
                Err(error) => Err(error),
            };
            match arrival {
                Ok((config, origin)) => {
                    let _absent = fs::remove_file(self.hold_file());
                    self.origin = origin;
                    return Ok(config);
                }
                // Pods that start together wait for each other for a moment.
                Err(reason) if began.elapsed() < POLL_INTERVAL => {
                    tracing::debug!(reason, "this pod waits");
                }
                Err(reason) => quiet.log(|_| tracing::warn!(reason, "this pod waits")),
            }
            sleep(RETRY).await;
        }
    }

    /// Keeps this pod from starting with its store while the record cannot be read or is empty,
    /// since it has said that the cluster goes on with other data.
    pub(super) fn hold(&self) {
        if let Err(error) = fs::File::create(self.hold_file()) {
            tracing::warn!(%error, file = %self.hold_file().display(), "failed to create a marker");
        }
    }

    fn hold_file(&self) -> PathBuf {
        parent(&self.config.member.data_dir).join(format!("{}.held", self.name()))
    }

    /// The error says what the pod waits for.
    async fn try_to_arrive(
        &self,
        replicas: u32,
        record: Record,
        volume: Volume,
        credentials: Option<&Credentials>,
    ) -> Result<(Config, Origin), String> {
        let config = self.config_among(replicas);
        if let Some(request) = record.recovery() {
            self.hold();
            let config = recovery::prepare(self, config, &request, volume, credentials).await?;
            return Ok((config, Origin::Recovered(request)));
        }
        let says_empty = |ordinal| record.says_empty(&config.statefulset.pod(ordinal));
        match (record.history, volume) {
            (Some(recorded), Volume::Store(own)) if own.differs_from(History::Named(recorded)) => {
                self.hold();
                self.yield_to(recorded, own, &config, credentials).await?;
                return Err("it has set its store aside, and will join".to_owned());
            }
            (Some(_), _) => {}
            // The record was emptied, and a majority of such stores would bring their history back.
            (None, Volume::Store(_)) if self.hold_file().exists() => {
                return Err(format!(
                    "the cluster may have gone on with other data than this pod's: start the other \
                     pods; if this one has the right data, run {}",
                    record::recover_command(self, self.name())
                ));
            }
            // A store beside this pod's own word is that of a founding that was interrupted.
            (None, _) if self.ordinal == 0 && replicas > 0 && (0..replicas).all(says_empty) => {
                return Ok((Config::clone(&self.config), Origin::Founded));
            }
            (None, _) => record.set_empty(self, volume == Volume::Empty).await?,
        }
        if !is_surplus(self.ordinal, replicas) {
            match mend(&config, credentials).await {
                Ok(_) => {}
                // The others may need this member for their quorum.
                Err(error) if volume.can_start() => {
                    tracing::warn!(%error, "this member is not mended, and starts with its store");
                }
                Err(error) => {
                    return Err(self.explain(&error, &record, &config, credentials).await);
                }
            }
        } else if !volume.can_start() {
            return Err(format!("the StatefulSet has only {replicas} replicas"));
        }
        Ok((config, Origin::Existing(record.history)))
    }

    /// Sets a store of another history aside, once the recorded one has a quorum.
    async fn yield_to(
        &self,
        recorded: HistoryId,
        own: History,
        config: &Config,
        credentials: Option<&Credentials>,
    ) -> Result<(), String> {
        let others = standings(config, credentials).await;
        let mut histories =
            others.iter().filter(|(_, it)| it.has_quorum).map(|(_, it)| &it.lineage);
        if !histories.any(|lineage| lineage.history == History::Named(recorded)) {
            return Err(format!(
                "its store has the history {own}, and no quorum runs with the history {recorded} that \
                 the ConfigMap {} records: start its pods; if this one has the right data, run {}",
                record::name(self),
                record::recover_command(self, self.name())
            ));
        }
        let kept = set_aside(config).map_err(|error| error.to_string())?.unwrap_or_default();
        tracing::warn!(
            "history-id" = %own,
            "set-aside" = %kept.display(),
            "the cluster has gone on with other data, so this pod has set its store aside"
        );
        Ok(())
    }

    /// Why a pod without a usable store cannot join, and what to do.
    async fn explain(
        &self,
        error: &RejoinError,
        record: &Record,
        config: &Config,
        credentials: Option<&Credentials>,
    ) -> String {
        use RejoinError::{NoOthers, NoQuorum, Unreachable};
        if !matches!(error, NoQuorum | Unreachable { .. } | NoOthers) {
            return error.to_string();
        }
        let others = standings(config, credentials).await;
        let survivors = others.iter().filter(|(_, other)| other.lineage.history != History::Blank);
        let survivors: Vec<_> =
            survivors.filter_map(|(url, _)| url.host().split('.').next()).collect();
        let pods = config.cluster.initial_members.iter().map(|(pod, _)| pod.as_str());
        let unknown: Vec<_> = pods.filter(|pod| !record.says_empty(pod)).collect();
        if record.history.is_none() && survivors.is_empty() {
            return format!(
                "the first pod founds the cluster once every pod has started and has found its \
                 volume empty; these have not: {}",
                unknown.join(", ")
            );
        }
        let remedy = match &survivors[..] {
            [only] => format!(
                "go on with the data of {only}, the only pod that runs with any, by {}, or restore \
                 a backup",
                record::recover_command(self, only)
            ),
            [_, ..] => format!(
                "of {}, choose the pod that logs the highest log-term, then log-index, and go on with \
                 its data by {}, or restore a backup",
                survivors.join(" and "),
                record::recover_command(self, "POD")
            ),
            [] => format!(
                "no pod responds with data. Go on with the data of one that has any by {}, restore \
                 a backup, or begin empty on purpose by {}",
                record::recover_command(self, "POD"),
                record::forget_command(self)
            ),
        };
        let cause = if let Unreachable { reasons } = error {
            format!(" ({reasons})")
        } else {
            String::new()
        };
        format!(
            "it has no data and founds nothing, since the cluster exists and has no quorum. Start \
             the pods that are down. If a majority of the volumes is lost: {remedy}{cause}"
        )
    }
}
