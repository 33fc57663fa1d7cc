//! Where the image of a snapshot reads its key-value pairs.

use std::ops::Bound;

use bytes::Bytes;

use super::contents::CompactionGuard;
use crate::error::StateError;
use crate::persistence::progress::Progress;
use etcd_storage::StorageError;
use etcd_storage::engine::{Space, View};

type Pair = (Bytes, Bytes);
type Pairs<'a> = Box<dyn Iterator<Item = Result<Pair, StorageError>> + 'a>;

pub(super) enum Source {
    /// A view of the database, for which fjall keeps every memtable that is written meanwhile.
    View(View),
    /// The live database for records, which never change, and a copy of everything else.
    Guarded {
        guard: CompactionGuard,
        revision: i64,
        /// The pairs of each keyspace in [`Space::ALL`], in key order; none for the records.
        copies: Vec<Vec<Pair>>,
    },
}

impl Source {
    /// A source with the contents of `view`, which must have been taken while `guard` was held.
    pub(super) fn guarded(view: &View, guard: CompactionGuard) -> Result<Self, StateError> {
        let revision = Progress::load(view)?.unwrap_or_default().revision;
        let copy = |space: Space| -> Result<Vec<Pair>, StorageError> {
            if space == Space::Records {
                return Ok(Vec::new());
            }
            view.scan(space, Bound::Unbounded, Bound::Unbounded).collect()
        };
        let copies = Space::ALL.into_iter().map(copy).collect::<Result<_, _>>()?;
        Ok(Self::Guarded { guard, revision, copies })
    }

    /// Iterates over the pairs of a keyspace whose keys are above `after`.
    pub(super) fn scan(&self, space: Space, after: Option<&[u8]>) -> Pairs<'_> {
        match self {
            Self::View(view) => {
                let from = after.map_or(Bound::Unbounded, Bound::Excluded);
                Box::new(view.scan(space, from, Bound::Unbounded))
            }
            Self::Guarded { guard, revision, .. } if space == Space::Records => {
                Box::new(guard.scan(after, *revision))
            }
            Self::Guarded { copies, .. } => {
                let all = copies.get(space.slot()).map_or(&[][..], Vec::as_slice);
                let sent = all.partition_point(|(key, _)| Some(&key[..]) <= after);
                Box::new(all.iter().skip(sent).cloned().map(Ok))
            }
        }
    }
}
