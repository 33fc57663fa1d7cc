//! What a store remembers of its history, and how that grows.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::departure::Departure;
use super::incarnation::{self, supersedes};
use crate::history::{History, HistoryId, Lineage};
use crate::origin::Origin;
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::MemberId;

/// The contents of `member/history`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HistoryRecord {
    /// The member and cluster IDs that the record is about, as in the header.
    pub identity: Identity,
    pub lineage: Lineage,
    /// The history that `--force-new-cluster` continued.
    pub previous: Option<HistoryId>,
    /// Whether the member is known to have lost data, so that it must not use its ID again.
    pub lost: bool,
    /// `None` while the store is blank, and in a history that an earlier release began.
    #[serde(default)]
    pub origin: Option<Origin>,
    /// Why `lost` is set, unless for lost data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exclusion: Option<Exclusion>,
    /// The history that `etcd recover` has begun in place of this one, if that is why `lost` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_by: Option<HistoryId>,
    #[serde(default, skip_serializing_if = "Departure::is_empty")]
    pub departure: Departure,
}

/// Why a store that has all its data must not take part in Raft again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Exclusion {
    /// A majority of the voters holds other data.
    Differs,
    /// It has run beside the process at the member's peer URLs.
    SecondProcess,
}

impl Exclusion {
    pub fn advice(self) -> &'static str {
        match self {
            Self::Differs => {
                "The member's store is kept, and may hold the only copy of some writes: save the \
                 store with `etcdutl snapshot save`. Then run `etcd rejoin` on the member's \
                 machine to move the store to set-aside/ in the data directory and copy the data \
                 from the cluster"
            }
            Self::SecondProcess => {
                "This data directory is a copy of a running member's directory, and has not been \
                 deleted. Do not start etcd on the copy, except as a separate cluster with \
                 --force-new-cluster and different peer URLs"
            }
        }
    }
}

impl fmt::Display for Exclusion {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Differs => "differs from a majority of the cluster",
            Self::SecondProcess => "runs in another process too",
        })
    }
}

/// What another member says of its store.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Witness {
    pub lineage: Lineage,
    pub origin: Option<Origin>,
}

impl Witness {
    /// The headers that carry it in peer calls, and in the response of `/members` to a request that
    /// has the first one.
    pub const LINEAGE: &str = "x-etcd-rs-lineage";
    pub const ORIGIN: &str = "x-etcd-rs-origin";

    /// Orders witnesses by how much they know of data.
    pub(super) fn weight(&self) -> [bool; 3] {
        let has_data = self.origin.as_ref().is_some_and(Origin::has_data);
        [self.lineage.history.id().is_some(), has_data, self.lineage.history != History::Blank]
    }

    /// The ID of this member's history, if that has replaced `history`.
    pub fn succeeds(&self, history: History) -> Option<HistoryId> {
        self.origin.as_ref().filter(|origin| origin.replaces(history))?;
        self.lineage.history.id()
    }

    pub fn headers(&self) -> impl Iterator<Item = (&'static str, String)> {
        let origin = self.origin.as_ref().map(|origin| (Self::ORIGIN, origin.to_string()));
        [(Self::LINEAGE, self.lineage.to_string())].into_iter().chain(origin)
    }

    pub fn from_headers<'a>(header: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        let lineage = Lineage::parse(header(Self::LINEAGE)?)?;
        Some(Self { lineage, origin: header(Self::ORIGIN).and_then(Origin::parse) })
    }
}

/// The circumstances in which a store starts to take part in Raft.
#[derive(Clone, Copy, Debug)]
pub struct Beginning<'a> {
    pub identity: Identity,
    /// Whether it bootstraps or joins, with the member that has told it of the cluster.
    pub is_new: bool,
    pub witness: Option<&'a Witness>,
    /// Whether it bootstraps a cluster of one.
    pub is_sole_founder: bool,
    /// Whether it starts with `--force-new-cluster`, and whether it lists other members.
    pub is_forced: bool,
    pub has_others: bool,
    /// See [`crate::Facts::peers_to_leave`].
    pub peers_to_leave: Option<&'a [String]>,
    /// Whether its state has applied an entry, and the ID of the history in that state.
    pub has_applied: bool,
    pub committed: Option<HistoryId>,
    /// Random numbers, in case that it needs new ones.
    pub incarnation: u64,
    pub history: HistoryId,
}

impl HistoryRecord {
    pub fn new(identity: Identity, history: History) -> Self {
        Self {
            identity,
            lineage: Lineage::of(history),
            previous: None,
            lost: false,
            origin: None,
            exclusion: None,
            replaced_by: None,
            departure: Departure::default(),
        }
    }

    /// The record of a store that a tool has filled. Its first start chooses the incarnation.
    pub fn filled(identity: Identity, origin: Origin) -> Self {
        Self { origin: Some(origin), ..Self::new(identity, History::Unnamed) }
    }

