//! The `format` header of a data directory: format version, progress of the first start, store ID,
//! and wrapped data keys.
//!
//! It is text for operators to read; the last line is a checksum of the preceding lines.

use std::path::Path;
use std::{fs, io};

use super::encryption::Keyring;
use super::error::StorageError;
use etcd_base::failpoint::{self, Point};
use etcd_base::files::{self, Access, Progress, ReplaceError, Replacement};
use etcd_base::types::hex::{hex, unhex};

/// The format version of a data directory in plaintext.
pub(crate) const VERSION: u64 = 1;
/// The format version of a data directory of which any part may be encrypted.
const ENCRYPTED_VERSION: u64 = 2;
const TITLE: &str = "etcd data directory";
const CONFIRMED: &str = "confirmed: yes";
/// Size limit for reading the data directory's `format` file; a valid one is far smaller.
const MAX_BYTES: u64 = 64 << 10;

/// Progress of a member's first start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The first start is incomplete: the member has acknowledged nothing to clients or peers yet.
    Starting,
    /// The member's first start is complete; the bytes encode its member and cluster IDs.
    Started(Vec<u8>),
}

/// A parsed `format` file. Earlier releases write only the phase, and ignore the lines after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) phase: Phase,
    /// The store ID, chosen at random by each first start or restore. The WAL's `STORE` file
    /// repeats it.
    pub(crate) store: Option<u64>,
    /// Whether the member has served under the stored IDs, or a tool made the directory with them.
    pub(crate) confirmed: bool,
    pub(crate) keyring: Keyring,
}

impl Header {
    /// The member's identity, once the first start is complete.
    pub(crate) fn identity(&self) -> Option<&[u8]> {
        match &self.phase {
            Phase::Starting => None,
            Phase::Started(identity) => Some(identity),
        }
    }
}

impl From<Phase> for Header {
    fn from(phase: Phase) -> Self {
        Self { phase, store: None, confirmed: false, keyring: Keyring::default() }
    }
}

/// Reads the data directory's `format` file; `None` if it does not exist.
pub(crate) fn read(path: &Path) -> Result<Option<Header>, StorageError> {
    let size = match fs::metadata(path) {
        Ok(meta) => meta.len(),
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(StorageError::io("inspect", path)(e)),
    };
    if size > MAX_BYTES {
        return Err(damaged(path, &format!("{size} bytes long, expected at most {MAX_BYTES}")));
    }
    let raw = files::read(path).map_err(StorageError::io("read", path))?;
    let text = String::from_utf8(raw).map_err(|_| damaged(path, "not text"))?;
    decode(path, &text).map(Some)
}

fn damaged(path: &Path, why: &str) -> StorageError {
    StorageError::Damaged { path: path.to_path_buf(), why: why.to_owned() }
}

pub(super) fn decode(path: &Path, text: &str) -> Result<Header, StorageError> {
    let (title, rest) = text.split_once('\n').unwrap_or((text, ""));
    if title != TITLE {
        return Err(damaged(path, &format!("the first line is not {TITLE:?}")));
    }
    let (version, _) = rest.split_once('\n').unwrap_or((rest, ""));
    let found = version.strip_prefix("version: ").and_then(|v| v.parse().ok());
    let found: u64 =
        found.ok_or_else(|| damaged(path, "the second line of the format file has no version"))?;
    let (body, sum) = text.rsplit_once("checksum: ").unwrap_or((text, ""));
    // A newer format may compute the checksum differently. One that fits a known version shows that
    // the number itself is damaged.
    let is_of = |known: u64| {
        found == known || sum == checksum(&body.replacen(version, &format!("version: {known}"), 1))
    };
    if !is_of(VERSION) && !is_of(ENCRYPTED_VERSION) {
        let header = path.to_path_buf();
        return Err(StorageError::UnknownVersion { header, found, known: ENCRYPTED_VERSION });
    }
    if sum != checksum(body) {
        return Err(damaged(path, "the checksum does not match"));
    }
    let phase = body.lines().nth(2).and_then(|line| line.strip_prefix("phase: "));
    let phase = match phase {
        Some("starting") => Ok(Phase::Starting),
        Some(started) => {
            started.strip_prefix("started ").and_then(unhex).map(Phase::Started).ok_or_else(|| {
                damaged(path, "the third line of the format file has an invalid `phase:` value")
            })
        }
        None => {
            Err(damaged(path, "the third line of the format file does not begin with `phase:`"))
        }
    }?;
    let store = body.lines().find_map(|line| line.strip_prefix("store: "));
    let store = store.map(str::parse).transpose();
    let store = store.map_err(|_| damaged(path, "the store ID is not a number"))?;
    let keyring = if found == VERSION { Some(Keyring::default()) } else { Keyring::decode(body) };
    let keyring = keyring.ok_or_else(|| damaged(path, "it has no readable key"))?;
    Ok(Header { phase, store, confirmed: body.lines().any(|line| line == CONFIRMED), keyring })
}

pub(super) fn encode(header: &Header) -> String {
    let phase = match &header.phase {
        Phase::Starting => "starting".to_owned(),
        Phase::Started(identity) => format!("started {}", hex(identity)),
    };
    let store = header.store.map(|store| format!("store: {store}\n")).unwrap_or_default();
    let confirmed = if header.confirmed { format!("{CONFIRMED}\n") } else { String::new() };
    let version = if header.keyring.is_plaintext() { VERSION } else { ENCRYPTED_VERSION };
    let keys = header.keyring.encode();
    let body = format!("{TITLE}\nversion: {version}\nphase: {phase}\n{store}{confirmed}{keys}");
    format!("{body}checksum: {}", checksum(&body))
}

pub(super) fn checksum(body: &str) -> String {
    format!("{:08x}\n", crc32c::crc32c(body.as_bytes()))
}

/// Replaces the data directory's `format` file atomically and durably.
pub(crate) fn write(path: &Path, header: &Header) -> Result<(), StorageError> {
    write_atomically(path, encode(header).as_bytes())
}

/// Replaces a small file so that a crash leaves either the old or the new contents.
pub(crate) fn write_atomically(path: &Path, contents: &[u8]) -> Result<(), StorageError> {
    let temporary = path.with_extension("tmp");
    let access = Access::Masked(0o600);
    let reached = |progress| match progress {
        Progress::Written => failpoint::hit(Point::HeaderWritten),
        Progress::Renamed => failpoint::hit(Point::HeaderRenamed),
    };
    files::replace(&[Replacement { path, temporary, contents, access }], reached)
        .map_err(|ReplaceError { what, path, source, .. }| StorageError::Io { what, path, source })
}

/// Makes created, renamed and removed names in a directory durable.
pub(crate) fn sync_dir(dir: &Path) -> Result<(), StorageError> {
    files::sync_dir(dir).map_err(StorageError::io("fsync", dir))
}
