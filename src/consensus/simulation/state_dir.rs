//! Simulates what a crash leaves of fjall's state directory.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::world::World;

/// fjall's newest journal and its synced length.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Safe {
    journal: Option<OsString>,
    bytes: u64,
}

/// The newest journal in `state` and its current length, for use right after a sync.
pub(super) fn safe(state: &Path) -> Safe {
    let Some(journal) = newest_journal(state) else { return Safe::default() };
    match used(&journal) {
        // fjall has begun the next journal and removed the one just listed, so look again.
        Err(error) if error.kind() == io::ErrorKind::NotFound => safe(state),
        bytes => Safe { journal: name(&journal), bytes: bytes.unwrap() },
    }
}

pub(super) fn newest_journal(state: &Path) -> Option<PathBuf> {
    let files = fs::read_dir(state).unwrap().map(|entry| entry.unwrap().path());
    let journals = files.filter(|path| path.extension().is_some_and(|ending| ending == "jnl"));
    journals.max_by_key(|path| path.file_stem()?.to_str()?.parse::<u64>().ok())
}

fn name(path: &Path) -> Option<OsString> {
    path.file_name().map(ToOwned::to_owned)
}

/// The length of a file without its trailing zeros, which are preallocated space.
fn used(path: &Path) -> io::Result<u64> {
    let mut bytes = data(path)?;
    while bytes.last() == Some(&0) {
        bytes.pop();
    }
    Ok(bytes.len() as u64)
}

/// The content of a file up to its first hole; reading a journal's preallocated zeros would be
/// slow.
fn data(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    let end = rustix::fs::seek(&file, rustix::fs::SeekFrom::Hole(0)).unwrap_or(0);
    file.seek(SeekFrom::Start(0))?;
    let mut bytes = Vec::new();
    file.take(end).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Copies a directory consistently. fjall's threads flush and compact outside simulated time, so
/// the copy is repeated if any file changed meanwhile.
pub(super) fn copy(from: &Path, to: &Path) {
    copy_with(from, to, data);
}

fn copy_with(from: &Path, to: &Path, mut read: impl FnMut(&Path) -> io::Result<Vec<u8>>) {
    assert!(from.is_dir(), "{} is no folder", from.display());
    loop {
        fs::create_dir(to).unwrap();
        match copy_once(from, to, &mut read) {
            Ok(true) => return,
            Err(error) if error.kind() != io::ErrorKind::NotFound => panic!("{error}"),
            _ => fs::remove_dir_all(to).unwrap(),
        }
    }
}

/// Copies a directory once; returns whether it stayed unchanged meanwhile.
fn copy_once(
    from: &Path,
    to: &Path,
    read: &mut impl FnMut(&Path) -> io::Result<Vec<u8>>,
) -> io::Result<bool> {
    let before = list(from)?;
    for (path, file) in &before {
        let copied = to.join(path.strip_prefix(from).unwrap());
        match file {
            Some(_) => fs::write(copied, read(path)?)?,
            None => fs::create_dir(copied)?,
        }
    }
    Ok(before == list(from)?)
}

/// A file's inode, size and modification time.
type Version = (u64, u64, SystemTime);

/// All paths below `dir`, parents first, with the version of each file.
fn list(dir: &Path) -> io::Result<BTreeMap<PathBuf, Option<Version>>> {
    let mut paths = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let about = fs::metadata(&path)?;
        if about.is_dir() {
            paths.extend(list(&path)?);
            paths.insert(path, None);
        } else {
            paths.insert(path, Some((about.ino(), about.len(), about.modified()?)));
        }
    }
    Ok(paths)
}

/// Truncates a random part of the unsynced end of the newest journal in `state`.
pub(super) fn cut(world: &World, state: &Path, safe: &Safe) {
    let Some(journal) = newest_journal(state) else { return };
    let bytes = used(&journal).unwrap();
    // A journal begun after the last sync has nothing synced; fjall synced its predecessor.
    let kept = if safe.journal == name(&journal) { safe.bytes.min(bytes) } else { 0 };
    let lost = usize::try_from(bytes - kept).unwrap();
    let left = kept + world.below(lost + 1) as u64;
    world.count("cut_states", usize::from(left < bytes));
    let size = fs::metadata(&journal).unwrap().len();
    let file = File::options().write(true).open(&journal).unwrap();
    file.set_len(left).unwrap();
    // Extend the truncated fjall journal with zeros to its preallocated length.
    file.set_len(size).unwrap();
}

#[test]
fn a_copy_that_a_compaction_overtakes_is_made_again() {
    let home = tempfile::tempdir().unwrap();
    let from = home.path().join("from");
    let to = home.path().join("to");
    let tables = from.join("tables");
    fs::create_dir_all(&tables).unwrap();
    fs::write(tables.join("1"), "a").unwrap();
    fs::write(tables.join("2"), "b").unwrap();
    copy_with(&from, &to, |path| {
        let bytes = data(path);
        if path.ends_with("1") {
            fs::write(tables.join("3"), "ab").unwrap();
            fs::remove_file(tables.join("1")).unwrap();
            fs::remove_file(tables.join("2")).unwrap();
        }
        bytes
    });
    let copied: Vec<PathBuf> = list(&to.join("tables")).unwrap().into_keys().collect();
    assert_eq!(copied, [to.join("tables/3")]);
    assert_eq!(fs::read(&copied[0]).unwrap(), b"ab");
}
