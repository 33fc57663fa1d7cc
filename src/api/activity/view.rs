//! What one viewer has collected during an interval.

use bytes::Bytes;

use super::counts::Counts;
use super::sketch::{Sketch, fingerprint};
use etcd_proto::load::{ActivityResponse, NamedTraffic, Traffic};

/// Longer keys are reported by their start, and a prefix ends within it.
const MAX_KEY_BYTES: usize = 512;

/// A copy of as much of a key as is reported.
pub fn cut(key: &[u8]) -> Bytes {
    Bytes::copy_from_slice(start(key))
}

fn start(key: &[u8]) -> &[u8] {
    key.get(..MAX_KEY_BYTES).unwrap_or(key)
}

/// How keys are grouped into prefixes.
#[derive(Clone)]
pub struct Grouping {
    pub depth: usize,
    /// Not empty.
    pub separator: Bytes,
}

impl Grouping {
    /// The key up to the end of level `depth`, or of its last level. A leading separator ends none.
    pub(super) fn prefix<'a>(&self, key: &'a [u8]) -> &'a [u8] {
        let key = start(key);
        let separator = self.separator.as_ref();
        let mut end = if key.starts_with(separator) { separator.len() } else { 0 };
        for _ in 0..self.depth {
            // Comparing the first bytes spares a call of `memcmp` at every position.
            let found = key[end..]
                .windows(separator.len())
                .position(|window| window.first() == separator.first() && window == separator);
            let Some(position) = found else { break };
            end += position + separator.len();
        }
        &key[..end]
    }
}

pub(super) struct View {
    grouping: Grouping,
    pub(super) counts: Counts,
    prefixes: Names,
    keys: Names,
}

impl View {
    pub(super) fn new(grouping: Grouping) -> Self {
        let (counts, prefixes, keys) = Default::default();
        Self { grouping, counts, prefixes, keys }
    }

    /// Adds `share` to each of the distinct keys of one request.
    pub(super) fn add_keys(&mut self, keys: &[&[u8]], share: Traffic) {
        for key in keys {
            self.keys.add(key, share);
        }
        if let [key] = keys {
            self.prefixes.add(self.grouping.prefix(key), share);
            return;
        }
        let mut prefixes: Vec<&[u8]> = keys.iter().map(|key| self.grouping.prefix(key)).collect();
        prefixes.sort_unstable();
        for equal in prefixes.chunk_by(|a, b| a == b) {
            let number = equal.len() as u64;
            let received_bytes = share.received_bytes * number;
            let sent_bytes = share.sent_bytes * number;
            self.prefixes.add(equal[0], Traffic { received_bytes, sent_bytes, ..share });
        }
    }

    /// Begins the next interval.
    pub(super) fn take(&mut self) -> Self {
        let next = Self::new(self.grouping.clone());
        std::mem::replace(self, next)
    }

    pub(super) fn into_response(self, limit: usize) -> ActivityResponse {
        ActivityResponse {
            prefixes: self.prefixes.into_busiest(limit),
            keys: self.keys.into_busiest(limit),
            ..self.counts.into_response(limit)
        }
    }
}

/// Keys or prefixes, and whether each is cut.
#[derive(Default)]
struct Names(Sketch<(Bytes, bool)>);

impl Names {
    fn add(&mut self, name: &[u8], traffic: Traffic) {
        self.0.add(fingerprint(&[name]), traffic, || (cut(name), name.len() > MAX_KEY_BYTES));
    }

    fn into_busiest(self, limit: usize) -> Vec<NamedTraffic> {
        let named =
            |((name, truncated), traffic)| NamedTraffic { name, traffic: Some(traffic), truncated };
        self.0.into_busiest(limit).map(named).collect()
    }
}
