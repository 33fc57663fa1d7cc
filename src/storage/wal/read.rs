//! Reading entries from segments, outside any lock, with their checksums verified.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::encrypted::decrypt;
use super::error::WalError;
use super::frame::{Head, Kind};
use super::map::{Location, Map, Segment};
use super::types::{Frame, PosRef};
use crate::encryption::Cipher;

/// Size limit of one `pread`, unless a single entry is larger.
const RUN_BYTES: u64 = 1 << 20;

/// Adjacent entries of one segment that are read with one system call.
pub(crate) struct Run {
    segment: Arc<Segment>,
    bytes: Range<u64>,
    entries: Vec<(u64, Location)>,
}

/// A predicate for [`plan`] that accepts the first entry, and more while all fit into `max_bytes`.
pub(crate) fn budget(max_bytes: u64) -> impl FnMut(u64) -> bool {
    let mut sum = 0;
    move |bytes| {
        let is_first = sum == 0;
        sum += bytes;
        is_first || sum <= max_bytes
    }
}

/// Locates the entries of `range`, so that they can be read after the lock is released. Stops at
/// the first entry whose size `fits` rejects.
pub(crate) fn plan(map: &Map, range: Range<u64>, mut fits: impl FnMut(u64) -> bool) -> Vec<Run> {
    let mut runs: Vec<Run> = Vec::new();
    for index in range {
        let Some((segment, location)) = map.find(index) else { continue };
        let bytes = location.bytes();
        if !fits(bytes.end - bytes.start) {
            break;
        }
        if let Some(run) = runs.last_mut()
            && run.segment.id == segment.id
            && bytes.end.saturating_sub(run.bytes.start) <= RUN_BYTES
        {
            run.bytes.end = bytes.end;
            run.entries.push((index, location));
        } else {
            let segment = Arc::clone(segment);
            runs.push(Run { segment, bytes, entries: vec![(index, location)] });
        }
    }
    runs
}

impl Run {
    /// Reads these adjacent WAL entries, verifies and decrypts them, and appends them to `out`.
    pub(crate) fn read(
        &self,
        cipher: Option<&Cipher>,
        out: &mut Vec<Frame>,
    ) -> Result<(), WalError> {
        let path = &self.segment.path;
        let len = usize::try_from(self.bytes.end - self.bytes.start).unwrap_or_default();
        let mut buffer = vec![0; len];
        let read = self.segment.file.read(&mut buffer, self.bytes.start);
        read.map_err(WalError::io("read", path))?;
        let buffer = Bytes::from(buffer);
        for (index, location) in &self.entries {
            let offset = location.bytes().start;
            let damaged = |why| WalError::Damaged { segment: path.clone(), offset, why };
            let mut frame = self
                .frame(&buffer, *index, *location)
                .ok_or_else(|| damaged(format!("entry {index} does not match its checksum")))?;
            let payload = decrypt(cipher, PosRef { index: *index, id: &frame.id }, &frame.payload)
                .map_err(|error| damaged(format!("entry {index}: {error}")))?;
            if let Cow::Owned(payload) = payload {
                // The ID is copied, because it alone would keep the encrypted bytes in memory.
                frame.id = Bytes::copy_from_slice(&frame.id);
                frame.payload = payload.into();
            }
            out.push(frame);
        }
        Ok(())
    }

    fn frame(&self, buffer: &Bytes, index: u64, location: Location) -> Option<Frame> {
        let bytes = location.bytes();
        let from = usize::try_from(bytes.start.checked_sub(self.bytes.start)?).ok()?;
        let to = usize::try_from(bytes.end.checked_sub(self.bytes.start)?).ok()?;
        let whole = buffer.get(from..to)?;
        let head = Head::decode(whole)?;
        if head.kind != Kind::Entry || head.index != index || !head.belongs_to(self.segment.id) {
            return None;
        }
        let (id, payload) = head.body(whole)?;
        Some(Frame { index, id: buffer.slice_ref(id), payload: buffer.slice_ref(payload) })
    }
}
