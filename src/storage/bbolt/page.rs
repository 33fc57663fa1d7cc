//! Encodings of bbolt's page headers, elements and meta pages (bbolt's `page.go`).
//!
//! ```text
//! page     id u64 | kind u16 | elements u16 | overflow u32 | elements | keys and values
//! leaf     element: flags u32 | position u32 | key length u32 | value length u32
//! branch   element: position u32 | key length u32 | page u64
//! meta     magic u32 | version u32 | page size u32 | flags u32 | root bucket | free list u64 | high water u64
//!          | transaction u64 | FNV-1a of what precedes u64
//! bucket   root page u64 | sequence u64
//! ```
//!
//! Numbers are little-endian. Positions are relative to the start of the element. Content longer
//! than a page continues in the `overflow` following pages. A bucket with root page 0 is inline:
//! its only page follows inside the value.

/// Page size of the files we write, on every architecture. Readers take the size from the meta
/// page.
pub const PAGE_BYTES: usize = 4096;
/// Size of the page header, which precedes the elements.
pub const HEADER_BYTES: usize = 16;
/// Size of a leaf element, and of a branch element.
pub(crate) const ELEMENT_BYTES: usize = 16;
/// Freelist page ID that means "not stored": bbolt then finds the free pages when it opens the
/// file.
pub(crate) const NO_FREE_LIST: u64 = u64::MAX;
/// Flag of a leaf element whose value is a bucket.
pub(crate) const NESTED_BUCKET: u32 = 1;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Branch,
    Leaf,
    Meta,
    FreeList,
}

impl Kind {
    const fn flag(self) -> u16 {
        match self {
            Self::Branch => 0x01,
            Self::Leaf => 0x02,
            Self::Meta => 0x04,
            Self::FreeList => 0x10,
        }
    }

    fn of_flag(flag: u16) -> Option<Self> {
        [Self::Branch, Self::Leaf, Self::Meta, Self::FreeList]
            .into_iter()
            .find(|kind| kind.flag() == flag)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// Page number in the file; 0 for the page of an inline bucket.
    pub id: u64,
    pub kind: Kind,
    pub elements: u16,
    /// Number of following pages that continue this one.
    pub overflow: u32,
}

impl Header {
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        let mut put = Put(&mut bytes);
        put.bytes(&self.id.to_le_bytes());
        put.bytes(&self.kind.flag().to_le_bytes());
        put.bytes(&self.elements.to_le_bytes());
        put.bytes(&self.overflow.to_le_bytes());
        bytes
    }

