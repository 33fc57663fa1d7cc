//! The wire format of snapshot chunks.
//!
//! Each chunk is self-contained and carries its image ID and number, so that an interrupted
//! transfer can resume.
//!
//! ```text
//! chunk    version 1 u8 | kind u8 | image u64 | number u64 | CRC-32C of the rest u32 | body
//! kind 1   pairs, ascending: space u8 | key length u16 | value length u32 | key | value
//! kind 2   the end: chunks u64 | pairs u64 | sum u64
//! ```
//!
//! Numbers are little-endian and count from zero. The sum is a hash chained over the bodies of all
//! chunks before the end; the chunks it counts include the end.

use bytes::{Buf, Bytes};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use etcd_storage::engine::Space;

/// Target size of a snapshot chunk in bytes. A larger pair gets a chunk of its own.
pub(crate) const TARGET: usize = 1 << 20;

const VERSION: u8 = 1;
const PAIRS: u8 = 1;
const END: u8 = 2;
/// Bytes of a snapshot chunk's header before its checksum: version, kind, image ID and number.
const CHECKSUM_OFFSET: usize = 18;
const HEADER_BYTES: usize = CHECKSUM_OFFSET + 4;
/// Bytes of a key-value pair's header in a snapshot chunk: keyspace, key and value length.
const PAIR_HEADER_BYTES: usize = 7;

/// Counts and checksum of a whole snapshot, carried by its final chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) chunks: u64,
    pub(crate) pairs: u64,
    pub(crate) sum: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    Pairs(Bytes),
    /// The final chunk, with the counts and checksum of the whole snapshot.
    End(Totals),
}

/// A decoded snapshot chunk whose checksum matched.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Chunk {
    pub(crate) image: u64,
    pub(crate) number: u64,
    pub(crate) body: Body,
}

/// Why a snapshot chunk cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChunkError {
    #[error("the chunk is {got} bytes long, expected at least {expected}")]
    Short { expected: usize, got: usize },
    #[error("the chunk has format {got}, but this release reads format {VERSION}")]
    Version { got: u8 },
    #[error("the chunk checksum is {got:08x}, expected {expected:08x}")]
    Checksum { expected: u32, got: u32 },
    /// A snapshot chunk's checksum matches, but its content is malformed.
    #[error("it cannot be read: {0}")]
    Malformed(&'static str),
}

/// Extends the snapshot's checksum, a hash chained over all chunk bodies, by one body.
pub(crate) fn chain(sum: u64, body: &[u8]) -> u64 {
    xxh3_64_with_seed(body, sum)
}

/// Builds a snapshot chunk from key-value pairs.
pub(crate) struct Builder {
    bytes: Vec<u8>,
}

impl Builder {
    pub(crate) fn new(image: u64, number: u64) -> Self {
        let mut bytes = Vec::with_capacity(TARGET + HEADER_BYTES);
        head(&mut bytes, PAIRS, image, number);
        Self { bytes }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.len() == HEADER_BYTES
    }

    /// Whether this pair fits in the chunk. Any pair fits in an empty chunk.
    pub(crate) fn has_room(&self, key: &[u8], value: &[u8]) -> bool {
        self.is_empty() || self.bytes.len() + PAIR_HEADER_BYTES + key.len() + value.len() <= TARGET
    }

    /// Appends a pair. Returns `None` if its key or value is too long for the format.
    pub(crate) fn push(&mut self, space: Space, key: &[u8], value: &[u8]) -> Option<()> {
        let key_length = u16::try_from(key.len()).ok()?;
        let value_length = u32::try_from(value.len()).ok()?;
        self.bytes.push(u8::try_from(space.slot()).ok()?);
        self.bytes.extend_from_slice(&key_length.to_le_bytes());
        self.bytes.extend_from_slice(&value_length.to_le_bytes());
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
        Some(())
    }

