//! Stages changes other than MVCC records for storage and adds them to the rolling hash.

use crate::hash::rolling::{Change, RollingHash};
use etcd_storage::engine::{Batch, Space};

/// A storage batch being filled during apply, with the rolling hash over its changes.
pub(crate) struct Changes {
    batch: Batch,
    pub(crate) rolling: RollingHash,
}

impl Changes {
    pub(crate) fn new(batch: Batch, rolling: RollingHash) -> Self {
        Self { batch, rolling }
    }

    pub(crate) fn put(&mut self, space: Space, key: &[u8], value: &[u8]) {
        self.batch.put(space, key, value);
        self.rolling.add(Change::Put(space), key, value);
    }

    /// Adds a put to the rolling hash, and leaves the store as it is.
    pub(crate) fn hash_without_writing(&mut self, space: Space, key: &[u8], value: &[u8]) {
        self.rolling.add(Change::Put(space), key, value);
    }

    pub(crate) fn delete(&mut self, space: Space, key: &[u8]) {
        self.batch.delete(space, key);
        self.rolling.add(Change::Delete(space), key, &[]);
    }

    /// The underlying batch, for writes that must stay out of the rolling hash.
    pub(crate) fn unhashed_batch(&mut self) -> &mut Batch {
        &mut self.batch
    }

    pub(crate) fn into_parts(self) -> (Batch, RollingHash) {
        (self.batch, self.rolling)
    }
}
