//! The ConfigMap `<StatefulSet>-cluster`. Like the member file of a package it records, outside the
//! volumes, that there is data. It also carries an operator's request for a recovery.

use std::collections::{BTreeMap, BTreeSet};

use crate::api::{Changes, Object};
use crate::used_restores::{self, Recorded, withdrawal_of};
use crate::{Pod, is_surplus, recovery};
use etcd_base::files::parent;
use etcd_lifecycle::history::{History, HistoryId, Lineage};
use etcd_lifecycle::{ClusterRecord, LogEnd, Recovery, Step};

const HISTORY: &str = "history";
/// Prefix of the key by which a pod says, while no history is recorded, that it has no data.
const EMPTY: &str = "empty.";
/// The same for the history of its data.
const STORE: &str = "store.";
/// Prefix of the key with the time of a pod's copy of the CAs, and the version of their empty Secret.
const COPY: &str = "cas.";
/// Names the pod whose copy is to fill that Secret.
const CAS_FROM: &str = "cas-from";
const RECOVER_FROM: &str = "recover-from";
/// Names the same pod as [`RECOVER_FROM`], if that may be behind; or a restore that waits for no pod.
const RECOVER_FORCE: &str = "recover-force";
/// Why the last request was refused.
const RECOVER_REFUSED: &str = "recover-refused";
/// Prefix of the key with the history, term and index at which a pod has stopped for a recovery.
const STOPPED: &str = "stopped.";
/// The history that the last request has brought about.
const RECOVERED: &str = "recovered";
const NEW_CAS: &str = "new-cas";
const RESTORE: &str = "restore";
/// The last value of [`RESTORE`] that was carried out.
const RESTORED: &str = "restored";
/// The last value of [`RESTORE`] that was skipped, because it had been withdrawn before.
const SKIPPED: &str = "restore-skipped";
/// All values that were carried out or withdrawn, one on each line.
const RESTORES: &str = "restores";
/// Set from a restore until a member has applied the declared users in place of the backup's.
const RESTORED_USERS: &str = "restored-users";

pub(crate) struct Record {
    object: Object,
    /// The history of the cluster; `None` if none is known to exist.
    pub(crate) history: Option<HistoryId>,
    /// The IDs of the restores that this pod knows to be complete.
    used_restores: BTreeSet<String>,
}

impl Record {
    pub(crate) async fn read(pod: &Pod) -> Result<Self, String> {
        let name = name(pod);
        let object = pod.api.get("configmaps", &name).await?;
        let parse = |text: &String| {
            HistoryId::parse(text.trim()).ok_or_else(|| {
                format!(
                    "the key {HISTORY} of the ConfigMap {name} must contain the cluster's \
                     identity, but has the invalid value {text:?}"
                )
            })
        };
        let history = object.data.get(HISTORY).map(parse).transpose()?;
        let mut record = Self { object, history, used_restores: BTreeSet::new() };
        record.refuse_unknown_survivor(pod).await?;
        let [requested, last, all] = [RESTORE, RESTORED, RESTORES].map(|key| record.get(key));
        let recorded = Recorded {
            requested: requested.as_deref(),
            last: last.as_deref(),
            all: all.as_deref(),
        };
        let volume = parent(&pod.config.member.data_dir);
        record.used_restores = used_restores::remember(volume, pod.name(), recorded);
        if let Some(id) = requested.filter(|id| !record.used_restores.contains(id)) {
            used_restores::note_request(volume, pod.name(), &id);
        }
        Ok(record)
    }

    /// Only for a pod that starts. Its reads follow each other, so none shows an older request.
    pub(crate) fn note_withdrawn_restores(&mut self, pod: &Pod) {
        let volume = parent(&pod.config.member.data_dir);
        let requested = self.get(RESTORE);
        let used = &mut self.used_restores;
        used_restores::withdraw_others(volume, pod.name(), requested.as_deref(), used);
    }

    pub(crate) fn has_restored_users(&self) -> bool {
        self.get(RESTORED_USERS).is_some()
    }

    pub(crate) async fn forget_restored_users(&self, pod: &Pod) -> Result<(), String> {
        self.patch(pod, self.removals(&[RESTORED_USERS])).await
    }

