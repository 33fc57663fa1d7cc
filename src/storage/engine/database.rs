//! One opening of fjall. An [`Engine`](super::Engine) outlives it when the disk runs full.

use std::path::Path;

use fjall::{AbstractTree, Keyspace};

use super::{Options, StorageError};
use crate::storage::journal::Cut;
use crate::storage::keyspace::Space;
use crate::telemetry::engine_errors::EngineErrors;

/// The open database. Whoever reads or writes holds it, so that it is closed only when nobody does.
pub(in crate::storage) struct Database {
    pub(in crate::storage) db: fjall::Database,
    pub(super) spaces: [Keyspace; 6],
    /// What fjall had logged before it was opened.
    pub(super) errors_before: EngineErrors,
}

impl Database {
    /// Opens the database in `dir`, whose journals are checked and repaired.
    pub(super) fn open(dir: &Path, options: &Options) -> Result<Self, StorageError> {
        let errors_before = EngineErrors::now();
        let db = fjall::Database::builder(dir)
            .cache_size(options.cache_bytes)
            .worker_threads(options.worker_threads.max(1))
            // What journals wait for is sealed here: fjall would do it at any time.
            .max_journaling_size(u64::MAX)
            .open()
            .map_err(StorageError::engine("open", dir))?;
        let open = |space: Space| {
            let opened = db.keyspace(space.name(), || space.tuning());
            opened.map_err(StorageError::engine("open", dir))
        };
        let [a, b, c, d, e, f] = Space::ALL;
        let spaces = [open(a)?, open(b)?, open(c)?, open(d)?, open(e)?, open(f)?];
        Ok(Self { db, spaces, errors_before })
    }

    pub(in crate::storage) fn space(&self, space: Space) -> &Keyspace {
        let [records, leases, meta, members, alarms, auth] = &self.spaces;
        match space {
            Space::Records => records,
            Space::Leases => leases,
            Space::Meta => meta,
            Space::Members => members,
            Space::Alarms => alarms,
            Space::Auth => auth,
        }
    }

    /// The number of the newest batch in a table.
    pub(super) fn newest_in_tables(&self) -> Option<u64> {
        self.spaces.iter().filter_map(|space| space.tree.get_highest_persisted_seqno()).max()
    }

    /// The number of the newest batch in a table or a memtable.
    pub(super) fn newest(&self) -> Option<u64> {
        self.spaces.iter().filter_map(|space| space.tree.get_highest_seqno()).max()
    }
}

/// Refuses a cut that takes away batch `newest` or an older one: those are known to have been written whole.
pub(super) fn check_cut(cut: &Cut, newest: Option<u64>) -> Result<(), StorageError> {
    match (cut.seqno, newest) {
        (Some(cut_from), Some(newest)) if newest >= cut_from => Err(StorageError::Damaged {
            path: cut.path.clone(),
            why: format!(
                "batch {cut_from} at byte {} is not whole, although batch {newest} was safely on disk",
                cut.offset
            ),
        }),
        _ => Ok(()),
    }
}