    /// Returns `None` if the page type is unknown.
    pub fn decode(bytes: &[u8; HEADER_BYTES]) -> Option<Self> {
        let mut take = Take(bytes);
        let id = u64::from_le_bytes(take.array()?);
        let flag = u16::from_le_bytes(take.array()?);
        Some(Self {
            id,
            kind: Kind::of_flag(flag)?,
            elements: u16::from_le_bytes(take.array()?),
            overflow: take.u32()?,
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeafElement {
    /// Flags of a bbolt leaf element: zero, or `NESTED_BUCKET`.
    pub flags: u32,
    /// Offset of the key from the start of this element; the value follows the key.
    pub position: u32,
    pub key_bytes: u32,
    pub value_bytes: u32,
}

impl LeafElement {
    pub fn encode(&self) -> [u8; ELEMENT_BYTES] {
        let mut bytes = [0; ELEMENT_BYTES];
        let mut put = Put(&mut bytes);
        for number in [self.flags, self.position, self.key_bytes, self.value_bytes] {
            put.bytes(&number.to_le_bytes());
        }
        bytes
    }

    pub fn decode(bytes: &[u8; ELEMENT_BYTES]) -> Self {
        let [flags, position, key_bytes, value_bytes] = words(bytes);
        Self { flags, position, key_bytes, value_bytes }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BranchElement {
    /// Offset of the child page's first key from the start of this element.
    pub position: u32,
    pub key_bytes: u32,
    /// ID of the child page.
    pub page: u64,
}

impl BranchElement {
    pub fn encode(&self) -> [u8; ELEMENT_BYTES] {
        let mut bytes = [0; ELEMENT_BYTES];
        let mut put = Put(&mut bytes);
        put.bytes(&self.position.to_le_bytes());
        put.bytes(&self.key_bytes.to_le_bytes());
        put.bytes(&self.page.to_le_bytes());
        bytes
    }

    pub fn decode(bytes: &[u8; ELEMENT_BYTES]) -> Self {
        let [position, key_bytes, low, high] = words(bytes);
        Self { position, key_bytes, page: u64::from(high) << 32 | u64::from(low) }
    }
}

fn words(bytes: &[u8; 16]) -> [u32; 4] {
    let (words, _) = bytes.as_chunks::<4>();
    let mut all = [0; 4];
    for (index, word) in all.iter_mut().zip(words) {
        *index = u32::from_le_bytes(*word);
    }
    all
}

/// bbolt's bucket header, stored as the value of the element that names the bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bucket {
    /// ID of the bucket's root page; 0 for an inline bucket.
    pub root: u64,
    /// bbolt's per-bucket counter, which etcd does not use.
    pub sequence: u64,
}

impl Bucket {
    pub const BYTES: usize = 16;

    pub fn encode(&self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        let mut put = Put(&mut bytes);
        put.bytes(&self.root.to_le_bytes());
        put.bytes(&self.sequence.to_le_bytes());
        bytes
    }

    /// Decodes the header at the start of a value; `None` if the value is too short.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut take = Take(bytes);
        Some(Self { root: take.u64()?, sequence: take.u64()? })
    }
}

/// A meta page. Pages 0 and 1 each hold one; the valid one with the higher transaction ID is
/// current.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Meta {
    pub page_bytes: u32,
    /// The root bucket, which holds all named buckets.
    pub root: Bucket,
    /// ID of the freelist page, or `NO_FREE_LIST`.
    pub free_list: u64,
    /// ID of the first page that was never allocated.
    pub high_water: u64,
    pub transaction: u64,
}

/// Why a meta page is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MetaError {
    #[error("the meta page is too short: expected {expected} bytes, got {got}",
        expected = Meta::BYTES)]
    Short { got: usize },
    #[error("expected the bbolt magic number {MAGIC:08x}, got {got:08x}")]
    Magic { got: u32 },
    #[error("the format is {got}, expected {VERSION}")]
    Version { got: u32 },
    #[error("the checksum of a meta page is {got:016x}, expected {expected:016x}")]
    Checksum {
        /// The checksum stored in the meta page.
        expected: u64,
        /// The checksum computed from the meta page's contents.
        got: u64,
    },
}

impl Meta {
    pub const BYTES: usize = 64;
    const SUMMED: usize = Self::BYTES - 8;

    /// Encodes the part of the meta page that follows the page header.
    pub fn encode(&self) -> [u8; Self::BYTES] {
        let mut bytes = [0; Self::BYTES];
        let mut put = Put(&mut bytes);
        for number in [MAGIC, VERSION, self.page_bytes, 0] {
            put.bytes(&number.to_le_bytes());
        }
        put.bytes(&self.root.encode());
        for number in [self.free_list, self.high_water, self.transaction] {
            put.bytes(&number.to_le_bytes());
        }
        let (summed, sum) = bytes.split_at_mut(Self::SUMMED);
        sum.copy_from_slice(&fnv1a(summed).to_le_bytes());
        bytes
    }

