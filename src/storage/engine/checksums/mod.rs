//! Checksums over the contents of all keyspaces but the records, stored with every change to them.
//!
//! A copy of a running member can combine an old state of one keyspace's tables with journals that
//! begin later, and fjall opens that without complaint. But the keyspaces then do not have the
//! checksums that the newest batch has stored. The records are too many to be read at every start,
//! so the state machine checks them in other ways.
//!
//! A checksum is the sum of the hashes of all pairs, in the form in which fjall has them.
//!
//! Earlier releases do not maintain the checksums, and must not leave outdated ones in force. So the
//! checksums have the form of an undo record for an empty [run](super::runs), which a release
//! deletes at startup and never copies. A release that knows no undo records keeps it, but writes
//! newer pairs to [`Space::Meta`], and then it is ignored.

use fjall::{AbstractTree, SeqNo};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{Database, Engine, Space, StorageError};
use crate::fjall_workarounds::pending_writes::{Changes, Keys};

/// The key in [`Space::Meta`]. As an undo record, it names a first record that cannot exist.
pub(super) const KEY: &[u8] = b"undo/\0\0\0\0\0\0\0\0checksums";
/// The start of the value, which makes it sort before that first record.
const VALUE_PREFIX: [u8; 9] = [0; 9];

const COVERED: [Space; 5] =
    [Space::Leases, Space::Meta, Space::Members, Space::Alarms, Space::Auth];

/// The checksum of each keyspace in [`COVERED`].
#[derive(Clone, Copy, Default)]
pub(super) struct Checksums([u64; COVERED.len()]);

impl Checksums {
    fn encode(self) -> Vec<u8> {
        VALUE_PREFIX.into_iter().chain(self.0.into_iter().flat_map(u64::to_be_bytes)).collect()
    }

    fn decode(value: &[u8]) -> Option<Self> {
        let (sums, _) = value.strip_prefix(&VALUE_PREFIX)?.as_chunks();
        Some(Self(sums.first_chunk()?.map(u64::from_be_bytes)))
    }
}

/// What a pair adds to the checksum of its keyspace.
fn term(space: Space, key: &[u8], value: &[u8]) -> u64 {
    if Engine::is_undo_record(space, key) { 0 } else { xxh3_64_with_seed(value, xxh3_64(key)) }
}

impl Engine {
    /// Refuses a database whose contents differ from its stored checksums. Returns whether it has any.
    pub(super) fn verify_checksums(&self, database: &Database) -> Result<bool, StorageError> {
        let Some(stored) = self.stored_checksums(database)? else { return Ok(false) };
        let mut sums = COVERED.into_iter().zip(stored.0).zip(self.checksums(database)?.0);
        let Some(((space, _), _)) = sums.find(|((_, stored), found)| stored != found) else {
            return Ok(true);
        };
        let why = format!(
            "the keyspace {:?} does not match the checksum of the last write, as in a copy of a \
             running member",
            space.name()
        );
        Err(StorageError::Damaged { path: self.inner.dir.clone(), why })
    }

    /// The checksums after `changes`, which are in their stored form, and the changes to
    /// [`Space::Meta`] with those checksums added. `None` if only records change.
    pub(super) fn checksums_after(
        &self,
        database: &Database,
        changes: &Changes,
    ) -> Result<Option<(Checksums, Keys)>, StorageError> {
        if COVERED.iter().all(|space| changes.keys(*space).is_none()) {
            return Ok(None);
        }
        let mut sums = self.checksums(database)?;
        for (space, sum) in COVERED.into_iter().zip(&mut sums.0) {
            for (key, new) in changes.keys(space).into_iter().flatten() {
                let old = database.space(space).get(key);
                let old = old.map_err(|error| self.read_error(database, "read", error))?;
                *sum = sum
                    .wrapping_sub(old.map_or(0, |old| term(space, key, &old)))
                    .wrapping_add(new.as_ref().map_or(0, |new| term(space, key, new)));
            }
        }
        let (key, value) = self.encrypt(Space::Meta, (KEY.into(), sums.encode().into()))?;
        let mut meta = changes.keys(Space::Meta).cloned().unwrap_or_default();
        meta.insert(key, Some(value));
        Ok(Some((sums, meta)))
    }

    /// The checksums of what fjall has. The first call for a database reads all of it but the records.
    fn checksums(&self, database: &Database) -> Result<Checksums, StorageError> {
        let mut known = database.checksums.lock();
        if let Some(sums) = *known {
            return Ok(sums);
        }
        let mut sums = Checksums::default();
        for (space, sum) in COVERED.into_iter().zip(&mut sums.0) {
            for pair in database.space(space).iter() {
                let (key, value) =
                    pair.into_inner().map_err(|error| self.read_error(database, "scan", error))?;
                *sum = sum.wrapping_add(term(space, &key, &value));
            }
        }
        Ok(*known.insert(sums))
    }

    /// The stored checksums, unless an earlier release has written since.
    fn stored_checksums(&self, database: &Database) -> Result<Option<Checksums>, StorageError> {
        let failed = |error| self.read_error(database, "read", error);
        let meta = database.space(Space::Meta);
        let entry = |key: &[u8]| {
            meta.tree.get_internal_entry(key, SeqNo::MAX).map_err(|error| failed(error.into()))
        };
        let Some(stored) = entry(KEY)? else { return Ok(None) };
        for pair in meta.iter() {
            let other = entry(&pair.key().map_err(failed)?)?;
            if other.is_some_and(|other| other.key.seqno > stored.key.seqno) {
                return Ok(None);
            }
        }
        // With the wrong encryption key every read fails, and reports that.
        let value = self.decrypt_value(Space::Meta, KEY, stored.value.into()).ok();
        Ok(value.and_then(|(_, value)| Checksums::decode(&value)))
    }
}

#[cfg(test)]
mod tests;
