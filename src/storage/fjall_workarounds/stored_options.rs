//! Gives existing keyspaces the present layout for the tables that they write from now on.
//!
//! fjall stores a keyspace's options when it creates the keyspace, and ignores those passed later.
//! Each table states its own layout, so tables of any layout mix, and every release reads them all.

use std::path::Path;

use fjall::{AbstractTree, AnyTree, CompressionType, SeqNo};
use lsm_tree::coding::Encode;
use lsm_tree::{Config, SequenceNumberCounter};

use crate::error::StorageError;
use crate::keyspace::Space;

/// fjall's own tree of keyspaces and their options.
const CATALOG: &str = "keyspaces/0";

type Pair = (Vec<u8>, Vec<u8>);

/// Stores the present layouts in the closed database in `dir`, if it has others. The change is
/// atomic. On a full disk it is left for a later start.
///
/// Returns when the options were last stored, in the unit of a table's `created_at`.
pub(crate) fn update(dir: &Path) -> Result<u128, StorageError> {
    let seqno = SequenceNumberCounter::default();
    // fjall opens the same tree next, and reports why it cannot be read.
    let Some(catalog) = open(dir, &seqno) else { return Ok(0) };
    let stored = |key: &[u8]| catalog.get(key, SeqNo::MAX).ok().flatten();
    let is_named = |space: &Space| {
        let name = stored(&[b"n", &id(*space)[..]].concat());
        name.as_deref() == Some(space.name().as_bytes())
    };
    let mut changed: Vec<Pair> = Space::ALL.into_iter().filter(is_named).flat_map(layout).collect();
    changed.retain(|(key, value)| stored(key).is_some_and(|stored| *stored != **value));
    if !changed.is_empty() {
        seqno.set(catalog.get_highest_seqno().map_or(0, |highest| highest + 1));
        let failed = |error: lsm_tree::Error| StorageError::engine("update", dir)(error.into());
        match write(&catalog, changed).map_err(failed) {
            Err(error) if error.is_no_space() => tracing::warn!(
                %error,
                "reads stay slow until etcd is restarted with more free disk space"
            ),
            result => result?,
        }
    }
    let version = catalog.current_version();
    Ok(version.iter_tables().map(|table| *table.metadata.created_at).max().unwrap_or(0))
}

fn open(dir: &Path, seqno: &SequenceNumberCounter) -> Option<AnyTree> {
    let folder = Some(dir.join(CATALOG)).filter(|folder| folder.join("current").exists())?;
    Config::new(folder, seqno.clone(), SequenceNumberCounter::default()).open().ok()
}

fn write(catalog: &AnyTree, pairs: Vec<Pair>) -> lsm_tree::Result<()> {
    let mut table = catalog.ingestion()?;
    pairs.into_iter().try_for_each(|(key, value)| table.write(key, value))?;
    table.finish()
}

/// fjall numbers the keyspaces in the order of their creation.
fn id(space: Space) -> [u8; 8] {
    (space.slot() as u64 + 1).to_be_bytes()
}