    /// The record with which a store begins to run, from the `stored` one.
    pub fn at_start(stored: Option<Self>, beginning: &Beginning<'_>) -> Self {
        let identity = beginning.identity;
        let history = if beginning.is_new { History::Blank } else { History::Unnamed };
        let stored = stored.filter(|record| record.identity == identity);
        let mut record = stored.unwrap_or_else(|| Self::new(identity, history));
        if beginning.is_new {
            record.supersede_former_store(beginning.witness);
        }
        record.lineage.incarnations.entry(identity.member).or_insert(beginning.incarnation);
        // An earlier release may have filled the store meanwhile.
        if record.lineage.history == History::Blank && beginning.has_applied {
            record.lineage.history = History::Unnamed;
        }
        if let Some(id) = beginning.committed {
            record.name(id);
        }
        if let Some(witness) = beginning.witness {
            record.learn(witness, |_| true);
        }
        if beginning.is_sole_founder {
            record.fill(History::Blank);
            record.name(beginning.history);
        }
        if beginning.is_forced && beginning.peers_to_leave.is_none() {
            record.departure = Departure::default();
        }
        // The operator declares this store's data to be all there is.
        if record.leaves_others(beginning) {
            record.previous = record.lineage.history.id();
            if let Some((left, peer_urls)) = record.previous.zip(beginning.peers_to_leave) {
                record.departure.add(left, peer_urls);
            }
            record.lineage.history = History::Named(beginning.history);
            record.lost = false;
            record.exclusion = None;
            record.replaced_by = None;
        }
        record
    }

    /// Begins anew if the member had another store. `decide` lets a new store get this far only if
    /// nothing depends on the former one.
    fn supersede_former_store(&mut self, witness: Option<&Witness>) {
        let own = self.identity.member;
        let known = witness.and_then(|witness| witness.lineage.incarnations.get(&own));
        if self.lost || known.is_some() && known != self.lineage.incarnations.get(&own) {
            *self = Self::new(self.identity, History::Blank);
            self.lineage.incarnations.extend(known.map(|it| (own, incarnation::after(*it))));
        }
    }

    /// Whether a start takes this store away from other members. An excluded one has some, even if it
    /// lists none.
    pub fn leaves_others(&self, beginning: &Beginning<'_>) -> bool {
        beginning.is_forced
            && (beginning.has_others || self.exclusion.is_some() || self.replaced_by.is_some())
    }

    /// Keeps the store from starting again, under any release.
    pub fn give_way_to(&mut self, successor: HistoryId) {
        self.lost = true;
        self.replaced_by = Some(successor);
    }

    pub fn witness(&self) -> Witness {
        Witness { lineage: self.lineage.clone(), origin: self.origin.clone() }
    }

    /// Gives the history its ID, unless it has one.
    pub fn name(&mut self, id: HistoryId) {
        if self.lineage.history.id().is_none() {
            self.lineage.history = History::Named(id);
        }
    }

    /// Notes that the store is about to take entries from a leader with the history `leader`, which
    /// may be this member.
    pub fn fill(&mut self, leader: History) {
        if self.lineage.history != History::Blank {
            return;
        }
        self.lineage.history = History::Unnamed;
        if leader == History::Blank {
            self.origin.get_or_insert(Origin::Bootstrapped);
        }
    }

    /// Whether [`Self::learn`] would change anything.
    pub fn can_learn(&self, witness: &Witness, is_present: impl Fn(MemberId) -> bool) -> bool {
        let is_new = |(id, theirs): (&MemberId, &u64)| {
            let known = self.lineage.incarnations.get(id);
            known.is_none_or(|known| supersedes(*theirs, *known)) && is_present(*id)
        };
        self.lineage.history.id().is_none() && witness.lineage.history.id().is_some()
            || witness.lineage.incarnations.iter().any(is_new)
            || self.origin_after(witness).is_some()
    }

    /// Takes over what is new from a member that it has no conflict with. It forgets the
    /// incarnations of members that are no longer present.
    pub fn learn(&mut self, witness: &Witness, is_present: impl Fn(MemberId) -> bool) {
        let is_outranked = self.is_outranked_by(witness);
        if let Some(origin) = self.origin_after(witness) {
            self.origin = Some(origin);
        }
        if let Some(id) = witness.lineage.history.id() {
            self.name(id);
        }
        let own = self.identity.member;
        let known = &mut self.lineage.incarnations;
        for (member, incarnation) in &witness.lineage.incarnations {
            let kept = known.entry(*member).or_insert(*incarnation);
            if (is_outranked || supersedes(*incarnation, *kept)) && *member != own {
                *kept = *incarnation;
            }
        }
        known.retain(|id, _| *id == own || is_present(*id));
    }

    /// A blank store may have met the successor of a lost store first. One that has a named history
    /// knows the stores that made it.
    fn is_outranked_by(&self, witness: &Witness) -> bool {
        self.lineage.history == History::Blank && witness.lineage.history.id().is_some()
    }

    /// What a blank store keeps even after a refusal, by either side: that there is data, so that it
    /// elects no empty leader. Returns whether that is new.
    pub fn heed(&mut self, witness: &Witness) -> bool {
        let is_new = self.lineage.history == History::Blank
            && self.origin.is_none()
            && witness.origin.as_ref().is_some_and(Origin::has_data);
        if is_new {
            self.origin.clone_from(&witness.origin);
        }
        is_new
    }

    /// The origin that this store has once it has heard `witness`, if that is another one.
    fn origin_after(&self, witness: &Witness) -> Option<Origin> {
        let own = self.lineage.history;
        let is_shared = own.id().is_some() && own == witness.lineage.history;
        match (&self.origin, witness.origin.as_ref()?) {
            (None, theirs) => (own == History::Blank || is_shared).then(|| theirs.clone()),
            (
                Some(Origin::Converted { cluster, served }),
                Origin::Converted { served: more, .. },
            ) if !more.is_subset(served) => {
                Some(Origin::Converted { cluster: *cluster, served: served | more })
            }
            // An earlier release has dropped the replaced histories.
            (Some(Origin::Restored { .. }), theirs @ Origin::Recovered { .. }) if is_shared => {
                Some(theirs.clone())
            }
            (Some(_), _) => None,
        }
    }
}
