//! Key intervals with etcd's conventions.

use bytes::Bytes;

/// A contiguous set of keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum KeyRange {
    Single(Bytes),
    /// Keys from the first bound up to, but excluding, the second; empty unless that is greater.
    Between(Bytes, Bytes),
    /// All keys at or above the given key.
    From(Bytes),
}

/// The `range_end` that means "no upper bound".
pub const UNBOUNDED: &[u8] = b"\0";

/// The prefix of the v3 keys under which the v2 API's nodes are stored.
pub const V2_PREFIX: &[u8] = b"/_etcd/v2/";

impl KeyRange {
    /// Reads the `key` and `range_end` of a request. The caller has refused an empty key.
    pub fn new(key: Bytes, range_end: Bytes) -> Self {
        if range_end.is_empty() {
            Self::Single(key)
        } else if range_end == UNBOUNDED {
            Self::From(key)
        } else {
            Self::Between(key, range_end)
        }
    }

    /// Every key that starts with `prefix`; every key at all when the prefix is empty or all `0xff`.
    pub fn prefix(prefix: Bytes) -> Self {
        match prefix_end(&prefix) {
            Some(end) => Self::Between(prefix, end),
            None => Self::From(prefix),
        }
    }

    /// The lowest key the range may hold.
    pub fn start(&self) -> &Bytes {
        match self {
            Self::Single(key) | Self::Between(key, _) | Self::From(key) => key,
        }
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::Single(only) => key == only,
            Self::Between(start, end) => start <= key && key < end,
            Self::From(start) => start <= key,
        }
    }

    /// The part of the range that lies at or above `start` and below `end`.
    pub fn clip(&self, start: &Bytes, end: Option<&Bytes>) -> Self {
        let own_end = match self {
            Self::Single(key) => Some(next_key(key)),
            Self::Between(_, end) => Some(end.clone()),
            Self::From(_) => None,
        };
        let start = self.start().max(start).clone();
        match own_end.iter().chain(end).min() {
            Some(end) => Self::Between(start, end.clone()),
            None => Self::From(start),
        }
    }

    /// Whether `key` lies beyond every key of the range.
    pub fn ends_before(&self, key: &[u8]) -> bool {
        match self {
            Self::Single(only) => key > only,
            Self::Between(_, end) => key >= end,
            Self::From(_) => false,
        }
    }
}

/// The smallest key that is greater than `key`.
pub fn next_key(key: &[u8]) -> Bytes {
    [key, b"\0"].concat().into()
}

/// The first key above every key that starts with `prefix`; `None` when there is no such key.
pub fn prefix_end(prefix: &[u8]) -> Option<Bytes> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut end = prefix.get(..=last)?.to_vec();
    if let Some(byte) = end.last_mut() {
        *byte += 1;
    }
    Some(end.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(key: &'static str, end: &'static str) -> KeyRange {
        KeyRange::new(key.into(), end.into())
    }

    #[test]
    fn conventions_of_key_and_range_end() {
        assert!(range("a", "").contains(b"a") && !range("a", "").contains(b"aa"));
        assert!(range("a", "c").contains(b"bz") && !range("a", "c").contains(b"c"));
        assert!(range("b", "\0").contains(b"zz") && !range("b", "\0").contains(b"a"));
        assert!(!range("c", "a").contains(b"b"));
        assert!(range("a", "c").ends_before(b"c") && !range("a", "\0").ends_before(b"zz"));
    }

    #[test]
    fn prefixes_end_at_the_next_key_that_does_not_share_them() {
        assert_eq!(prefix_end(b"ab"), Some("ac".into()));
        assert_eq!(prefix_end(b"a\xff"), Some("b".into()));
        assert_eq!(prefix_end(b"\xff\xff"), None);
        assert!(KeyRange::prefix("ab".into()).contains(b"abc"));
    }
}
