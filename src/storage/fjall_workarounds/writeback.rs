//! Starts writeback of fjall's files while they grow, and frees deleted ones gradually.
//!
//! fjall leaves its writes in the page cache and syncs tens of megabytes at once. The WAL's fsync,
//! which clients wait for, then queues behind them for 50 to 115 ms, repeatedly during compactions.
//! Starting writeback early leaves little for fjall's sync. Deleted files are kept open so that
//! [`gradual_removal`] can free them in steps.
//!
//! This is only an optimization, driven by inotify, and is skipped if no watch is granted. After an
//! inotify queue overflow all files are rescanned.

use std::collections::HashMap;
use std::ffi::{CStr, CString, OsStr};
use std::fs::{File, Metadata, OpenOptions};
use std::io;
use std::mem::MaybeUninit;
use std::num::NonZeroU64;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, Reader, WatchFlags};
use rustix::fs::{Advice, fadvise};
use rustix::io::Errno;
use tracing::debug;

use super::foreign::is_journal_or_table;
use crate::{format, gradual_removal};

/// Unwritten bytes that trigger writeback: a few milliseconds of disk time.
const STEP: u64 = 1 << 20;
/// Pause between reads of inotify events, to limit the cost of a busy file. A file that grows at
/// 200 MB/s is then written back 4 MB at a time.
const PAUSE: Duration = Duration::from_millis(20);
/// Size of the inotify read buffer: a few hundred events.
const EVENT_BUFFER: usize = 16 << 10;

/// Watches the files in some directories until it is dropped.
pub(crate) struct Writeback {
    inotify: Arc<OwnedFd>,
    watches: Vec<i32>,
    /// Set on drop, because the inotify event that stops the thread can be lost in a queue
    /// overflow.
    is_over: Arc<AtomicBool>,
}

impl Writeback {
    /// Starts watching `folders`; `None` if inotify is unavailable.
    pub(crate) fn of(folders: &[PathBuf]) -> Option<Self> {
        let begun = Self::start(folders);
        begun.inspect_err(|error| debug!(%error, "cannot watch the database directories, so file flushes and deletions will not be \
             spread out over time")).ok()
    }

    fn start(folders: &[PathBuf]) -> io::Result<Self> {
        let inotify = Arc::new(inotify::init(CreateFlags::CLOEXEC)?);
        let what = WatchFlags::MODIFY | WatchFlags::DELETE | WatchFlags::EXCL_UNLINK;
        let mut watched = HashMap::new();
        for folder in folders {
            watched.insert(inotify::add_watch(&*inotify, folder, what)?, folder.clone());
        }
        let watches = watched.keys().copied().collect();
        let (removed, to_give_back) = mpsc::channel();
        let run = move || give_back(&to_give_back);
        thread::Builder::new().name("give-back".to_owned()).spawn(run)?;
        // Scan only after the watches are set, so that no deletion falls between the two.
        let files = existing_files(&watched);
        let events = Arc::clone(&inotify);
        let is_over = Arc::new(AtomicBool::new(false));
        let over = Arc::clone(&is_over);
        let run = move || follow(&watched, &events, files, &removed, &over);
        thread::Builder::new().name("writeback".to_owned()).spawn(run)?;
        Ok(Self { inotify, watches, is_over })
    }
}

impl Drop for Writeback {
    /// Removing the watches makes inotify send `IN_IGNORED`, which ends the thread.
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Release);
        for watch in &self.watches {
            let _ = inotify::remove_watch(&*self.inotify, *watch);
        }
    }
}

/// Watched files by name; names are unique across the watched directories.
type Files = HashMap<CString, Growing>;

/// A deleted file whose space is still to be freed: its directory, and its open handle.
type Removed = (PathBuf, File);

