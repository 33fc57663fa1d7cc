//! Sorted keys of one B-tree node, prefix-compressed into a single buffer.

use std::ops::Range;

/// A key's end offset in the buffer, and the first four bytes of its suffix. These heads are
/// contiguous in memory and decide most comparisons without reading the keys.
#[derive(Clone, Copy, Debug, Default)]
struct Mark {
    head: u32,
    end: u32,
}

/// The distinct keys of one B-tree node, in ascending order.
#[derive(Clone, Debug, Default)]
pub(super) struct Keys {
    bytes: Vec<u8>,
    marks: Vec<Mark>,
    prefix: u32,
}

/// Spare entries reserved when a node's buffer grows. Nodes are many and small, so doubling would
/// waste a third of the memory.
const SLACK: usize = 4;

/// How many leading bytes two keys share.
pub(super) fn shared(left: &[u8], right: &[u8]) -> usize {
    left.iter().zip(right).take_while(|(left, right)| left == right).count()
}

fn head(suffix: &[u8]) -> u32 {
    if let Some(first) = suffix.first_chunk::<4>() {
        return u32::from_be_bytes(*first);
    }
    let mut first = [0; 4];
    first[..suffix.len()].copy_from_slice(suffix);
    u32::from_be_bytes(first)
}

/// Buffer offsets fit in 32 bits: a node splits at some tens of kilobytes unless it holds one key,
/// whose size the request limit bounds.
const fn position(at: usize) -> u32 {
    at as u32
}

impl Keys {
    fn with_capacity(keys: usize) -> Self {
        Self { marks: Vec::with_capacity(keys), ..Self::default() }
    }

    /// Packs ascending keys that lie end to end in `keys`, given where each ends and how many
    /// leading bytes all of them share.
    pub(super) fn from_sorted(keys: &[u8], ends: &[usize], common: usize) -> Self {
        let mut packed = Self { prefix: position(common), ..Self::with_capacity(ends.len()) };
        packed.bytes.reserve_exact(keys.len() + common - common * ends.len());
        packed.bytes.extend_from_slice(&keys[..common]);
        let mut start = 0;
        for end in ends {
            let suffix = &keys[start + common..*end];
            packed.bytes.extend_from_slice(suffix);
            packed.marks.push(Mark { head: head(suffix), end: position(packed.bytes.len()) });
            start = *end;
        }
        packed
    }

    pub(super) fn len(&self) -> usize {
        self.marks.len()
    }

    /// Total bytes of the keys without their common prefix, which splitting the node can shrink.
    pub(super) fn suffix_bytes(&self) -> usize {
        self.bytes.len() - self.prefix as usize
    }

    pub(super) fn prefix(&self) -> &[u8] {
        &self.bytes[..self.prefix as usize]
    }

    fn start(&self, at: usize) -> usize {
        at.checked_sub(1).map_or(self.prefix, |before| self.marks[before].end) as usize
    }

    pub(super) fn suffix(&self, at: usize) -> &[u8] {
        &self.bytes[self.start(at)..self.marks[at].end as usize]
    }

    pub(super) fn key(&self, at: usize) -> Vec<u8> {
        [self.prefix(), self.suffix(at)].concat()
    }

    pub(super) fn key_len(&self, at: usize) -> usize {
        self.prefix as usize + self.suffix(at).len()
    }

    /// The position of `key`, or the one it would be inserted at.
    pub(super) fn search(&self, key: &[u8]) -> Result<usize, usize> {
        let Some(suffix) = key.strip_prefix(self.prefix()) else {
            return Err(if key < self.prefix() { 0 } else { self.len() });
        };
        let head = head(suffix);
        let mut low = self.marks.partition_point(|mark| mark.head < head);
        let mut high = low + self.marks[low..].partition_point(|mark| mark.head == head);
        while low < high {
            let middle = low.midpoint(high);
            match self.suffix(middle).cmp(suffix) {
                std::cmp::Ordering::Less => low = middle + 1,
                std::cmp::Ordering::Equal => return Ok(middle),
                std::cmp::Ordering::Greater => high = middle,
            }
        }
        Err(low)
    }

