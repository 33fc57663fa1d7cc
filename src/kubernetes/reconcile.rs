//! Keeps a running member in step with the StatefulSet and its record.

use tokio::time::sleep;

use crate::record::{self, Record};
use crate::{POLL_INTERVAL, Pod, RETRY, is_surplus, quiet_log};
use etcd_consensus::{Change, Member, Node};
use etcd_lifecycle::history::{History, HistoryId};
use etcd_lifecycle::{LogEnd, Recovery, Source};

impl Pod {
    /// Starts the task that follows the StatefulSet. A new history is recorded before this returns,
    /// and so before it is served.
    pub async fn follow(&self, node: &Node) {
        let quiet = quiet_log();
        while let Err(error) = self.record_new_history(node).await {
            quiet.log(|_| {
                tracing::warn!(
                    error,
                    "cannot record the cluster's identity in the ConfigMap yet; trying again"
                )
            });
            sleep(RETRY).await;
        }
        let pod = self.clone();
        let node = node.clone();
        self.spawn("statefulset", async move {
            let advice = quiet_log();
            let mut had_leader = true;
            loop {
                if let Err(error) = pod.reconcile(&node).await {
                    quiet.log(|_| {
                        tracing::warn!(
                            error,
                            "cannot reconcile the cluster membership with the StatefulSet"
                        )
                    });
                }
                sleep(POLL_INTERVAL).await;
                let has_leader = node.status().leader.is_some();
                let votes = node.members().iter().any(|it| it.id == node.id() && !it.is_learner);
                if !has_leader
                    && !had_leader
                    && votes
                    && let Ok((term, index)) = node.last_entry().await
                {
                    match pod.missing_replicas(&node).await {
                        Some(needed) => advice.log(|_| log_too_few_replicas(needed)),
                        None => advice.log(|_| pod.log_lost_quorum(term, index)),
                    }
                }
                had_leader = has_leader;
            }
        });
    }

    /// Waits until the member's history has its ID, and fails unless that is the recorded one and
    /// the member is still part of it. A restored store has no ID before its first election.
    pub async fn check_history(&self, node: &Node) -> Result<(), String> {
        let check = async {
            let Source::Existing(Some(recorded)) = self.source else { return Ok(()) };
            let own = history(node, false).await;
            let name = record::name(self);
            if own == recorded {
                return Ok(());
            }
            Err(format!(
                "this member's data belongs to the cluster with the identity {own}, but the \
                 ConfigMap {name} records the identity {recorded}; the cluster may have been \
                 restored or recovered without this member"
            ))
        };
        tokio::select! {
            biased;
            () = node.removed() => Err("this member was removed, so its pod is restarting".to_owned()),
            checked = check => checked,
        }
    }

    async fn record_new_history(&self, node: &Node) -> Result<(), String> {
        let recovery = match &self.source {
            Source::Existing(_) => return Ok(()),
            Source::Bootstrapped => None,
            Source::Recovered(recovery) => Some(recovery),
        };
        // Until this member leads, a restart would find its old membership and need the request.
        let history = history(node, matches!(recovery, Some(Recovery::Survivor(_)))).await;
        let record = Record::read(self).await?;
        let is_overtaken = match recovery {
            Some(recovery) => record.recovery().as_ref() != Some(recovery),
            None => record.history.is_some(),
        };
        if !is_overtaken {
            return record.set_history(self, history, recovery).await;
        }
        if record.history != Some(history) {
            let error = format!("the ConfigMap {} has changed meanwhile", record::name(self));
            self.supervisor.fail("statefulset", error.clone());
            return Err(error);
        }
        Ok(())
    }

