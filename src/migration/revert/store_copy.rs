//! A scratch copy of a stopped member's store, to which its log is applied entry by entry.

use std::fs;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use super::go_files::Position;
use super::{RevertError, check_stop, entries};
use etcd_base::files;
use etcd_base::types::ids::MemberId;
use etcd_consensus::{CastVote, Configuration, ConsensusError, Unapplied, term_of};
use etcd_snapshot::SnapshotError;
use etcd_snapshot::offline::{self, Purpose};
use etcd_state::{Entry, Machine, Maintenance, Payload, Reader};
use etcd_storage::datadir::{StoreFiles, list, segments};
use etcd_storage::disk_space::Space;
use etcd_storage::encryption::MasterKeys;
use etcd_storage::offline::{copy_folder, copy_log};
use etcd_storage::wal::{Wal, WalOptions};

/// Bytes that must stay free, for what opening the copy and applying its log write.
const RESERVE: u64 = 64 << 20;

pub(super) struct StoreCopy {
    pub(super) reader: Reader,
    pub(super) machine: Machine,
    /// The newest term that the member has voted in, and for whom.
    pub(super) vote: CastVote,
    log: Unapplied,
    /// Entries that are read from the log and not applied yet, newest first.
    read: Vec<Entry>,
}

impl StoreCopy {
    /// Copies the store into the new directory `folder`, because opening a store writes to it.
    pub(super) fn open(
        store: &StoreFiles,
        keys: &MasterKeys,
        folder: &Path,
    ) -> Result<Self, RevertError> {
        let cipher = store.cipher(keys)?;
        let log_bytes = segments(&store.wal)?.into_iter().map(|it| size(&it));
        let bytes = size(&store.state)? + log_bytes.sum::<Result<u64, _>>()?;
        require_space(files::parent(folder), bytes)?;
        let state = folder.join("state");
        let wal = folder.join("wal");
        copy_folder(&store.state, &state)?;
        copy_log(&store.wal, &wal)?;
        let (machine, reader) =
            offline::open(&state, cipher.clone(), Purpose::Replay { checkpoint: None })?;
        let options =
            WalOptions { must_exist: true, fsync: false, cipher, ..WalOptions::default() };
        let (wal, recovered) = Wal::open(&wal, options).map_err(ConsensusError::from)?;
        let log = Unapplied::open(&wal, &recovered, &machine)?;
        Ok(Self { reader, machine, vote: log.vote, log, read: Vec::new() })
    }

    /// Takes the entry after the applied one from the log.
    pub(super) fn next_entry(&mut self) -> Result<Option<Entry>, RevertError> {
        if self.read.is_empty() {
            self.read = self.log.read()?;
            self.read.reverse();
        }
        Ok(self.read.pop())
    }

    /// Applies the entries that are known to be committed. Then completes all compactions, so that
    /// members with the same entries have the same records.
    pub(super) fn apply_committed(
        &mut self,
        member: MemberId,
        stop: &AtomicBool,
    ) -> Result<(), RevertError> {
        while let Some(entry) = self.next_entry()? {
            check_stop(stop)?;
            if entry.index > self.log.committed && !self.commits_alone(member, &entry)? {
                self.read.push(entry);
                break;
            }
            self.machine.apply(vec![entry])?;
        }
        loop {
            check_stop(stop)?;
            match self.machine.maintain()? {
                Maintenance::Done => break,
                Maintenance::More => {}
                Maintenance::Rest(end) => {
                    std::thread::park_timeout(end.saturating_duration_since(Instant::now()));
                }
            }
        }
        self.machine.persist()?;
        Ok(())
    }

    /// Whether the next entry needs no other member to be committed.
    fn commits_alone(&self, member: MemberId, entry: &Entry) -> Result<bool, RevertError> {
        let configuration = match &entry.payload {
            Payload::Membership { record, .. } => {
                Configuration::read(record.clone()).map_err(ConsensusError::Log)?
            }
            Payload::Blank | Payload::Batch(_) => self.configuration()?,
        };
        let is_alone = |it: &Configuration| it.voters == [member] && it.outgoing.is_empty();
        Ok(is_alone(&configuration) && is_alone(&self.configuration()?))
    }

    /// The members as of the applied entry.
    pub(super) fn configuration(&self) -> Result<Configuration, RevertError> {
        let configuration = self.machine.membership().map(Configuration::read).transpose();
        Ok(configuration.map_err(ConsensusError::Log)?.unwrap_or_default())
    }

    /// The last of the Go etcd's entries that stand for the applied entry.
    pub(super) fn position(&self) -> Result<Position, RevertError> {
        let term = self.machine.applied().as_deref().map_or(Ok(0), term_of);
        let applied = self.reader.applied_index();
        let index = entries::go_index(applied, self.reader.revision());
        let index = index.ok_or(RevertError::NoIndex(applied))?;
        Ok(Position { term: term.map_err(ConsensusError::Log)?, index })
    }
}

/// Fails unless the disk of `folder` has room for `bytes` and the [`RESERVE`].
pub(super) fn require_space(folder: &Path, bytes: u64) -> Result<(), RevertError> {
    let space = Space::new(&folder.join("state"), folder);
    space.refresh();
    let free = space.free();
    let needed = bytes.saturating_add(RESERVE);
    if free < needed {
        return Err(RevertError::NoSpace { folder: folder.to_path_buf(), free, needed });
    }
    Ok(())
}

/// The bytes of a file, or of all files below a directory.
fn size(path: &Path) -> Result<u64, RevertError> {
    if path.is_dir() {
        return list(path)?.iter().map(|path| size(path)).sum();
    }
    Ok(fs::metadata(path).map_err(SnapshotError::io("inspect", path))?.len())
}