    pub(super) fn below(&self, key: &[u8]) -> usize {
        self.search(key).unwrap_or_else(|at| at)
    }

    pub(super) fn up_to(&self, key: &[u8]) -> usize {
        self.search(key).map_or_else(|at| at, |at| at + 1)
    }

    /// Total bytes of the node's key suffixes if `key` were added. A key that shortens the shared
    /// prefix lengthens every suffix.
    pub(super) fn suffix_bytes_with(&self, key: &[u8]) -> usize {
        let common = shared(self.prefix(), key);
        self.suffix_bytes() + (self.prefix as usize - common) * self.len() + key.len() - common
    }

    /// Inserts a key at the position that [`Self::search`] returned.
    pub(super) fn insert(&mut self, at: usize, key: &[u8]) {
        if self.marks.is_empty() {
            self.bytes.clear();
            self.bytes.extend_from_slice(key);
            self.prefix = position(key.len());
            self.marks.push(Mark { head: 0, end: self.prefix });
            return;
        }
        let common = shared(self.prefix(), key);
        if common < self.prefix as usize {
            *self = Self::pack(&[(self, 0..self.len())], common, SLACK);
        }
        let suffix = &key[common..];
        let start = self.start(at);
        let old = self.bytes.len();
        reserve(&mut self.bytes, suffix.len() * SLACK, suffix.len());
        self.bytes.resize(old + suffix.len(), 0);
        self.bytes.copy_within(start..old, start + suffix.len());
        self.bytes[start..start + suffix.len()].copy_from_slice(suffix);
        for mark in &mut self.marks[at..] {
            mark.end += position(suffix.len());
        }
        reserve(&mut self.marks, SLACK, 1);
        self.marks.insert(at, Mark { head: head(suffix), end: position(start + suffix.len()) });
    }

    pub(super) fn remove(&mut self, at: usize) {
        let range = self.start(at)..self.marks[at].end as usize;
        let gone = position(range.len());
        self.bytes.drain(range);
        self.marks.remove(at);
        for mark in &mut self.marks[at..] {
            mark.end -= gone;
        }
    }

    /// Concatenates ascending runs of keys into a new buffer with their longest common prefix.
    pub(super) fn gather(parts: &[(&Self, Range<usize>)]) -> Self {
        Self::pack(parts, Self::common(parts), 0)
    }

    /// Total bytes of the key suffixes in the node that [`Self::gather`] would build.
    pub(super) fn gathered(parts: &[(&Self, Range<usize>)]) -> usize {
        let common = Self::common(parts);
        let keys = parts
            .iter()
            .flat_map(|(keys, range)| range.clone().map(move |at| keys.key_len(at) - common));
        keys.sum()
    }

    fn common(parts: &[(&Self, Range<usize>)]) -> usize {
        let mut filled = parts.iter().filter(|(_, range)| !range.is_empty());
        let Some((first, range)) = filled.next() else { return 0 };
        let (last, end) =
            filled.next_back().map_or((first, range.end), |(last, end)| (last, end.end));
        shared(&first.key(range.start), &last.key(end - 1))
    }

    fn pack(parts: &[(&Self, Range<usize>)], common: usize, slack: usize) -> Self {
        let count = parts.iter().map(|(_, range)| range.len()).sum::<usize>();
        let mut packed = Self::with_capacity(count + slack);
        for (keys, range) in parts {
            // The new common prefix may differ from that of the source node. If it is shorter, each
            // key suffix gains the difference; if it is longer, each suffix loses it.
            let (more, skip) = match keys.prefix().get(common..) {
                Some(more) => (more, 0),
                None => (&[][..], common - keys.prefix().len()),
            };
            if packed.marks.is_empty() && !range.is_empty() {
                let first = keys.key(range.start);
                let size = keys.bytes.len() + (more.len() * range.len());
                packed.bytes.reserve_exact(size.max(first.len()));
                packed.bytes.extend_from_slice(&first[..common]);
                packed.prefix = position(common);
            }
            for at in range.clone() {
                let start = packed.bytes.len();
                packed.bytes.extend_from_slice(more);
                packed.bytes.extend_from_slice(&keys.suffix(at)[skip..]);
                let head = head(&packed.bytes[start..]);
                packed.marks.push(Mark { head, end: position(packed.bytes.len()) });
            }
        }
        if slack == 0 {
            packed.bytes.shrink_to_fit();
        }
        packed
    }

