//! Sizes fjall's block cache so that it takes small blocks, and no blocks of records.
//!
//! A list reads each block of records once, and to cache those blocks makes it a sixth slower. But
//! a batch of leases reads the same block many times, and so does a list of the tombstones that lie
//! above its records. fjall cannot cache by keyspace, but each shard of its cache refuses what would
//! fill it.

use std::num::NonZero;
use std::thread::available_parallelism;

/// Above the blocks of the small keyspaces, and below those of the records.
const MAX_CACHED_BLOCK: u64 = 3 << 10;
const SHARDS_PER_CORE: usize = 4;
const MAX_SHARDS: usize = 256;

pub(crate) fn bytes() -> u64 {
    let cores = available_parallelism().map_or(1, NonZero::get);
    let shards = (cores * SHARDS_PER_CORE).next_power_of_two().min(MAX_SHARDS);
    // A block may take four fifths of a shard.
    shards as u64 * MAX_CACHED_BLOCK / 4 * 5
}

#[cfg(test)]
mod tests {
    use crate::engine::{Engine, Options, Space};

    #[test]
    fn blocks_of_leases_are_cached_and_those_of_records_are_not() {
        for (space, value_bytes, is_cached) in
            [(Space::Leases, 12, true), (Space::Records, 300, false)]
        {
            let dir = tempfile::tempdir().unwrap();
            let engine = Engine::open(dir.path(), &Options::default()).unwrap();
            let mut batch = engine.batch();
            (0..5_000_u64)
                .for_each(|key| batch.put(space, &key.to_be_bytes(), &vec![7; value_bytes]));
            batch.commit().unwrap();
            engine.flush().unwrap();
            let read = || engine.get(space, &100_u64.to_be_bytes()).unwrap().unwrap();
            let first = read();
            assert_eq!(read().as_ptr() == first.as_ptr(), is_cached, "{space:?}");
        }
    }
}
