//! The header block of a WAL segment: its ID, and a summary of all earlier segments.
//!
//! Vote, committed mark and index range are repeated here, so that an older segment can be removed
//! once none of its entries is live. The checksum covers the whole block, and no sector of a valid
//! block is zero. So a zero sector proves a torn write, and any other mismatch is damage.

use bytes::{Buf, BufMut, Bytes, TryGetError};

use super::extent::Extent;
use super::frame::{SECTOR, is_zero};
use super::types::LogPos;

/// Size of the header block, which precedes the first frame.
pub(crate) const BLOCK: usize = 4096;
const MAGIC: &[u8; 8] = b"etcd-wal";
/// The WAL format version that this build reads and writes.
const VERSION: u32 = 1;
/// Nonzero padding between the header's fields and its checksum.
const FILL: u8 = 0xEE;
const CHECKED: usize = BLOCK - 4;

const UNZEROED: u32 = 1;
const VOTE: u32 = 2;
const COMMITTED: u32 = 4;
const PURGED: u32 = 8;
const BOUNDS: u32 = 16;
const ENCRYPTED: u32 = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) id: u64,
    /// Size of the segment file in bytes, which never changes.
    pub(crate) size: u64,
    /// The segment was allocated but not prefilled with zeros, which makes appends slower.
    pub(crate) unzeroed: bool,
    /// Sequence number of the segment's first frame.
    pub(crate) first_seq: u64,
    pub(crate) marks: Marks,
    /// The fingerprint of the data key under which the entries are encrypted.
    pub(crate) key: Option<u64>,
}

/// The WAL's metadata: its index range, the Raft vote and the committed mark.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Marks {
    pub(crate) extent: Extent,
    pub(crate) vote: Option<Bytes>,
    pub(crate) committed: Option<Bytes>,
}

/// Upper bound for IDs and indexes in a header, so that incrementing them cannot overflow.
const LIMIT: u64 = 1 << 63;

/// Why a segment's first block is not a valid header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeaderError {
    /// The header block is all zero: a preallocated WAL segment that was never used.
    Blank,
    /// The segment header was written in a different WAL format version.
    Version(u32),
    /// The segment header is torn or damaged.
    Bad,
}

impl Header {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let Marks { extent, vote, committed } = &self.marks;
        let flags = [
            (self.unzeroed, UNZEROED),
            (vote.is_some(), VOTE),
            (committed.is_some(), COMMITTED),
            (extent.purged.is_some(), PURGED),
            (extent.bounds.is_some(), BOUNDS),
            (self.key.is_some(), ENCRYPTED),
        ];
        let flags = flags.into_iter().filter(|(set, _)| *set).fold(0, |sum, (_, bit)| sum | bit);
        let (first, next) = extent.bounds.unwrap_or_default();
        let mut block = Vec::with_capacity(BLOCK);
        block.put_slice(MAGIC);
        block.put_u32_le(VERSION);
        block.put_u32_le(flags);
        for number in [self.id, self.size, self.first_seq, first, next] {
            block.put_u64_le(number);
        }
        block.put_u64_le(extent.purged.as_ref().map_or(0, |pos| pos.index));
        for bytes in [extent.purged.as_ref().map(|pos| &pos.id), vote.as_ref(), committed.as_ref()]
        {
            let bytes = bytes.map_or(&[][..], |bytes| bytes);
            block.put_u16_le(u16::try_from(bytes.len()).unwrap_or(u16::MAX));
            block.put_slice(bytes);
        }
        if let Some(key) = self.key {
            block.put_u64_le(key);
        }
        block.resize(CHECKED, FILL);
        block.put_u32_le(crc32c::crc32c(&block));
        block
    }

    pub(crate) fn decode(block: &[u8]) -> Result<Self, HeaderError> {
        if is_zero(block) {
            return Err(HeaderError::Blank);
        }
        let (covered, mut sum) = block.split_at_checked(CHECKED).ok_or(HeaderError::Bad)?;
        let mut body = covered.strip_prefix(MAGIC).ok_or(HeaderError::Bad)?;
        // Check the version before the checksum, because another version may compute it
        // differently.
        let version = body.try_get_u32_le().map_err(|_| HeaderError::Bad)?;
        if version != VERSION {
            return Err(HeaderError::Version(version));
        }
        if sum.try_get_u32_le().ok() != Some(crc32c::crc32c(covered)) {
            return Err(HeaderError::Bad);
        }
        decode_body(body).ok().filter(Self::is_possible).ok_or(HeaderError::Bad)
    }

    /// Whether the segment header's IDs and indexes are in range, which a checksum does not prove.
    fn is_possible(&self) -> bool {
        let Extent { purged, bounds } = &self.marks.extent;
        let (first, next) = bounds.unwrap_or_default();
        let purged = purged.as_ref().map_or(0, |pos| pos.index);
        first <= next && [self.id, self.first_seq, next, purged].iter().all(|n| *n < LIMIT)
    }

    /// Recomputes a header's checksum, so that fuzzed input gets past it.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn seal(block: &mut [u8]) {
        if let Some((covered, [a, b, c, d])) = block.split_at_mut_checked(CHECKED) {
            [*a, *b, *c, *d] = crc32c::crc32c(covered).to_le_bytes();
        }
    }

    /// Whether an invalid header block has a zero sector, which proves a torn write.
    pub(crate) fn is_unfinished(block: &[u8]) -> bool {
        block.chunks(SECTOR as usize).any(is_zero)
    }
}

