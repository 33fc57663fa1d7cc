//! Temporary files of the archive's commands.

use std::io;
use std::path::Path;

use super::ArchiveError;
use etcd_storage::scratch::ScratchFile;

/// Creates a file in `dir` that vanishes when it is closed, also if the process is killed.
pub(crate) fn scratch_file(dir: &Path) -> Result<ScratchFile, ArchiveError> {
    ScratchFile::create(dir).map_err(|error| {
        let why = format!("{}: {error}; choose a directory with --scratch-dir", dir.display());
        ArchiveError::Io {
            what: "create a scratch file",
            source: io::Error::new(error.kind(), why),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_directory_is_named_with_the_flag_that_chooses_another() {
        let dir = tempfile::tempdir().unwrap();
        let error = scratch_file(&dir.path().join("gone")).err().unwrap().to_string();
        assert!(error.contains("/gone: ") && error.contains("--scratch-dir"), "{error}");
    }
}
