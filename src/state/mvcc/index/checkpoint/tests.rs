//! Checkpoint files and their increments, whole and damaged.

use bytes::Bytes;

use super::*;
use crate::mvcc::index::Index;
use etcd_base::types::range::KeyRange;
use etcd_base::types::revision::Revision;

fn sample(keys: i64) -> Index {
    let mut index = Index::new();
    for step in 1..=keys * 2 {
        let key = Bytes::from(format!("/registry/pods/{:05}", (step * 7919) % keys));
        if step % 5 == 0 {
            index.tombstone(&key, Revision::new(step + 1, 0));
        } else {
            index.put(&key, Revision::new(step + 1, step % 3), step % 4, step as usize % 700);
        }
    }
    index
}

fn bytes(index: &Index, path: &Path) -> Vec<u8> {
    write(&index.root(), Stamp { revision: 9, compacted: -1 }, path, None).unwrap();
    fs::read(path).unwrap()
}

fn dump(root: &Root) -> Vec<String> {
    let mut all = Vec::new();
    root.for_each_slot(i64::MIN, |key, slot| {
        let records: Vec<_> = slot.newest_first().collect();
        all.push(format!("{key:?} {:?} {records:?}", slot.meta()));
        ControlFlow::Continue(())
    });
    all
}

#[test]
fn a_loaded_checkpoint_behaves_like_the_original_index() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("index");
    assert!(load(&path, None).unwrap().is_none());
    for mut index in [Index::new(), sample(1), sample(20_000)] {
        let stamp = Stamp { revision: 40_001, compacted: 17 };
        write(&index.root(), stamp, &path, None).unwrap();
        assert!(fs::metadata(&path).unwrap().len() <= size(&index.root()));
        let (mut back, read) = load(&path, None).unwrap().unwrap();
        assert_eq!((read, dump(back.view())), (stamp, dump(index.view())));
        let key = Bytes::from_static(b"/registry/pods/00017");
        let at = Revision::new(50_000, 0);
        assert_eq!(back.put(&key, at, 0, 5), index.put(&key, at, 0, 5));
        let sweep = |index: &mut Index| {
            let dropped = index.compact_step(40_000, None, 9999).dropped;
            let mut dropped: Vec<_> = dropped.flatten().collect();
            dropped.sort_unstable();
            dropped
        };
        assert!(sweep(&mut back) == sweep(&mut index), "both compact alike");
        let all = KeyRange::From(Bytes::new());
        assert_eq!(back.view().count(&all), index.view().count(&all));
        assert_eq!(back.view().live_bytes(&all), index.view().live_bytes(&all));
    }
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1, "no temporary file stays");
}

#[test]
fn a_checkpoint_on_a_full_disk_leaves_no_temporary_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("index");
    std::os::unix::fs::symlink("/dev/full", directory.path().join("index.tmp")).unwrap();
    let error = write(&sample(60).root(), Stamp::default(), &path, None).unwrap_err();
    assert!(matches!(&error, CheckpointError::Io { source, .. } if is_full(source)), "{error}");
    assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[test]
fn any_flipped_byte_and_any_cut_is_found_and_named() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("index");
    let whole = bytes(&sample(60), &path);
    for at in 0..whole.len() {
        let mut flipped = whole.clone();
        flipped[at] ^= 1 << (at % 8);
        fs::write(&path, &flipped).unwrap();
        let error = load(&path, None).unwrap_err();
        assert!(
            matches!(error, CheckpointError::Damaged { offset, .. } if offset <= at as u64),
            "{error}"
        );
        fs::write(&path, &whole[..at]).unwrap();
        assert!(matches!(load(&path, None), Err(CheckpointError::Damaged { .. })), "cut at {at}");
    }
    fs::write(&path, [&whole[..], &[0]].concat()).unwrap();
    assert!(matches!(load(&path, None), Err(CheckpointError::Damaged { .. })), "a byte too many");
}

#[test]
fn blocks_missing_doubled_or_exchanged_are_found_though_each_is_sound() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("index");
    let whole = bytes(&sample(20_000), &path);
    let (header, mut rest) = whole.split_at(HEADER);
    let mut blocks = Vec::new();
    while let Some(length) = rest.first_chunk::<4>() {
        let (block, after) = rest.split_at(FRAME + u32::from_le_bytes(*length) as usize);
        blocks.push(block);
        rest = after;
    }
    assert!(blocks.len() > 2);
    let first = blocks[0];
    let second = blocks[1];
    let tail = blocks[2..].concat();
    for wrong in [[second, first], [first, first], [first, &[]], [&[], &[]]] {
        fs::write(&path, [header, wrong[0], wrong[1], &tail].concat()).unwrap();
        assert!(matches!(load(&path, None), Err(CheckpointError::Damaged { .. })));
    }
}

#[test]
fn an_unknown_checkpoint_format_is_not_reported_as_damage() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("index");
    let mut whole = bytes(&Index::new(), &path);
    for format in [1, 2, 5] {
        whole[8] = format;
        let crc = crc32c::crc32c(&whole[..HEADER - CRC]).to_le_bytes();
        whole[HEADER - CRC..].copy_from_slice(&crc);
        fs::write(&path, &whole).unwrap();
        let error = load(&path, None).unwrap_err();
        assert!(
            matches!(error, CheckpointError::Format { found, .. } if found == u32::from(format))
        );
    }
}