    /// The ID of the requested restore, if that has been carried out or withdrawn.
    pub(crate) fn restored(&self) -> Option<String> {
        self.get(RESTORE).filter(|id| self.used_restores.contains(id))
    }

    /// Adds the used IDs to the changes. A record with a history must have them all, since the
    /// first pod then takes any other ID for new.
    async fn patch(&self, pod: &Pod, mut changes: Changes) -> Result<(), String> {
        let used = used_restores::list(&self.used_restores);
        if used != self.get(RESTORES) {
            changes.insert(RESTORES.to_owned(), used);
        }
        if changes.is_empty() { Ok(()) } else { pod.api.patch(&self.object, &changes).await }
    }

    /// Takes a step by which a pod says what its volume holds.
    pub(crate) async fn report(&self, pod: &Pod, step: &Step) -> Result<(), String> {
        let [empty, store] = [EMPTY, STORE].map(|prefix| format!("{prefix}{}", pod.name()));
        let changes = match step {
            Step::RecordEmpty => Changes::from([(empty, Some("true".to_owned())), (store, None)]),
            Step::RecordStore(own) => {
                Changes::from([(empty, None), (store, Some(own.to_string()))])
            }
            Step::RecordRestored(id) if self.used_restores.contains(&withdrawal_of(id)) => {
                tracing::warn!(
                    restore = id.as_str(),
                    "skipping a restore that was withdrawn before; to restore, use a new restore ID"
                );
                Changes::from([(SKIPPED.to_owned(), Some(id.clone()))])
            }
            Step::RecordRestored(id) => {
                tracing::warn!(
                    restore = id.as_str(),
                    "skipping a restore that has already run; to restore again, use a new restore \
                     ID"
                );
                Changes::from([(RESTORED.to_owned(), Some(id.clone()))])
            }
            other => return Err(other.to_string()),
        };
        self.patch(pod, changes).await
    }

    /// The values of the keys that consist of `prefix` and a pod's name, by ordinal.
    fn reports(&self, pod: &Pod, prefix: &str) -> impl Iterator<Item = (u32, String)> {
        self.object.data.keys().filter_map(move |key| {
            pod.config.statefulset.ordinal(key.strip_prefix(prefix)?).zip(self.get(key))
        })
    }

    /// The times of the copies of the CAs that were reported for this version of their Secret.
    pub(crate) fn copies(&self, pod: &Pod, secret: &Object) -> BTreeMap<u32, Option<u64>> {
        let parse = |(ordinal, text): (u32, String)| {
            let (time, version) = text.split_once(' ')?;
            (version == secret.version()).then(|| (ordinal, time.parse().ok()))
        };
        self.reports(pod, COPY).filter_map(parse).collect()
    }

    pub(crate) async fn set_copy(
        &self,
        pod: &Pod,
        secret: &Object,
        time: Option<u64>,
    ) -> Result<(), String> {
        let time = time.map_or_else(|| "none".to_owned(), |time| time.to_string());
        let change =
            (format!("{COPY}{}", pod.name()), Some(format!("{time} {}", secret.version())));
        pod.api.patch(&self.object, &Changes::from([change])).await
    }

    pub(crate) async fn forget_copies(&self, pod: &Pod) -> Result<(), String> {
        pod.api.patch(&self.object, &self.removals(&[COPY, CAS_FROM])).await
    }

    fn removals(&self, prefixes: &[&str]) -> Changes {
        let keys = self.object.data.keys();
        let found = keys.filter(|key| prefixes.iter().any(|prefix| key.starts_with(prefix)));
        found.map(|key| (key.clone(), None)).collect()
    }

    pub(crate) fn requests_cas_of(&self, pod: &Pod) -> bool {
        self.get(CAS_FROM).is_some_and(|name| name == pod.name())
    }

    pub(crate) fn requests_new_cas(&self) -> bool {
        self.get(NEW_CAS).is_some_and(|value| value == "create")
    }

