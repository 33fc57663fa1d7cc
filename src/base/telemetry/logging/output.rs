//! Log outputs: the standard streams, files and the systemd journal.

use std::borrow::Cow;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

use super::journal_stream::{is_journal, with_priority};
use super::queue::Line;
use super::rotate::{Rotating, Rotation};
use super::{LogError, Severity};

/// The socket of the journal's native protocol.
const JOURNAL: &str = "/run/systemd/journal/socket";

/// One destination of the log. Write errors are ignored, as there is nowhere to report them.
pub(super) enum Output {
    Stderr { journal: bool },
    Stdout { journal: bool },
    File { path: PathBuf, file: File },
    Rotating(Rotating),
    Journal { socket: UnixDatagram, identifier: String },
}

impl Output {
    /// Whether a value of `--log-outputs` is a file path.
    pub(super) fn is_file(name: &str) -> bool {
        !matches!(name, "default" | "stderr" | "stdout" | "systemd/journal")
    }

    /// Opens one value of `--log-outputs`. Files are opened for appending.
    pub(super) fn open(name: &str, rotation: Option<&Rotation>) -> Result<Self, LogError> {
        let failed = |path: &Path| {
            let path = path.to_path_buf();
            move |source| LogError::Open { path, source }
        };
        let path = Path::new(name);
        Ok(match (name, rotation) {
            ("default" | "stderr", _) => Self::stderr(),
            ("stdout", _) => Self::Stdout { journal: is_journal(io::stdout()) },
            ("systemd/journal", _) => {
                journal(Path::new(JOURNAL)).map_err(failed(JOURNAL.as_ref()))?
            }
            (_, Some(rotation)) => {
                let file = Rotating::open(path, rotation).map_err(failed(path))?;
                Self::Rotating(file)
            }
            (_, None) => {
                let file = append(path).map_err(failed(path))?;
                Self::File { path: path.to_path_buf(), file }
            }
        })
    }

    pub(super) fn write(&mut self, line: &Line) {
        let text = line.text.as_bytes();
        let _ = match self {
            Self::Stderr { journal } => io::stderr().lock().write_all(&for_stream(line, *journal)),
            Self::Stdout { journal } => {
                let mut out = io::stdout().lock();
                out.write_all(&for_stream(line, *journal)).and_then(|()| out.flush())
            }
            Self::File { file, .. } => file.write_all(text),
            Self::Rotating(file) => file.write(text),
            Self::Journal { socket, identifier } => {
                socket.send(&journal_entry(line, identifier)).map(drop)
            }
        };
    }

    /// Reopens a log file by its path. If that fails, the old file stays in use.
    pub(super) fn reopen(&mut self) -> Result<(), LogError> {
        let (reopened, path) = match self {
            Self::File { path, file } => (append(path).map(|new| *file = new), path.as_path()),
            Self::Rotating(file) => (file.reopen(), file.path()),
            Self::Stderr { .. } | Self::Stdout { .. } | Self::Journal { .. } => return Ok(()),
        };
        reopened.map_err(|source| LogError::Open { path: path.to_owned(), source })
    }

    pub(super) fn stderr() -> Self {
        Self::Stderr { journal: is_journal(io::stderr()) }
    }

    pub(super) fn is_stream(&self) -> bool {
        !matches!(self, Self::File { .. } | Self::Rotating(_))
    }
}

/// The bytes for a standard stream. For the journal, each line gets a priority prefix.
fn for_stream(line: &Line, journal: bool) -> Cow<'_, [u8]> {
    if !journal {
        return Cow::Borrowed(line.text.as_bytes());
    }
    Cow::Owned(with_priority(&line.text, line.severity).into_bytes())
}

/// Opens `path` for appending, with the mode the umask leaves.
pub(super) fn append(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).open(path)
}

fn journal(path: &Path) -> io::Result<Output> {
    let socket = UnixDatagram::unbound()?;
    socket.connect(path)?;
    let program = std::env::args_os().next().unwrap_or_default();
    let name = Path::new(&program).file_name().map(|name| name.to_string_lossy().into_owned());
    Ok(Output::Journal { socket, identifier: name.unwrap_or_else(|| String::from("etcd")) })
}

fn journal_entry(line: &Line, identifier: &str) -> Vec<u8> {
    let priority = line.severity.priority();
    let package = line.package.as_str();
    let fields =
        format!("PRIORITY={priority}\nPACKAGE={package}\nSYSLOG_IDENTIFIER={identifier}\n");
    journal_message(line.text.trim_end_matches('\n').as_bytes(), &fields)
}

/// Logs an error that `journalctl -u UNIT` shows among that unit's own lines. Only root may do so.
pub fn log_about_unit(unit: &str, error: &str) -> io::Result<()> {
    let priority = Severity::Error.priority();
    let fields =
        format!("PRIORITY={priority}\nSYSLOG_IDENTIFIER=etcd\nOBJECT_SYSTEMD_UNIT={unit}\n");
    UnixDatagram::unbound()?.send_to(&journal_message(error.as_bytes(), &fields), JOURNAL).map(drop)
}

/// Encodes an entry in the journal's native protocol. The message is length-prefixed, as it may
/// contain newlines; `fields` are lines of `NAME=value`.
pub fn journal_message(message: &[u8], fields: &str) -> Vec<u8> {
    let mut entry = Vec::with_capacity(message.len() + 128);
    entry.extend_from_slice(b"MESSAGE\n");
    entry.extend_from_slice(&u64::try_from(message.len()).unwrap_or_default().to_le_bytes());
    entry.extend_from_slice(message);
    entry.push(b'\n');
    entry.extend_from_slice(fields.as_bytes());
    entry
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_to_the_journal_has_priorities() {
        let line = Line {
            severity: Severity::Error,
            package: String::new(),
            text: String::from("it failed\nat once\n"),
        };
        assert_eq!(&*for_stream(&line, true), b"<3>it failed\n<3>at once\n");
        assert_eq!(&*for_stream(&line, false), b"it failed\nat once\n");
        assert!(!is_journal(io::stderr()), "JOURNAL_STREAM is not of this process");
    }

    #[test]
    fn the_journal_gets_message_priority_and_caller() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("journal");
        let listener = UnixDatagram::bind(&path).unwrap();
        let mut output = journal(&path).unwrap();
        let line = Line {
            severity: Severity::Warn,
            package: String::from("server"),
            text: String::from("{\"level\":\"warn\"}\n"),
        };
        output.write(&line);
        let mut buffer = [0; 256];
        let n = listener.recv(&mut buffer).unwrap();
        let start =
            b"MESSAGE\n\x10\0\0\0\0\0\0\0{\"level\":\"warn\"}\nPRIORITY=4\nPACKAGE=server\n";
        assert_eq!(&buffer[..start.len()], start);
        assert!(buffer[..n].ends_with(b"\n"));
    }
}
