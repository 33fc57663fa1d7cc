//! Repairs fjall's journals at startup, using marker files left by the previous run.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::journal::{self, Cut, Tail};
use crate::error::StorageError;
use crate::format::{sync_dir, write_atomically};

/// Marker file created after a failed write or fsync. Linux marks the affected pages clean, so
/// another fsync would not write them; the next start rewrites the journals instead.
pub(super) const UNSYNCED: &str = "unsynced";
/// Marker file that records a journal cut until it is verified to have been a torn write. Without
/// it the next start would see an intact journal and miss the damage.
pub(super) const CUT: &str = "cut";
const STEP: usize = 1 << 20;

/// Tries to create the marker file that says fjall's journal writes may not have reached the disk.
pub(crate) fn mark_unsynced(dir: &Path) {
    if let Err(error) = File::create(dir.join(UNSYNCED)) {
        tracing::warn!(dir = %dir.display(), %error, "a database write may not have reached the \
             disk, and etcd cannot create the marker file that records this for the next startup");
    }
}

/// Validates the journals in `dir` and cuts a torn end off the newest. The result has the cut, also
/// one from an earlier start, until [`clear_cut`] is called.
pub(crate) fn repair(dir: &Path) -> Result<Tail, StorageError> {
    let marker = dir.join(UNSYNCED);
    if marker.exists() {
        for (_, path) in journal::list(dir)? {
            write_again(&path).map_err(StorageError::io("write again", &path))?;
        }
        fs::remove_file(&marker).map_err(StorageError::io("remove", &marker))?;
    }
    let mut tail = journal::tail(dir)?;
    match &tail.cut {
        Some(cut) => {
            write_atomically(&dir.join(CUT), cut.note().as_bytes())?;
            cut.truncate()?;
        }
        None => tail.cut = read_cut(dir)?,
    }
    Ok(tail)
}

/// Removes the marker file of a journal truncation once that is verified. fjall may then reuse the
/// removed batches' sequence numbers.
pub(crate) fn clear_cut(dir: &Path) -> Result<(), StorageError> {
    let note = dir.join(CUT);
    fs::remove_file(&note).map_err(StorageError::io("remove", &note))?;
    sync_dir(dir)
}

/// Reads the record of a journal truncation that an earlier start made but did not verify.
fn read_cut(dir: &Path) -> Result<Option<Cut>, StorageError> {
    let note = dir.join(CUT);
    match fs::read_to_string(&note) {
        Ok(text) => Cut::read(dir, &text).map(Some).ok_or_else(|| StorageError::Damaged {
            path: note,
            why: format!(
                "expected the position at which the database journal was truncated, got \
                 {text:?}"
            ),
        }),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(StorageError::io("read", &note)(error)),
    }
}

/// Rewrites a file with its own contents and syncs it. All-zero chunks are skipped, so that holes
/// stay unallocated.
fn write_again(path: &Path) -> io::Result<()> {
    let file = File::options().read(true).write(true).open(path)?;
    copy_with_holes(&file, &file, STEP)?;
    file.sync_all()
}

/// Gives `copy` the contents of `source` in chunks of `step` bytes, and skips those that are all
/// zeros. Returns the length of `source`.
pub(crate) fn copy_with_holes(source: &File, copy: &File, step: usize) -> io::Result<u64> {
    let mut chunk = vec![0; step];
    let mut offset = 0;
    loop {
        let read = match source.read_at(&mut chunk, offset) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            read => read?,
        };
        let bytes = chunk.get(..read).unwrap_or_default();
        if bytes.is_empty() {
            return Ok(offset);
        }
        if bytes.iter().any(|byte| *byte != 0) {
            copy.write_all_at(bytes, offset)?;
        }
        offset += read as u64;
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::engine::{Engine, Options};
    use crate::keyspace::Space;

    fn database(dir: &Path) {
        let engine = Engine::open(dir, &Options::default()).unwrap();
        for number in 0..20_u32 {
            let mut batch = engine.batch();
            batch.put(Space::Records, &number.to_be_bytes(), &[7; 3000]);
            batch.commit().unwrap();
        }
        engine.persist().unwrap();
    }

    #[test]
    fn journals_are_written_again_after_a_failure_and_only_then() {
        let dir = tempfile::tempdir().unwrap();
        database(dir.path());
        let (_, path) = journal::list(dir.path()).unwrap().pop().unwrap();
        let contents = fs::read(&path).unwrap();
        let is_written = || {
            let file = File::options().write(true).open(&path).unwrap();
            file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
            assert_eq!(repair(dir.path()).unwrap().cut, None);
            assert!(fs::read(&path).unwrap() == contents);
            file.metadata().unwrap().modified().unwrap() != SystemTime::UNIX_EPOCH
        };
        assert!(!is_written());
        mark_unsynced(dir.path());
        assert!(is_written());
        assert!(!is_written());
    }

    #[test]
    fn damage_that_was_cut_off_is_still_damage_at_the_next_start() {
        let dir = tempfile::tempdir().unwrap();
        let engine = Engine::open(dir.path(), &Options::default()).unwrap();
        let mut batch = engine.batch();
        batch.put(Space::Meta, b"k", b"v");
        batch.commit().unwrap();
        engine.flush().unwrap();
        drop(engine);
        let (_, path) = journal::list(dir.path()).unwrap().pop().unwrap();
        File::options().write(true).open(path).unwrap().write_all_at(&[9; 8], 20).unwrap();
        let refusal = || match Engine::open(dir.path(), &Options::default()) {
            Err(error) => error.to_string(),
            Ok(_) => panic!("it opens"),
        };
        let first = refusal();
        assert!(first.contains("is incomplete, although batch"), "{first}");
        assert_eq!(refusal(), first);
    }

    #[test]
    fn an_unfinished_end_is_forgotten_once_it_is_known_to_be_one() {
        let dir = tempfile::tempdir().unwrap();
        database(dir.path());
        let (_, path) = journal::list(dir.path()).unwrap().pop().unwrap();
        let whole = fs::read(&path).unwrap();
        let end = whole.iter().rposition(|byte| *byte != 0).unwrap();
        File::options().write(true).open(&path).unwrap().set_len(end as u64).unwrap();
        let cut = repair(dir.path()).unwrap().cut.unwrap();
        assert_eq!(repair(dir.path()).unwrap().cut, Some(cut), "nobody has judged it yet");
        drop(Engine::open(dir.path(), &Options::default()).unwrap());
        assert_eq!(repair(dir.path()).unwrap().cut, None);
    }
}