    /// Holds the pod, and returns why its member ends. Before a recovery from one pod the member runs
    /// on until it has recorded where its log ends, and that pod waits meanwhile.
    pub(crate) async fn prepare_stop(&self, record: &Record, node: &Node) -> String {
        self.hold();
        let quiet = quiet_log();
        let own = node.lineage().history;
        let is_superseded = record.history.is_some_and(|id| own.differs_from(History::Named(id)));
        while !is_superseded && let Err(error) = self.record_log_end(node).await {
            quiet.log(|_| {
                tracing::warn!(
                    error,
                    "cannot record this member's last Raft log position in the ConfigMap for the \
                     requested recovery; trying again"
                )
            });
            sleep(RETRY).await;
        }
        let name = record::name(self);
        format!(
            "this member is restarting: according to the ConfigMap {name}, either a recovery is \
             requested, or the cluster was restored or recovered from other data"
        )
    }

    async fn record_log_end(&self, node: &Node) -> Result<(), String> {
        let record = Record::read(self).await?;
        let last_entry = node.last_entry().await.ok();
        match (record.recovery(), node.lineage().history.id().zip(last_entry)) {
            (Some(Recovery::Survivor(_)), Some((history, last_entry))) => {
                record.set_stopped(self, LogEnd { history, last_entry }).await
            }
            _ => Ok(()),
        }
    }

    async fn reconcile(&self, node: &Node) -> Result<(), String> {
        // A member that serves already leaves it to the reports of the others to confirm its history.
        if let Some(reason) = self.follow_record(node, None).await? {
            self.supervisor.fail("statefulset", reason);
            return Ok(());
        }
        if node.status().is_leader {
            let replicas = self.api.replicas(&self.config.statefulset.name).await?;
            for member in node.members().iter().filter(|it| self.is_surplus_member(it, replicas)) {
                remove(node, member, replicas).await?;
            }
        }
        Ok(())
    }

    fn is_surplus_member(&self, member: &Member, replicas: u32) -> bool {
        let mut ordinals = member.peer_urls.iter().filter_map(|url| self.ordinal_at(url));
        ordinals.any(|ordinal| is_surplus(ordinal, replicas))
    }

    /// The replicas that give every voter a pod, if the StatefulSet has fewer.
    async fn missing_replicas(&self, node: &Node) -> Option<u32> {
        let replicas = self.api.replicas(&self.config.statefulset.name).await.ok()?;
        let members = node.members();
        let urls = members.iter().filter(|it| !it.is_learner).flat_map(|it| &it.peer_urls);
        let last = urls.filter_map(|url| self.ordinal_at(url)).max()?;
        is_surplus(last, replicas).then_some(last + 1)
    }

    fn log_lost_quorum(&self, term: u64, index: u64) {
        tracing::warn!(
            "log-term" = term,
            "log-index" = index,
            "this pod has its data, but the cluster has no quorum. Start the pods that are down. \
             If a majority of the volumes is lost, restore a backup, or recover from the pod with \
             the newest data. That pod logs the highest log-term (in a tie, the highest \
             log-index). To recover from this pod, run {}",
            record::recover_command(self, self.name())
        );
    }
}

fn log_too_few_replicas(needed: u32) {
    tracing::warn!(
        "the cluster has no quorum, and some of its members have no pod. Set replicas back to \
         {needed}; to scale down, lower replicas while the cluster has a quorum"
    );
}

/// Waits until the member's history has an ID and, if it `must_lead`, until it leads.
async fn history(node: &Node, must_lead: bool) -> HistoryId {
    loop {
        match node.lineage().history.id() {
            Some(history) if !must_lead || node.status().is_leader => return history,
            _ => sleep(RETRY / 20).await,
        }
    }
}

/// Removes the member of a pod that the StatefulSet no longer has.
pub(crate) async fn remove(node: &Node, member: &Member, replicas: u32) -> Result<(), String> {
    let id = member.id;
    let urls = member.peer_urls.join(",");
    let removed = node.changes().change(Change::Remove(id)).await;
    removed.map_err(|error| format!("cannot remove the member at {urls} yet: {error}"))?;
    tracing::info!("removed-member-id" = %id, urls, replicas, "removed a member to scale down");
    Ok(())
}
