//! The key counts of recent pages of long lists.
//!
//! Each page reports how many keys the rest of its range has. The index counts only the current
//! revision, so a list that stays at the revision of its first page would walk the rest of the range
//! for every page. The count of the previous page, minus the keys between the two, is the same.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::mvcc::index::Root;
use etcd_base::types::range::KeyRange;

/// Lists that can be in progress together before one of them must walk its range again.
const MAX_PAGES: usize = 64;
/// Ranges with fewer keys are walked in microseconds.
const MIN_KEYS: u64 = 1_024;
/// Pages with longer bounds are not remembered, which limits the memory.
const MAX_BOUND_BYTES: usize = 4 << 10;

/// Counts of key ranges at fixed revisions, oldest first. They never become stale, because the past
/// does not change.
#[derive(Debug, Default)]
pub(crate) struct PageCounts {
    pages: Mutex<VecDeque<Page>>,
}

#[derive(Debug)]
struct Page {
    rev: i64,
    start: Bytes,
    /// `None` for a range without an upper bound.
    end: Option<Bytes>,
    count: u64,
}

impl PageCounts {
    /// How many keys of `range` were live at revision `rev`.
    pub(super) fn count_at(&self, root: &Root, range: &KeyRange, rev: i64) -> u64 {
        let count = match self.take_previous(range, rev) {
            Some(previous) => {
                let between = KeyRange::Between(previous.start, range.start().clone());
                previous.count.saturating_sub(root.count_at(&between, rev))
            }
            None => root.count_at(range, rev),
        };
        self.insert(range, rev, count);
        count
    }

    /// Remembers the count of a page that was read at the then current revision.
    pub(super) fn note(&self, range: &KeyRange, rev: i64, count: u64) {
        if count >= MIN_KEYS {
            self.take_previous(range, rev);
            self.insert(range, rev, count);
        }
    }

    /// Removes the nearest page of the same list that does not start behind `range`.
    fn take_previous(&self, range: &KeyRange, rev: i64) -> Option<Page> {
        let (start, end) = bounds(range)?;
        let mut pages = self.pages.lock();
        let earlier = pages.iter().enumerate().filter(|(_, page)| {
            page.rev == rev && page.end.as_ref() == end && page.start <= *start
        });
        let (position, _) = earlier.max_by_key(|&(_, page)| &page.start)?;
        pages.remove(position)
    }

    fn insert(&self, range: &KeyRange, rev: i64, count: u64) {
        let Some((start, end)) = bounds(range) else { return };
        if count < MIN_KEYS || start.len() + end.map_or(0, Bytes::len) > MAX_BOUND_BYTES {
            return;
        }
        // The bounds are slices of a request, which they would keep in memory.
        let copy = |bound: &Bytes| Bytes::copy_from_slice(bound);
        let page = Page { rev, start: copy(start), end: end.map(copy), count };
        let mut pages = self.pages.lock();
        if pages.len() == MAX_PAGES {
            pages.pop_front();
        }
        pages.push_back(page);
    }
}

/// The bounds of a range that can have several pages.
fn bounds(range: &KeyRange) -> Option<(&Bytes, Option<&Bytes>)> {
    match range {
        KeyRange::Between(start, end) if start < end => Some((start, Some(end))),
        KeyRange::From(start) => Some((start, None)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_derives_its_count_from_the_previous_page_of_its_list_only() {
        let counts = PageCounts::default();
        let empty = Root::default();
        let range =
            |start: &'static str, end: &'static str| KeyRange::new(start.into(), end.into());
        counts.note(&range("b", "y"), 7, 5_000);
        for (other, rev) in [(range("c", "y"), 8), (range("c", "z"), 7), (range("a", "y"), 7)] {
            assert_eq!(counts.count_at(&empty, &other, rev), 0);
        }
        assert_eq!(counts.count_at(&empty, &range("c", "y"), 7), 5_000);
        assert_eq!(counts.pages.lock().len(), 1);
        (0..100).for_each(|rev| counts.note(&range("b", "\0"), rev, 5_000));
        assert_eq!(counts.pages.lock().len(), MAX_PAGES);
    }
}
