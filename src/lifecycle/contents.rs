//! What a data directory holds. `storage::datadir::inspect` finds it out.

use super::damage::Damage;
use super::departure::Departure;
use super::record::Exclusion;
use crate::history::{History, Lineage};
use crate::origin::Origin;
use etcd_base::types::identity::Identity;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Contents {
    /// No store. A first start that was given up counts as nothing.
    Empty(Remains),
    Member(Store),
    /// A whole member of the Go etcd.
    GoEtcd,
    /// The same, in the middle of a conversion.
    Converting,
    Proxy,
}

/// What a directory without a store still shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Remains {
    /// The member that a start has found to have lost data.
    pub lost: Option<Identity>,
    /// Whether the WAL directory has a vote or an entry, as after the loss of the other disk.
    pub has_log: bool,
    pub member_dir: MemberDir,
}

/// The `member/` of a directory without a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MemberDir {
    #[default]
    Missing,
    Empty,
    /// It has what a failed first start leaves, or empty directories such as mount points.
    Begun,
}

/// What is known of a store without its lock or its encryption key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Store {
    pub identity: Identity,
    pub lineage: Lineage,
    pub origin: Option<Origin>,
    /// Whether it is known to lack data that it has acknowledged.
    pub is_lost: bool,
    /// Why it counts as lost, if it has all its data.
    pub exclusion: Option<Exclusion>,
    pub damage: Option<Damage>,
    pub departure: Departure,
    /// Whether it counts as lost because `etcd recover` has replaced its history.
    pub is_replaced: bool,
}

impl Store {
    /// Its history, and those that it was forced out of.
    pub(super) fn histories(&self) -> impl Iterator<Item = History> {
        self.departure.with(self.lineage.history)
    }
}

impl Contents {
    pub const EMPTY: Self =
        Self::Empty(Remains { lost: None, has_log: false, member_dir: MemberDir::Missing });

    pub fn store(&self) -> Option<&Store> {
        match self {
            Self::Member(store) => Some(store),
            _ => None,
        }
    }

    /// The store, unless it has never been part of a history.
    pub fn data(&self) -> Option<&Store> {
        self.store().filter(|store| store.lineage.history != History::Blank)
    }

    /// The store, if it has data with which it can take part in Raft.
    pub fn intact_data(&self) -> Option<&Store> {
        self.data().filter(|store| !store.is_lost && self.fatal_damage().is_none())
    }

    pub fn damage(&self) -> Option<&Damage> {
        self.store()?.damage.as_ref()
    }

    /// The error of damage that keeps the store from being opened.
    pub fn fatal_damage(&self) -> Option<&str> {
        self.damage()?.fatal.as_deref()
    }

    /// Whether a start in another directory would leave anything behind that a cluster has given.
    pub fn holds_data(&self) -> bool {
        match self {
            Self::Empty(remains) => remains.has_log,
            Self::Member(_) => self.data().is_some(),
            Self::GoEtcd | Self::Converting | Self::Proxy => true,
        }
    }

    /// Whether there is a WAL that may have been used.
    pub(super) fn has_log(&self) -> bool {
        self.store().is_some() || matches!(self, Self::Empty(Remains { has_log: true, .. }))
    }

    /// The member that is known to have lost data.
    pub fn lost(&self) -> Option<Identity> {
        match self {
            Self::Empty(remains) => remains.lost,
            _ => self.store().filter(|store| store.is_lost).map(|store| store.identity),
        }
    }
}
