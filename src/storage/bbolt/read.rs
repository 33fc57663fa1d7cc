//! Reads a bbolt file in key order, one page at a time. On any input, reading terminates and holds
//! only a few pages in memory.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::page::{
    Bucket, ELEMENT_BYTES, HEADER_BYTES, Header, Kind, LeafElement, Meta, MetaError, NESTED_BUCKET,
};
use super::tree::{Page, PageError, Tree};
use crate::read_at::ReadAt;

/// Accepted page sizes. bbolt uses the page size of the machine that created the file: 4 to 64 KiB.
const PAGES: std::ops::RangeInclusive<u32> = 512..=1 << 20;

#[derive(Debug, thiserror::Error)]
pub enum BoltError {
    #[error("cannot read {path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    /// Not a bbolt file, or both meta pages are damaged.
    #[error("{path} is not an etcd database: {why}")]
    Foreign { path: PathBuf, why: MetaError },
    /// The file is shorter than its meta page says.
    #[error("{path} is cut off: its pages need {expected} bytes, but the file has {got}")]
    CutOff {
        path: PathBuf,
        /// The file size that the bbolt meta page implies: bytes up to its high water mark.
        expected: u64,
        got: u64,
    },
    #[error("{path} is damaged: page {page}: {error}")]
    Damaged { path: PathBuf, page: u64, error: PageError },
}

/// An open bbolt file. Clones share it.
#[derive(Clone, Debug)]
pub struct Bolt {
    source: Arc<Source>,
    meta: Meta,
}

#[derive(Debug)]
pub(super) struct Source {
    file: Box<dyn ReadAt>,
    path: PathBuf,
    page_bytes: u64,
    /// ID of the first page that was never allocated.
    end: u64,
}

impl Bolt {
    /// Opens the first `length` bytes of `file` as a bbolt database.
    pub fn open(file: impl ReadAt, length: u64, path: &Path) -> Result<Self, BoltError> {
        let meta = newest_meta(&file, path)?;
        let page_bytes = u64::from(meta.page_bytes);
        let expected = meta.high_water.saturating_mul(page_bytes);
        if expected > length {
            return Err(BoltError::CutOff { path: path.to_path_buf(), expected, got: length });
        }
        let path = path.to_path_buf();
        let source = Source { file: Box::new(file), path, page_bytes, end: meta.high_water };
        Ok(Self { source: Arc::new(source), meta })
    }

    /// Size of the database up to its high water mark, in bytes.
    pub fn bytes(&self) -> u64 {
        self.source.end * self.source.page_bytes
    }

    /// The top-level buckets of the bbolt file, ascending by name.
    pub fn buckets(&self) -> impl Iterator<Item = Result<(Bytes, Pairs), BoltError>> + use<> {
        let source = Arc::clone(&self.source);
        let root = Tree::new(Arc::clone(&source), self.meta.root.root);
        root.filter_map(move |element| {
            let named = element.map(|element| {
                let nested = element.flags & NESTED_BUCKET != 0;
                nested.then(|| (element.key, Pairs::new(&source, &element.value, element.page)))
            });
            named.transpose()
        })
    }

    /// The key-value pairs of a bucket in key order; empty if there is no such bucket.
    pub fn bucket(&self, name: &[u8]) -> Result<Pairs, BoltError> {
        for bucket in self.buckets() {
            let (found, pairs) = bucket?;
            if found == name {
                return Ok(pairs);
            }
        }
        Ok(Pairs { tree: Tree::empty(Arc::clone(&self.source)) })
    }

    /// Checks every page that is reachable from the root bucket, and returns all errors found.
    pub fn check_pages(&self) -> Vec<BoltError> {
        super::tree::check_pages(&self.source, self.meta.root.root)
    }
}

/// Iterates over the key-value pairs of a bucket in key order; ends after an error.
pub struct Pairs {
    tree: Tree,
}

impl Pairs {
    /// Starts iterating over the bbolt bucket whose header is `value`, found on page `page`.
    fn new(source: &Arc<Source>, value: &Bytes, page: u64) -> Self {
        let source = Arc::clone(source);
        let tree = match Bucket::decode(value) {
            Some(Bucket { root: 0, .. }) => {
                Tree::inline(source, page, value.slice(Bucket::BYTES..))
            }
            Some(bucket) => Tree::new(source, bucket.root),
            None => Tree::failed(source, page, PageError::Bucket),
        };
        Self { tree }
    }
}

impl Iterator for Pairs {
    type Item = Result<(Bytes, Bytes), BoltError>;

    fn next(&mut self) -> Option<Self::Item> {
        Some(self.tree.next()?.map(|element| (element.key, element.value)))
    }
}