    /// Extends the snapshot's checksum `sum` by this chunk's body.
    pub(crate) fn chain(&self, sum: u64) -> u64 {
        chain(sum, self.bytes.get(HEADER_BYTES..).unwrap_or_default())
    }

    pub(crate) fn finish(self) -> Bytes {
        seal(self.bytes)
    }
}

/// Encodes the final chunk of a snapshot.
pub(crate) fn end(image: u64, number: u64, totals: Totals) -> Bytes {
    let mut bytes = Vec::with_capacity(HEADER_BYTES + 24);
    head(&mut bytes, END, image, number);
    for total in [totals.chunks, totals.pairs, totals.sum] {
        bytes.extend_from_slice(&total.to_le_bytes());
    }
    seal(bytes)
}

fn head(bytes: &mut Vec<u8>, kind: u8, image: u64, number: u64) {
    bytes.extend_from_slice(&[VERSION, kind]);
    bytes.extend_from_slice(&image.to_le_bytes());
    bytes.extend_from_slice(&number.to_le_bytes());
    bytes.extend_from_slice(&[0; HEADER_BYTES - CHECKSUM_OFFSET]);
}

fn seal(mut bytes: Vec<u8>) -> Bytes {
    let sum = checksum(&bytes).to_le_bytes();
    if let Some(field) = bytes.get_mut(CHECKSUM_OFFSET..HEADER_BYTES) {
        field.copy_from_slice(&sum);
    }
    bytes.into()
}

/// CRC-32C over the whole chunk except the checksum field.
fn checksum(bytes: &[u8]) -> u32 {
    let named = crc32c::crc32c(bytes.get(..CHECKSUM_OFFSET).unwrap_or_default());
    crc32c::crc32c_append(named, bytes.get(HEADER_BYTES..).unwrap_or_default())
}

impl Chunk {
    /// Decodes and verifies a chunk without copying its body.
    pub(crate) fn decode(mut bytes: Bytes) -> Result<Self, ChunkError> {
        let short = ChunkError::Short { expected: HEADER_BYTES, got: bytes.len() };
        let Some((&[version, kind, ref rest @ ..], _)) = bytes.split_first_chunk::<HEADER_BYTES>()
        else {
            return Err(short);
        };
        if version != VERSION {
            return Err(ChunkError::Version { got: version });
        }
        let (image, rest) = rest.split_first_chunk::<8>().ok_or(short)?;
        let (number, sum) = rest.split_first_chunk::<8>().ok_or(short)?;
        let expected = u32::from_le_bytes(sum.try_into().map_err(|_| short)?);
        let got = checksum(&bytes);
        if expected != got {
            return Err(ChunkError::Checksum { expected, got });
        }
        let image = u64::from_le_bytes(*image);
        let number = u64::from_le_bytes(*number);
        bytes.advance(HEADER_BYTES);
        let body = match kind {
            PAIRS => Body::Pairs(bytes),
            END => Body::End(totals(&bytes)?),
            _ => return Err(ChunkError::Malformed("the chunk type is unknown")),
        };
        Ok(Self { image, number, body })
    }
}

fn totals(body: &[u8]) -> Result<Totals, ChunkError> {
    let wrong =
        ChunkError::Malformed("the summary in the snapshot's final chunk has the wrong length");
    let (chunks, rest) = body.split_first_chunk::<8>().ok_or(wrong)?;
    let (pairs, rest) = rest.split_first_chunk::<8>().ok_or(wrong)?;
    let sum: [u8; 8] = rest.try_into().map_err(|_| wrong)?;
    Ok(Totals {
        chunks: u64::from_le_bytes(*chunks),
        pairs: u64::from_le_bytes(*pairs),
        sum: u64::from_le_bytes(sum),
    })
}

/// Iterates over the key-value pairs of a chunk body, ending at the first error.
pub(crate) fn pairs(body: Bytes) -> Pairs {
    Pairs { rest: body }
}

pub(crate) struct Pairs {
    rest: Bytes,
}

