//! What a pod says while it waits, with the commands that end the wait.

use crate::Pod;
use crate::record::{self, forget_command, new_cas_command, recover_command, withdraw_command};
use crate::recovery::restored_dir;
use etcd_lifecycle::history::History;
use etcd_lifecycle::{CaWait, ClusterRecord, Facts, Obstacle, PodWait};

pub(crate) fn describe(pod: &Pod, wait: &PodWait, facts: &Facts) -> String {
    let withdraw = withdraw_command(pod);
    let go_on_here = recover_command(pod, pod.name());
    let record = facts.pod.as_ref().and_then(|pod| pod.record.clone().ok()).unwrap_or_default();
    match wait {
        PodWait::Cas(wait) => for_cas(pod, wait, &record),
        PodWait::RestoreMayRepeat(id) => for_restore(pod, id, &record),
        PodWait::Unconfirmed => {
            "this pod is not serving clients yet, because its data may be outdated; waiting for \
             the Kubernetes API or all other members to confirm that the cluster was not restored \
             or recovered from other data"
                .to_owned()
        }
        PodWait::Unrecorded { own: own @ History::Named(_), pods: others } => format!(
            "the ConfigMap {} does not record the cluster's identity, and {} may have newer data \
             than this pod: start those pods, or scale the StatefulSet back up. If the cluster \
             was not recovered or restored while this pod was down, run {}",
            record::name(pod),
            pods(pod, others.iter().copied()),
            record::record_command(pod, *own)
        ),
        PodWait::Unrecorded { .. } => {
            "the ConfigMap does not record the cluster's identity yet; see the logs of the pods \
             that have data"
                .to_owned()
        }
        PodWait::Api(reason) | PodWait::RestoreUnusable(reason) => reason.clone(),
        PodWait::OtherSurvivor(name) => format!(
            "a recovery from the data of the pod {name:?} is requested; see that pod's log, or \
             withdraw the request with {withdraw}"
        ),
        PodWait::SurvivorIsEmpty => format!(
            "a recovery from this pod is requested, but this pod has no data: choose another pod \
             with {}, or withdraw the request with {withdraw}",
            recover_command(pod, "POD")
        ),
        PodWait::RestoreElsewhere(id) => {
            format!("the restore {id} is not complete; see the log of the first pod")
        }
        PodWait::RestoreNotWritten(id) => format!(
            "the restore {id} has not written a store to {} yet; see the log of its Job, or \
             withdraw the request to continue with the existing data",
            restored_dir(&pod.config, id).display()
        ),
        PodWait::StillRuns(url) => {
            format!("the recovery will begin once the member at {url} has stopped")
        }
        PodWait::NoQuorumOfRecorded { recorded, own } => format!(
            "this pod's data belongs to the cluster with the identity {own}, but the ConfigMap {} \
             specifies a different cluster, {recorded}, which has no quorum: start the other \
             pods. To recover the cluster from this pod's data instead, run {go_on_here}",
            record::name(pod)
        ),
        PodWait::EmptyCluster => format!(
            "this pod has data, but the running cluster may have been bootstrapped empty without \
             this pod. To keep this pod's data and discard the cluster's, run {go_on_here}; to \
             discard this pod's data, delete the PVC data-{} and this pod",
            pod.name()
        ),
        PodWait::Held => format!(
            "the cluster may have been restored or recovered without this pod: start the other \
             pods. To recover the cluster from this pod's data instead, run {go_on_here}"
        ),
        PodWait::Surplus { replicas } => format!("the StatefulSet has only {replicas} replicas"),
        PodWait::Rejoin(obstacle) => explain(pod, obstacle, facts),
    }
}

fn for_cas(pod: &Pod, wait: &CaWait, record: &ClusterRecord) -> String {
    let secret = &pod.config.statefulset.ca_secret;
    match wait {
        CaWait::Bootstrap => unmounted(pod, record).unwrap_or_else(|| not_yet_empty(pod, record)),
        CaWait::Refill => {
            format!("the Secret {secret} is empty; waiting for a pod that has the CAs")
        }
        CaWait::NewerCopy(others) => format!(
            "the Secret {secret} is empty, and {} may have newer CAs than this pod: start those \
             pods, or scale the StatefulSet back up. If the CAs were not changed while this pod \
             was down, run {}",
            pods(pod, others.iter().copied()),
            record::refill_command(pod)
        ),
        CaWait::Request => format!(
            "the Secret {secret} is empty, and this volume has no copy of the CAs. Start a pod \
             that has the CAs, or restore the Secret. New CAs lock out every client until it has \
             read its Secret again; to create new CAs anyway, run {}",
            new_cas_command(pod)
        ),
    }
}

