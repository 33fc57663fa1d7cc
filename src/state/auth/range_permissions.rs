//! Key ranges granted by permissions, merged for fast lookup.

use bytes::Bytes;

use etcd_base::types::range::{KeyRange, UNBOUNDED, next_key};

/// A set of keys as sorted half-open intervals that neither overlap nor touch. An end of `None` is
/// unbounded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Intervals(Vec<(Bytes, Option<Bytes>)>);

impl Intervals {
    /// The union of intervals given by key and range end.
    pub(super) fn union<'a>(parts: impl Iterator<Item = (&'a Bytes, &'a Bytes)>) -> Self {
        let mut parts: Vec<_> =
            parts.map(|(key, range_end)| (key.clone(), end(key, range_end))).collect();
        parts.retain(|(start, end)| end.as_ref().is_none_or(|end| end > start));
        parts.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        let mut merged: Vec<(Bytes, Option<Bytes>)> = Vec::new();
        for (start, end) in parts {
            match merged.last_mut() {
                Some((_, None)) => break,
                Some((_, Some(last))) if start <= *last => {
                    if end.as_ref().is_none_or(|end| end > last)
                        && let Some((_, slot)) = merged.last_mut()
                    {
                        *slot = end;
                    }
                }
                _ => merged.push((start, end)),
            }
        }
        Self(merged)
    }

    pub(super) fn ranges(&self) -> Vec<KeyRange> {
        let range = |(start, end): (Bytes, Option<Bytes>)| match end {
            Some(end) => KeyRange::Between(start, end),
            None => KeyRange::From(start),
        };
        self.0.iter().cloned().map(range).collect()
    }

    /// Whether the set contains every key of a range. For an empty range it must contain the start
    /// key, so that users without access there are still denied.
    pub(super) fn cover(&self, key: &[u8], range_end: &[u8]) -> bool {
        let after = self.0.partition_point(|(start, _)| start.as_ref() <= key);
        let Some((_, until)) = after.checked_sub(1).and_then(|at| self.0.get(at)) else {
            return false;
        };
        let Some(until) = until else { return true };
        if key >= until.as_ref() {
            return false;
        }
        match range_end {
            // A single key (empty `range_end`) is permitted: it was already found to lie inside the
            // permitted interval.
            [] => true,
            UNBOUNDED => false,
            range_end => range_end <= until.as_ref(),
        }
    }
}

/// The exclusive end of the interval given by a key and range end; `None` if unbounded.
fn end(key: &Bytes, range_end: &Bytes) -> Option<Bytes> {
    match range_end.as_ref() {
        [] => Some(next_key(key)),
        UNBOUNDED => None,
        _ => Some(range_end.clone()),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use etcd_test_support::proptest_config;

    fn set(parts: &[(&'static str, &'static str)]) -> Intervals {
        let parts: Vec<(Bytes, Bytes)> =
            parts.iter().map(|(key, end)| ((*key).into(), (*end).into())).collect();
        Intervals::union(parts.iter().map(|(key, end)| (key, end)))
    }

    #[test]
    fn overlapping_and_adjacent_permissions_are_merged() {
        assert_eq!(set(&[("c", "e"), ("a", "c"), ("d", "f")]), set(&[("a", "f")]));
        assert_eq!(set(&[("a", ""), ("a\0", "b")]), set(&[("a", "b")]));
        assert_eq!(set(&[("b", "\0"), ("a", "b"), ("x", "z")]), set(&[("a", "\0")]));
        assert_eq!(set(&[("a", "z"), ("c", "d")]), set(&[("a", "z")]));
        assert_eq!(set(&[("a", "b"), ("c", "d")]).0.len(), 2);
        assert_eq!(set(&[("d", "c")]), Intervals::default(), "an interval without keys");
    }

    #[test]
    fn only_what_is_granted_whole_is_covered() {
        let some = set(&[("a", "c"), ("c", "e"), ("k", ""), ("x", "\0")]);
        for (key, end) in [("a", ""), ("a", "e"), ("b", "d"), ("dz", ""), ("k", ""), ("x", "\0")] {
            assert!(some.cover(key.as_bytes(), end.as_bytes()), "{key:?} to {end:?}");
        }
        for (key, end) in [
            ("e", ""),
            ("a", "e\0"),
            ("d", "k"),
            ("d", "z"),
            ("a", "\0"),
            ("k", "\0"),
            ("k\0", ""),
            ("k", "l"),
            ("A", ""),
            ("A", "b"),
            ("w", "\0"),
        ] {
            assert!(!some.cover(key.as_bytes(), end.as_bytes()), "{key:?} to {end:?}");
        }
        assert!(!Intervals::default().cover(b"a", b""));
        assert!(some.cover(b"k", b"k\0") && some.cover(b"y", b"z"));
        assert!(some.cover(b"d", b"a"), "no keys, and the first would be allowed");
        assert!(!some.cover(b"f", b"a"));
    }

    /// Compares merged intervals with a check of every single permission.
    #[test]
    fn merged_sets_say_what_their_parts_say() {
        let keys: Vec<Bytes> = (0..64_u8)
            .map(|n| Bytes::from(if n % 2 == 0 { vec![n / 2] } else { vec![n / 2, 0] }))
            .collect();
        let key = || prop::sample::select(keys[2..].to_vec());
        let parts = prop::collection::vec((key(), prop_oneof![Just(Bytes::new()), key()]), 0..5);
        let check = |parts: Vec<(Bytes, Bytes)>, from: usize, to: usize| {
            let whole = Intervals::union(parts.iter().map(|(key, end)| (key, end)));
            let granted = |probe: &Bytes| {
                parts.iter().any(|(key, end)| {
                    if end.is_empty() { probe == key } else { key <= probe && probe < end }
                })
            };
            for key in &keys[2..] {
                assert_eq!(whole.cover(key, b""), granted(key), "{key:?} in {parts:?}");
            }

            if from < to && whole.cover(&keys[from], &keys[to]) {
                assert!(keys[from..to].iter().all(granted), "{from} to {to} in {parts:?}");
            }
        };
        let inputs = (parts, 2..63_usize, 2..64_usize);
        proptest!(proptest_config(2_000, 1), |((parts, from, to) in inputs)| check(parts, from, to));
    }
}
