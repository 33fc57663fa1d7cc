//! The keyspaces of the state database and their tuning.

use fjall::KeyspaceCreateOptions;
use fjall::config::BloomConstructionPolicy::BitsPerKey;
use fjall::config::{
    BlockSizePolicy, CompressionPolicy, FilterPolicy, FilterPolicyEntry, PartitioningPolicy,
    PinningPolicy,
};

use etcd_base::failpoint::scaled;
use etcd_base::memory::shares;

/// A fjall keyspace of the state database. `docs/internals/format.md` lists the contents of each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Space {
    /// Revision records of the key-value store.
    Records,
    Leases,
    /// State machine metadata: applied Raft log ID, current revision, compaction progress and such.
    Meta,
    /// Cluster members, present and removed.
    Members,
    Alarms,
    Auth,
}

/// Records are large and arrive in key order, so a big memtable yields few, non-overlapping tables.
/// A flush delays the WAL's fsync in proportion to its size; half this size costs 20% more CPU when
/// loading millions of keys.
const RECORDS_MEMTABLE: u64 = 32 << 20;
/// Minimum memtable size. Small stores get smaller memtables, because two are in memory at any time
/// and compaction cost depends on their share of the store.
const MIN_MEMTABLE: u64 = 4 << 20;
const STORED_PER_BUFFERED: u64 = 16;
/// Block size for records. A point lookup reads and verifies a whole block. Smaller blocks would
/// hardly make it cheaper, and would slow down scans.
const RECORDS_BLOCK: u32 = 4 << 10;
/// The block size of tables that earlier releases have written.
pub const EARLIER_RECORDS_BLOCK: u32 = 16 << 10;
/// Block size of the small keyspaces, which the block cache takes.
const OTHER_BLOCK: u32 = 1 << 10;
/// Memtable size of the small keyspaces; frequent flushes let fjall remove old journals early.
const OTHER_MEMTABLE: u64 = 8 << 20;

impl Space {
    /// Every keyspace, in a fixed order.
    pub const ALL: [Self; 6] =
        [Self::Records, Self::Leases, Self::Meta, Self::Members, Self::Alarms, Self::Auth];

    /// The keyspace's name on disk; changing one is a format change.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Records => "records",
            Self::Leases => "leases",
            Self::Meta => "meta",
            Self::Members => "members",
            Self::Alarms => "alarms",
            Self::Auth => "auth",
        }
    }

    /// The keyspace's position in [`Self::ALL`].
    pub const fn slot(self) -> usize {
        match self {
            Self::Records => 0,
            Self::Leases => 1,
            Self::Meta => 2,
            Self::Members => 3,
            Self::Alarms => 4,
            Self::Auth => 5,
        }
    }

    pub fn from_slot(slot: u8) -> Option<Self> {
        Self::ALL.get(usize::from(slot)).copied()
    }

    /// The size at which we seal a memtable, given `stored` bytes of tables in the keyspace.
    pub(crate) fn flush_bytes(self, stored: u64) -> u64 {
        let max = self.max_memtable_bytes().min(shares().memtable);
        (stored / STORED_PER_BUFFERED).max(MIN_MEMTABLE).min(max)
    }

    /// The size at which fjall would seal a memtable by itself.
    pub(crate) fn max_memtable_bytes(self) -> u64 {
        scaled(if self == Self::Records { RECORDS_MEMTABLE } else { OTHER_MEMTABLE })
    }

    /// `fjall_workarounds/stored_options.rs` passes the layout on to existing databases.
    pub(crate) fn tuning(self) -> KeyspaceCreateOptions {
        // The block cache has no room for indexes and filters, so they stay in memory. They take 1%
        // to 2% of a table of records.
        let options = KeyspaceCreateOptions::default()
            .max_memtable_size(self.max_memtable_bytes())
            .index_block_pinning_policy(PinningPolicy::all(true))
            .filter_block_pinning_policy(PinningPolicy::all(true));
        match self {
            Self::Records => options
                .data_block_size_policy(BlockSizePolicy::all(RECORDS_BLOCK))
                // To decompress a block for one record would double the cost of a list.
                .data_block_compression_policy(CompressionPolicy::disabled())
                .index_block_partitioning_policy(PartitioningPolicy::all(false))
                // A compaction builds an unpartitioned filter under the lock that all reads and
                // commits need, which takes a second for millions of tombstones. A flush does not.
                .filter_block_partitioning_policy(PartitioningPolicy::new([false, true]))
                // Record tables rarely overlap and move down the levels unchanged, so fjall's 19
                // bits per key for level 0 would apply everywhere.
                .filter_policy(FilterPolicy::all(FilterPolicyEntry::Bloom(BitsPerKey(10.0))))
                // The key index never requests a missing record, so the last level needs no filters.
                .expect_point_read_hits(true),
            _ => options.data_block_size_policy(BlockSizePolicy::all(OTHER_BLOCK)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_a_sixteenth_of_the_store_within_its_bounds() {
        let mebibytes =
            [0, 160, 16_000].map(|stored| Space::Records.flush_bytes(stored << 20) >> 20);
        assert_eq!(mebibytes, [4_u64, 10, 32].map(|size| size.min(shares().memtable >> 20)));
    }
}
