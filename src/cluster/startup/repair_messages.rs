//! The JSON messages of the peer port by which a machine repairs its membership.

use serde::{Deserialize, Serialize};

use etcd_lifecycle::history::HistoryId;

/// `GET` yields a [`etcd_lifecycle::Standing`].
pub const STANDING_PATH: &str = "/members/standing";
/// `GET` yields whether the member serves API version 2 since its cluster was converted from etcd 3.3.
pub const DEFAULTS_3_3_PATH: &str = "/members/defaults-3.3";
/// `POST` takes a [`RepairRequest`], and yields `Result<u64, Refusal>` with a member's ID.
pub const REPAIR_PATH: &str = "/members/repair";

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
