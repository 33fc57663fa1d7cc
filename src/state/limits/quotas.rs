//! The quotas of prefixes, arranged so that those of a key are found without visiting the others.

use std::{iter, slice};

use bytes::Bytes;

use etcd_base::types::range::KeyRange;
use etcd_proto::load::subject::Kind;
use etcd_proto::load::{Limit, Subject};

#[derive(Clone, Debug)]
pub(crate) struct Quota {
    pub(crate) limit: Limit,
    /// The keys below the prefix.
    pub(crate) range: KeyRange,
    /// The position of the longest other prefix that this one begins with.
    outer: Option<usize>,
}

impl Quota {
    pub(crate) fn prefix(&self) -> &Bytes {
        self.range.start()
    }
}

/// Ascending by prefix, so each quota is followed by those nested in it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Quotas(Vec<Quota>);

impl Quotas {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> slice::Iter<'_, Quota> {
        self.0.iter()
    }

    pub(super) fn contains(&self, prefix: &[u8]) -> bool {
        self.position(prefix).is_ok()
    }

    /// The quotas that `key` counts against, innermost first, with their positions.
    pub(super) fn covering(&self, key: &[u8]) -> impl Iterator<Item = (usize, &Quota)> {
        // Every prefix of the key is also one of the last quota that does not sort above the key.
        let last = self.0.partition_point(|quota| &quota.prefix()[..] <= key).checked_sub(1);
        self.outwards(last).skip_while(move |(_, quota)| !key.starts_with(quota.prefix()))
    }

    pub(super) fn insert(&mut self, prefix: Bytes, limit: &Limit) {
        self.remove(&prefix);
        let (Ok(position) | Err(position)) = self.position(&prefix);
        let subject = Some(Subject { kind: Some(Kind::Prefix(prefix.clone())) });
        let limit = Limit { subject, ..*limit };
        let range = KeyRange::prefix(prefix);
        self.0.insert(position, Quota { limit, range, outer: None });
        self.link();
    }

    pub(super) fn remove(&mut self, prefix: &[u8]) -> bool {
        let Ok(position) = self.position(prefix) else { return false };
        self.0.remove(position);
        self.link();
        true
    }

    fn position(&self, prefix: &[u8]) -> Result<usize, usize> {
        self.0.binary_search_by(|quota| quota.prefix()[..].cmp(prefix))
    }

    /// The quota at a position, and those that it is nested in.
    fn outwards(&self, from: Option<usize>) -> impl Iterator<Item = (usize, &Quota)> {
        let at = |position: Option<usize>| position.zip(self.0.get(position?));
        iter::successors(at(from), move |(_, quota)| at(quota.outer))
    }

    /// Finds the outer quota of each one.
    fn link(&mut self) {
        for position in 0..self.0.len() {
            let prefix = self.0[position].prefix();
            let outer = self
                .outwards(position.checked_sub(1))
                .find(|(_, outer)| prefix.starts_with(outer.prefix()))
                .map(|(outer, _)| outer);
            self.0[position].outer = outer;
        }
    }
}
