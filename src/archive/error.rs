//! Errors of the archive.

use std::io;

use tonic::Code;

use etcd_snapshot::SnapshotError;
use etcd_snapshot::download::DownloadError;
use etcd_snapshot::encryption::DecryptError;

#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error(transparent)]
    Backup(#[from] SnapshotError),
    /// The location or its settings are invalid, so that trying again is of no use.
    #[error("cannot use the archive {location:?}: {why}")]
    Location { location: String, why: String },
    #[error(
        "{location} is not an archive, since it has no object `format`: check --archive, or \
         create an archive with `etcdctl archive run`"
    )]
    NotAnArchive { location: String },
    #[error(
        "the archive {location} has the format {found:?}, and this release knows only \"etcd archive 1\" \
         and \"etcd archive 2\": use the release that wrote it, or a newer one"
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
        "the cluster rejects the archive agent, which needs the role root or an administrator's \
         certificate (see --user, --cert and --cacert): {0}"
    )]
    Refused(String),
    /// The agent's keys or its cluster are not those in the archive's settings, or the active
    /// agent is too old.
    #[error("{0}")]
    Mismatch(String),
    #[error(
        "the agent {agent:?} already uses this archive for another cluster ({why}), so this \
         cluster is not backed up: give each cluster an archive of its own"
    )]
    OtherCluster { agent: String, why: String },
    #[error("the agent gives up: {0}")]
    GaveUp(String),
    #[error(
        "the cluster is older than etcd 3.5 and cannot be archived, because it does not report \
         changes to users"
    )]
    TooOld,
    #[error(
        "the upload of the last changes timed out; the next agent will read those changes \
         from the cluster, unless they are compacted by then"
    )]
    Unsaved,
    /// The archive cannot give the wanted state.
    #[error("{0}")]
    Unrestorable(String),
    #[error("interrupted")]
    Interrupted,
}

impl ArchiveError {
    /// Whether an operator must act. An outage of the cluster or the store may end by itself.
    pub(super) fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::Io { .. }
                | Self::Refused(_)
                | Self::Mismatch(_)
                | Self::OtherCluster { .. }
                | Self::TooOld
                | Self::Version { .. }
        )
    }

    /// Words an error of the agent's requests to the cluster by what the operator must do.
    pub(super) fn of_agent(self) -> Self {
        let Self::Backup(error) = self else { return self };
        match error {
            // The maintenance calls refuse with the code `Unknown`, and a text that begins like this.
            SnapshotError::Rpc { status, .. }
                if matches!(
                    status.code(),
                    Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument
                ) || status.message().starts_with("auth: ") =>
            {
                Self::Refused(status.message().to_owned())
            }
            SnapshotError::TooOld => Self::TooOld,
            SnapshotError::Download(DownloadError::Write(source)) => {
                Self::Io { what: "store a snapshot in --scratch-dir", source }
            }
            error => Self::Backup(error),
        }
    }
}

impl From<DecryptError> for ArchiveError {
    fn from(error: DecryptError) -> Self {
        match error {
            DecryptError::Damaged { object, why } => Self::Damaged { object, why },
            error => Self::Decrypt(error),
        }
    }
}
