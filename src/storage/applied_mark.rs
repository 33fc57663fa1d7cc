//! `member/applied`: the log ID of the last entry for which a client may have had a response.
//!
//! The WAL's committed mark and the state are written later than that response. A member that is killed
//! in between would take the entry for uncommitted, and let a leader replace it whose quorum was put
//! back from copies. The file is never synced, and Raft does not need it, so failures are ignored.

use std::fs::{self, File};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::datadir::MEMBER;

#[derive(Debug)]
pub struct AppliedMark {
    path: PathBuf,
    file: Option<File>,
}

impl AppliedMark {
    pub fn of(data_dir: &Path) -> Self {
        Self::in_member(&data_dir.join(MEMBER))
    }

    pub(super) fn in_member(member: &Path) -> Self {
        Self { path: member.join("applied"), file: None }
    }

    /// The index of the entry, with which its log ID ends.
    pub(super) fn index(&self) -> Option<u64> {
        Some(u64::from_be_bytes(*self.read()?.last_chunk()?))
    }

    /// `None` if the file is missing, torn or damaged.
    pub fn read(&self) -> Option<Vec<u8>> {
        let bytes = fs::read(&self.path).ok()?;
        let (id, sum) = bytes.split_last_chunk()?;
        (crc32c::crc32c(id) == u32::from_le_bytes(*sum)).then(|| id.to_vec())
    }

    /// Overwrites the file in place, so all IDs must have one length.
    pub fn write(&mut self, id: &[u8]) {
        if self.file.is_none() {
            let mut options = File::options();
            options.write(true).create(true).truncate(false).mode(0o600);
            self.file = options.open(&self.path).ok();
        }
        if let Some(file) = &self.file {
            let _ = file.write_all_at(&[id, &crc32c::crc32c(id).to_le_bytes()].concat(), 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_mark_reads_back_unless_it_is_damaged() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join(MEMBER)).unwrap();
        let mut mark = AppliedMark::of(dir.path());
        assert_eq!(mark.read(), None);
        mark.write(b"one");
        mark.write(b"two");
        assert_eq!(mark.read().unwrap(), b"two");
        mark.file.as_ref().unwrap().write_all_at(b"x", 1).unwrap();
        assert_eq!(mark.read(), None);
    }
}