    /// The position that splits a node's key bytes in half, leaving at least one key on each side.
    pub(super) fn halfway(&self) -> usize {
        let half = self.prefix as usize + self.suffix_bytes() / 2;
        let at = self.marks.partition_point(|mark| (mark.end as usize) <= half);
        at.clamp(1, (self.len() - 1).max(1))
    }

    /// The shortest key above everything in `left` and not above anything in `right`.
    pub(super) fn separator(left: &Self, right: &Self) -> Vec<u8> {
        let mut key = right.key(0);
        key.truncate(shared(&left.key(left.len() - 1), &key) + 1);
        key
    }
}

/// Makes room for `need` more elements, and for `ahead` more when it has to grow at all.
pub(super) fn reserve<T>(buffer: &mut Vec<T>, ahead: usize, need: usize) {
    if buffer.capacity() - buffer.len() < need {
        buffer.reserve_exact(ahead.max(need));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packed(list: &[&[u8]]) -> Keys {
        let mut keys = Keys::default();
        for key in list {
            let Err(at) = keys.search(key) else { continue };
            keys.insert(at, key);
        }
        keys
    }

    fn unpacked(keys: &Keys) -> Vec<Vec<u8>> {
        (0..keys.len()).map(|at| keys.key(at)).collect()
    }

    #[test]
    fn keys_that_are_prefixes_or_zeros_of_each_other_stay_apart() {
        let mut list: Vec<&[u8]> = vec![
            b"",
            b"\0",
            b"\0\0",
            b"a",
            b"a\0",
            b"a\0\0\0\0",
            b"ab",
            b"\xff",
            b"\xff\xff\xff\xff\xff",
        ];
        list.reverse();
        let keys = packed(&list);
        list.sort_unstable();
        assert_eq!(unpacked(&keys), list);
        for (at, key) in list.iter().enumerate() {
            assert_eq!(keys.search(key), Ok(at));
        }
        assert_eq!(keys.search(b"a\0\0"), Err(5));
    }

    #[test]
    fn the_prefix_is_stored_once_and_shrinks_for_a_stranger() {
        let mut keys = packed(&[b"/registry/pods/a", b"/registry/pods/b", b"/registry/pods/c"]);
        assert_eq!((keys.prefix(), keys.suffix_bytes()), (&b"/registry/pods/"[..], 3));
        assert_eq!(keys.suffix_bytes_with(b"/reg"), 3 * 12);
        keys.insert(0, b"/reg");
        assert_eq!((keys.prefix(), keys.suffix_bytes()), (&b"/reg"[..], 3 * 12));
        keys.remove(0);
        assert_eq!(keys.search(b"/registry/pods/b"), Ok(1));
        assert_eq!(Keys::gather(&[(&keys, 0..3)]).prefix(), b"/registry/pods/");
    }

    #[test]
    fn separators_are_as_short_as_can_be_and_never_empty() {
        let left = packed(&[b"", b"abc"]);
        let right = packed(&[b"abd99", b"b"]);
        assert_eq!(Keys::separator(&left, &right), b"abd");
        assert_eq!(Keys::separator(&packed(&[b""]), &packed(&[b"\0"])), b"\0");
        let joined = Keys::gather(&[(&left, 1..2), (&right, 0..1)]);
        assert_eq!((joined.prefix(), joined.suffix_bytes()), (&b"ab"[..], 4));
        assert_eq!(Keys::gathered(&[(&left, 1..2), (&right, 0..1)]), 4);
    }
}
