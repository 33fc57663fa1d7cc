//! The encoding of one WAL record, called a frame.
//!
//! ```text
//!  0 magic u32 | 4 kind u8 | 5 id length u8 | 6 blank parts u16 | 8 body length u32
//! 12 body CRC u32 | 16 seq u64 | 24 index u64 | 32 durable u64 | 40 segment u32 | 44 head CRC u32
//! 48 body: id, then payload | at least one byte of padding up to a multiple of 8
//! ```
//!
//! Integers are little-endian, CRCs are CRC-32C. `seq` numbers frames consecutively across
//! segments; `durable` is the highest seq that was synced when the frame was written.
//!
//! "Blank parts" distinguishes a torn write from damage. Disks write whole sectors, so a torn write
//! leaves sectors of the zero-filled file untouched. The head counts the frame's sector-sized parts
//! that are legitimately all zero; a frame that reads back with more was never written completely.
//! Padding is nonzero, so the last part is never blank.

use super::types::MAX_PAYLOAD;
use crate::encryption::Cipher;

/// Size of a frame's head, which precedes its body.
pub(crate) const HEAD: usize = 48;
/// The unit that disks are assumed to write atomically.
pub(crate) const SECTOR: u64 = 512;
/// WAL frames begin at file offsets that are multiples of this many bytes.
pub(crate) const ALIGN: u64 = 8;
const MAGIC: u32 = 0xE7CD_106F;
const PAD: u8 = 0xEE;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Entry = 1,
    Vote = 2,
    Committed = 3,
    /// A WAL frame that removes the log entries from its index on.
    Truncate = 4,
    /// A WAL frame that removes the log entries through its index; its body is that entry's log ID.
    Purge = 5,
    /// An empty WAL frame, written only to record in its head which earlier frames are synced.
    Marker = 6,
}

impl Kind {
    fn from_byte(byte: u8) -> Option<Self> {
        let all =
            [Self::Entry, Self::Vote, Self::Committed, Self::Truncate, Self::Purge, Self::Marker];
        all.into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// The fields of a frame's head that give its position in the write order.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stamp {
    pub(crate) segment: u64,
    pub(crate) seq: u64,
    pub(crate) durable: u64,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Content<'a> {
    pub(crate) kind: Kind,
    pub(crate) index: u64,
    pub(crate) id: &'a [u8],
    pub(crate) payload: &'a [u8],
}

impl Content<'_> {
    pub(crate) fn size(&self) -> u64 {
        size_of_body((self.id.len() + self.payload.len()) as u64)
    }

    pub(crate) fn padding(&self) -> &'static [u8] {
        const PADDING: &[u8] = &[PAD; ALIGN as usize];
        let unpadded = HEAD + self.id.len() + self.payload.len();
        PADDING.get(unpadded % PADDING.len()..).unwrap_or_default()
    }

    /// What [`blank_parts`] finds in the frame at `offset`: the zero sectors within its body.
    fn blank_parts(&self, offset: u64) -> usize {
        let Self { id, payload, .. } = self;
        let body = offset + HEAD as u64;
        let first = (body.next_multiple_of(SECTOR) - body) as usize;
        let sector = SECTOR as usize;
        let is_blank = |start: &usize| {
            let end = (start + sector).saturating_sub(id.len());
            is_zero(id.get(*start..).unwrap_or_default())
                && payload.get(start.saturating_sub(id.len())..end).is_some_and(is_zero)
        };
        (first..id.len() + payload.len()).step_by(sector).filter(is_blank).count()
    }
}

fn size_of_body(body: u64) -> u64 {
    (HEAD as u64 + body + 1).next_multiple_of(ALIGN)
}

/// A frame head with a valid checksum.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Head {
    pub(crate) kind: Kind,
    pub(crate) id_len: usize,
    pub(crate) blank: u16,
    pub(crate) body_len: usize,
    body_crc: u32,
    pub(crate) seq: u64,
    pub(crate) index: u64,
    pub(crate) durable: u64,
    segment: u32,
}

impl Head {
    /// Decodes a frame head; `None` if its magic, checksum or lengths are wrong.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let head = bytes.get(..HEAD)?;
        if u32_at(head, 0)? != MAGIC || crc32c::crc32c(head.get(..44)?) != u32_at(head, 44)? {
            return None;
        }
        let id_len = usize::from(*head.get(5)?);
        let body_len = u32_at(head, 8)? as usize;
        if id_len > body_len || body_len > MAX_PAYLOAD + Cipher::OVERHEAD + id_len {
            return None;
        }
        Some(Self {
            kind: Kind::from_byte(*head.get(4)?)?,
            id_len,
            blank: u16::from_le_bytes(head.get(6..8)?.try_into().ok()?),
            body_len,
            body_crc: u32_at(head, 12)?,
            seq: u64_at(head, 16)?,
            index: u64_at(head, 24)?,
            durable: u64_at(head, 32)?,
            segment: u32_at(head, 40)?,
        })
    }

    /// Size of the whole frame, including head and padding.
    pub(crate) fn size(&self) -> u64 {
        size_of_body(self.body_len as u64)
    }

    /// Whether the frame was written to the segment with this ID.
    pub(crate) fn belongs_to(&self, segment: u64) -> bool {
        self.segment == low(segment)
    }

    /// Splits a whole frame's bytes into log ID and payload; `None` if checksum or padding is
    /// wrong.
    pub(crate) fn body<'a>(&self, frame: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        let body = frame.get(HEAD..HEAD + self.body_len)?;
        let padding = frame.get(HEAD + self.body_len..usize::try_from(self.size()).ok()?)?;
        let intact =
            crc32c::crc32c(body) == self.body_crc && padding.iter().all(|byte| *byte == PAD);
        if intact { body.split_at_checked(self.id_len) } else { None }
    }
}

