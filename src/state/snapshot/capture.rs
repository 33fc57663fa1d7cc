//! Point-in-time images of the whole state, sent to other members as Raft snapshots.

use std::ops::Bound;
use std::sync::{Arc, Weak};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::chunk;
use super::chunk::{Builder, Totals};
use super::contents::CompactionGuard;
use super::source::Source;
use crate::error::StateError;
use crate::machine::Machine;
use crate::metrics::DiskMetrics;
use crate::mvcc::record::Records;
use etcd_storage::engine::{Engine, Space};

/// The whole replicated state between two apply batches. Clones share it.
///
/// Taking an image copies nothing and never blocks apply, but holding one is costly: fjall keeps
/// every table and memtable that existed then or was written since, so disk and memory use grow
/// with the writes during the transfer. [`Image::release_view`] ends that. Drop it once it is sent,
/// or when no receiver fetches from it.
#[derive(Clone)]
pub struct Image {
    inner: Arc<Inner>,
}

struct Inner {
    source: RwLock<Source>,
    records: Weak<Records>,
    free_disk_bytes: u64,
    /// Distinguishes this snapshot's chunks from those of other snapshots.
    id: u64,
    applied: Option<Bytes>,
    membership: Option<Bytes>,
    /// The start position of each chunk produced so far, for resuming a transfer.
    begins: Mutex<Vec<Cursor>>,
    taken: Instant,
    disk: DiskMetrics,
}

impl Drop for Inner {
    fn drop(&mut self) {
        // A compaction guard reports its own time.
        if matches!(self.source.get_mut(), Source::View(_)) {
            self.disk.held(Instant::now() - self.taken);
        }
    }
}

/// The position in a snapshot image at which a chunk starts.
#[derive(Clone, Debug, Default)]
struct Cursor {
    /// Index of the current keyspace in [`Space::ALL`].
    space: usize,
    /// The last key of the current keyspace that earlier snapshot chunks contain.
    after: Option<Bytes>,
    /// Number of key-value pairs in earlier snapshot chunks.
    pairs: u64,
    /// The chained hash of all earlier snapshot chunks.
    sum: u64,
}

impl Machine {
    /// Takes a snapshot image of the current state in constant time.
    pub fn image(&self) -> Result<Image, StateError> {
        let view = self.engine.view();
        // The `Meta` keyspace changes with every batch, so its hash is the snapshot's ID. If two
        // members' snapshots share an ID, the final checksum detects a mix of their chunks.
        let mut id = 0;
        for pair in view.scan(Space::Meta, Bound::Unbounded, Bound::Unbounded) {
            let (key, value) = pair?;
            id = xxh3_64_with_seed(&value, xxh3_64_with_seed(&key, id));
        }
        let applied = self.applied();
        let membership = self.membership();
        let begins = Mutex::new(vec![Cursor::default()]);
        let taken = Instant::now();
        let disk = self.shared.metrics.disk.clone();
        let source = RwLock::new(Source::View(view));
        let records = Arc::downgrade(&self.tables.records);
        let free_disk_bytes = self.intake().map_or(0, |intake| intake.engine.space.free());
        let inner = Inner {
            source,
            records,
            free_disk_bytes,
            id,
            applied,
            membership,
            begins,
            taken,
            disk,
        };
        Ok(Image { inner: Arc::new(inner) })
    }
}

impl Image {
    /// Log ID of the newest Raft entry in the snapshot; `None` if nothing was ever applied.
    pub fn applied(&self) -> Option<Bytes> {
        self.inner.applied.clone()
    }

    /// The newest membership in the snapshot, as consensus encoded it.
    pub fn membership(&self) -> Option<Bytes> {
        self.inner.membership.clone()
    }

    /// Free bytes on the member's fuller disk when the image was taken.
    pub fn free_disk_bytes(&self) -> u64 {
        self.inner.free_disk_bytes
    }

    /// Makes the image's memory independent of later writes, at the price that compactions delete
    /// nothing until it is dropped. `guard` must be older than the image. Blocks on disk.
    pub fn release_view(&self, guard: CompactionGuard) -> Result<(), StateError> {
        let mut source = self.inner.source.write();
        if let Source::View(view) = &*source
            && guard.protects(&self.inner.records)
        {
            *source = Source::guarded(view, guard)?;
        }
        Ok(())
    }