impl Pairs {
    fn pair(&mut self) -> Result<(Space, Bytes, Bytes), ChunkError> {
        let cut = ChunkError::Malformed("a key-value pair is truncated");
        let (&[space, k0, k1, v0, v1, v2, v3], rest) =
            self.rest.split_first_chunk::<PAIR_HEADER_BYTES>().ok_or(cut)?;
        let space = Space::from_slot(space).ok_or(ChunkError::Malformed("an unknown space"))?;
        let key = usize::from(u16::from_le_bytes([k0, k1]));
        let value = u32::from_le_bytes([v0, v1, v2, v3]) as usize;
        if key == 0 {
            return Err(ChunkError::Malformed("a key is empty"));
        }
        if rest.len().checked_sub(key).is_none_or(|left| left < value) {
            return Err(cut);
        }
        let mut pair = self.rest.split_to(PAIR_HEADER_BYTES + key + value);
        pair.advance(PAIR_HEADER_BYTES);
        let key = pair.split_to(key);
        Ok((space, key, pair))
    }
}

impl Iterator for Pairs {
    type Item = Result<(Space, Bytes, Bytes), ChunkError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.rest.is_empty() {
            return None;
        }
        let pair = self.pair();
        if pair.is_err() {
            self.rest.clear();
        }
        Some(pair)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> Bytes {
        let mut chunk = Builder::new(7, 3);
        chunk.push(Space::Records, b"a", b"one").unwrap();
        chunk.push(Space::Alarms, b"b", b"").unwrap();
        chunk.finish()
    }

    #[test]
    fn snapshot_chunks_round_trip() {
        let Chunk { image: 7, number: 3, body: Body::Pairs(body) } =
            Chunk::decode(sample()).unwrap()
        else {
            panic!("another chunk");
        };
        let read: Vec<_> = pairs(body).map(Result::unwrap).collect();
        let pair = |space, key: &'static str, value: &'static str| {
            (space, Bytes::from(key), Bytes::from(value))
        };
        assert_eq!(read, [pair(Space::Records, "a", "one"), pair(Space::Alarms, "b", "")]);
        let totals = Totals { chunks: 5, pairs: 2, sum: 9 };
        let read = Chunk::decode(end(7, 4, totals)).unwrap();
        assert_eq!(read, Chunk { image: 7, number: 4, body: Body::End(totals) });
    }

    #[test]
    fn any_flipped_byte_and_any_cut_is_found() {
        let whole = sample();
        for at in 0..whole.len() {
            let mut flipped = whole.to_vec();
            flipped[at] ^= 1 << (at % 8);
            assert!(Chunk::decode(flipped.into()).is_err(), "byte {at}");
            assert!(Chunk::decode(whole.slice(..at)).is_err(), "cut at {at}");
        }
        assert!(Chunk::decode([&whole[..], &[0]].concat().into()).is_err(), "a byte too many");
    }

    #[test]
    fn format_one_is_what_it_always_was() {
        let head = [&[1, 1][..], &7_u64.to_le_bytes(), &3_u64.to_le_bytes()].concat();
        let body = [&[0, 1, 0, 3, 0, 0, 0][..], b"aone", &[4, 1, 0, 0, 0, 0, 0], b"b"].concat();
        let sum = crc32c::crc32c(&[&head[..], &body].concat()).to_le_bytes();
        assert_eq!(sample(), [&head[..], &sum, &body].concat());
    }

    #[test]
    fn pairs_that_make_no_sense_are_refused() {
        for body in [
            &[6, 1, 0, 0, 0, 0, 0, 1][..],
            &[0, 0, 0, 0, 0, 0, 0],
            &[0, 2, 0, 0, 0, 0, 0, 1],
            &[0, 1, 0, 255, 255, 255, 255, 1],
            &[0, 1],
        ] {
            let read: Vec<_> = pairs(Bytes::copy_from_slice(body)).collect();
            assert!(matches!(read[..], [Err(ChunkError::Malformed(_))]), "{body:?}: {read:?}");
        }
    }
}
