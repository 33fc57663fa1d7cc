//! Size-based rotation of a log file (`--enable-log-rotation`).

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::LogError;
use super::backups::{Backups, CleanupThread};
use super::output::append;
use crate::types::clock::unix_time;

const MEGABYTE: u64 = 1024 * 1024;
/// The log file's size limit when the rotation setting `maxsize` is zero.
const DEFAULT_MEGABYTES: u64 = 100;

/// The settings of `--log-rotation-config-json`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Rotation {
    /// The size limit of the log file in megabytes; zero means 100.
    maxsize: u64,
    /// How many days backups are kept; zero means forever.
    pub(super) maxage: u64,
    /// How many backups are kept; zero means all.
    pub(super) maxbackups: usize,
    /// Whether backup names use local time instead of UTC.
    pub(super) localtime: bool,
    /// Whether backups are compressed with gzip.
    pub(super) compress: bool,
}

impl Rotation {
    pub fn parse(json: &str) -> Result<Self, LogError> {
        serde_json::from_str(json).map_err(|error| LogError::Rotation {
            json: String::from(json),
            reason: error.to_string(),
        })
    }

    fn max_bytes(&self) -> u64 {
        let megabytes = if self.maxsize == 0 { DEFAULT_MEGABYTES } else { self.maxsize };
        megabytes.saturating_mul(MEGABYTE)
    }
}

/// A log file that is rotated when it reaches its size limit.
pub struct Rotating {
    path: PathBuf,
    file: File,
    size: u64,
    max_bytes: u64,
    backups: Backups,
    cleanup: CleanupThread,
}

impl Rotating {
    pub fn open(path: &Path, rotation: &Rotation) -> io::Result<Self> {
        let (file, size) = open(path)?;
        let backups = Backups::of(path, rotation.clone());
        let cleanup = CleanupThread::start(backups.clone())?;
        let max_bytes = rotation.max_bytes();
        Ok(Self { path: path.to_path_buf(), file, size, max_bytes, backups, cleanup })
    }

    /// Writes a line, rotating first if it would exceed the size limit.
    pub(super) fn write(&mut self, text: &[u8]) -> io::Result<()> {
        // If rotation fails, the line is still written to the oversized file.
        let rotated = if self.is_full(text.len()) { self.rotate() } else { Ok(()) };
        self.append(text, &mut 0)?;
        rotated
    }

    /// Whether `more` bytes would take a file that is not empty beyond the size limit.
    pub fn is_full(&self, more: usize) -> bool {
        self.size > 0 && self.size.saturating_add(more as u64) > self.max_bytes
    }

    /// Writes `text` from the byte `*written` on, and advances that also if only a part succeeds.
    pub fn append(&mut self, text: &[u8], written: &mut usize) -> io::Result<()> {
        while *written < text.len() {
            match self.file.write(&text[*written..]) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(bytes) => {
                    *written += bytes;
                    self.size += bytes as u64;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub fn file(&self) -> &File {
        &self.file
    }

    /// Opens the file anew by its path. If that fails, the old file stays in use.
    pub fn reopen(&mut self) -> io::Result<()> {
        (self.file, self.size) = open(&self.path)?;
        Ok(())
    }

    pub fn rotate(&mut self) -> io::Result<()> {
        match fs::rename(&self.path, self.backups.unused(unix_time())) {
            // Another program has already moved the log file.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            renamed => renamed?,
        }
        let (file, size) = open(&self.path)?;
        // Logging continues even if the owner or mode cannot be copied.
        let _ = copy_ownership(&file, &self.file);
        self.file = file;
        self.size = size;
        self.cleanup.wake();
        Ok(())
    }
}

/// Copies owner and mode from the old log file, so that log collectors can read the new one.
fn copy_ownership(new: &File, old: &File) -> io::Result<()> {
    let wanted = old.metadata()?;
    // Changing the owner fails without root.
    let _ = fchown(new, Some(wanted.uid()), Some(wanted.gid()));
    new.set_permissions(wanted.permissions())
}

/// Opens a file for appending, creating its directories, and returns its size too.
fn open(path: &Path) -> io::Result<(File, u64)> {
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir)?;
    }
    let file = append(path)?;
    let size = file.metadata()?.len();
    Ok((file, size))
}

#[cfg(test)]
mod tests {
    use std::fs::{Metadata, Permissions};
    use std::os::unix::fs::{PermissionsExt, chown};

    use super::*;

    #[test]
    fn a_file_never_grows_beyond_its_size() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("sub/log");
        let rotation = Rotation::parse(r#"{"maxsize":1}"#).unwrap();
        let mut log = Rotating::open(&path, &rotation).unwrap();
        let half = vec![b'x'; usize::try_from(MEGABYTE / 2).unwrap()];
        for _ in 0..3 {
            log.write(&half).unwrap();
        }
        let sub = dir.path().join("sub");
        assert_eq!(fs::metadata(&path).unwrap().len(), MEGABYTE / 2);
        assert_eq!(fs::read_dir(sub).unwrap().count(), 2);
    }

    #[test]
    fn whoever_reads_the_log_may_read_on_after_a_rotation() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let mut log = Rotating::open(&path, &Rotation::default()).unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o640)).unwrap();
        // Changing the group may fail without root.
        let _ = chown(&path, None, Some(4));
        let before = fs::metadata(&path).unwrap();
        log.max_bytes = 1;
        for line in [b"a", b"b"] {
            log.write(line).unwrap();
        }
        let after = fs::metadata(&path).unwrap();
        assert_ne!(after.ino(), before.ino());
        let who = |file: &Metadata| (file.mode(), file.uid(), file.gid());
        assert_eq!(who(&after), who(&before));
    }

    #[test]
    fn what_cannot_be_done_is_refused() {
        for (json, part) in [
            (r#"{"maxsize": -1}"#, "invalid value: integer `-1`"),
            (r#"{"maxsiez": 1}"#, "unknown field `maxsiez`"),
            ("{", "EOF"),
        ] {
            let error = Rotation::parse(json).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }
}
