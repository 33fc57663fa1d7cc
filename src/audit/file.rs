//! The audit log as a rotated file. Nothing written is ever changed or cut off.

use std::fs::{File, TryLockError};
use std::io::{self, BufRead, BufReader, Seek, SeekFrom};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use super::chain::{self, MAX_LINE_BYTES, Tail};
use super::rotated::{open_log, siblings};
use super::writer::Output;
use etcd_base::files;
use etcd_base::telemetry::logging::{Rotating, Rotation};

/// How much of a file's end is searched first for its last intact line.
const TAIL_BYTES: u64 = 4 * MAX_LINE_BYTES as u64;
/// How long after a failed rotation the next is tried.
const ROTATION_RETRY: Duration = Duration::from_secs(60);

struct LogFile {
    path: PathBuf,
    file: Rotating,
    /// Whether the file ends within a line that will not be completed.
    is_torn: bool,
    reopen: bool,
    /// Whether the file's name may not be durable yet.
    is_new: bool,
    rotation_failed: Option<Instant>,
}

/// Opens the file for appending, and finds where its chain ends.
pub(super) fn open(path: &Path, rotation: &str) -> io::Result<(Box<dyn Output>, Tail)> {
    if path.metadata().is_ok_and(|found| !found.is_file()) {
        return Err(io::Error::other("the audit log path is not a regular file"));
    }
    let rotation = Rotation::parse(rotation).map_err(io::Error::other)?;
    let file = Rotating::open(path, &rotation)?;
    lock(file.file())?;
    let End { tail, is_torn, .. } = end_of(path)?;
    let path = path.to_path_buf();
    let log = LogFile { path, file, is_torn, reopen: false, is_new: true, rotation_failed: None };
    Ok((Box::new(log), tail))
}

fn lock(file: &File) -> io::Result<()> {
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => Err(io::Error::other(
            "another process is writing to this file; give each process its own file",
        )),
        // Some file systems have no locks.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(()),
    }
}

/// How a file ends.
struct End {
    tail: Tail,
    /// Whether it lacks its last newline.
    is_torn: bool,
    /// The lines after the last intact one.
    bad_lines: u64,
}

impl End {
    const EMPTY: Self = Self { tail: Tail::EMPTY, is_torn: false, bad_lines: 0 };
}

fn end_of(path: &Path) -> io::Result<End> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    let mut found = End::EMPTY;
    for start in [length.saturating_sub(TAIL_BYTES), 0] {
        file.seek(SeekFrom::Start(start))?;
        found = scan(&mut BufReader::new(&file))?;
        if found.tail.last.seq > 0 {
            return Ok(found);
        }
    }
    // After a rotation, the end of the chain is in the newest rotated file.
    match newest_rotated(path) {
        Ok(None) => {}
        Ok(Some(End { tail, is_torn, bad_lines })) => {
            found.tail.last = tail.last;
            // A single incomplete line at the end of a file needs no start to vouch for it.
            if bad_lines > u64::from(is_torn) {
                found.tail.torn_bytes += tail.torn_bytes - u64::from(is_torn);
            }
        }
        Err(error) => {
            tracing::warn!(%error, "cannot read the previous audit log file; starting a new hash chain in the audit log")
        }
    }
    Ok(found)
}

/// Fails if a file that cannot be read may be the newest, as to continue an older one would fork
/// the chain.
fn newest_rotated(log: &Path) -> io::Result<Option<End>> {
    let rotated = siblings(log)?.rotated;
    let Some(newest) = rotated.last() else { return Ok(None) };
    let failed = |path: &Path, error| io::Error::other(format!("cannot read {path:?}: {error}"));
    let modified = |path: &Path| path.metadata().and_then(|found| found.modified()).ok();
    for path in rotated.iter().filter(|path| modified(path) >= modified(newest)) {
        open_log(path).map_err(|error| failed(path, error))?;
    }
    let end = open_log(newest).and_then(|mut input| scan(&mut input));
    end.map(Some).map_err(|error| failed(newest, error))
}

fn scan(input: &mut dyn BufRead) -> io::Result<End> {
    let mut end = End::EMPTY;
    let mut line = Vec::new();
    loop {
        let (length, is_ended) = chain::read_line(input, &mut line)?;
        if length == 0 {
            return Ok(end);
        }
        end.is_torn = !is_ended;
        if let Some((last, _)) = chain::check(&line) {
            end.tail = Tail { last, torn_bytes: 0 };
            end.bad_lines = 0;
        } else {
            // The missing newline counts, as it is added before the next line.
            end.tail.torn_bytes += length + u64::from(end.is_torn);
            end.bad_lines += 1;
        }
    }
}

impl LogFile {
    /// Opens the path if it no longer names the open file. Returns whether it did.
    fn follow_path(&mut self) -> io::Result<bool> {
        let open = self.file.file().metadata()?;
        if !self.reopen && open.nlink() > 0 {
            return Ok(false);
        }
        let named = self.path.metadata();
        let is_same = named.is_ok_and(|it| (it.dev(), it.ino()) == (open.dev(), open.ino()));
        if !is_same {
            // The old file may be left because its disk has failed.
            let _ = self.file.file().sync_data();
            let reopened = self.file.reopen();
            reopened.map_err(|error| {
                let path = self.path.display();
                io::Error::new(error.kind(), format!("cannot reopen {path}: {error}"))
            })?;
            self.is_new = true;
            self.is_torn = false;
        }
        lock(self.file.file())?;
        self.reopen = false;
        Ok(!is_same)
    }

    fn rotate(&mut self) -> io::Result<()> {
        self.file.file().sync_data()?;
        self.is_new = true;
        if let Err(error) = self.file.rotate() {
            tracing::error!(%error, "cannot rotate the audit log; the file will grow beyond its size limit");
            self.rotation_failed = Some(Instant::now());
        }
        lock(self.file.file())
    }
}

impl Output for LogFile {
    fn write(&mut self, lines: &[u8], written: &mut usize) -> io::Result<()> {
        if self.follow_path()? {
            // A line that the old file has in part begins again.
            let ended = lines[..*written].iter().rposition(|byte| *byte == b'\n');
            *written = ended.map_or(0, |newline| newline + 1);
        }
        if self.is_torn {
            self.file.append(b"\n", &mut 0)?;
            self.is_torn = false;
        }
        let may_rotate = self.rotation_failed.is_none_or(|at| at.elapsed() >= ROTATION_RETRY);
        if *written == 0 && may_rotate && self.file.is_full(lines.len()) {
            self.rotate()?;
        }
        self.file.append(lines, written)
    }

    fn sync(&mut self) -> io::Result<()> {
        // Without this, a file whose syncs fail for ever could not be replaced.
        if self.reopen {
            self.follow_path()?;
        }
        self.file.file().sync_data()?;
        if self.is_new {
            files::sync_dir(files::parent(&self.path))?;
            self.is_new = false;
        }
        Ok(())
    }

    fn reopen(&mut self) {
        self.reopen = true;
    }
}
