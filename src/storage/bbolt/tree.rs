//! Traversal and validation of a bucket's B+tree.

use std::sync::Arc;

use bytes::Bytes;

use super::page::{BranchElement, ELEMENT_BYTES, HEADER_BYTES, Header, Kind, LeafElement};
use super::page::{Bucket, NESTED_BUCKET};
use super::read::{BoltError, Source};

/// Maximum tree depth. With hundreds of keys per page, no disk can hold a deeper tree.
const MAX_DEPTH: usize = 32;

/// Why a bbolt page is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PageError {
    #[error("out of bounds: {pages}")]
    OutOfBounds { pages: u64 },
    /// The page type is unknown, or not allowed at this position in the tree.
    #[error("invalid type")]
    Kind,
    #[error(
        "the page header has the page ID {got}, which does not match the page's position in \
         the file"
    )]
    Id { got: u64 },
    /// The overflow count exceeds the file or the page's content.
    #[error("the overflow page count {got} is invalid")]
    Overflow { got: u32 },
    #[error("element {number} lies outside the page")]
    Element { number: u16 },
    /// The page has no elements, which only the root of an empty bucket may.
    #[error("it is empty")]
    Empty,
    #[error("the keys are not in order")]
    Disorder,
    #[error("the page refers to a bucket that has no root page")]
    Bucket,
    /// The page has two parents, or is part of a cycle.
    #[error("multiple references")]
    Twice,
    #[error("the tree is too deep")]
    Deep,
}

/// A branch or leaf page whose elements were checked to lie within it.
#[derive(Clone, Debug)]
pub(super) struct Page {
    is_leaf: bool,
    elements: usize,
    bytes: Bytes,
}

/// A leaf element, with the ID of its page for error messages.
#[derive(Clone, Debug)]
pub(super) struct Element {
    pub(super) flags: u32,
    pub(super) key: Bytes,
    pub(super) value: Bytes,
    pub(super) page: u64,
}

impl Page {
    /// Checks that every element lies within the page.
    pub(super) fn decode(header: Header, bytes: Bytes) -> Result<Self, PageError> {
        let is_leaf = match header.kind {
            Kind::Leaf => true,
            Kind::Branch => false,
            Kind::Meta | Kind::FreeList => return Err(PageError::Kind),
        };
        let page = Self { is_leaf, elements: usize::from(header.elements), bytes };
        for number in 0..header.elements {
            let index = usize::from(number);
            let whole =
                if is_leaf { page.leaf(index).is_some() } else { page.branch(index).is_some() };
            if !whole {
                return Err(PageError::Element { number });
            }
        }
        Ok(page)
    }

    fn element(&self, index: usize) -> Option<(usize, &[u8; ELEMENT_BYTES])> {
        let begin = HEADER_BYTES + index * ELEMENT_BYTES;
        if index >= self.elements {
            return None;
        }
        Some((begin, self.bytes.get(begin..)?.first_chunk()?))
    }

    fn slice(&self, from: usize, length: u32) -> Option<Bytes> {
        let end = from.checked_add(length as usize)?;
        (end <= self.bytes.len()).then(|| self.bytes.slice(from..end))
    }

    /// Returns flags, key and value of a leaf element.
    fn leaf(&self, index: usize) -> Option<(u32, Bytes, Bytes)> {
        let (begin, element) = self.element(index)?;
        let LeafElement { flags, position, key_bytes, value_bytes } = LeafElement::decode(element);
        let from = begin + position as usize;
        let key = self.slice(from, key_bytes)?;
        Some((flags, key, self.slice(from + key_bytes as usize, value_bytes)?))
    }

    /// Returns the first key and the ID of a child page.
    fn branch(&self, index: usize) -> Option<(Bytes, u64)> {
        let (begin, element) = self.element(index)?;
        let BranchElement { position, key_bytes, page } = BranchElement::decode(element);
        Some((self.slice(begin + position as usize, key_bytes)?, page))
    }

    fn key(&self, index: usize) -> Option<Bytes> {
        if self.is_leaf {
            self.leaf(index).map(|(_, key, _)| key)
        } else {
            self.branch(index).map(|(key, _)| key)
        }
    }

