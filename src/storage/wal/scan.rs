//! Scans the frames of one segment, and distinguishes a torn write from damage.

use std::collections::VecDeque;

use bytes::Bytes;

use super::error::WalError;
use super::frame::{ALIGN, HEAD, Head, Kind, SECTOR, blank_parts, is_zero};
use super::header::{BLOCK, Marks};
use super::map::{Location, Map, Segment};
use super::types::LogPos;
use super::window::Window;

/// The WAL's state as reconstructed from the frames read so far.
pub(crate) struct Replay {
    pub(crate) marks: Marks,
    pub(crate) map: Map,
    /// Sequence number of the next WAL frame.
    pub(crate) seq: u64,
    /// The highest sequence number that any WAL frame reports as durable.
    pub(crate) durable: u64,
    /// Sequence number and offset of this WAL segment's frames not known to be durable.
    doubtful: VecDeque<(u64, u64)>,
}

/// Where the valid frames of a segment end.
pub(crate) struct End {
    /// Offset in the WAL segment just after its last valid frame.
    pub(crate) offset: u64,
    /// Why the bytes after the last valid frame are invalid; `None` for zeros or a full segment.
    pub(crate) fault: Option<String>,
}

fn damaged(segment: &Segment, offset: u64, why: String) -> WalError {
    WalError::Damaged { segment: segment.path.clone(), offset, why }
}

impl Replay {
    pub(crate) fn new(marks: Marks, seq: u64) -> Self {
        let durable = seq.saturating_sub(1);
        Self { marks, map: Map::default(), seq, durable, doubtful: VecDeque::new() }
    }

    /// Reads the frames of a WAL segment, which must be the newest one in the segment map.
    pub(crate) fn frames(
        &mut self,
        segment: &Segment,
        window: &mut Window<'_>,
    ) -> Result<End, WalError> {
        self.doubtful.clear();
        let mut offset = BLOCK as u64;
        loop {
            match check(segment, window, offset, self.seq)? {
                Err(fault) => return Ok(End { offset, fault }),
                Ok((head, id, payload)) => {
                    self.accept(segment, offset, &head, id, payload)?;
                    offset += head.size();
                }
            }
        }
    }

    /// Offset of the first frame in the last scanned segment that is not known to be durable.
    pub(crate) fn doubtful_from(&self) -> Option<u64> {
        self.doubtful.front().map(|(_, offset)| *offset)
    }

    fn accept(
        &mut self,
        segment: &Segment,
        offset: u64,
        head: &Head,
        id: Bytes,
        payload: Bytes,
    ) -> Result<(), WalError> {
        let extent = &mut self.marks.extent;
        match head.kind {
            Kind::Entry => {
                extent.append(head.index).map_err(|expected| {
                    let why = format!("found entry {}, expected entry {expected}", head.index);
                    damaged(segment, offset, why)
                })?;
                let location = Location::new(offset, head.size()).ok_or_else(|| {
                    damaged(segment, offset, "the segment is larger than 32 GiB".to_owned())
                })?;
                self.map.record(head.index, location);
            }
            Kind::Vote => self.marks.vote = Some(payload),
            Kind::Committed => self.marks.committed = Some(payload),
            Kind::Truncate => {
                extent.truncate(head.index);
                self.map.truncate(head.index);
            }
            Kind::Purge => {
                extent.purge(&LogPos { index: head.index, id });
                self.map.purge_locations(extent.first());
            }
            Kind::Marker => {}
        }
        self.seq += 1;
        self.durable = self.durable.max(head.durable);
        self.doubtful.push_back((head.seq, offset));
        while self.doubtful.front().is_some_and(|(seq, _)| *seq <= self.durable) {
            self.doubtful.pop_front();
        }
        Ok(())
    }
}

type Checked = Result<(Head, Bytes, Bytes), Option<String>>;

