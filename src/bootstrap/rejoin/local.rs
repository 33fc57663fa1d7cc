//! What a machine knows of its membership, read without the lock or the encryption key.

use super::error::RejoinError;
use crate::bootstrap::member_file;
use crate::config::{Config, MemberFile};
use crate::storage::datadir;
use crate::storage::history_file::HistoryFile;
use crate::types::history::{History, HistoryId, Lineage};
use crate::types::identity::Identity;
use crate::types::ids::{ClusterId, MemberId};

#[derive(Clone, Debug, Default)]
pub(super) struct Local {
    pub(super) store: Option<Store>,
    /// The member that a start has found to have lost data.
    pub(super) lost: Option<MemberId>,
    /// Whether there is a used WAL, with or without a store.
    pub(super) has_log: bool,
    pub(super) file: Option<MemberFile>,
}

#[derive(Clone, Debug)]
pub(super) struct Store {
    pub(super) identity: Identity,
    pub(super) lineage: Lineage,
}

/// What the directories of a member hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Volume {
    /// Nothing that a cluster has given it.
    Empty,
    /// A store with which it can start.
    Store(History),
    /// A store that is known to lack data, or a WAL without its store.
    Incomplete,
}

impl Volume {
    pub fn read(config: &Config) -> Result<Self, RejoinError> {
        let local = Local::read(config)?;
        Ok(match local.data() {
            Some(store) if local.can_start() => Self::Store(store.lineage.history),
            None if local.store.is_some() || !local.has_log => Self::Empty,
            _ => Self::Incomplete,
        })
    }

    pub fn can_start(self) -> bool {
        matches!(self, Self::Store(_))
    }
}

impl Local {
    pub(super) fn read(config: &Config) -> Result<Self, RejoinError> {
        let root = &config.member.data_dir;
        let wal_dir = config.member.wal_dir.as_deref();
        let identity = datadir::stored_identity(root)?;
        let identity = identity.map(|text| Identity::from_text(&text)).transpose()?;
        let record = HistoryFile::of(root).read()?;
        let record = record.filter(|record| identity.is_none() || record.identity() == identity);
        let lost = record.as_ref().filter(|record| record.lost).and_then(|it| it.identity());
        let lineage = record.map_or_else(|| Lineage::of(History::Unnamed), |it| it.lineage);
        let store = identity.map(|identity| Store { identity, lineage });
        // A member that has its store writes the member file anew.
        let file = member_file::read(config);
        let file = if store.is_some() { file.unwrap_or_default() } else { file? };
        if let (None, Some(file)) = (&store, &file) {
            member_file::check_data_dir(config, file)?;
        }
        let has_log = store.is_some() || datadir::has_used_log(root, wal_dir)?;
        Ok(Self { store, lost: lost.map(|identity| identity.member), has_log, file })
    }

    /// The store, unless it has never followed a leader.
    pub(super) fn data(&self) -> Option<&Store> {
        self.store.as_ref().filter(|store| store.lineage.history != History::Blank)
    }

    /// Whether a start would go on with the store.
    pub(super) fn can_start(&self) -> bool {
        self.store.is_some() && self.lost.is_none()
    }

    /// The IDs under which this machine has been a member, the newest first.
    pub(super) fn ids(&self) -> impl Iterator<Item = MemberId> {
        let recorded = self.file.as_ref().map(|file| MemberId(file.member));
        [self.data().map(|store| store.identity.member), recorded, self.lost].into_iter().flatten()
    }

    pub(super) fn cluster(&self) -> Option<ClusterId> {
        let recorded = self.file.as_ref().map(|file| ClusterId(file.cluster));
        recorded.or_else(|| Some(self.data()?.identity.cluster))
    }

    pub(super) fn history(&self) -> History {
        let recorded = || HistoryId::parse(&self.file.as_ref()?.history);
        let stored = self.data().and_then(|store| store.lineage.history.id());
        stored.or_else(recorded).map_or(History::Unnamed, History::Named)
    }
}
