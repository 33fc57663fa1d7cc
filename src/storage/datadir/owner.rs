//! How root's commands write a store that another user owns, or that is below that user's directory.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use super::layout::Layout;
use super::{FORMAT, LOCK, MEMBER, MODE, OWN, RECOVERING, REVOCATIONS, SET_ASIDE};
use super::{StorageError, headers, is_empty, log_owner};
use crate::new_data_dir::{STAGING, staging_dirs};
use etcd_base::files::{self, Account, AsOwner, Handover, Part, Reading, Resolved};
use etcd_base::telemetry::logging::{Severity, journal_stream};

/// What tools write in a data directory beside `member`.
const BESIDE_MEMBER: [&str; 7] =
    [LOCK, FORMAT, "format.tmp", SET_ASIDE, RECOVERING, REVOCATIONS, STAGING];
/// The words of which the names in a store consist, beside numbers. `docs/internals/format.md` has the names.
const WORDS: &str = "CURRENT STORE applied aside broken changing-key client contact crl current cut \
                     damaged defaults der exchanging format history index checkpoint \
                     checkpoint-unstarted jnl keyspaces location lock member new peer set-aside snap \
                     spare state tables tmp unfinished unsynced v v2-pending version wal";

/// The paths by which a command must write an existing store. See [`files::pinned`].
pub fn pinned<'a>(root: &'a Path, wal_dir: Option<&'a Path>) -> (&'a Path, Option<&'a Path>) {
    if untrusted_owner(root).is_some() {
        return (root, wal_dir);
    }
    (files::pinned(root), wal_dir.map(files::pinned))
}

/// Like [`pinned`], for a new store, whose WAL directory gets the owner of its data directory. So
/// `wal_dir` must be from the command line, and not from a file that this owner may have written.
pub fn pinned_target<'a>(
    root: &'a Path,
    wal_dir: Option<&'a Path>,
) -> (&'a Path, Option<&'a Path>) {
    // After a failure here, `as_owner` or the first write says what is wrong.
    if files::has_roots_ids() && !root.join(MEMBER).exists() {
        let _ = files::chown_empty_dir(root);
        let owner = untrusted_owner(root);
        let uid = |account: Option<Account>| account.map(|it| it.uid);
        if let Some(wal) = wal_dir.filter(|wal| uid(untrusted_owner(wal)) != uid(owner)) {
            let _ = create_for(owner, wal);
        }
    }
    pinned(root, wal_dir)
}

fn create_for(owner: Option<Account>, dir: &Path) -> io::Result<()> {
    let dir = std::path::absolute(dir)?;
    let missing: Vec<_> = dir.ancestors().take_while(|above| !above.exists()).collect();
    for made in missing.into_iter().rev() {
        let above = Resolved::new(files::parent(made))?;
        DirBuilder::new().mode(MODE).create(above.entry(made))?;
        files::sync_dir(above.path())?;
        give_if_empty(owner, made)?;
    }
    give_if_empty(owner, &dir)
}

fn give_if_empty(owner: Option<Account>, dir: &Path) -> io::Result<()> {
    let only_lock = |_: &str, name: &str| if name == LOCK { Part::Own } else { Part::Foreign };
    owner.map_or(Ok(()), |owner| Handover::to(owner, only_lock).give_dir(dir))
}

/// Whether a command changes the store that a data directory holds now.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PresentStore {
    Changed,
    Untouched,
}

/// Refuses links out of a store, and takes the IDs of its owner against those that appear later.
/// Call it with [`pinned`] paths before the first write, and before any thread starts that writes.
pub fn as_owner(
    root: &Path,
    wal_dir: Option<&Path>,
    reading: Reading,
) -> Result<Option<AsOwner>, StorageError> {
    // A command whose input is elsewhere refuses a target that has a store.
    let is_refused = reading == Reading::All && root.join(MEMBER).exists();
    let present = if is_refused { PresentStore::Untouched } else { PresentStore::Changed };
    as_owner_of(root, wal_dir, reading, present)
}