    /// Removes what no longer holds once this pod's member runs.
    pub(crate) async fn tidy(&self, pod: &Pod) -> Result<(), String> {
        let keys =
            [NEW_CAS.to_owned(), RECOVER_FORCE.to_owned(), format!("{STOPPED}{}", pod.name())];
        let present = keys.into_iter().filter(|key| self.object.data.contains_key(key));
        let mut changes: Changes = present.map(|key| (key, None)).collect();
        if self.history.is_some() {
            changes.extend(self.removals(&[EMPTY, STORE]));
        }
        // The Job of a requested restore may still be writing.
        let requested = self.get(RESTORE);
        for id in &self.used_restores {
            if Some(id) != requested.as_ref() {
                recovery::discard_restored(&pod.config, id).await;
            }
        }
        self.patch(pod, changes).await
    }

    pub(crate) async fn set_stopped(&self, pod: &Pod, end: LogEnd) -> Result<(), String> {
        if self.log_end(pod.name()) == Some(end) {
            return Ok(());
        }
        let LogEnd { history, last_entry: (term, index) } = end;
        let change =
            (format!("{STOPPED}{}", pod.name()), Some(format!("{history} {term} {index}")));
        pod.api.patch(&self.object, &Changes::from([change])).await
    }

    fn log_end(&self, pod: &str) -> Option<LogEnd> {
        let text = self.get(&format!("{STOPPED}{pod}"))?;
        let (history, entry) = text.split_once(' ')?;
        let (term, index) = entry.split_once(' ')?;
        let last_entry = (term.parse().ok()?, index.parse().ok()?);
        Some(LogEnd { history: HistoryId::parse(history)?, last_entry })
    }

    /// Withdraws the request to continue with this pod.
    pub(crate) async fn refuse_survivor(&self, pod: &Pod, ahead: u32) -> Result<(), String> {
        let own = pod.name();
        let ahead = pod.config.statefulset.pod(ahead);
        let reason = format!(
            "{ahead} is ahead of {own} in the Raft log. To recover from the newer data, run {}; \
             to discard the newer writes, run {}",
            recover_command(pod, &ahead),
            patch_command(pod, &format!("{RECOVER_FROM}: {own}, {RECOVER_FORCE}: {own}"))
        );
        let changes = [(RECOVER_FROM, None), (RECOVER_REFUSED, Some(reason.clone()))];
        let changes = Changes::from(changes.map(|(key, value)| (key.to_owned(), value)));
        self.patch(pod, changes).await?;
        tracing::error!(reason, "the recovery request was refused, and removed from the ConfigMap");
        Ok(())
    }

    /// All members stop for a recovery, and only the pod that it names can end it. A request that
    /// stayed in the record would take effect when a pod of that name is added.
    async fn refuse_unknown_survivor(&mut self, pod: &Pod) -> Result<(), String> {
        let Some(survivor) = self.get(RECOVER_FROM) else { return Ok(()) };
        let set = &pod.config.statefulset;
        let replicas = pod.api.replicas(&set.name).await?;
        if set.ordinal(&survivor).is_some_and(|ordinal| !is_surplus(ordinal, replicas)) {
            return Ok(());
        }
        self.object.data.remove(RECOVER_FROM);
        // If another pod has changed the record meanwhile, the next read tries again.
        let withdrawal = Changes::from([(RECOVER_FROM.to_owned(), None)]);
        if pod.api.patch(&self.object, &withdrawal).await.is_ok() {
            let pods: Vec<String> = (0..replicas).map(|ordinal| set.pod(ordinal)).collect();
            tracing::error!(
                "recover-from" = survivor,
                pods = pods.join(","),
                "the recovery request did not specify a pod of this StatefulSet, and was \
                 withdrawn. To choose a pod, run {}",
                recover_command(pod, "POD")
            );
        }
        Ok(())
    }

    fn get(&self, key: &str) -> Option<String> {
        self.object.data.get(key).map(|text| text.trim().to_owned()).filter(|text| !text.is_empty())
    }

    /// The recovery that has been requested and is not complete.
    pub(crate) fn recovery(&self) -> Option<Recovery> {
        let ended = [RESTORED, SKIPPED].map(|key| self.get(key));
        let restore = self.get(RESTORE).filter(|id| !ended.iter().flatten().any(|it| it == id));
        restore.map(Recovery::Restore).or_else(|| self.get(RECOVER_FROM).map(Recovery::Survivor))
    }

