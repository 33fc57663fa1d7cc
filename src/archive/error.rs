//! Errors of the archive.

use std::io;

use crate::backup::BackupError;
use crate::backup::encryption::DecryptError;

#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The location or its settings are invalid, so that trying again is of no use.
    #[error("cannot use the archive {location:?}: {why}")]
    Location { location: String, why: String },
    #[error(
        "{location} is not an archive, since it has no object `format`: check --archive, or start \
         one with `etcdctl archive run`"
    )]
    NotAnArchive { location: String },
    #[error(
        "the archive {location} has the format {found:?}, and this release knows only \"etcd archive 1\": \
         use the release that wrote it, or a newer one"
    )]
    Version { location: String, found: String },
    /// A request to the directory or bucket failed.
    #[error("cannot {what} {object}: {why}")]
    Store { what: &'static str, object: String, why: String },
    #[error("{object} is damaged: {why}")]
    Damaged { object: String, why: String },
    /// No identity fits an encrypted object.
    #[error(transparent)]
    Decrypt(DecryptError),
    #[error("cannot {what}: {source}")]
    Io { what: &'static str, source: io::Error },
    #[error(
        "the cluster refuses the agent, which needs the role root (see --user and --cert): {0}"
    )]
    Refused(String),
    #[error("the cluster is older than etcd 3.5, and does not report when users change")]
    TooOld,
    #[error(
        "the store did not take the last changes in time; the next agent reads them from the cluster"
    )]
    Unsaved,
    /// The archive cannot give the wanted state.
    #[error("{0}")]
    Unrestorable(String),
    #[error("interrupted")]
    Interrupted,
}

impl From<DecryptError> for ArchiveError {
    fn from(error: DecryptError) -> Self {
        match error {
            DecryptError::Damaged { object, why } => Self::Damaged { object, why },
            error => Self::Decrypt(error),
        }
    }
}
