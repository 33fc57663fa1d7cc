//! Consistent snapshots of the state database, and range scans over them.

use std::collections::btree_map;
use std::iter::Peekable;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use fjall::{Readable, Snapshot};

use super::runs::{RunScan, UnwrittenRuns};
use super::{Database, Engine, checksums};
use crate::error::StorageError;
use crate::fjall_workarounds::pending_writes::Layers;
use crate::keyspace::Space;

/// The snapshot must be dropped first: fjall is reopened as soon as the last `Arc<Database>` is
/// gone.
type Stored = (Snapshot, Arc<Database>);

/// A consistent snapshot of all keyspaces, including staged changes.
#[derive(Clone)]
pub struct View {
    /// `None` if the database could not be reopened; every read then fails.
    stored: Option<Stored>,
    pending: Layers,
    runs: UnwrittenRuns,
    // Declared last, so that the fjall snapshot is dropped before this engine handle.
    engine: Engine,
}

impl View {
    pub(super) fn new(
        engine: Engine,
        stored: Option<Stored>,
        pending: Layers,
        runs: UnwrittenRuns,
    ) -> Self {
        Self { stored, pending, runs, engine }
    }

    pub fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        if let Some(value) = self.pending.get(space, key) {
            return Ok(value);
        }
        if let Some(value) = self.runs.get(space, key) {
            return Ok(Some(value));
        }
        let (snapshot, database) = self.stored.as_ref().ok_or_else(|| self.engine.closed())?;
        let key = self.engine.stored_key(space, key);
        let value = snapshot.get(database.space(space), &*key);
        let value = value.map_err(|error| self.engine.read_error(database, "read", error))?;
        value.map(|value| Ok(self.engine.decrypt_value(space, &key, value.into())?.1)).transpose()
    }

    /// An upper bound on the number of keys in a keyspace, unless some were deleted since this view
    /// was taken. It counts overwritten and deleted keys, too.
    pub fn max_len(&self, space: Space) -> Result<u64, StorageError> {
        let (_, database) = self.stored.as_ref().ok_or_else(|| self.engine.closed())?;
        let pending = self.pending.range(space, Bound::Unbounded, Bound::Unbounded).len();
        Ok((database.space(space).approximate_len() + pending) as u64 + self.runs.pairs())
    }

    /// Iterates over a key range of the snapshot in key order.
    pub fn scan(&self, space: Space, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Scan {
        if !self.engine.hides_keys(space) {
            return self.scan_as_stored(space, from, to);
        }
        // Pseudonyms have another order, so the whole keyspace is read and sorted.
        let mut scan = self.scan_as_stored(space, Bound::Unbounded, Bound::Unbounded);
        let stored = std::iter::from_fn(|| scan.in_fjall().transpose());
        let stored = stored.map(|pair| pair.map(|(key, value)| (key, Some(value))));
        match stored.collect::<Result<btree_map::BTreeMap<_, _>, _>>() {
            Ok(mut pairs) => {
                pairs.extend(&mut scan.pending);
                pairs.retain(|key, _| RangeBounds::<[u8]>::contains(&(from, to), &key[..]));
                scan.pending = pairs.into_iter().peekable();
            }
            Err(error) => {
                scan.stored = None;
                scan.failure = Some(Box::new(error));
            }
        }
        scan
    }

    fn scan_as_stored(&self, space: Space, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Scan {
        let mut stored = None;
        let mut pending = btree_map::BTreeMap::new();
        if let Some((snapshot, database)) = &self.stored
            && !is_empty_range(from, to)
        {
            let pairs = snapshot.range::<&[u8], _>(database.space(space), (from, to));
            stored = Some((pairs, Arc::clone(database)));
            pending = self.pending.range(space, from, to);
        }
        let pending = pending.into_iter().peekable();
        let failure = self.stored.is_none().then(|| Box::new(self.engine.closed()));
        let runs = self.runs.scan(space, from, to).map(Box::new);
        Scan { stored, space, failure, runs, ahead: None, pending, engine: self.engine.clone() }
    }
}

/// Whether the bounds select nothing. fjall panics on inverted bounds.
fn is_empty_range(from: Bound<&[u8]>, to: Bound<&[u8]>) -> bool {
    match (from, to) {
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
        (Bound::Included(from), Bound::Included(to)) => from > to,
        (
            Bound::Included(from) | Bound::Excluded(from),
            Bound::Included(to) | Bound::Excluded(to),
        ) => from >= to,
    }
}

type Pair = (Bytes, Bytes);

/// An iterator that merges staged changes with fjall's contents, in key order.
pub struct Scan {
    // Fields drop in order: fjall's iterator must go before the database handle.
    stored: Option<(fjall::Iter, Arc<Database>)>,
    space: Space,
    /// An error from before the first pair was requested.
    failure: Option<Box<StorageError>>,
    runs: Option<Box<RunScan>>,
    /// fjall's next key-value pair, held back while keys of pending writes sort before it.
    ahead: Option<Pair>,
    pending: Peekable<btree_map::IntoIter<Bytes, Option<Bytes>>>,
    engine: Engine,
}

impl Scan {
    /// The next pair that is in fjall or in a run on its way there.
    fn stored(&mut self) -> Result<Option<Pair>, StorageError> {
        if let Some(pair) = self.ahead.take() {
            return Ok(Some(pair));
        }
        let Some(mut runs) = self.runs.take() else { return self.in_fjall() };
        let pair = runs.merge(|| self.in_fjall());
        self.runs = Some(runs);
        pair
    }

    fn in_fjall(&mut self) -> Result<Option<Pair>, StorageError> {
        if let Some(failure) = self.failure.take() {
            return Err(*failure);
        }
        let Some((pairs, database)) = &mut self.stored else { return Ok(None) };
        let Some(guard) = pairs.next() else {
            self.stored = None;
            return Ok(None);
        };
        let (key, value) =
            guard.into_inner().map_err(|error| self.engine.read_error(database, "scan", error))?;
        if self.space == Space::Meta && *key == *checksums::KEY {
            return self.in_fjall();
        }
        self.engine.decrypt(self.space, (key.into(), value.into())).map(Some)
    }

    /// Returns the next key-value pair. A write not yet passed to fjall overrides fjall's value.
    fn pair(&mut self) -> Result<Option<Pair>, StorageError> {
        loop {
            let stored = self.stored()?;
            let Some((changed, _)) = self.pending.peek() else { return Ok(stored) };
            match stored {
                Some(stored) if stored.0 < *changed => return Ok(Some(stored)),
                Some(stored) if stored.0 == *changed => {}
                later => self.ahead = later,
            }
            if let Some((key, Some(value))) = self.pending.next() {
                return Ok(Some((key, value)));
            }
        }
    }
}

impl Iterator for Scan {
    type Item = Result<Pair, StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.pair().transpose()
    }
}