/// Reads the WAL frame at `offset`, and checks its checksums, segment and sequence number.
fn check(
    segment: &Segment,
    window: &mut Window<'_>,
    offset: u64,
    seq: u64,
) -> Result<Checked, WalError> {
    let bytes = window.bytes(offset, HEAD as u64)?;
    if is_zero(bytes) {
        return Ok(Err(None));
    }
    let Some(head) = Head::decode(bytes) else {
        return Ok(Err(Some("the header of a frame does not match its checksum".to_owned())));
    };
    let fault = if !head.belongs_to(segment.id) {
        Some("the frame belongs to a different segment".to_owned())
    } else if head.seq != seq {
        Some(format!("found frame number {}, expected {seq}", head.seq))
    } else if head.size() > segment.size - offset {
        Some(format!("the frame of {} bytes extends past the end of the segment", head.size()))
    } else {
        None
    };
    if fault.is_some() {
        return Ok(Err(fault));
    }
    let frame = window.bytes(offset, head.size())?;
    Ok(match head.body(frame) {
        // Log entry payloads are only verified in this scan; they are read again on demand.
        Some(_) if head.kind == Kind::Entry => Ok((head, Bytes::new(), Bytes::new())),
        Some((id, payload)) => {
            Ok((head, Bytes::copy_from_slice(id), Bytes::copy_from_slice(payload)))
        }
        None => Err(Some(format!("frame number {seq} does not match its checksum"))),
    })
}

/// Classifies the bytes after the last valid frame of the newest segment: zeros (`None`), a torn
/// write (its end offset), or damage (an error). `durable` is the highest seq known to have been
/// synced.
pub(crate) fn classify_tail(
    segment: &Segment,
    window: &mut Window<'_>,
    end: &End,
    expected: u64,
    durable: u64,
) -> Result<Option<u64>, WalError> {
    let used = window.used_end(end.offset)?;
    if used == end.offset {
        return Ok(None);
    }
    let fault =
        end.fault.clone().unwrap_or_else(|| "found zeros where a frame should be".to_owned());
    let later = newest_durable(segment, window, end.offset, used, expected)?;
    if later.max(durable) >= expected {
        let why = format!("{fault}, although this part of the WAL had been synced to disk");
        return Err(damaged(segment, end.offset, why));
    }
    if !is_unfinished(segment, window, end.offset)? {
        return Err(damaged(segment, end.offset, fault));
    }
    Ok(Some(used))
}

/// Searches `from..to` for later frame heads, and returns the highest seq that they report as
/// durable.
pub(crate) fn newest_durable(
    segment: &Segment,
    window: &mut Window<'_>,
    from: u64,
    to: u64,
    expected: u64,
) -> Result<u64, WalError> {
    let mut newest = 0;
    let mut offset = from;
    while offset < to {
        let head = Head::decode(window.bytes(offset, HEAD as u64)?);
        let ours = head.filter(|head| head.belongs_to(segment.id) && head.seq >= expected);
        newest = newest.max(ours.map_or(0, |head| head.durable));
        offset += ALIGN;
    }
    Ok(newest)
}

/// Whether an invalid frame has an unwritten sector, as a torn write leaves.
fn is_unfinished(
    segment: &Segment,
    window: &mut Window<'_>,
    offset: u64,
) -> Result<bool, WalError> {
    let border = (offset + 1).next_multiple_of(SECTOR).min(segment.size);
    if is_zero(window.bytes(offset, border - offset)?) {
        return Ok(true);
    }
    let head = window.bytes(offset, HEAD as u64)?;
    let Some(head) = Head::decode(head) else {
        // A frame head may extend into the next sector; that part holds its checksum and is never
        // all zero.
        let beyond = usize::try_from(border - offset).ok().and_then(|cut| head.get(cut..));
        return Ok(beyond.is_some_and(|part| !part.is_empty() && is_zero(part)));
    };
    let frame = window.bytes(offset, head.size())?;
    Ok(blank_parts(frame, offset) > usize::from(head.blank))
}