/// The options that make up the layout, as fjall stores them and in the order of their keys.
fn layout(space: Space) -> Vec<Pair> {
    fn levels<T>(policy: &[T], bytes: impl Fn(&T) -> Vec<u8>) -> Vec<u8> {
        [policy.len() as u8].into_iter().chain(policy.iter().flat_map(bytes)).collect()
    }
    let options = space.tuning();
    let flag = |is_set: &bool| vec![u8::from(*is_set)];
    let size = |bytes: &u32| bytes.to_le_bytes().to_vec();
    let kind = CompressionType::encode_into_vec;
    let policies = [
        ("data_block_compression", levels(&options.data_block_compression_policy, kind)),
        ("data_block_size", levels(&options.data_block_size_policy, size)),
        ("filter_block_partitioning", levels(&options.filter_block_partitioning_policy, flag)),
        ("filter_block_pinning", levels(&options.filter_block_pinning_policy, flag)),
        ("index_block_partitioning", levels(&options.index_block_partitioning_policy, flag)),
        ("index_block_pinning", levels(&options.index_block_pinning_policy, flag)),
    ];
    let key = |name: &str| [b"c", &id(space)[..], name.as_bytes(), b"_policy"].concat();
    policies.into_iter().map(|(name, value)| (key(name), value)).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::ops::Bound;

    use fjall::KeyspaceCreateOptions;
    use fjall::config::BlockSizePolicy;

    use super::*;
    use crate::engine::{Engine, Options};

    const RECORDS: u32 = 2_000;

    fn value(number: u32) -> Vec<u8> {
        format!("{number:01000}").into_bytes()
    }

    /// A database with blocks of 16 KiB, which a merge compresses.
    fn released(is_merged: bool) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        let db = fjall::Database::builder(dir.path()).open().unwrap();
        let blocks = BlockSizePolicy::all(16 << 10);
        let options = || KeyspaceCreateOptions::default().data_block_size_policy(blocks);
        let records = db.keyspace(Space::Records.name(), options).unwrap();
        for space in &Space::ALL[1..] {
            db.keyspace(space.name(), KeyspaceCreateOptions::default).unwrap();
        }
        (0..RECORDS).for_each(|it| records.insert(it.to_be_bytes(), value(it)).unwrap());
        records.rotate_memtable_and_wait().unwrap();
        if is_merged {
            records.major_compact().unwrap();
        }
        dir
    }

    fn open_whole(dir: &Path) -> Engine {
        let engine = Engine::open(dir, &Options::default()).unwrap();
        let all = engine.scan(Space::Records, Bound::Unbounded, Bound::Unbounded);
        assert!(all.map(|pair| pair.unwrap().1).eq((0..RECORDS).map(value)));
        engine
    }

    fn assert_merge_updates(engine: &Engine) {
        assert!(engine.has_outdated_tables());
        engine.merge(Space::Records).unwrap();
        assert!(!engine.has_outdated_tables());
        let version = engine.database().unwrap().space(Space::Records).tree.current_version();
        let table = &version.iter_tables().next().unwrap().metadata;
        assert_eq!(table.data_block_compression, CompressionType::None);
        assert_eq!(table.data_block_count, u64::from(RECORDS / 5));
    }

    fn catalog_files(dir: &Path) -> usize {
        fs::read_dir(dir.join(CATALOG).join("tables")).unwrap().count()
    }

    #[test]
    fn a_released_database_gets_the_options_that_fjall_stores_for_a_new_one() {
        let new = tempfile::tempdir().unwrap();
        for dir in [new, released(false)] {
            drop(Engine::open(dir.path(), &Options::default()).unwrap());
            let catalog = open(dir.path(), &SequenceNumberCounter::default()).unwrap();
            for (key, value) in Space::ALL.into_iter().flat_map(layout) {
                assert_eq!(catalog.get(&key, SeqNo::MAX).unwrap().unwrap().to_vec(), value);
            }
        }
    }

    #[test]
    fn a_merge_gives_a_released_database_the_present_layout() {
        for is_merged in [false, true] {
            let dir = released(is_merged);
            let engine = open_whole(dir.path());
            assert!(engine.has_outdated_tables());
            drop(engine);
            assert_merge_updates(&open_whole(dir.path()));
            assert!(!open_whole(dir.path()).has_outdated_tables());
            let files = catalog_files(dir.path());
            update(dir.path()).unwrap();
            assert_eq!(catalog_files(dir.path()), files);
        }
    }

    #[test]
    fn an_update_that_a_power_cut_has_interrupted_is_repeated() {
        let dir = released(true);
        let current = dir.path().join(CATALOG).join("current");
        let before = fs::read(&current).unwrap();
        update(dir.path()).unwrap();
        assert_ne!(fs::read(&current).unwrap(), before);
        // The new table and the new manifest have reached the disk, but not the pointer to them.
        fs::write(&current, before).unwrap();
        assert_merge_updates(&open_whole(dir.path()));
    }
}