impl Source {
    pub(super) fn pages(&self) -> u64 {
        self.end
    }

    pub(super) fn damaged(&self, page: u64, error: PageError) -> BoltError {
        BoltError::Damaged { path: self.path.clone(), page, error }
    }

    /// Reads a page with its overflow pages. The overflow count is checked against the page's
    /// elements before memory is allocated for it.
    pub(super) fn page(&self, id: u64) -> Result<Page, BoltError> {
        let error = |error| self.damaged(id, error);
        // Pages 0 and 1 are meta pages.
        if id < 2 || id >= self.end {
            return Err(error(PageError::OutOfBounds { pages: self.end }));
        }
        let mut bytes = self.read(id, self.page_bytes)?;
        let header = bytes.first_chunk::<HEADER_BYTES>().and_then(Header::decode);
        let header = header.ok_or_else(|| error(PageError::Kind))?;
        if header.id != id {
            return Err(error(PageError::Id { got: header.id }));
        }
        let pages = u64::from(header.overflow) + 1;
        if pages > self.end - id {
            return Err(error(PageError::Overflow { got: header.overflow }));
        }
        if pages > 1 {
            let table = HEADER_BYTES + usize::from(header.elements) * ELEMENT_BYTES;
            let whole = pages * self.page_bytes;
            if table as u64 > whole {
                return Err(error(PageError::Element { number: header.elements }));
            }
            let table = self.read(id, table as u64)?;
            // bbolt allocates only as many pages as the content needs, so the content must end in
            // the last one.
            if !(whole - self.page_bytes..=whole).contains(&content(header.kind, &table)) {
                return Err(error(PageError::Overflow { got: header.overflow }));
            }
            bytes = self.read(id, whole)?;
        }
        Page::decode(header, bytes.into()).map_err(error)
    }

    fn read(&self, page: u64, length: u64) -> Result<Vec<u8>, BoltError> {
        read_at(&*self.file, &self.path, page * self.page_bytes, length)
    }
}

/// The offset at which the last key or value of a page ends, according to its element table.
fn content(kind: Kind, table: &[u8]) -> u64 {
    let (elements, _) = table.get(HEADER_BYTES..).unwrap_or_default().as_chunks::<ELEMENT_BYTES>();
    let end = |(index, element): (usize, &[u8; ELEMENT_BYTES])| {
        let LeafElement { flags, position, key_bytes, value_bytes } = LeafElement::decode(element);
        let begin = (HEADER_BYTES + index * ELEMENT_BYTES) as u64;
        // A bbolt branch element starts with position and key length. Decoded as a leaf element,
        // these end up in `flags` and `position`.
        let rest = match kind {
            Kind::Branch => [flags, position, 0],
            _ => [position, key_bytes, value_bytes],
        };
        rest.into_iter().map(u64::from).sum::<u64>() + begin
    };
    elements.iter().enumerate().map(end).max().unwrap_or_default()
}

fn read_at(file: &dyn ReadAt, path: &Path, offset: u64, length: u64) -> Result<Vec<u8>, BoltError> {
    let mut bytes = vec![0; usize::try_from(length).unwrap_or(usize::MAX)];
    let read = file.fill_at(&mut bytes, offset);
    read.map_err(|source| BoltError::Io { path: path.to_path_buf(), source })?;
    Ok(bytes)
}

/// Returns the valid meta page with the higher transaction ID.
fn newest_meta(file: &dyn ReadAt, path: &Path) -> Result<Meta, BoltError> {
    let at = |offset: u64| -> Result<Meta, MetaError> {
        let mut bytes = [0; HEADER_BYTES + Meta::BYTES];
        let short = MetaError::Short { got: 0 };
        file.fill_at(&mut bytes, offset).map_err(|_| short)?;
        let meta = Meta::decode(bytes.get(HEADER_BYTES..).unwrap_or_default())?;
        let usable = PAGES.contains(&meta.page_bytes) && meta.page_bytes.is_power_of_two();
        if usable { Ok(meta) } else { Err(short) }
    };
    let first = at(0);
    let second = match &first {
        Ok(meta) => at(u64::from(meta.page_bytes)).ok(),
        // With bbolt's first meta page damaged the page size is unknown, so look for the second
        // meta page at every possible page size.
        Err(_) => (0..=11)
            .map(|power| 512_u64 << power)
            .find_map(|bytes| at(bytes).ok().filter(|meta| u64::from(meta.page_bytes) == bytes)),
    };
    match (first, second) {
        (Ok(first), Some(second)) if second.transaction > first.transaction => Ok(second),
        (Ok(meta), _) | (Err(_), Some(meta)) => Ok(meta),
        (Err(why), None) => Err(BoltError::Foreign { path: path.to_path_buf(), why }),
    }
}
