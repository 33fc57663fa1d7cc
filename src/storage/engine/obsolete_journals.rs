//! Removes journals that a copy has kept although fjall had deleted them, as after a second pass of
//! `rsync` that deletes nothing.
//!
//! Such a journal may end early, even within a batch, and its successor may be missing. Replaying it could
//! bring back a pair whose deletion was in the missing part. But a journal that is damaged and
//! still needed looks the same. So a journal is removed only if the database is refused with it, and
//! is whole without it.

use std::fs;
use std::path::{Path, PathBuf};

use fjall::AbstractTree;

use super::{Database, Engine, Options, Space, StorageError};
use crate::datadir::list;
use crate::fjall_workarounds::foreign::is_number;
use crate::fjall_workarounds::journal::{self, ASIDE, Tail};
use crate::fjall_workarounds::journal_repair::repair;
use crate::format::sync_dir;

/// Repairs the journals in `dir` like [`repair`], and removes obsolete ones that are in the way.
pub(super) fn repair_or_remove(dir: &Path, options: &Options) -> Result<Tail, StorageError> {
    put_back(dir)?;
    let tail = repair(dir);
    let is_refused = match &tail {
        Ok(tail) => tail.has_gap && is_whole(dir, options, None).is_err_and(|it| it.is_damage()),
        Err(error) => error.is_damage(),
    };
    if !is_refused {
        return tail;
    }
    let Ok(Some(old)) = journal::before_gap(dir) else { return tail };
    for path in &old.paths {
        fs::rename(path, path.with_extension(ASIDE)).map_err(StorageError::io("rename", path))?;
    }
    if is_whole(dir, options, old.last).unwrap_or(false) {
        for path in set_aside(dir)? {
            fs::remove_file(&path).map_err(StorageError::io("remove", &path))?;
        }
        tracing::warn!(journals = ?old.paths, "removed obsolete journals of the state database");
    }
    put_back(dir)?;
    sync_dir(dir)?;
    repair(dir)
}

/// Whether the database in `dir` has been flushed up to batch `last`, and matches its checksums.
/// Missing records are left for the state machine to notice.
fn is_whole(dir: &Path, options: &Options, last: Option<u64>) -> Result<bool, StorageError> {
    repair(dir)?;
    // Without threads fjall flushes nothing, so the tables stay as they are.
    let database = Database::open_with_threads(dir, 0)?;
    let is_flushed = database.space(Space::Meta).tree.get_highest_persisted_seqno() >= last;
    let engine = Engine::around(database, dir, options, None, 0, None);
    let database = engine.database()?;
    Ok(is_flushed && engine.verify_checksums(&database)?)
}

fn set_aside(dir: &Path) -> Result<Vec<PathBuf>, StorageError> {
    let mut paths = list(dir)?;
    paths.retain(|path| {
        path.extension().is_some_and(|kind| kind == ASIDE)
            && path.file_stem().and_then(|stem| stem.to_str()).is_some_and(is_number)
            && path.is_file()
    });
    Ok(paths)
}

/// Undoes the renaming of journals, also that of an interrupted start.
fn put_back(dir: &Path) -> Result<(), StorageError> {
    set_aside(dir)?.iter().try_for_each(|path| {
        fs::rename(path, path.with_extension("jnl")).map_err(StorageError::io("rename", path))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(dir: &Path) -> Result<Engine, StorageError> {
        Engine::open(dir, &Options::default())
    }

    fn change(engine: &Engine, space: Space, key: &[u8], value: Option<&[u8]>) {
        let mut batch = engine.batch();
        match value {
            Some(value) => batch.put(space, key, value),
            None => batch.delete(space, key),
        }
        batch.commit().unwrap();
    }

    /// Grants a lease, revokes it and adds a role in journal 0, and merges `flushed` into tables. Then
    /// adds a user in journal `next`. Returns what a copy has read of journal 0 when it ended
    /// `beyond_grant` bytes after the grant.
    fn history(dir: &Path, flushed: &[Space], next: u64, beyond_grant: usize) -> Vec<u8> {
        let old = dir.join("0.jnl");
        change(&open(dir).unwrap(), Space::Leases, b"revoked", Some(b"v"));
        let engine = open(dir).unwrap();
        let granted = fs::read(&old).unwrap().len();
        change(&engine, Space::Leases, b"revoked", None);
        change(&engine, Space::Auth, b"role", Some(b"v"));
        for space in flushed {
            // The second merge drops the tombstone, which the first may keep for views.
            (0..2).for_each(|_| engine.merge(*space).unwrap());
        }
        let switched = fs::read(&old).unwrap().len();
        change(&engine, Space::Auth, b"user", Some(b"v"));
        drop(engine);
        let journal = fs::read(&old).unwrap();
        fs::write(dir.join(format!("{next}.jnl")), &journal[switched..]).unwrap();
        [&journal[..granted + beyond_grant], &[0; 4096]].concat()
    }

    #[test]
    fn a_journal_that_an_earlier_pass_of_a_copy_has_left_is_removed() {
        let flushed = [Space::Leases, Space::Auth, Space::Meta];
        // The copy ends within a batch or between two, and the next journal may be gone too.
        for (beyond_grant, next) in [(20, 1), (20, 3), (0, 1), (0, 3)] {
            let dir = tempfile::tempdir().unwrap();
            let old = dir.path().join("0.jnl");
            let early = history(dir.path(), &flushed, next, beyond_grant);
            fs::write(&old, early).unwrap();
            let engine = open(dir.path()).unwrap();
            assert_eq!(engine.get(Space::Leases, b"revoked").unwrap(), None);
            assert_eq!(engine.get(Space::Auth, b"user").unwrap().unwrap(), "v");
            assert!(!old.exists() && set_aside(dir.path()).unwrap().is_empty());
        }
    }

    #[test]
    fn an_incomplete_journal_whose_changes_are_not_in_tables_is_damage_and_stays() {
        for flushed in [&[][..], &[Space::Meta]] {
            let dir = tempfile::tempdir().unwrap();
            let old = dir.path().join("0.jnl");
            let early = history(dir.path(), flushed, 1, 20);
            fs::write(&old, &early).unwrap();
            for _ in 0..2 {
                let error = open(dir.path()).map(drop).unwrap_err();
                let is_named = matches!(&error, StorageError::Damaged { path, .. } if *path == old);
                assert!(is_named, "{error}");
                assert_eq!(fs::read(&old).unwrap(), early);
            }
        }
    }

    #[test]
    fn a_journal_that_an_interrupted_start_has_set_aside_is_put_back() {
        let dir = tempfile::tempdir().unwrap();
        change(&open(dir.path()).unwrap(), Space::Leases, b"lease", Some(b"v"));
        fs::rename(dir.path().join("0.jnl"), dir.path().join("0.aside")).unwrap();
        fs::write(dir.path().join("2.jnl"), []).unwrap();
        assert_eq!(open(dir.path()).unwrap().get(Space::Leases, b"lease").unwrap().unwrap(), "v");
    }
}
