//! Frees the disk space of deleted files in small steps.
//!
//! With `mount -o discard` the disk needs about 1 ms per freed megabyte, and no fsync completes
//! meanwhile. Freeing a 64 MiB file at once delayed clients by 60 ms, and a compaction deletes
//! dozens of such files.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::thread;
use std::time::Duration;

/// Bytes truncated from a deleted file per step, to free its disk space gradually.
const STEP: u64 = 1 << 20;
/// Pause between truncation steps, which limits the rate to about 200 MB/s.
const PAUSE: Duration = Duration::from_millis(4);

/// Truncates an unlinked file to zero in steps. A file that still has a hard link, as in a backup
/// made with `cp -l`, is left unchanged.
pub fn give_back(file: &File) -> io::Result<()> {
    let mut left = if is_removed(file)? { file.metadata()?.len() } else { 0 };
    while left > 0 {
        left = left.saturating_sub(STEP);
        file.set_len(left)?;
        pause();
    }
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "nobody waits for what is given back")]
fn pause() {
    thread::sleep(PAUSE);
}

/// Whether an open file has no links left.
pub(super) fn is_removed(file: &File) -> io::Result<bool> {
    Ok(file.metadata()?.nlink() == 0)
}

/// Deletes a directory tree, freeing each file's space in steps. None of its files may be in use.
pub(super) fn remove_folder(dir: &Path) -> io::Result<()> {
    empty(dir)?;
    fs::remove_dir_all(dir)
}

fn empty(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() {
            empty(&entry.path())?;
        } else if kind.is_file() {
            let file = OpenOptions::new().write(true).open(entry.path())?;
            fs::remove_file(entry.path())?;
            give_back(&file)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_has_a_removed_file_open_sees_it_empty() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        fs::write(&path, vec![7; 3 * STEP as usize + 1]).unwrap();
        let file = OpenOptions::new().write(true).open(&path).unwrap();
        let reader = File::open(&path).unwrap();
        fs::remove_file(&path).unwrap();
        give_back(&file).unwrap();
        assert_eq!(reader.metadata().unwrap().len(), 0);
    }

    #[test]
    fn a_file_that_has_another_name_keeps_what_it_holds() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("folder");
        let copy = dir.path().join("copy");
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("file"), "kept").unwrap();
        fs::hard_link(folder.join("file"), &copy).unwrap();
        remove_folder(&folder).unwrap();
        assert_eq!(fs::read_to_string(&copy).unwrap(), "kept");
    }

    #[test]
    fn a_folder_goes_with_all_that_is_in_it() {
        let dir = tempfile::tempdir().unwrap();
        let outside = dir.path().join("outside");
        let folder = dir.path().join("folder");
        fs::write(&outside, "kept").unwrap();
        fs::create_dir_all(folder.join("inner")).unwrap();
        fs::write(folder.join("inner/file"), vec![7; STEP as usize + 1]).unwrap();
        std::os::unix::fs::symlink(&outside, folder.join("link")).unwrap();
        remove_folder(&folder).unwrap();
        assert!(!folder.exists());
        assert_eq!(fs::read_to_string(&outside).unwrap(), "kept", "a link was followed");
    }
}