/// Resynchronizes after lost inotify events: sends deleted files to `removed`, and opens new ones.
fn rescan(folders: &HashMap<i32, PathBuf>, growing: &mut Files, removed: &Sender<Removed>) {
    // The name decides, because NFS only renames a deleted file for as long as it is open.
    let is_gone = |name: &CString, held: &mut Growing| {
        !held.folder.join(OsStr::from_bytes(name.to_bytes())).exists()
    };
    for (_, held) in growing.extract_if(is_gone) {
        // If the thread that frees deleted files has ended, closing the file frees its space.
        let _ = removed.send((held.folder, held.file));
    }
    for (name, file) in existing_files(folders) {
        growing.entry(name).or_insert(file);
    }
}

/// Opens fjall's existing large files, so that their space can be freed gradually once deleted.
fn existing_files(folders: &HashMap<i32, PathBuf>) -> Files {
    let mut files = Files::new();
    for folder in folders.values() {
        let entries = folder.read_dir().into_iter().flatten().flatten();
        let is_large = |metadata: Metadata| metadata.is_file() && metadata.len() >= STEP;
        let own = entries.filter(|entry| is_journal_or_table(entry.file_name().as_bytes()));
        let large = own.filter(|entry| entry.metadata().is_ok_and(is_large));
        files.extend(large.filter_map(|entry| {
            let file = OpenOptions::new().write(true).open(entry.path()).ok()?;
            let begun = written(&file)?;
            let folder = folder.clone();
            let name = CString::new(entry.file_name().into_encoded_bytes()).ok()?;
            Some((name, Growing { folder, file, begun }))
        }));
    }
    files
}

fn follow(
    folders: &HashMap<i32, PathBuf>,
    events: &OwnedFd,
    mut growing: Files,
    removed: &Sender<Removed>,
    is_over: &AtomicBool,
) {
    let mut buffer = [MaybeUninit::uninit(); EVENT_BUFFER];
    let mut events = Reader::new(events, &mut buffer);
    loop {
        if events.is_buffer_empty() {
            pause();
        }
        let event = match events.next() {
            Ok(event) if !event.events().contains(ReadFlags::IGNORED) => event,
            Err(Errno::INTR) => continue,
            Ok(_) | Err(_) => return,
        };
        if event.events().contains(ReadFlags::QUEUE_OVERFLOW) {
            if is_over.load(Ordering::Acquire) {
                return;
            }
            rescan(folders, &mut growing, removed);
            continue;
        }
        let (Some(name), Some(folder)) = (event.file_name(), folders.get(&event.wd())) else {
            continue;
        };
        if event.events().contains(ReadFlags::DELETE) {
            if let Some(held) = growing.remove(name) {
                // Sending the deleted file fails only if the removal thread has ended; closing the
                // file then frees its space.
                let _ = removed.send((held.folder, held.file));
            }
        } else if let Some(file) = growing.get_mut(name) {
            file.advance();
        } else if is_journal_or_table(name.to_bytes())
            && let Ok(file) = open(folder, name)
        {
            let folder = folder.clone();
            growing.insert(name.to_owned(), Growing { folder, file, begun: 0 });
        }
    }
}

fn open(folder: &Path, name: &CStr) -> io::Result<File> {
    OpenOptions::new().write(true).open(folder.join(OsStr::from_bytes(name.to_bytes())))
}

