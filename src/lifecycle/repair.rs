//! What a member needs in order to take part in its cluster.

use std::fmt;

use super::peers::ListedCluster;
use crate::history::HistoryId;
use etcd_base::types::ids::MemberId;
use etcd_base::types::url::Url;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Repair {
    Nothing,
    /// There is no store, and the cluster waits for this member's first start.
    Expected {
        member: MemberId,
        url: Url,
        cluster: ListedCluster,
    },
    /// There is a store, and the cluster cannot be asked for this reason.
    Unchecked(String),
    /// The store is intact, and the cluster has other peer URLs for it.
    Move {
        contact: Contact,
        id: MemberId,
        peer_urls: Vec<String>,
    },
    /// The member is a learner that nobody promotes.
    Promote {
        contact: Contact,
        id: MemberId,
    },
    /// The member begins again with an empty store and another ID.
    Rejoin {
        contact: Contact,
        cause: Cause,
        entry: Entry,
    },
}

/// The member through which the membership is changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    pub url: Url,
    pub cluster: u64,
    pub history: Option<HistoryId>,
}

/// Why a member cannot continue under its ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    NoStore,
    LostData,
    Differs,
    Damaged,
    Removed,
    OtherHistory,
    /// It votes, and is to be a standby.
    Demoted,
}

/// How the new member gets into the member list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Entry {
    /// It is there already, and has not started.
    Listed {
        id: MemberId,
        is_learner: bool,
    },
    ReplaceVoter(MemberId),
    ReplaceLearner(MemberId),
    Add,
    /// It is added as a standby, after this former self is removed.
    Standby(Option<MemberId>),
}

impl Repair {
    pub fn is_needed(&self) -> bool {
        matches!(self, Self::Move { .. } | Self::Promote { .. } | Self::Rejoin { .. })
    }

    /// False if there is a store, and the cluster could not be asked about it.
    pub fn is_checked(&self) -> bool {
        !matches!(self, Self::Unchecked(_))
    }
}

impl fmt::Display for Repair {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nothing => {
                write!(out, "This member keeps its store and its membership: neither needs repair.")
            }
            Self::Expected { member: id, .. } => write!(
                out,
                "The cluster expects this machine as member {id}, so you only need to start \
                 etcd."
            ),
            Self::Unchecked(reason) => write!(
                out,
                "This member has its store, but the cluster is unreachable ({reason}), so its \
                 membership was not checked."
            ),
            Self::Move { id, peer_urls, .. } => write!(
                out,
                "The cluster lists outdated peer URLs for member {id}, so they will be changed \
                 to {}, and the member keeps its ID and its data.",
                peer_urls.join(",")
            ),
            Self::Promote { id, .. } => write!(
                out,
                "Member {id} is a learner, and will be marked for automatic promotion. The \
                 leader will then promote it once it has caught up."
            ),
            Self::Rejoin { cause, entry, .. } => write!(out, "{cause} {entry}."),
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let wrong = match self {
            Self::NoStore => return out.write_str("This machine has no data, so it will"),
            Self::LostData => "This member has lost data",
            Self::Differs => "This member differs from a majority of the cluster",
            Self::Damaged => "This member has a damaged file",
            Self::Demoted => {
                "This member is a voter but is configured as a permanent learner (`standby`)"
            }
            Self::Removed => "This member was removed from the cluster",
            Self::OtherHistory => {
                "This member was bootstrapped or restored separately from the other members"
            }
        };
        write!(
            out,
            "{wrong}, so its store will be moved to set-aside/ in the data directory, and the \
             member will"
        )
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let learner = "as a learner that is promoted once it has caught up";
        match self {
            Self::Listed { id, .. } => {
                write!(out, "join as member {id}, which the cluster expects")
            }
            Self::ReplaceVoter(old) | Self::ReplaceLearner(old) => {
                write!(out, "replace member {old} {learner}")
            }
            Self::Standby(_) => write!(out, "be added as a standby"),
            Self::Add => write!(out, "be added {learner}"),
        }
    }
}
