//! Agrees on the ID of a history: a leader that finds none chooses one and commits it.
//!
//! A leader has applied all entries of earlier terms, and proposes only in its own, so exactly one
//! ID is ever committed. Members take it from their state, or from the first peer that has it.

use super::node::Node;
use etcd_base::tasks::{Stop, until_tick};
use etcd_lifecycle::history::HistoryId;
use etcd_proto::internal::request::Op;
use etcd_state::Reader;
use etcd_state::membership::history_attributes;

impl Node {
    /// Stores the committed history ID. If there is none and this member leads, commits
    /// `candidate`.
    pub(super) async fn name_history(self, reader: Reader, candidate: HistoryId, stop: Stop) {
        let mut leadership = self.leadership();
        let naming = async {
            loop {
                let now = *leadership.borrow_and_update();
                if now.is_leader {
                    self.history.lead();
                    self.commit_history(&reader, now.term, candidate).await;
                }
                if let Some(id) = reader.members().history() {
                    self.history.name(id);
                }
                self.history.save();
                // Poll as well: the membership may grow without a change of leadership.
                let changed = leadership.changed();
                let _ =
                    tokio::time::timeout(until_tick(self.shared.limits.election), changed).await;
            }
        };
        stop.until(naming).await;
    }

    async fn commit_history(&self, reader: &Reader, term: u64, candidate: HistoryId) {
        let committed = reader.members().history();
        let id = self.history.history().id().or(committed).unwrap_or(candidate);
        if committed.is_none() && self.members().len() == 1 {
            // A sole member has nobody to agree with.
            self.history.name(id);
        } else if committed != Some(id) {
            let op = Op::MemberAttributes(history_attributes(id));
            if let Err(error) = self.proposer().propose_in(term, op).await {
                tracing::debug!(%error, "the leader could not commit the ID that distinguishes \
                     this cluster from a restored or recreated cluster");
            }
        }
    }
}
