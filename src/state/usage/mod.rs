//! Sums the space of keys by prefix, and finds the largest keys and those with most revisions.
//!
//! Memory does not grow with the number of keys or prefixes: keys arrive in order, so a prefix is
//! complete, and can be dropped, once a key outside it arrives.
//!
//! The sizes come from the key index, because separate counters could drift from the data.

mod top_keys;
mod tree;

use std::cmp::Reverse;

use etcd_proto::load::{Space, UsageRequest, UsageResponse};
use top_keys::TopKeys;
use tree::Tree;

/// Max levels below the prefix.
pub const MAX_DEPTH: u32 = 32;
/// Max children of a prefix, and max entries in a list of keys.
pub const MAX_LIMIT: u32 = 1000;
/// Max length of a separator; the time to find one grows with it.
pub const MAX_SEPARATOR_BYTES: usize = 64;

const DEFAULT_LIMIT: u32 = 20;
/// Max size of the tree and of each list of keys in a response. The smallest entries are left out.
const MAX_BYTES: usize = 1 << 20;
/// What an entry of a response counts against [`MAX_BYTES`], besides its name.
const ENTRY_BYTES: usize = 64;

/// Builds a [`UsageResponse`] from the space of each key.
#[derive(Debug)]
pub struct Aggregator {
    tree: Tree,
    largest: TopKeys,
    by_revisions: TopKeys,
}

impl Aggregator {
    /// Depth and limit are cut to [`MAX_DEPTH`] and [`MAX_LIMIT`].
    pub fn new(request: &UsageRequest) -> Self {
        let limit = if request.limit == 0 { DEFAULT_LIMIT } else { request.limit };
        let depth = request.depth.min(MAX_DEPTH) as usize;
        let limit = limit.min(MAX_LIMIT) as usize;
        Self {
            tree: Tree::new(&request.prefix, Separator::new(&request.separator), depth, limit),
            largest: TopKeys::new(limit),
            by_revisions: TopKeys::new(limit),
        }
    }

    /// Adds a key that is above all earlier ones. A key outside the prefix is ignored, and so is
    /// the empty key, which only marks a restore's revision bump.
    pub fn add(&mut self, key: &[u8], space: Space) {
        if !key.is_empty() && self.tree.add(key, space) {
            self.largest.add(total_bytes(space), key, space);
            self.by_revisions.add(space.revisions, key, space);
        }
    }

    /// The response, without a header.
    pub fn finish(self) -> UsageResponse {
        UsageResponse {
            root: Some(self.tree.finish()),
            largest: self.largest.finish(),
            most_revisions: self.by_revisions.finish(),
            ..UsageResponse::default()
        }
    }
}

/// Orders the entries of a response: the greater measure first, and of equal ones the lower name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    measure: u64,
    /// The position in the order of arrival, which is that of the names.
    number: Reverse<u64>,
}

fn total_bytes(space: Space) -> u64 {
    space.live_bytes + space.history_bytes
}

/// The bytes that end a level of a key; never empty.
#[derive(Debug)]
pub(super) struct Separator(Vec<u8>);

impl Separator {
    /// Reads the separator of a request, where empty means a slash.
    pub(super) fn new(bytes: &[u8]) -> Self {
        Self(if bytes.is_empty() { vec![b'/'] } else { bytes.to_vec() })
    }

    /// The position behind the first separator that begins at or after `start`.
    pub(super) fn level_end(&self, key: &[u8], start: usize) -> Option<usize> {
        let rest = key.get(start..)?;
        let separator = self.0.as_slice();
        let found = match separator {
            [only] => rest.iter().position(|byte| byte == only),
            _ => rest.windows(separator.len()).position(|window| window == separator),
        };
        Some(start + found? + separator.len())
    }
}
