//! Writes a bbolt file sequentially from key-value pairs that arrive in key order.
//!
//! The meta pages at the start name the root page, which is written last, and the file's length. So
//! the page count must be known in advance: from a dry run with the same pairs, or as a bound from
//! [`max_pages`], in which case the pages left over are free. Memory use is one node per tree level.

use bytes::Bytes;

use super::page::{
    BranchElement, Bucket, ELEMENT_BYTES, HEADER_BYTES, Header, Kind, LeafElement, Meta,
    NESTED_BUCKET, NO_FREE_LIST, PAGE_BYTES,
};

/// Number of meta pages at the start of the file.
const METAS: u64 = 2;
const ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];
/// A leaf grows by overflow pages until at most one part in this many is unused. In leaves of one
/// page, values of 2 KiB would leave half of the file empty.
const UNUSED_SHARE: usize = 32;

/// The longest key that bbolt accepts.
pub const MAX_KEY_BYTES: usize = 32 << 10;

pub type Pair = (Bytes, Bytes);

/// An upper bound on the pages of a bucket with at most `pairs` pairs, whose keys and values have at
/// most `bytes` in all. No key may be longer than `key_bytes`, which must be under 2,000.
pub fn max_pages(pairs: u64, bytes: u64, key_bytes: usize) -> u64 {
    let per_leaf_page = (PAGE_BYTES - PAGE_BYTES / UNUSED_SHARE - HEADER_BYTES) as u64;
    let per_branch = ((PAGE_BYTES - HEADER_BYTES) / (ELEMENT_BYTES + key_bytes)).max(2) as u64;
    // The last leaf may end in a page that is nearly empty.
    let mut level = (bytes + pairs * ELEMENT_BYTES as u64).div_ceil(per_leaf_page) + 1;
    let mut pages = level;
    while level > 1 {
        level = level.div_ceil(per_branch);
        pages += level;
    }
    pages
}

/// A bbolt file being written; the callback `O` receives its bytes.
pub struct Writer<O> {
    out: Pages<O>,
    /// The elements of the root bucket, one for each bucket written so far.
    buckets: Vec<Element>,
    /// The ID that the meta pages give to the root page.
    root: u64,
}

impl<O, E> Writer<O>
where
    O: FnMut(&[u8]) -> Result<(), E>,
{
    /// Starts a file of `pages` pages. For a dry run that counts the pages, pass zero.
    pub fn begin(pages: u64, out: O) -> Result<Self, E> {
        let mut out = Pages { out, next: 0 };
        let root = pages.saturating_sub(1);
        for transaction in 0..METAS {
            let meta = Meta {
                page_bytes: PAGE_BYTES as u32,
                root: Bucket { root, sequence: 0 },
                free_list: NO_FREE_LIST,
                high_water: pages,
                transaction,
            };
            let header = Header { id: out.next, kind: Kind::Meta, elements: 0, overflow: 0 };
            (out.out)(&header.encode())?;
            (out.out)(&meta.encode())?;
            out.end(HEADER_BYTES + Meta::BYTES)?;
        }
        Ok(Self { out, buckets: Vec::new(), root })
    }

    /// Writes a bucket. Buckets may come in any order; keys must ascend.
    pub fn bucket<F>(
        &mut self,
        name: &'static str,
        pairs: impl IntoIterator<Item = Result<Pair, F>>,
    ) -> Result<(), E>
    where
        E: From<F>,
    {
        let mut tree = Tree::default();
        for pair in pairs {
            let (key, value) = pair?;
            tree.add(Element { key, content: Content::Value(value) }, &mut self.out)?;
        }
        let index = tree.finish(&mut self.out)?.map_or_else(empty, |root| {
            Bytes::copy_from_slice(&Bucket { root, sequence: 0 }.encode())
        });
        let key = Bytes::from_static(name.as_bytes());
        self.buckets.push(Element { key, content: Content::Bucket(index) });
        Ok(())
    }

    /// Writes the root bucket, and returns the file's page count. The file is invalid if that is
    /// more than was announced.
    pub fn finish(mut self) -> Result<u64, E> {
        // In a file without a freelist, bbolt takes every page that nothing refers to as free.
        while self.out.next < self.root {
            (self.out.out)(&ZEROS)?;
            self.out.next += 1;
        }
        self.buckets.sort_by(|one, other| one.key.cmp(&other.key));
        let mut root = Node::new(Kind::Leaf);
        self.buckets.into_iter().for_each(|bucket| root.push(bucket));
        self.out.write(&root)?;
        Ok(self.out.next)
    }
}

/// The value that stands for an empty bucket: a header followed by an empty inline page.
fn empty() -> Bytes {
    let page = Header { id: 0, kind: Kind::Leaf, elements: 0, overflow: 0 };
    [Bucket::default().encode(), page.encode()].concat().into()
}

enum Content {
    Value(Bytes),
    Bucket(Bytes),
    Page(u64),
}

struct Element {
    key: Bytes,
    content: Content,
}

impl Element {
    /// Size of the element's key and value, which are stored after the page's element table.
    fn bytes(&self) -> usize {
        self.key.len()
            + match &self.content {
                Content::Value(value) | Content::Bucket(value) => value.len(),
                Content::Page(_) => 0,
            }
    }