pub(super) fn as_owner_of(
    root: &Path,
    wal_dir: Option<&Path>,
    reading: Reading,
    present: PresentStore,
) -> Result<Option<AsOwner>, StorageError> {
    if !files::is_roots_command() {
        return Ok(None);
    }
    if reading == Reading::All && present == PresentStore::Changed {
        for target in std::iter::once(root).chain(wal_dir) {
            // If it exists and stays root's, the checks below refuse it and say what to do.
            let _ = files::chown_empty_dir(target);
        }
    }
    let mut dirs = vec![root.join(MEMBER)];
    dirs.extend(wal_dir.map(Path::to_path_buf));
    dirs.extend(staging_dirs(root).into_iter().filter(|dir| dir.symlink_metadata().is_ok()));
    let trees: Vec<_> = OWN.iter().map(|name| root.join(name)).chain(dirs.clone()).collect();
    let mut take = || {
        trees.iter().try_for_each(|tree| files::check_tree(tree))?;
        if present == PresentStore::Changed {
            hand_over(&Layout::new(root, wal_dir))?;
        }
        if untrusted_owner(root).is_some() {
            // What the command leaves alone is no reason to keep root's IDs.
            dirs.retain(|dir| present == PresentStore::Changed && !is_empty(dir).unwrap_or(false));
        }
        dirs.push(root.to_owned());
        let owner = AsOwner::of(&dirs, reading)?;
        trees.iter().try_for_each(|tree| files::check_roots_tree(tree)).map(|()| owner)
    };
    take().map_err(StorageError::io("use", root))
}

/// The user other than root who owns `dir`, or would hold it, if root has its own IDs.
fn other_owner(dir: &Path) -> Option<Account> {
    let found = files::has_roots_ids().then(|| files::nearest_dir(dir))?.ok()?;
    Some(Account::owning(&found)).filter(|owner| owner.uid != 0)
}

fn untrusted_owner(dir: &Path) -> Option<Account> {
    other_owner(dir).filter(|owner| !files::is_trusted(owner.uid))
}

/// Gives what a server of root's has written to the owner of the data directory.
fn hand_over(layout: &Layout) -> io::Result<()> {
    let Layout { root, member, wal } = layout;
    let Some(owner) = other_owner(root).filter(|_| root.is_dir()) else { return Ok(()) };
    let is_roots = |dir: &Path| other_owner(dir).is_none();
    if files::is_trusted(owner.uid) && (is_roots(member) || is_roots(wal)) {
        return Ok(());
    }
    let mut handover = Handover::to(owner, classify);
    let mut dirs: Vec<PathBuf> = vec![member.clone()];
    // The user may have written the setting that names this directory, but knows no other store's ID.
    if !is_roots(wal) || is_own_log(layout) {
        dirs.insert(0, wal.clone());
    }
    for dir in dirs.iter().filter(|dir| dir.is_dir()) {
        handover.give_dir(dir).map_err(|error| {
            let chown = owner.chown_command(&dirs).unwrap_or_default();
            io::Error::other(format!(
                "this command ran as root on behalf of the user with ID {}, but could not make \
                 that user the owner of the files in {}: {error}. Move any files that the user \
                 must not read out of that directory, then run `{chown}`",
                owner.uid,
                dir.display()
            ))
        })?;
    }
    for name in BESIDE_MEMBER {
        // Most commands work without these, and the others name the file.
        let _ = handover.give_entry(root, name);
    }
    if handover.has_given() {
        let root = root.display();
        let uid = owner.uid;
        let note = format!(
            "some files in the store belonged to root; they now belong to the owner of {root}, \
             user {uid}\n"
        );
        journal_stream::print(Severity::Warn, &note);
    }
    Ok(())
}

fn is_own_log(layout: &Layout) -> bool {
    let store = headers::find(layout).ok().flatten().and_then(|header| header.store);
    store.is_some() && log_owner::read(&layout.wal).is_ok_and(|found| found == store)
}

fn classify(dir: &str, name: &str) -> Part {
    let is_word = |part: &str| {
        let stem = part.trim_end_matches(|it: char| it.is_ascii_digit() || it == '-');
        part.bytes().all(|it| it.is_ascii_hexdigit() || it == b'-')
            || WORDS.split(' ').any(|word| word == stem)
    };
    if dir == SET_ASIDE {
        if name.parse::<u64>().is_ok() { Part::Kept } else { Part::Foreign }
    } else if name.starts_with(".tmp") || name.split('.').all(is_word) {
        Part::Own
    } else {
        Part::Foreign
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_documented_name_in_a_store_is_its_own_and_no_key_is() {
        let manual = include_str!("../../../docs/internals/format.md");
        let rows = manual.lines().filter_map(|line| line.split('|').nth(1));
        let paths = rows.flat_map(|row| row.split('`')).filter(|it| it.starts_with("member/"));
        let names: Vec<_> = paths.flat_map(|path| path.split('/')).collect();
        assert!(names.contains(&"CURRENT"));
        for name in names {
            let name = name.replace("<n>", "12").replace("<id>", "00af");
            assert!(classify(MEMBER, &name) == Part::Own, "{name}");
        }
        for name in ["root.key", "ca.key", "peer-ca.crt", "key.pem", "secret"] {
            assert!(classify(MEMBER, name) == Part::Foreign, "{name}");
        }
    }
}
