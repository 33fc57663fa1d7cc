//! What the peer ports of the other members say to a machine that starts or rejoins.

use serde::{Deserialize, Serialize};

use super::record::Witness;
use crate::history::{History, Lineage};
use crate::origin::Origin;
use etcd_base::types::go_formats::nil_as_empty;
use etcd_base::types::ids::{ClusterId, MemberId};
use etcd_base::types::url::Url;

/// A member in the list that the peer port serves.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedMember {
    pub id: u64,
    #[serde(default, rename = "peerURLs", deserialize_with = "nil_as_empty")]
    pub peer_urls: Vec<String>,
    #[serde(default)]
    pub name: String,
    #[serde(default, rename = "clientURLs", deserialize_with = "nil_as_empty")]
    pub client_urls: Vec<String>,
    #[serde(default, rename = "isLearner")]
    pub is_learner: bool,
}

impl ListedMember {
    /// Whether the member has exactly these peer URLs, compared as text.
    pub fn has_urls(&self, urls: &[Url]) -> bool {
        let is_listed = |url: &Url| self.peer_urls.contains(&url.to_string());
        self.peer_urls.len() == urls.len() && urls.iter().all(is_listed)
    }
}

/// A cluster's ID and members, as `/members` of one member reports them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedCluster {
    pub id: ClusterId,
    pub members: Vec<ListedMember>,
    /// `None` from the Go etcd.
    pub witness: Option<Witness>,
}

impl ListedCluster {
    /// Whether a member has served. It publishes its client URLs only after its log has a vote, and
    /// a conversion keeps the fact, but not the URLs.
    pub(super) fn has_served(&self, member: &ListedMember) -> bool {
        let origin = self.witness.as_ref().and_then(|witness| witness.origin.as_ref());
        has_served(member, origin)
    }

    /// Whether the cluster has come into being, as opposed to founders that wait for each other.
    pub fn exists(&self) -> bool {
        self.members.iter().any(|member| self.has_served(member))
    }

    /// What a new store of `member` may take over. With the ID of a history that does not list it, it
    /// would no longer count as blank, and would pass that ID on to the restored or converted stores
    /// that the history has left behind. A history that began empty has no such stores, and only its
    /// ID keeps the new one from electing an empty log.
    pub(super) fn witness_for(&self, member: MemberId) -> Option<Witness> {
        let mut witness = self.witness.clone()?;
        if self.get(member).is_some() {
            return Some(witness);
        }
        // Such a history cannot let the store supersede a former one.
        witness.lineage.incarnations.remove(&member);
        if witness.origin.as_ref().is_some_and(Origin::has_data) {
            witness.lineage.history = History::Blank;
        }
        Some(witness)
    }

    pub(super) fn get(&self, id: MemberId) -> Option<&ListedMember> {
        self.members.iter().find(|member| member.id == id.0)
    }

    pub(super) fn member_at(&self, urls: &[Url]) -> Option<&ListedMember> {
        self.members.iter().find(|member| member.has_urls(urls))
    }

    /// The member at these peer URLs, if it has not served yet.
    pub(super) fn expected_at(&self, urls: &[Url]) -> Option<MemberId> {
        self.member_at(urls).filter(|member| !self.has_served(member)).map(|it| MemberId(it.id))
    }
}

fn has_served(member: &ListedMember, origin: Option<&Origin>) -> bool {
    !member.client_urls.is_empty() || origin.is_some_and(|it| it.has_served(MemberId(member.id)))
}

/// What one member knows of its cluster, as `/members/standing` reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    pub cluster: u64,
    pub member: u64,
    pub lineage: Lineage,
    #[serde(default)]
    pub origin: Option<Origin>,
    /// Whether a quorum has confirmed that the rest is current.
    pub has_quorum: bool,
    pub is_damaged: bool,
    pub members: Vec<ListedMember>,
    pub removed: Vec<u64>,
    /// The learners that the leader promotes by itself.
    pub promotions: Vec<u64>,
    /// `None` if the member could not read its log in time.
    pub position: Option<Position>,
}

/// How far a store or a backup reaches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The term and the index of the last entry of the log.
    pub term: u64,
    pub index: u64,
    pub revision: i64,
}

impl Standing {
    pub(super) fn get(&self, id: MemberId) -> Option<&ListedMember> {
        self.members.iter().find(|member| member.id == id.0)
    }

    /// Whether the voters other than `own` that `count` are a majority of all voters.
    pub(super) fn has_majority_without(&self, own: MemberId, counts: impl Fn(u64) -> bool) -> bool {
        let voters = self.members.iter().filter(|member| !member.is_learner);
        let others = voters.clone().filter(|voter| voter.id != own.0 && counts(voter.id));
        2 * others.count() > voters.count()
    }

    /// Whether `etcd recover` has put this member's history in the place of `history`.
    pub(super) fn replaces(&self, history: History) -> bool {
        self.origin.as_ref().is_some_and(|origin| origin.replaces(history))
    }

    /// Whether the member has published its client URLs in this history.
    pub(super) fn has_published(&self, id: MemberId) -> bool {
        self.get(id).is_some_and(|member| has_served(member, None))
    }

    pub(super) fn has_served(&self, id: MemberId) -> bool {
        self.has_published(id) || self.origin.as_ref().is_some_and(|origin| origin.has_served(id))
    }

    /// False for a joining member whose log has no membership yet.
    pub(super) fn is_voter(&self) -> bool {
        self.get(MemberId(self.member)).is_some_and(|own| !own.is_learner)
    }

    /// Whether a store of this member is known to have existed.
    pub(super) fn has_started(&self, member: &ListedMember) -> bool {
        has_served(member, self.origin.as_ref())
            || self.lineage.incarnations.contains_key(&MemberId(member.id))
    }

    /// Whether `member` is a learner that nobody promotes.
    pub(super) fn is_stranded(&self, member: &ListedMember) -> bool {
        member.is_learner && !self.promotions.contains(&member.id)
    }

    pub fn listed(&self) -> ListedCluster {
        let witness = Witness { lineage: self.lineage.clone(), origin: self.origin.clone() };
        let members = self.members.clone();
        ListedCluster { id: ClusterId(self.cluster), members, witness: Some(witness) }
    }
}

/// Why a peer port gave no usable response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub reason: String,
    /// Whether something is there that turned the request down or made no sense, so that it may be
    /// a running member.
    pub is_refusal: bool,
    pub starting: Option<Starting>,
}

impl Failure {
    pub fn silence(reason: String) -> Self {
        Self { reason, is_refusal: false, starting: None }
    }
}

/// What a member says of its data directory while its start waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Starting {
    Empty,
    WithData,
}

impl Starting {
    pub const HEADER: &str = "x-etcd-rs-starting";

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Empty => "empty",
            Self::WithData => "data",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        [Self::Empty, Self::WithData].into_iter().find(|it| it.as_str() == text)
    }
}

/// The responses of several peer ports to one request.
#[derive(Clone, Debug)]
pub struct Survey<T> {
    /// Sorted by URL.
    pub views: Vec<(Url, T)>,
    pub failures: Vec<(Url, Failure)>,
}

impl<T> Survey<T> {
    /// The reasons of all failures on one line; `None` if there were none.
    pub(super) fn reasons(&self) -> Option<String> {
        let reasons: Vec<&str> = self.failures.iter().map(|(_, it)| it.reason.as_str()).collect();
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }
}
