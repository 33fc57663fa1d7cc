//! The steps of `etcd cert transition abort`, which gives a member its old unit and settings back.

use crate::machine::takeover::saved::SAVED_DIR;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AbortStep {
    /// Without the record, the package's unit could take the place of a member that has stopped.
    RecordMember,
    /// Also keeps the unit from starting, until the old files are back.
    Stop,
    PutFilesBack,
    DeleteCertificates,
    StartOldUnit,
    ForgetSavedFiles,
}

impl AbortStep {
    /// Each can be repeated.
    pub(crate) const ALL: [Self; 6] = [
        Self::RecordMember,
        Self::Stop,
        Self::PutFilesBack,
        Self::DeleteCertificates,
        Self::StartOldUnit,
        Self::ForgetSavedFiles,
    ];

    pub(crate) fn describe(self, had_unit: bool) -> Option<String> {
        Some(match self {
            Self::PutFilesBack => format!(
                "put back the unit and the settings in {SAVED_DIR}, in place of the present ones"
            ),
            Self::DeleteCertificates => {
                "delete this machine's new certificates and CA keys".to_owned()
            }
            Self::StartOldUnit if had_unit => "restart the member with its old unit".to_owned(),
            Self::StartOldUnit => "stop the member".to_owned(),
            Self::RecordMember | Self::Stop | Self::ForgetSavedFiles => {
                return None;
            }
        })
    }
}