#[test]
fn format_three_is_what_it_always_was() {
    let mut index = Index::new();
    index.put(&Bytes::from_static(b"a1"), Revision::new(2, 0), 0, 5);
    index.put(&Bytes::from_static(b"a2"), Revision::new(3, 1), 6, 130);
    index.tombstone(b"a1", Revision::new(4, 0));
    let directory = tempfile::tempdir().unwrap();
    let block = [0, 2, b'a', b'1', 2, 4, 0, 5, 4, 1, 1, 1, b'2', 1, 6, 2, 130, 1, 0, 2, 12];
    let whole = bytes(&index, &directory.path().join("index"));
    assert_eq!(whole[HEADER + FRAME..], block);
    let words = [9, -1, 1, 2, 4, 3].map(i64::to_le_bytes).concat();
    assert_eq!(whole[..HEADER - CRC], [&b"KEYINDEX\x03\0\0\0"[..], &words].concat());
}

/// Writes a full checkpoint at revision 100 and increments up to 200, 300 and 400. Returns the
/// dump of the index at each. Keys are added, overwritten, deleted and recreated in all of them.
fn chain(path: &Path) -> Vec<Vec<String>> {
    let mut index = Index::new();
    let mut dumps = Vec::new();
    let mut rng = fastrand::Rng::with_seed(7);
    for revision in 1..=400 {
        for sub in 0..3 {
            let key = Bytes::from("k".repeat(rng.usize(..3)) + &"7".repeat(rng.usize(..90)));
            if rng.u8(..4) == 0 {
                index.tombstone(&key, Revision::new(revision, sub));
            } else {
                index.put(&key, Revision::new(revision, sub), revision % 3, revision as usize);
            }
        }
        if revision % 100 != 0 {
            continue;
        }
        let increment = Increment { number: dumps.len(), above: revision - 100, revision };
        match revision {
            100 => write(index.view(), Stamp { revision, compacted: 5 }, path, None).unwrap(),
            _ => write_increment(index.view(), increment, path, None).unwrap(),
        };
        dumps.push(dump(index.view()));
    }
    dumps
}

/// The revision, the number of increments and the dump of what is loaded.
fn loaded(path: &Path) -> (i64, usize, Vec<String>) {
    let (index, chain) = load_chain(path, None).unwrap().unwrap();
    assert_eq!(chain.stamp.compacted, 5);
    (chain.stamp.revision, chain.increments, dump(index.view()))
}

#[test]
fn increments_bring_a_checkpoint_up_to_the_revision_of_the_last() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("index");
    let dumps = chain(&path);
    let (all, chain) = load_chain(&path, None).unwrap().unwrap();
    let (full, _) = load(&path, None).unwrap().unwrap();
    assert_eq!(chain.added, all.view().revisions() - full.view().revisions());
    for (revision, increments) in [(400, 3), (300, 2), (200, 1)] {
        assert_eq!(loaded(&path), (revision, increments, dumps[increments].clone()));
        fs::remove_file(increment_path(&path, increments)).unwrap();
    }
    assert_eq!(loaded(&path), (100, 0, dumps[0].clone()));
}

#[test]
fn a_damaged_or_missing_increment_leaves_an_earlier_index() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("index");
    let dumps = chain(&path);
    let second = increment_path(&path, 2);
    let whole = fs::read(&second).unwrap();
    let is_earlier = || {
        let (_, increments, dump) = loaded(&path);
        increments < 2 && dump == dumps[increments]
    };
    for at in [0, 13, 21, HEADER - 1, HEADER, HEADER + FRAME, whole.len() - 1] {
        let mut flipped = whole.clone();
        flipped[at] ^= 1;
        fs::write(&second, flipped).unwrap();
        assert!(is_earlier(), "flipped at {at}");
        fs::write(&second, &whole[..at]).unwrap();
        assert!(is_earlier(), "cut at {at}");
    }
    fs::rename(increment_path(&path, 3), &second).unwrap();
    assert_eq!(loaded(&path), (200, 1, dumps[1].clone()));
}

#[test]
fn a_full_checkpoint_removes_the_increments_and_ignores_those_that_a_crash_leaves() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("index");
    chain(&path);
    let first = fs::read(increment_path(&path, 1)).unwrap();
    let index = sample(10);
    let replaced = write(index.view(), Stamp { revision: 150, compacted: 5 }, &path, None).unwrap();
    assert_eq!((replaced.len(), fs::read_dir(directory.path()).unwrap().count()), (4, 1));
    fs::write(increment_path(&path, 1), first).unwrap();
    assert_eq!(loaded(&path), (150, 0, dump(index.view())));
}

#[test]
fn an_encrypted_checkpoint_loads_only_with_its_key() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("checkpoint");
    let [key, other] = [1, 2].map(|byte| Cipher::new(&[byte; 32]).unwrap());
    let index = sample(60);
    let stamp = Stamp { revision: 9, compacted: -1 };
    write(&index.root(), stamp, &path, Some(&key)).unwrap();
    let (back, read) = load(&path, Some(&key)).unwrap().unwrap();
    assert_eq!((back.root().totals, read), (index.root().totals, stamp));
    assert!(matches!(load(&path, Some(&other)), Err(CheckpointError::Damaged { .. })));
    assert!(matches!(load(&path, None), Err(CheckpointError::Format { found: 4, .. })));
}