    /// Decodes the part of a meta page that follows the page header.
    pub fn decode(bytes: &[u8]) -> Result<Self, MetaError> {
        let short = MetaError::Short { got: bytes.len() };
        let summed = bytes.get(..Self::SUMMED).ok_or(short)?;
        let mut take = Take(bytes);
        let magic = take.u32().ok_or(short)?;
        if magic != MAGIC {
            return Err(MetaError::Magic { got: magic });
        }
        let version = take.u32().ok_or(short)?;
        if version != VERSION {
            return Err(MetaError::Version { got: version });
        }
        let page_bytes = take.u32().ok_or(short)?;
        let _flags = take.u32().ok_or(short)?;
        let root = Bucket { root: take.u64().ok_or(short)?, sequence: take.u64().ok_or(short)? };
        let meta = Self {
            page_bytes,
            root,
            free_list: take.u64().ok_or(short)?,
            high_water: take.u64().ok_or(short)?,
            transaction: take.u64().ok_or(short)?,
        };
        let expected = take.u64().ok_or(short)?;
        let got = fnv1a(summed);
        if expected != got {
            return Err(MetaError::Checksum { expected, got });
        }
        Ok(meta)
    }
}

/// The 64-bit FNV-1a hash.
fn fnv1a(bytes: &[u8]) -> u64 {
    let step = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}

/// A write cursor over a byte array.
struct Put<'a>(&'a mut [u8]);

impl Put<'_> {
    fn bytes(&mut self, bytes: &[u8]) {
        let rest = std::mem::take(&mut self.0);
        let (index, rest) = rest.split_at_mut(bytes.len());
        index.copy_from_slice(bytes);
        self.0 = rest;
    }
}

/// A read cursor that decodes little-endian numbers.
struct Take<'a>(&'a [u8]);

impl Take<'_> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (array, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*array)
    }

    fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first meta page that etcd 3.5.16 wrote at its first start.
    const FIRST: [u8; HEADER_BYTES + Meta::BYTES] = *b"\0\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\
        \xed\xda\x0c\xed\x02\0\0\0\0\x10\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\
        \xff\xff\xff\xff\xff\xff\xff\xff\x05\0\0\0\0\0\0\0\x08\0\0\0\0\0\0\0\xca\x5a\x0a\xdf\x2b\x60\x42\x5f";

    #[test]
    fn a_meta_page_of_etcd_is_read_and_written_alike() {
        let (head, body) = FIRST.split_first_chunk().unwrap();
        let header = Header { id: 0, kind: Kind::Meta, elements: 0, overflow: 0 };
        let meta = Meta {
            page_bytes: 4096,
            root: Bucket { root: 4, sequence: 0 },
            free_list: NO_FREE_LIST,
            high_water: 5,
            transaction: 8,
        };
        assert_eq!((Header::decode(head), Meta::decode(body)), (Some(header), Ok(meta)));
        assert_eq!([&header.encode()[..], &meta.encode()].concat(), FIRST);
    }

    #[test]
    fn a_damaged_meta_page_is_refused() {
        let body = &FIRST[HEADER_BYTES..];
        let with = |index: usize| {
            let mut bytes = body.to_vec();
            bytes[index] ^= 1;
            Meta::decode(&bytes)
        };
        assert_eq!(with(0), Err(MetaError::Magic { got: MAGIC ^ 1 }));
        assert_eq!(with(4), Err(MetaError::Version { got: 3 }));
        for index in 8..Meta::BYTES {
            assert!(matches!(with(index), Err(MetaError::Checksum { .. })), "{index}");
        }
        assert_eq!(Meta::decode(&body[..63]), Err(MetaError::Short { got: 63 }));
    }

    #[test]
    fn elements_are_read_as_they_are_written() {
        let leaf = LeafElement { flags: 1, position: 2, key_bytes: 3, value_bytes: 0x0405_0607 };
        let bytes = [1, 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0, 7, 6, 5, 4];
        assert_eq!((leaf.encode(), LeafElement::decode(&bytes)), (bytes, leaf));
        let branch = BranchElement { position: 1, key_bytes: 2, page: 0x0908_0706_0504_0302 };
        let bytes = [1, 0, 0, 0, 2, 0, 0, 0, 2, 3, 4, 5, 6, 7, 8, 9];
        assert_eq!((branch.encode(), BranchElement::decode(&bytes)), (bytes, branch));
    }
}