    /// Whether the page's keys are strictly ascending and not below `first`.
    fn is_ordered(&self, first: &[u8]) -> bool {
        let mut keys = (0..self.elements).filter_map(|index| self.key(index));
        let Some(mut last) = keys.next() else { return true };
        last >= first
            && keys.all(|key| {
                let ascends = key > last;
                last = key;
                ascends
            })
    }
}

/// A bbolt page on the path from the tree's root to the iterator's next element.
struct Step {
    id: u64,
    page: Page,
    next: usize,
}

/// Iterates over all leaf elements below a page in key order; ends after an error.
///
/// It terminates even if pages form a cycle, because each key must be greater than the previous
/// one.
pub(super) struct Tree {
    source: Arc<Source>,
    /// The ID of the bbolt tree's root page; `None` once that page has been read.
    root: Option<u64>,
    steps: Vec<Step>,
    last: Option<Bytes>,
    error: Option<BoltError>,
}

impl Tree {
    pub(super) fn new(source: Arc<Source>, root: u64) -> Self {
        Self { root: Some(root), ..Self::empty(source) }
    }

    pub(super) fn empty(source: Arc<Source>) -> Self {
        Self { source, root: None, steps: Vec::new(), last: None, error: None }
    }

    pub(super) fn failed(source: Arc<Source>, page: u64, error: PageError) -> Self {
        let error = Some(source.damaged(page, error));
        Self { error, ..Self::empty(source) }
    }

    /// Iterates over an inline bucket, whose only page is stored in a value on page `id`.
    pub(super) fn inline(source: Arc<Source>, id: u64, bytes: Bytes) -> Self {
        match decode_inline(bytes) {
            Ok(page) => Self { steps: vec![Step { id, page, next: 0 }], ..Self::empty(source) },
            Err(error) => Self::failed(source, id, error),
        }
    }

    /// Descends into bbolt page `id`, whose keys must not be below `first`.
    fn descend(&mut self, id: u64, first: &[u8]) -> Result<(), BoltError> {
        let page = self.source.page(id)?;
        let error = if self.steps.len() >= MAX_DEPTH {
            Some(PageError::Deep)
        } else if page.elements == 0 && !(self.steps.is_empty() && page.is_leaf) {
            Some(PageError::Empty)
        } else if !page.is_ordered(first) {
            Some(PageError::Disorder)
        } else {
            None
        };
        if let Some(error) = error {
            return Err(self.source.damaged(id, error));
        }
        self.steps.push(Step { id, page, next: 0 });
        Ok(())
    }

    fn element(&mut self) -> Result<Option<Element>, BoltError> {
        if let Some(error) = self.error.take() {
            return Err(error);
        }
        if let Some(root) = self.root.take() {
            self.descend(root, &[])?;
        }
        loop {
            let Some(step) = self.steps.last_mut() else { return Ok(None) };
            let index = step.next;
            let id = step.id;
            step.next += 1;
            if step.page.is_leaf
                && let Some((flags, key, value)) = step.page.leaf(index)
            {
                if self.last.as_ref().is_some_and(|last| *last >= key) {
                    return Err(self.source.damaged(id, PageError::Disorder));
                }
                self.last = Some(key.clone());
                return Ok(Some(Element { flags, key, value, page: id }));
            }
            match step.page.branch(index).filter(|_| !step.page.is_leaf) {
                Some((first, below)) => self.descend(below, &first)?,
                None => drop(self.steps.pop()),
            }
        }
    }
}

impl Iterator for Tree {
    type Item = Result<Element, BoltError>;

    fn next(&mut self) -> Option<Self::Item> {
        let element = self.element();
        if element.is_err() {
            self.steps.clear();
        }
        element.transpose()
    }
}

fn decode_inline(bytes: Bytes) -> Result<Page, PageError> {
    let header = bytes.first_chunk::<HEADER_BYTES>().and_then(Header::decode);
    let page = Page::decode(header.ok_or(PageError::Kind)?, bytes)?;
    if page.is_leaf { Ok(page) } else { Err(PageError::Kind) }
}