    /// Iterates over the snapshot's chunks from number `from`. Chunks are deterministic and about 1
    /// MiB, unless one value is larger. Resuming at a chunk produced before is free; starting
    /// beyond that reads everything before it. Each step blocks on disk.
    pub fn chunks(&self, from: u64) -> Chunks {
        Chunks { image: self.clone(), next: Some(from) }
    }

    /// Produces snapshot chunk `number`; `None` past the last.
    fn chunk(&self, number: u64) -> Result<Option<Bytes>, StateError> {
        let Some((mut at, mut cursor)) = self.inner.nearest(number) else { return Ok(None) };
        loop {
            let (chunk, next) = self.inner.cut(at, &cursor)?;
            if let Some(next) = &next {
                self.inner.remember(at + 1, next);
            }
            if at == number {
                return Ok(Some(chunk));
            }
            let Some(next) = next else { return Ok(None) };
            at += 1;
            cursor = next;
        }
    }
}

impl Inner {
    /// The start position of chunk `number`, or of the closest earlier chunk whose start is known.
    fn nearest(&self, number: u64) -> Option<(u64, Cursor)> {
        let begins = self.begins.lock();
        let newest = begins.len().checked_sub(1)?;
        let at = usize::try_from(number).unwrap_or(usize::MAX).min(newest);
        Some((at as u64, begins.get(at)?.clone()))
    }

    fn remember(&self, number: u64, cursor: &Cursor) {
        let mut begins = self.begins.lock();
        if begins.len() as u64 == number {
            begins.push(cursor.clone());
        }
    }

    /// Builds the chunk at `cursor`. Also returns the cursor of the next chunk, unless this is the
    /// last.
    fn cut(&self, number: u64, cursor: &Cursor) -> Result<(Bytes, Option<Cursor>), StateError> {
        let mut chunk = Builder::new(self.id, number);
        let mut next = cursor.clone();
        while let Some(space) = Space::ALL.get(next.space).copied() {
            if !self.fill(&mut chunk, space, &mut next)? {
                break;
            }
            next.space += 1;
            next.after = None;
        }
        if chunk.is_empty() {
            let totals = Totals { chunks: number + 1, pairs: cursor.pairs, sum: cursor.sum };
            return Ok((chunk::end(self.id, number, totals), None));
        }
        // Copy the key, because fjall's buffer may pin a whole block.
        next.after = next.after.map(|key| Bytes::copy_from_slice(&key));
        next.sum = chunk.chain(cursor.sum);
        Ok((chunk.finish(), Some(next)))
    }

    /// Appends the rest of a keyspace to a snapshot chunk; `false` if the chunk fills up first. No
    /// iterator outlives this call, because the receiver may be slow.
    fn fill(
        &self,
        chunk: &mut Builder,
        space: Space,
        next: &mut Cursor,
    ) -> Result<bool, StateError> {
        let source = self.source.read();
        let pairs = source.scan(space, next.after.as_deref());
        for pair in pairs {
            let (key, value) = pair?;
            if Engine::is_undo_record(space, &key) {
                continue;
            }
            if !chunk.has_room(&key, &value) {
                return Ok(false);
            }
            chunk.push(space, &key, &value).ok_or_else(|| StateError::Damaged {
                what: format!("a key-value pair stored under {key:02x?}"),
                why: format!("{} bytes are too many", key.len() + value.len()),
            })?;
            next.after = Some(key);
            next.pairs += 1;
        }
        Ok(true)
    }
}

/// The chunks of a snapshot in order. Ends after the last chunk or the first error.
pub struct Chunks {
    image: Image,
    next: Option<u64>,
}

impl Iterator for Chunks {
    type Item = Result<Bytes, StateError>;

    fn next(&mut self) -> Option<Self::Item> {
        let number = self.next.take()?;
        let chunk = self.image.chunk(number).transpose()?;
        self.next = chunk.is_ok().then_some(number + 1);
        Some(chunk)
    }
}
