//! Decides whether a running member may serve clients, and fills an emptied record.

use crate::arrival::Reading;
use crate::record::{self, Record};
use crate::{POLL_INTERVAL, Pod, waiting};
use etcd_base::types::url::Url;
use etcd_cluster::startup::Inquiry;
use etcd_consensus::Node;
use etcd_lifecycle::{Contents, PodStage, RunningMember, Standing, Step, Survey, Wait, decide};
use etcd_net::transport::Credentials;
use etcd_storage::history_file::HistoryFile;

impl Pod {
    pub fn needs_confirmation(&self) -> bool {
        self.confirmed_at.lock().is_none()
    }

    /// Waits until the record or the other pods confirm the history. The member votes meanwhile, so
    /// that those which serve keep their quorum.
    pub async fn confirm(
        &self,
        node: &Node,
        credentials: Option<&Credentials>,
    ) -> Result<(), String> {
        let mut views = Vec::new();
        loop {
            match self.follow_record(node, Some(views)).await {
                Ok(None) => return Ok(()),
                Ok(Some(reason)) => return Err(reason),
                Err(reason) => self.wait(&reason).await,
            }
            views = Inquiry::all_standings(&self.config, credentials, POLL_INTERVAL).await;
        }
    }

    /// Returns why the member must stop, if it must; the error says what it waits for. `views` are
    /// the standings of the others, while the member does not serve yet.
    pub(crate) async fn follow_record(
        &self,
        node: &Node,
        views: Option<Vec<(Url, Standing)>>,
    ) -> Result<Option<String>, String> {
        let serves = views.is_none();
        let standings = Survey { views: views.unwrap_or_default(), failures: Vec::new() };
        loop {
            let read = self.read_for_member().await;
            let has_quorum = serves
                && read.as_ref().map_err(Clone::clone)?.0.history.is_none()
                && node.status().leader.is_some()
                && node.linear().read_index().await.is_ok();
            let stage = PodStage::Running(self.member(node, has_quorum));
            let mut facts = self.facts_at(stage, &read, Contents::EMPTY);
            facts.standings = Some(standings.clone());
            match (decide(&facts), read) {
                (Step::Wait(Wait::Pod(wait)), _) => {
                    return Err(waiting::describe(self, &wait, &facts));
                }
                (Step::Stop, read) => return Ok(Some(self.prepare_stop(&read?.0, node).await)),
                (Step::Serve, Err(_)) => return Ok(None),
                (step @ (Step::Serve | Step::RecordHistory), Ok((record, _))) => {
                    *self.confirmed_at.lock() = Some(self.api.outages());
                    match node.lineage().history.id().filter(|_| step == Step::RecordHistory) {
                        Some(own) => record.set_history(self, own, None).await?,
                        None if serves => record.tidy(self).await?,
                        None => {}
                    }
                    return Ok(None);
                }
                (other, read) => read?.0.report(self, &other).await?,
            }
        }
    }

    async fn read_for_member(&self) -> Reading {
        let record = Record::read(self).await;
        self.note_object("configmap", &record::name(self), record.is_ok());
        let record = record?;
        // The replicas matter only for an empty record, and a member must stop without them too.
        let is_empty = record.history.is_none() && record.recovery().is_none();
        let replicas =
            if is_empty { self.api.replicas(&self.config.statefulset.name).await? } else { 0 };
        let facts = record.facts(self, replicas);
        Ok((record, facts))
    }

    fn member(&self, node: &Node, has_quorum: bool) -> RunningMember {
        let members = node.members();
        let urls = members.iter().flat_map(|member| &member.peer_urls);
        let stored = HistoryFile::of(&self.config.member.data_dir).verified().ok().flatten();
        RunningMember {
            id: node.id().0,
            history: node.lineage().history,
            previous: stored.and_then(|record| record.previous),
            members: members.iter().map(|member| member.id.0).collect(),
            pods: urls.filter_map(|url| self.ordinal_at(url)).collect(),
            is_current: *self.confirmed_at.lock() == Some(self.api.outages()),
            has_quorum,
        }
    }
}
