//! `member/history`: the history and the origin of a store, and the incarnations of the members that
//! it has worked with. Earlier releases ignore the file, and it is never encrypted.

use std::io;
use std::path::{Path, PathBuf};

use super::datadir::MEMBER;
use super::error::StorageError;
use super::format;
use etcd_base::files;
use etcd_lifecycle::HistoryRecord;

pub(super) fn decode(bytes: &[u8]) -> Option<HistoryRecord> {
    let (json, sum) = std::str::from_utf8(bytes).ok()?.split_once("\nchecksum: ")?;
    serde_json::from_str(json).ok().filter(|_| sum == format::checksum(json))
}

/// The file in one data directory, which need not exist.
#[derive(Clone, Debug)]
pub struct HistoryFile(PathBuf);

impl HistoryFile {
    pub fn of(data_dir: &Path) -> Self {
        Self(data_dir.join(MEMBER).join("history"))
    }

    /// `None` if the file is missing or damaged. The store then gets a new incarnation, which other
    /// members refuse, and a sole member continues.
    pub fn read(&self) -> Result<Option<HistoryRecord>, StorageError> {
        match self.verified() {
            Err(StorageError::Damaged { .. }) => {
                tracing::warn!(path = %self.0.display(), "ignored the damaged file member/history, which identifies this data \
                     directory to the other members; they may reject this member");
                Ok(None)
            }
            read => read,
        }
    }

    /// Like [`Self::read`], but fails if the file is damaged.
    pub fn verified(&self) -> Result<Option<HistoryRecord>, StorageError> {
        let bytes = match files::read(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.map_err(StorageError::io("read", &self.0))?,
        };
        let why = "the checksum does not match".to_owned();
        decode(&bytes).map(Some).ok_or_else(|| StorageError::Damaged { path: self.0.clone(), why })
    }

    /// The damage that is recorded for this store, which may be why this file was begun anew.
    pub fn recorded_damage(&self) -> Option<String> {
        crate::damage::recorded(files::parent(files::parent(&self.0)))
    }

    /// Replaces the file atomically and durably.
    pub fn write(&self, record: &HistoryRecord) -> Result<(), StorageError> {
        let json = serde_json::to_string(record).map_err(io::Error::other);
        let json = json.map_err(StorageError::io("encode", &self.0))?;
        let text = format!("{json}\nchecksum: {}", format::checksum(&json));
        format::write_atomically(&self.0, text.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use etcd_base::types::identity::Identity;
    use etcd_base::types::ids::{ClusterId, MemberId};
    use etcd_lifecycle::history::{History, HistoryId};

    #[test]
    fn a_record_reads_back_unless_it_is_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let file = HistoryFile::of(dir.path());
        assert_eq!(file.read().unwrap(), None);
        fs::create_dir(dir.path().join(MEMBER)).unwrap();
        let identity = Identity { member: MemberId(1), cluster: ClusterId(2) };
        let record = HistoryRecord::new(identity, History::Named(HistoryId(0xabc)));
        file.write(&record).unwrap();
        assert_eq!(file.read().unwrap(), Some(record));
        fs::write(&file.0, fs::read_to_string(&file.0).unwrap().replace("abc", "abd")).unwrap();
        assert_eq!(file.read().unwrap(), None);
    }
}
