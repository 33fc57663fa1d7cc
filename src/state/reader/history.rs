//! Past watch events, read back from the stored MVCC records.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use prost::encoding::{WireType, decode_key, decode_varint};

use crate::error::{ReadError, StateError};
use crate::mvcc::recent_events::RevisionEvents;
use crate::mvcc::record::{self, detached};
use crate::shared::Shared;
use etcd_base::types::range::KeyRange;
use etcd_base::types::revision::Revision;
use etcd_proto::mvccpb::Event;
use etcd_proto::mvccpb::event::EventType;
use etcd_storage::engine::Space;

/// The protobuf tag of `KeyValue.key`.
const KEY: u8 = 1 << 3 | 2;
/// The number of the field `KeyValue.version`.
const VERSION: u32 = 4;

/// Limits on a page of history. A revision is never split, so one large revision may exceed them.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Max revisions with matching changes in a page of history.
    pub revisions: usize,
    /// Max bytes of the records of matching changes in a page of history.
    pub bytes: usize,
    /// Max records scanned for a page of history, matching or not; bounds the duration of one call.
    pub records: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { revisions: 1000, bytes: 8 << 20, records: 100_000 }
    }
}

/// A page of events read from stored history.
#[derive(Clone, Debug, PartialEq)]
pub struct Page {
    /// The revisions with matching changes, ascending, each with only those events.
    pub revisions: Vec<Arc<RevisionEvents>>,
    /// The first revision that this page does not cover.
    pub next: i64,
}

/// A put or a deletion, as it is stored.
#[derive(Clone, Debug)]
pub struct Change {
    pub at: Revision,
    pub is_delete: bool,
    /// An encoded `KeyValue`. That of a deletion has only the key.
    pub record: Bytes,
    /// The record that held the key's value before this revision, if it was requested and exists.
    pub prev: Option<Revision>,
}

/// The changes that a scan of history has taken, oldest first.
#[derive(Debug)]
pub struct Changes {
    pub changes: Vec<Change>,
    /// The first revision that the scan has not covered completely.
    pub next: i64,
}

/// What a scan of history shows of a change before it is taken.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    pub at: Revision,
    pub is_delete: bool,
    pub key: &'a [u8],
    /// The size of its record.
    pub bytes: usize,
}

/// What a scan of history does with a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    Skip,
    /// Adds it to the result, with the position of the key's previous value if `prev_kv`.
    Take {
        prev_kv: bool,
    },
    /// Ends the scan before it.
    Stop,
}

pub type Choose<'a> = dyn FnMut(Candidate<'_>) -> Choice + 'a;

/// Chooses the changes to `range`, and stops between two revisions at `limits`.
pub(super) fn within(range: &KeyRange, limits: Limits) -> impl FnMut(Candidate<'_>) -> Choice + '_ {
    let mut current = None;
    let mut is_taken = false;
    let mut used = Limits { revisions: 0, bytes: 0, records: 0 };
    move |Candidate { at, key, bytes, .. }: Candidate<'_>| {
        if current.replace(at.main) != Some(at.main) {
            used.revisions += usize::from(std::mem::take(&mut is_taken));
            if used.revisions >= limits.revisions.max(1)
                || used.bytes >= limits.bytes.max(1)
                || used.records >= limits.records.max(1)
            {
                return Choice::Stop;
            }
        }
        used.records += 1;
        if !range.contains(key) {
            return Choice::Skip;
        }
        is_taken = true;
        used.bytes += bytes;
        Choice::Take { prev_kv: true }
    }
}

/// See [`crate::Reader::scan_history`].
pub(super) fn scan(
    shared: &Shared,
    from: Revision,
    to: i64,
    choose: &mut Choose<'_>,
) -> Result<Changes, ReadError> {
    let state = shared.published.load_full();
    if from.main < state.retained {
        return Err(ReadError::Compacted);
    }
    if from.main <= state.compacted {
        shared.holds.note_read();
    }
    let mut next = to.min(state.revision).saturating_add(1).max(from.main);
    let low = from.to_bytes();
    let high = Revision::new(next, 0).to_bytes();
    let records =
        state.records.engine.scan(Space::Records, Bound::Included(&low), Bound::Excluded(&high));
    let mut changes = Vec::new();
    for pair in records {
        let (stored_key, record) = pair.map_err(StateError::from)?;
        let (at, is_delete) = record::read_key(&stored_key)?;
        let decoded;
        let (key, fields) = match split_key(&record) {
            Some(split) => split,
            None => {
                decoded = record::decode(at, record.clone())?;
                (&decoded.key[..], &record[..])
            }
        };
        let prev_kv = match choose(Candidate { at, is_delete, key, bytes: record.len() }) {
            Choice::Skip => continue,
            Choice::Take { prev_kv } => prev_kv,
            Choice::Stop => {
                next = at.main;
                break;
            }
        };
        let has_prev = prev_kv && at.main > state.retained && version(fields) != Some(1);
        let prev = has_prev.then(|| state.root.get_at(key, at.main - 1)).flatten();
        changes.push(Change { at, is_delete, record: detached(record), prev });
    }
    // A concurrent compaction may have deleted records during the scan, leaving gaps in the page.
    if from.main < shared.published.load().retained {
        return Err(ReadError::Compacted);
    }
    Ok(Changes { changes, next })
}

/// The key of a record and the fields after it, without decoding; `None` unless the key is first.
fn split_key(record: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut rest = record.strip_prefix(&[KEY])?;
    let length = decode_varint(&mut rest).ok()?;
    rest.split_at_checked(usize::try_from(length).ok()?)
}

/// The version among the fields that follow the key of a record. A deletion has none.
fn version(mut fields: &[u8]) -> Option<u64> {
    while !fields.is_empty()
        && let Ok((field, WireType::Varint)) = decode_key(&mut fields)
    {
        let value = decode_varint(&mut fields).ok()?;
        if field == VERSION {
            return Some(value);
        }
    }
    None
}

/// Decodes changes into the events of their revisions.
pub(super) fn decode(scanned: Changes) -> Result<Page, StateError> {
    let mut revisions: Vec<RevisionEvents> = Vec::new();
    for Change { at, is_delete, record, prev } in scanned.changes {
        let mut kv = record::decode(at, record)?;
        let kind = if is_delete { EventType::Delete } else { EventType::Put };
        if is_delete {
            kv.mod_revision = at.main;
        }
        let event = Event { r#type: kind as i32, kv: Some(kv), prev_kv: None };
        match revisions.last_mut().filter(|open| open.revision == at.main) {
            Some(open) => {
                open.events.push(event);
                open.prev.push(prev);
            }
            None => {
                let events = vec![event];
                let prev = vec![prev];
                revisions.push(RevisionEvents { revision: at.main, events, prev, prev_bytes: 0 });
            }
        }
    }
    Ok(Page { revisions: revisions.into_iter().map(Arc::new).collect(), next: scanned.next })
}
