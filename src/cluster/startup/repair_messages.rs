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
    #[serde(default)]
    pub returner: Returner,
}

/// What a machine says of itself, in case its name is not in the member list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Returner {
    /// The history in which it was a member last.
    pub history: Option<HistoryId>,
    /// Whether an administrator has set it up to add itself, as with `--auto-rejoin`.
    pub is_automatic: bool,
}

impl Returner {
    /// Whether it may add itself to a cluster with this history. A recovery begins a new history,
    /// and wants the former members back. Within one history, only an administrator removes them.
    pub fn may_add_itself(self, history: Option<HistoryId>) -> bool {
        let is_left_behind = self.history.is_some() && self.history != history;
        self.is_automatic || is_left_behind
    }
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