/// A page that the integrity check has yet to visit.
struct Unchecked {
    id: u64,
    /// Whether the page belongs to the root bucket, whose leaves hold bucket headers.
    names_buckets: bool,
    /// Inclusive lower and exclusive upper bound of the page's keys.
    bounds: (Bytes, Option<Bytes>),
    depth: usize,
}

impl Unchecked {
    fn root(id: u64, names_buckets: bool) -> Self {
        Self { id, names_buckets, bounds: (Bytes::new(), None), depth: 0 }
    }

    fn check(&self, page: &Page) -> Option<PageError> {
        let (first, end) = &self.bounds;
        let last = page.elements.checked_sub(1).and_then(|last| page.key(last));
        let passes_end = end.as_ref().is_some_and(|end| last.is_some_and(|last| last >= *end));
        if self.depth >= MAX_DEPTH {
            Some(PageError::Deep)
        } else if page.elements == 0 && !(self.depth == 0 && page.is_leaf) {
            Some(PageError::Empty)
        } else {
            (passes_end || !page.is_ordered(first)).then_some(PageError::Disorder)
        }
    }

    /// The page's children. Keys are copied, because a slice would keep the whole page in memory.
    fn below(&self, page: &Page) -> Vec<Self> {
        let copy = |key: Bytes| Bytes::copy_from_slice(&key);
        let below = (0..page.elements).filter(|_| !page.is_leaf).filter_map(|index| {
            let (first, id) = page.branch(index)?;
            let end = page.key(index + 1).map(copy).or_else(|| self.bounds.1.clone());
            let bounds = (copy(first), end);
            Some(Self { id, names_buckets: self.names_buckets, bounds, depth: self.depth + 1 })
        });
        below.collect()
    }
}

/// Validates all pages below `root`, including those of its buckets. If no error is returned, every
/// bucket can be read to its end.
pub(super) fn check_pages(source: &Source, root: u64) -> Vec<BoltError> {
    let pages = usize::try_from(source.pages()).unwrap_or(usize::MAX);
    let mut visited = vec![0_u8; pages / 8 + 1];
    let mut is_new = |id: u64| {
        let index = usize::try_from(id / 8).ok().and_then(|index| visited.get_mut(index));
        let bit = 1 << (id % 8);
        // A page ID beyond the file is reported when the page is read.
        index.is_none_or(|byte| std::mem::replace(byte, *byte | bit) & bit == 0)
    };
    let mut check_pages = Vec::new();
    let mut unchecked = vec![Unchecked::root(root, true)];
    while let Some(next) = unchecked.pop() {
        let id = next.id;
        let page =
            if is_new(id) { source.page(id) } else { Err(source.damaged(id, PageError::Twice)) };
        let page = match page {
            Ok(page) => page,
            Err(error) => {
                check_pages.push(error);
                continue;
            }
        };
        check_pages.extend(next.check(&page).map(|error| source.damaged(id, error)));
        unchecked.extend(next.below(&page));
        if next.names_buckets && page.is_leaf {
            for index in 0..page.elements {
                match bucket(&page, index) {
                    Ok(Some(root)) => unchecked.push(Unchecked::root(root, false)),
                    Ok(None) => {}
                    Err(error) => check_pages.push(source.damaged(id, error)),
                }
            }
        }
    }
    check_pages
}

/// The root page of the bucket that a leaf element names; `None` for an inline bucket or a plain
/// value.
fn bucket(page: &Page, index: usize) -> Result<Option<u64>, PageError> {
    let Some((flags, _, value)) = page.leaf(index) else { return Ok(None) };
    if flags & NESTED_BUCKET == 0 {
        return Ok(None);
    }
    match Bucket::decode(&value).ok_or(PageError::Bucket)? {
        Bucket { root: 0, .. } => {
            let inline = decode_inline(value.slice(Bucket::BYTES..))?;
            if inline.is_ordered(&[]) { Ok(None) } else { Err(PageError::Disorder) }
        }
        bucket => Ok(Some(bucket.root)),
    }
}