fn decode_body(mut body: &[u8]) -> Result<Header, TryGetError> {
    let body = &mut body;
    let flags = body.try_get_u32_le()?;
    let has = |bit: u32| flags & bit != 0;
    let id = body.try_get_u64_le()?;
    let size = body.try_get_u64_le()?;
    let first_seq = body.try_get_u64_le()?;
    let bounds = (body.try_get_u64_le()?, body.try_get_u64_le()?);
    let purged_index = body.try_get_u64_le()?;
    let purged_id = take_bytes(body)?;
    let vote = take_bytes(body)?;
    let committed = take_bytes(body)?;
    let purged = has(PURGED).then_some(LogPos { index: purged_index, id: purged_id });
    let extent = Extent { purged, bounds: has(BOUNDS).then_some(bounds) };
    let marks = Marks {
        extent,
        vote: has(VOTE).then_some(vote),
        committed: has(COMMITTED).then_some(committed),
    };
    let key = has(ENCRYPTED).then(|| body.try_get_u64_le()).transpose()?;
    Ok(Header { id, size, unzeroed: has(UNZEROED), first_seq, marks, key })
}

fn take_bytes(body: &mut &[u8]) -> Result<Bytes, TryGetError> {
    let len = usize::from(body.try_get_u16_le()?);
    let available = body.len();
    let bytes = body.split_off(..len).ok_or(TryGetError { requested: len, available })?;
    Ok(Bytes::copy_from_slice(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A segment header with absurd numbers but a valid checksum would make opening panic or hang.
    #[test]
    fn a_header_no_log_can_have_is_refused() {
        let bounds = |bounds| Marks {
            extent: Extent { purged: None, bounds: Some(bounds) },
            ..Marks::default()
        };
        let good = Header {
            id: 1,
            size: 8192,
            unzeroed: false,
            first_seq: 1,
            marks: bounds((3, 5)),
            key: None,
        };
        assert_eq!(Header::decode(&good.encode()).as_ref(), Ok(&good));
        for bad in [
            Header { marks: bounds((5, 3)), ..good.clone() },
            Header { marks: bounds((3, u64::MAX)), ..good.clone() },
            Header { id: u64::MAX, ..good.clone() },
            Header { first_seq: u64::MAX, ..good },
        ] {
            assert_eq!(Header::decode(&bad.encode()), Err(HeaderError::Bad), "{bad:?}");
        }
    }
}
