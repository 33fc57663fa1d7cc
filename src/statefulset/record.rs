//! The ConfigMap `<StatefulSet>-cluster`. Like the member file of a package it records, outside the
//! volumes, that there is data. It also carries an operator's request for a recovery.

use super::api::{Changes, Object};
use super::{Pod, is_surplus};
use crate::lifecycle::{ClusterRecord, Recovery};
use crate::types::history::HistoryId;

const HISTORY: &str = "history";
/// Prefix of the key by which a pod says, before the cluster is founded, that it has no data.
const EMPTY: &str = "empty.";
const RECOVER_FROM: &str = "recover-from";
const RESTORE: &str = "restore";
/// The last value of [`RESTORE`] that was carried out.
const RESTORED: &str = "restored";

pub(super) struct Record {
    object: Object,
    /// The history of the cluster; `None` if none is known to exist.
    pub(super) history: Option<HistoryId>,
}

impl Record {
    pub(super) async fn read(pod: &Pod) -> Result<Self, String> {
        let name = name(pod);
        let object = pod.api.get("configmaps", &name).await?;
        let parse = |text: &String| {
            HistoryId::parse(text.trim()).ok_or_else(|| {
                format!("the key {HISTORY} of the ConfigMap {name} is no ID: {text:?}")
            })
        };
        let history = object.data.get(HISTORY).map(parse).transpose()?;
        let mut record = Self { object, history };
        record.refuse_unknown_survivor(pod).await?;
        Ok(record)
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
                "the request for a recovery names no pod, and was withdrawn. Name one of the pods \
                 by {}",
                recover_command(pod, "POD")
            );
        }
        Ok(())
    }

    fn get(&self, key: &str) -> Option<String> {
        self.object.data.get(key).map(|text| text.trim().to_owned()).filter(|text| !text.is_empty())
    }

    /// The recovery that has been requested and is not complete.
    pub(super) fn recovery(&self) -> Option<Recovery> {
        let restore = self.get(RESTORE).filter(|id| self.get(RESTORED).as_ref() != Some(id));
        restore.map(Recovery::Restore).or_else(|| self.get(RECOVER_FROM).map(Recovery::Survivor))
    }

    /// What a start decides from.
    pub(super) fn facts(&self, pod: &Pod, replicas: u32) -> ClusterRecord {
        let says_empty = |ordinal: &u32| self.says_empty(&pod.config.statefulset.pod(*ordinal));
        let empty = (0..replicas).chain([pod.ordinal]).filter(says_empty).collect();
        ClusterRecord { replicas, history: self.history, request: self.recovery(), empty }
    }

    fn says_empty(&self, pod: &str) -> bool {
        self.get(&format!("{EMPTY}{pod}")).is_some()
    }

    /// Records whether this pod has no data.
    pub(super) async fn set_empty(&self, pod: &Pod, is_empty: bool) -> Result<(), String> {
        let change = (format!("{EMPTY}{}", pod.name()), is_empty.then(|| "true".to_owned()));
        pod.api.patch(&self.object, &Changes::from([change])).await
    }

    /// Records the cluster's history, and that `recovery` has brought it about.
    pub(super) async fn set_history(
        &self,
        pod: &Pod,
        history: HistoryId,
        recovery: Option<&Recovery>,
    ) -> Result<(), String> {
        let empty = self.object.data.keys().filter(|key| key.starts_with(EMPTY));
        let mut changes: Changes = empty.map(|key| (key.clone(), None)).collect();
        changes.insert(HISTORY.to_owned(), Some(history.to_string()));
        // A restore also ends an earlier request, such as one that named a pod without data.
        changes.extend(recovery.map(|_| (RECOVER_FROM.to_owned(), None)));
        if let Some(Recovery::Restore(id)) = recovery {
            changes.insert(RESTORED.to_owned(), Some(id.clone()));
        }
        pod.api.patch(&self.object, &changes).await
    }
}

pub(super) fn name(pod: &Pod) -> String {
    format!("{}-cluster", pod.config.statefulset.name)
}

/// The command that has the cluster go on with the data of `survivor`.
pub(super) fn recover_command(pod: &Pod, survivor: &str) -> String {
    patch_command(pod, &format!("{RECOVER_FROM}: {survivor}"))
}

/// The command that withdraws such a request.
pub(super) fn withdraw_command(pod: &Pod) -> String {
    patch_command(pod, &format!("{RECOVER_FROM}: null"))
}

/// The command that makes the pods forget the recorded history.
pub(super) fn forget_command(pod: &Pod) -> String {
    patch_command(pod, &format!("{HISTORY}: null"))
}

/// The patch is YAML, since the quotes of JSON would be escaped in a log line.
fn patch_command(pod: &Pod, change: &str) -> String {
    let namespace = &pod.api.namespace;
    let name = name(pod);
    format!("`kubectl -n {namespace} patch configmap {name} -p 'data: {{{change}}}'`")
}