    fn encode(&self, position: usize) -> [u8; ELEMENT_BYTES] {
        let position = word(position);
        let key_bytes = word(self.key.len());
        let leaf = |flags, value: &Bytes| {
            LeafElement { flags, position, key_bytes, value_bytes: word(value.len()) }.encode()
        };
        match &self.content {
            Content::Value(value) => leaf(0, value),
            Content::Bucket(value) => leaf(NESTED_BUCKET, value),
            Content::Page(page) => BranchElement { position, key_bytes, page: *page }.encode(),
        }
    }
}

/// Converts a length to bbolt's 32 bits. The store accepts no key or value near 4 GiB.
fn word(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}

/// A bbolt leaf or branch page that is still being filled in memory.
struct Node {
    kind: Kind,
    elements: Vec<Element>,
    bytes: usize,
}

impl Node {
    fn new(kind: Kind) -> Self {
        Self { kind, elements: Vec::new(), bytes: HEADER_BYTES }
    }

    /// Whether `element` goes into this node. Overflow pages are added for the second element of a
    /// branch, and to a leaf that would otherwise leave too much unused.
    fn has_room(&self, element: &Element) -> bool {
        let with_it = self.bytes + ELEMENT_BYTES + element.bytes();
        if self.kind == Kind::Branch {
            return self.elements.len() < 2 || with_it <= PAGE_BYTES;
        }
        let allocated = self.bytes.next_multiple_of(PAGE_BYTES);
        with_it <= allocated || allocated - self.bytes > allocated / UNUSED_SHARE
    }

    fn push(&mut self, element: Element) {
        self.bytes += ELEMENT_BYTES + element.bytes();
        self.elements.push(element);
    }
}

/// The unfinished pages of a bucket: one leaf, and one branch for each level above it.
#[derive(Default)]
struct Tree {
    levels: Vec<Node>,
}

impl Tree {
    /// Adds an element to the last leaf. A full page is written out and added to the level above.
    fn add<O, E>(&mut self, element: Element, out: &mut Pages<O>) -> Result<(), E>
    where
        O: FnMut(&[u8]) -> Result<(), E>,
    {
        let mut element = element;
        for node in &mut self.levels {
            if node.has_room(&element) {
                node.push(element);
                return Ok(());
            }
            let full = std::mem::replace(node, Node::new(node.kind));
            node.push(element);
            element = out.write(&full)?;
        }
        let kind = if self.levels.is_empty() { Kind::Leaf } else { Kind::Branch };
        let mut top = Node::new(kind);
        top.push(element);
        self.levels.push(top);
        Ok(())
    }

    /// Writes the unfinished pages, leaf first. Returns the root page, or `None` for an empty
    /// bucket.
    fn finish<O, E>(self, out: &mut Pages<O>) -> Result<Option<u64>, E>
    where
        O: FnMut(&[u8]) -> Result<(), E>,
    {
        let mut child = None;
        for mut node in self.levels {
            // A full branch takes its last child too, in an overflow page. A new branch would have
            // only this child, and bbolt panics when it rebalances a node that has no sibling.
            if let Some(child) = child {
                node.push(child);
            }
            child = Some(out.write(&node)?);
        }
        Ok(match child {
            Some(Element { content: Content::Page(root), .. }) => Some(root),
            _ => None,
        })
    }
}

/// Assigns page IDs and writes pages.
struct Pages<O> {
    out: O,
    next: u64,
}

impl<O, E> Pages<O>
where
    O: FnMut(&[u8]) -> Result<(), E>,
{
    /// Writes a bbolt page, and returns the branch element that points to it.
    fn write(&mut self, node: &Node) -> Result<Element, E> {
        let id = self.next;
        let count = node.elements.len();
        let header = Header {
            id,
            kind: node.kind,
            // The element count fits in a `u16`: each takes over 16 bytes, and a leaf of
            // `UNUSED_SHARE` pages gets no further ones.
            elements: u16::try_from(count).unwrap_or(u16::MAX),
            overflow: word(node.bytes.div_ceil(PAGE_BYTES).saturating_sub(1)),
        };
        (self.out)(&header.encode())?;
        let mut position = count * ELEMENT_BYTES;
        for element in &node.elements {
            (self.out)(&element.encode(position))?;
            position = position + element.bytes() - ELEMENT_BYTES;
        }
        for element in &node.elements {
            (self.out)(&element.key)?;
            if let Content::Value(value) | Content::Bucket(value) = &element.content {
                (self.out)(value)?;
            }
        }
        self.end(node.bytes)?;
        // Copy the key, because it may be a slice of a much larger buffer.
        let first = node.elements.first().map(|first| Bytes::copy_from_slice(&first.key));
        Ok(Element { key: first.unwrap_or_default(), content: Content::Page(id) })
    }

    /// Pads `bytes` of written content with zeros to the next page boundary.
    fn end(&mut self, bytes: usize) -> Result<(), E> {
        let pages = bytes.div_ceil(PAGE_BYTES);
        self.next += pages as u64;
        (self.out)(ZEROS.get(..pages * PAGE_BYTES - bytes).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests;