/// Frees the space of deleted files one at a time, until the channel closes.
fn give_back(removed: &Receiver<Removed>) {
    for (folder, file) in removed {
        // Sync the unlink before shrinking the file, or a power cut could bring it back truncated.
        let gone = format::sync_dir(&folder).map_err(io::Error::other);
        if let Err(error) = gone.and_then(|()| gradual_removal::give_back(&file)) {
            debug!(%error, "cannot shrink a removed file gradually; its space is freed at once");
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "the disk is left to others meanwhile")]
fn pause() {
    thread::sleep(PAUSE);
}

/// A file that fjall writes sequentially. It is kept open until fjall deletes it.
struct Growing {
    folder: PathBuf,
    file: File,
    /// Offset up to which writeback has been started.
    begun: u64,
}

impl Growing {
    fn advance(&mut self) {
        let Some(written) = written(&self.file) else { return };
        let Some(more) = NonZeroU64::new(written.saturating_sub(self.begun)) else { return };
        if more.get() >= STEP {
            // `POSIX_FADV_DONTNEED` starts writeback of dirty pages, and evicts only the clean
            // ones.
            let _ = fadvise(&self.file, self.begun, Some(more), Advice::DontNeed);
            self.begun = written;
        }
    }
}

/// How many bytes of a file have been written. Journals are sparse files of full length, so
/// allocated blocks are counted too.
fn written(file: &File) -> Option<u64> {
    let metadata = file.metadata().ok()?;
    Some(metadata.len().min(metadata.blocks() * 512))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    /// Polls until `fact` holds, for at most 30 seconds.
    fn eventually(what: &str, fact: impl Fn() -> bool) {
        let start = std::time::Instant::now();
        while !fact() {
            assert!(start.elapsed() < Duration::from_secs(30), "not in time: {what}");
            pause();
        }
    }

    #[test]
    fn a_removed_file_shrinks_for_whoever_has_it_open_still() {
        let dir = tempfile::tempdir().unwrap();
        let writeback = Writeback::start(&[dir.path().to_path_buf()]).unwrap();
        let path = dir.path().join("1");
        let file = File::create_new(&path).unwrap();
        let held = || {
            let open = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
            open.filter(|one| std::fs::read_link(one.path()).is_ok_and(|to| to == path)).count()
        };
        eventually("the file to be held", || {
            (&file).write_all(&[7; 1 << 16]).unwrap();
            held() == 2
        });
        std::fs::remove_file(&path).unwrap();
        eventually("the file to be empty", || file.metadata().unwrap().len() == 0);
        drop(writeback);
    }

    #[test]
    fn the_files_of_other_programs_are_not_held() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["1", "1.jnl", "1~", ".nfs0001"] {
            File::create(dir.path().join(name)).unwrap().write_all(&[7; STEP as usize]).unwrap();
        }
        let held = existing_files(&HashMap::from([(0, dir.path().to_path_buf())]));
        assert!(held.len() == 2 && held.contains_key(c"1") && held.contains_key(c"1.jnl"));
    }

    #[test]
    fn a_rescan_releases_a_table_that_nfs_has_renamed() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["1", "2"] {
            std::fs::write(dir.path().join(name), vec![7; STEP as usize]).unwrap();
        }
        let folders = HashMap::from([(0, dir.path().to_path_buf())]);
        let mut held = existing_files(&folders);
        std::fs::rename(dir.path().join("1"), dir.path().join(".nfs0001")).unwrap();
        let (removed, released) = mpsc::channel();
        rescan(&folders, &mut held, &removed);
        assert!(held.len() == 1 && held.contains_key(c"2"));
        assert_eq!(released.try_iter().count(), 1);
    }

    #[test]
    fn a_removed_file_shrinks_after_an_inotify_overflow() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("1");
        std::fs::write(&path, vec![7; STEP as usize]).unwrap();
        let file = File::open(&path).unwrap();
        let others = ["2", "3"].map(|name| File::create_new(dir.path().join(name)).unwrap());
        let writeback = Writeback::start(&[dir.path().to_path_buf()]).unwrap();
        let max_events = std::fs::read_to_string("/proc/sys/fs/inotify/max_queued_events").unwrap();
        // Alternate between two files, because inotify coalesces identical consecutive events.
        for _ in 0..max_events.trim().parse::<u32>().unwrap() {
            others.iter().for_each(|mut other| other.write_all(b"7").unwrap());
        }
        std::fs::remove_file(&path).unwrap();
        eventually("the file to be empty", || file.metadata().unwrap().len() == 0);
        drop(writeback);
    }

    #[test]
    fn a_file_from_before_the_watch_shrinks_when_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("1");
        std::fs::write(&path, vec![7; STEP as usize]).unwrap();
        let file = File::open(&path).unwrap();
        let writeback = Writeback::start(&[dir.path().to_path_buf()]).unwrap();
        std::fs::remove_file(&path).unwrap();
        eventually("the file to be empty", || file.metadata().unwrap().len() == 0);
        drop(writeback);
    }
}