fn for_restore(pod: &Pod, id: &str, record: &ClusterRecord) -> String {
    let others = pods(pod, record.unreported().chain(record.unmounted.iter().copied()));
    let remedy = unreadable_claims(record).unwrap_or_else(|| {
        format!("Start {others}, whose volumes record whether the restore has run")
    });
    format!(
        "the ConfigMap {} does not record the cluster's identity, so this pod cannot tell whether \
         the restore {id} has already run. {remedy}. To restore anyway, and discard all current \
         data, run {}",
        record::name(pod),
        record::force_restore_command(pod, id)
    )
}

fn unreadable_claims(record: &ClusterRecord) -> Option<String> {
    Some(format!(
        "The PVCs of scaled-down pods may have data, but this pod cannot look them up ({}): \
         upgrade the chart, or grant the pod's Role permission to get persistentvolumeclaims",
        record.claims_error.as_ref()?
    ))
}

fn pods(pod: &Pod, ordinals: impl Iterator<Item = u32>) -> String {
    ordinals.map(|ordinal| pod.config.statefulset.pod(ordinal)).collect::<Vec<_>>().join(", ")
}

fn not_yet_empty(pod: &Pod, record: &ClusterRecord) -> String {
    let unknown = pods(pod, (0..record.replicas).filter(|it| !record.empty.contains(it)));
    if unknown.is_empty() {
        return "the first pod will bootstrap the cluster; see its log".to_owned();
    }
    format!(
        "the first pod will bootstrap the cluster once every pod has started and has found its \
         volume empty; still waiting for: {unknown}"
    )
}

fn unmounted(pod: &Pod, record: &ClusterRecord) -> Option<String> {
    if let Some(advice) = unreadable_claims(record).filter(|_| record.history.is_none()) {
        return Some(format!("this pod has no data and will not bootstrap a cluster. {advice}"));
    }
    let needed = record.unmounted.last()? + 1;
    Some(format!(
        "this pod has no data and will not bootstrap a cluster, since the PVCs of {} may have \
         data. Set replicas back to the previous value, at most {needed}. If those PVCs are no \
         longer needed, either restore a backup, or delete the PVCs",
        pods(pod, record.unmounted.iter().copied())
    ))
}

/// Why a pod without a usable store cannot join, and what to do.
fn explain(pod: &Pod, obstacle: &Obstacle, facts: &Facts) -> String {
    use Obstacle::{DamagedAlone, NoOthers, NoQuorum, Unreachable};
    let record = facts.pod.as_ref().and_then(|pod| pod.record.as_ref().ok());
    let (Some(record), NoQuorum | Unreachable { .. } | NoOthers | DamagedAlone) =
        (record, obstacle)
    else {
        return obstacle.to_string();
    };
    let others = facts.standings.iter().flat_map(|survey| &survey.views);
    let survivors = others.filter(|(_, other)| other.lineage.history != History::Blank);
    let survivors: Vec<_> = survivors.filter_map(|(url, _)| url.host().split('.').next()).collect();
    if let Some(advice) = unmounted(pod, record).filter(|_| survivors.is_empty()) {
        return advice;
    }
    if record.history.is_none() && survivors.is_empty() {
        return not_yet_empty(pod, record);
    }
    let remedy = match &survivors[..] {
        [only] => format!(
            "continue with the data of {only}, the only running pod that has data, by running {}, \
             or restore a backup",
            recover_command(pod, only)
        ),
        [_, ..] => format!(
            "restore a backup, or recover from the pod with the newest data. To find that pod, \
             compare the logs of {} and choose the highest log-term (in a tie, the highest \
             log-index). Then run {}",
            survivors.join(" and "),
            recover_command(pod, "POD")
        ),
        [] => format!(
            "no reachable pod has data. You can continue with the data of a stopped pod by \
             running {}, restore a backup, or bootstrap an empty cluster by running {}",
            recover_command(pod, "POD"),
            forget_command(pod)
        ),
    };
    let cause = match obstacle {
        Unreachable { reasons } => format!(" ({reasons})"),
        _ => String::new(),
    };
    format!(
        "this pod has no data and will not bootstrap a cluster, since the cluster exists and has \
         no quorum. Start the pods that are down. If a majority of the volumes is lost: \
         {remedy}{cause}"
    )
}
