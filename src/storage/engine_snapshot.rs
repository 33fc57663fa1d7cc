//! The database at one moment, and pairs in the order of their keys.

use std::collections::btree_map;
use std::iter::Peekable;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use fjall::{Readable, Snapshot};

use super::engine::{Database, Engine};
use super::error::StorageError;
use super::keyspace::Space;
use super::pending_writes::Layers;

/// In this order: the database is reopened as soon as its last holder is gone.
type Stored = (Snapshot, Arc<Database>);

/// The whole database at one moment. Clones share the moment.
#[derive(Clone)]
pub struct View {
    /// None if the database could not be reopened: every read fails then.
    stored: Option<Stored>,
    pending: Layers,
    // Last, so that the database is free once the engine has no other handle.
    engine: Engine,
}

impl View {
    pub(super) fn new(engine: Engine, stored: Option<Stored>, pending: Layers) -> Self {
        Self { stored, pending, engine }
    }

    /// The value of `key` at the moment of the view.
    pub fn get(&self, space: Space, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        if let Some(value) = self.pending.get(space, key) {
            return Ok(value);
        }
        let (snapshot, database) = self.stored.as_ref().ok_or_else(|| self.engine.closed())?;
        let value = snapshot.get(database.space(space), key);
        Ok(value.map_err(|error| self.engine.unread(database, "read", error))?.map(Bytes::from))
    }

    /// The pairs with keys between the bounds, in key order, at the moment of the view.
    pub fn scan(&self, space: Space, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Scan {
        let (mut stored, mut pending) = (None, btree_map::BTreeMap::new());
        if let Some((snapshot, database)) = &self.stored
            && !is_empty_range(from, to)
        {
            let pairs = snapshot.range::<&[u8], _>(database.space(space), (from, to));
            stored = Some((pairs, Arc::clone(database)));
            pending = self.pending.range(space, from, to);
        }
        let pending = pending.into_iter().peekable();
        let is_closed = self.stored.is_none();
        Scan { stored, is_closed, ahead: None, pending, engine: self.engine.clone() }
    }
}

/// Bounds that cross are an empty range here and a panic in fjall.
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

/// A key with its value.
type Pair = (Bytes, Bytes);

/// Pairs in key order.
pub struct Scan {
    // Fields are dropped in the same order as those of a view.
    stored: Option<(fjall::Iter, Arc<Database>)>,
    is_closed: bool,
    /// The next stored pair, while a pending one may come before it.
    ahead: Option<Pair>,
    pending: Peekable<btree_map::IntoIter<Bytes, Option<Bytes>>>,
    engine: Engine,
}

impl Scan {
    fn stored(&mut self) -> Result<Option<Pair>, StorageError> {
        if let Some(pair) = self.ahead.take() {
            return Ok(Some(pair));
        }
        if std::mem::take(&mut self.is_closed) {
            return Err(self.engine.closed());
        }
        let Some((pairs, database)) = &mut self.stored else { return Ok(None) };
        let Some(guard) = pairs.next() else {
            self.stored = None;
            return Ok(None);
        };
        let (key, value) =
            guard.into_inner().map_err(|error| self.engine.unread(database, "scan", error))?;
        Ok(Some((key.into(), value.into())))
    }

    /// What is pending hides what is stored under the same key.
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