    /// What a start decides from.
    pub(crate) fn facts(&self, pod: &Pod, replicas: u32) -> ClusterRecord {
        let empty = self.reports(pod, EMPTY).map(|(ordinal, _)| ordinal).collect();
        let stores = self
            .reports(pod, STORE)
            .filter_map(|(ordinal, text)| Some((ordinal, Lineage::parse(&text)?.history)));
        let is_forced = self.get(RECOVER_FORCE) == self.get(RECOVER_FROM);
        let end = |ordinal| Some((ordinal, self.log_end(&pod.config.statefulset.pod(ordinal))?));
        let stopped = (0..replicas).filter(|_| !is_forced).filter_map(end).collect();
        let request = self.recovery();
        ClusterRecord {
            replicas,
            history: self.history,
            is_recovered: self.history.is_some() && self.get(RECOVERED) == self.get(HISTORY),
            request,
            forces_restore: self.get(RECOVER_FORCE).is_some_and(|id| Some(id) == self.get(RESTORE)),
            empty,
            stores: stores.collect(),
            stopped,
            ..ClusterRecord::default()
        }
    }

    pub(crate) fn says_empty(&self, pod: &str) -> bool {
        self.get(&format!("{EMPTY}{pod}")).is_some()
    }

    /// Records the cluster's history, and that `recovery` has brought it about.
    pub(crate) async fn set_history(
        &self,
        pod: &Pod,
        history: HistoryId,
        recovery: Option<&Recovery>,
    ) -> Result<(), String> {
        let mut changes = self.removals(&[EMPTY, STORE, STOPPED, RECOVER_FORCE, RECOVER_REFUSED]);
        changes.insert(HISTORY.to_owned(), Some(history.to_string()));
        changes.insert(RECOVERED.to_owned(), recovery.map(|_| history.to_string()));
        // A restore also ends an earlier request, such as one that named a pod without data.
        changes.extend(recovery.map(|_| (RECOVER_FROM.to_owned(), None)));
        if let Some(Recovery::Restore(id)) = recovery {
            changes.insert(RESTORED.to_owned(), Some(id.clone()));
            if !pod.config.statefulset.auth_config_map.is_empty() {
                changes.insert(RESTORED_USERS.to_owned(), Some(id.clone()));
            }
        }
        self.patch(pod, changes).await
    }
}

pub(crate) fn name(pod: &Pod) -> String {
    format!("{}-cluster", pod.config.statefulset.name)
}

/// The command that has the cluster continue with the data of `survivor`.
pub(crate) fn recover_command(pod: &Pod, survivor: &str) -> String {
    patch_command(pod, &format!("{RECOVER_FROM}: {survivor}"))
}

/// The command that withdraws such a request.
pub(crate) fn withdraw_command(pod: &Pod) -> String {
    patch_command(pod, &format!("{RECOVER_FROM}: null"))
}

/// The command that makes the pods forget the recorded history.
pub(crate) fn forget_command(pod: &Pod) -> String {
    patch_command(pod, &format!("{HISTORY}: null"))
}

pub(crate) fn record_command(pod: &Pod, history: History) -> String {
    // YAML would read some IDs as numbers.
    patch_command(pod, &format!("{HISTORY}: !!str {history}"))
}

pub(crate) fn force_restore_command(pod: &Pod, id: &str) -> String {
    patch_command(pod, &format!("{RECOVER_FORCE}: !!str {id}"))
}

pub(crate) fn refill_command(pod: &Pod) -> String {
    patch_command(pod, &format!("{CAS_FROM}: {}", pod.name()))
}

pub(crate) fn new_cas_command(pod: &Pod) -> String {
    patch_command(pod, &format!("{NEW_CAS}: create"))
}

/// The patch is YAML, since the quotes of JSON would be escaped in a log line.
fn patch_command(pod: &Pod, change: &str) -> String {
    let namespace = &pod.api.namespace;
    let name = name(pod);
    format!("`kubectl -n {namespace} patch configmap {name} -p 'data: {{{change}}}'`")
}