/// Recomputes a frame's checksums, so that fuzzed input gets past them. Returns the frame's size,
/// or `None` if the bytes cannot be a frame.
#[cfg(any(test, feature = "testing"))]
pub(crate) fn seal(bytes: &mut [u8]) -> Option<u64> {
    let body = (u32_at(bytes, 0)? == MAGIC).then_some(u32_at(bytes, 8)?)?;
    let sum = crc32c::crc32c(bytes.get(HEAD..HEAD + body as usize)?);
    put(bytes, 12, &sum.to_le_bytes());
    let sum = crc32c::crc32c(bytes.get(..44)?);
    put(bytes, 44, &sum.to_le_bytes());
    Some(size_of_body(u64::from(body)))
}

#[expect(clippy::cast_possible_truncation, reason = "the low half is what is wanted")]
fn low(segment: u64) -> u32 {
    segment as u32
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?))
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.get(at..at + 8)?.try_into().ok()?))
}

/// Appends an encoded frame to `out`. `offset` is the position it will have in its segment.
pub(crate) fn encode(out: &mut Vec<u8>, offset: u64, stamp: Stamp, content: Content<'_>) {
    let head = head(offset, stamp, content);
    for part in [&head, content.id, content.payload, content.padding()] {
        out.extend_from_slice(part);
    }
}

/// The head of a frame at `offset` of its segment.
pub(crate) fn head(offset: u64, stamp: Stamp, content: Content<'_>) -> [u8; HEAD] {
    let Content { kind, index, id, payload } = content;
    let body_crc = crc32c::crc32c_append(crc32c::crc32c(id), payload);
    let blank = content.blank_parts(offset);
    let mut head = [0; HEAD];
    let body_len = u32::try_from(id.len() + payload.len()).unwrap_or(u32::MAX);
    put(&mut head, 0, &MAGIC.to_le_bytes());
    put(&mut head, 4, &[kind as u8, u8::try_from(id.len()).unwrap_or(u8::MAX)]);
    put(&mut head, 6, &u16::try_from(blank).unwrap_or(u16::MAX).to_le_bytes());
    put(&mut head, 8, &body_len.to_le_bytes());
    put(&mut head, 12, &body_crc.to_le_bytes());
    put(&mut head, 16, &stamp.seq.to_le_bytes());
    put(&mut head, 24, &index.to_le_bytes());
    put(&mut head, 32, &stamp.durable.to_le_bytes());
    put(&mut head, 40, &low(stamp.segment).to_le_bytes());
    let crc = crc32c::crc32c(head.get(..44).unwrap_or_default());
    put(&mut head, 44, &crc.to_le_bytes());
    head
}

fn put(target: &mut [u8], at: usize, bytes: &[u8]) {
    if let Some(slot) = target.get_mut(at..at + bytes.len()) {
        slot.copy_from_slice(bytes);
    }
}

/// Splits a frame at `offset` along sector boundaries and counts the all-zero parts. Parts that
/// overlap the head are not counted.
pub(crate) fn blank_parts(frame: &[u8], offset: u64) -> usize {
    let to_border = usize::try_from(SECTOR - offset % SECTOR).unwrap_or_default();
    let (front, rest) = frame.split_at_checked(to_border).unwrap_or((frame, &[]));
    let mut start = front.len();
    let mut count = 0;
    for part in rest.chunks(usize::try_from(SECTOR).unwrap_or(usize::MAX)) {
        count += usize::from(start >= HEAD && is_zero(part));
        start += part.len();
    }
    count
}

/// Whether all bytes are zero. Compares slices, because a byte loop is slow in debug builds and
/// opening a WAL scans a whole segment.
pub(crate) fn is_zero(bytes: &[u8]) -> bool {
    const ZEROS: [u8; 4096] = [0; 4096];
    bytes.chunks(ZEROS.len()).all(|chunk| ZEROS.starts_with(chunk))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_head_describes_the_frame_that_recovery_reads() {
        let mut random = fastrand::Rng::with_seed(1);
        let mut blank = 0;
        for _ in 0..5_000 {
            let mut body = vec![0; random.usize(1..2_000)];
            let nonzero = random.usize(..body.len());
            body[nonzero] = random.u8(..2);
            let (id, payload) = body.split_at(random.usize(..body.len().min(256)));
            let content = Content { kind: Kind::Entry, index: 1, id, payload };
            let mut frame = Vec::new();
            let offset = ALIGN * random.u64(..128);
            encode(&mut frame, offset, Stamp { segment: 1, seq: 2, durable: 1 }, content);
            let head = Head::decode(&frame).unwrap();
            assert_eq!(frame.len() as u64, content.size());
            assert_eq!(head.body(&frame), Some((id, payload)));
            assert_eq!(usize::from(head.blank), blank_parts(&frame, offset));
            blank += head.blank;
        }
        assert!(blank > 1_000);
    }
}
