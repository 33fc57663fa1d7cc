//! The JSON messages of the peer port by which a machine mends its membership.

use serde::{Deserialize, Serialize};

use crate::bootstrap::probe::ListedMember;
use crate::types::history::{HistoryId, Lineage};
use crate::types::ids::MemberId;

/// `GET` yields a [`Standing`].
pub const STANDING_PATH: &str = "/members/standing";
/// `POST` takes a [`RepairRequest`], and yields `Result<u64, Refusal>` with a member's ID.
pub const REPAIR_PATH: &str = "/members/repair";

/// What one member knows of its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    pub cluster: u64,
    pub member: u64,
    pub lineage: Lineage,
    /// Whether a quorum has confirmed that the rest is current.
    pub has_quorum: bool,
    pub members: Vec<ListedMember>,
    pub removed: Vec<u64>,
    /// The learners that the leader promotes by itself.
    pub promotions: Vec<u64>,
}

impl Standing {
    pub(super) fn get(&self, id: MemberId) -> Option<&ListedMember> {
        self.members.iter().find(|member| member.id == id.0)
    }

    pub(super) fn voters(&self) -> usize {
        self.members.iter().filter(|member| !member.is_learner).count()
    }

    pub(super) fn has_served(&self, id: MemberId) -> bool {
        self.get(id).is_some_and(ListedMember::has_served)
    }

    /// Whether `member` is a learner that nobody promotes.
    pub(super) fn is_stranded(&self, member: &ListedMember) -> bool {
        member.is_learner && !self.promotions.contains(&member.id)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairRequest {
    /// The cluster and the history for which the step was decided.
    pub cluster: u64,
    pub history: Option<HistoryId>,
    pub step: Step,
}

/// A membership change. The member that it updates, replaces or removes must not respond.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    Update { id: u64, peer_urls: Vec<String> },
    Replace { id: u64, peer_urls: Vec<String> },
    Remove { id: u64 },
    AddLearner { peer_urls: Vec<String> },
    PromoteLater { id: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    pub reason: String,
    /// Whether the same request may succeed in a few seconds.
    pub is_transient: bool,
}
