//! Writes many megabytes of new records straight to a table, without a copy in fjall's journal.
//!
//! The journal would protect nothing, since the WAL has these records, but it makes a batch atomic.
//! So they are written as a [run](super::runs) is: an undo record first, then the records, and then
//! the rest of the batch, which removes the undo record. That rest may reach the disk at any time,
//! so it waits until the table is durable.
//!
//! Storing values apart from their keys would also save writes, but would change the file format.

use std::ops::Bound;

use bytes::Bytes;
use fjall::AbstractTree;

use super::runs::undo_key;
use super::{Database, Engine, Space, StorageError};
use crate::fjall_workarounds::pending_writes::Changes;
use crate::fjall_workarounds::write_stall;
use etcd_base::failpoint::{self, Point, scaled};

/// Fewer bytes go through the journal: a table costs a dozen syncs and an open file.
const MIN_BYTES: u64 = 4 << 20;

/// A batch that is split into records for a table of their own, and the rest.
struct Bypass {
    /// The undo record and the first record. An earlier release knows no undo records, but refuses
    /// a record that is ahead of the applied revision, so it cannot leave a stale one behind.
    opening: Changes,
    /// The other records, ascending.
    records: Vec<(Bytes, Bytes)>,
    rest: Changes,
}

impl Bypass {
    /// Splits off the records at the end of `changes`; `None` if they are too few or too small.
    fn of(changes: &Changes, min_bytes: u64) -> Option<(Bytes, Self)> {
        if changes.large_bytes() < min_bytes {
            return None;
        }
        let all = changes.keys(Space::Records)?.iter().rev();
        let mut records: Vec<_> =
            all.map_while(|(key, value)| Some((key.clone(), value.clone()?))).collect();
        let bytes: usize = records.iter().map(|(_, value)| value.len()).sum();
        if (bytes as u64) < min_bytes {
            return None;
        }
        let last = records.first()?.0.clone();
        let (first, value) = records.pop()?;
        records.reverse();
        let mut opening = Changes::default();
        let mut rest = Changes::default();
        opening.set(Space::Meta, undo_key(&first), Some(last));
        opening.set(Space::Records, first.clone(), Some(value));
        for (space, keys) in changes.spaces() {
            let kept = keys.iter().take_while(|(key, _)| space != Space::Records || **key < first);
            kept.for_each(|(key, value)| rest.set(space, key.clone(), value.clone()));
        }
        rest.set(Space::Meta, undo_key(&first), None);
        Some((first, Self { opening, records, rest }))
    }
}

impl Engine {
    /// Commits `changes` atomically, past the journal if that pays. Must not be called concurrently.
    pub(super) fn write_or_bypass(&self, changes: &Changes) -> Result<(), StorageError> {
        let Some(bypass) = self.prepare_bypass(changes)? else { return self.write(changes) };
        let buffered = self.database()?.db.write_buffer_size();
        self.inner.options.space.wait(buffered + changes.large_bytes());
        self.retry_while_full(|database| self.write_table(database, &bypass))?;
        self.write(&bypass.rest)
    }

    /// Prepares `changes` to bypass the journal, if they can. Undoing that deletes a range of keys,
    /// so all of them must be new.
    fn prepare_bypass(&self, changes: &Changes) -> Result<Option<Bypass>, StorageError> {
        let Some((first, bypass)) = Bypass::of(changes, scaled(MIN_BYTES)) else { return Ok(None) };
        let database = self.database()?;
        let from = (Bound::Included(&first[..]), Bound::Unbounded);
        if database.space(Space::Records).range::<&[u8], _>(from).next().is_some() {
            return Ok(None);
        }
        // A staged deletion hides the undo record from views. Otherwise a snapshot could carry it
        // to another member, whose next start would delete valid records.
        let mut hidden = Changes::default();
        hidden.set(Space::Meta, undo_key(&first), None);
        self.inner.pending.stage(hidden);
        Ok(Some(bypass))
    }

    /// Makes the records of `bypass` durable in a table. May be repeated after a failure.
    fn write_table(&self, database: &Database, bypass: &Bypass) -> Result<(), StorageError> {
        self.commit(database, &bypass.opening)?;
        failpoint::hit(Point::ApplyUncommitted);
        let keyspace = database.space(Space::Records);
        // The records join the batch just committed, so no table is ahead of the journal. A view
        // that sees that batch has all of them among its pending writes anyway.
        let seqno = keyspace.tree.get_highest_seqno().unwrap_or_default();
        for record in &bypass.records {
            let (key, value) = self.encrypt(Space::Records, record.clone())?;
            keyspace.tree.insert(key, value, seqno);
        }
        self.seal(database, &[Space::Records])?;
        write_stall::written_out(&database.db, Space::Records, keyspace)?;
        failpoint::hit(Point::ApplyUncommitted);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
