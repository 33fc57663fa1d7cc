//! Advice that `etcdctl` carries out, from any machine.

use std::path::PathBuf;

use etcd_base::types::shell::{shell_path, shell_word};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientTask {
    Compact {
        revision: i64,
    },
    /// Only the Go etcd needs this.
    Defragment,
    DisarmAlarms,
    EnableAuthentication,
    RemoveMember {
        id: u64,
    },
    ListMembers,
    ShowLoad,
    ShowSpace,
    SaveSnapshot {
        file: String,
    },
    SaveBackup {
        directory: PathBuf,
    },
    RunArchive {
        archive: String,
    },
    ForgetBackup,
}

impl ClientTask {
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Compact { .. } => "compact",
            Self::Defragment => "defragment",
            Self::DisarmAlarms => "disarm-alarms",
            Self::EnableAuthentication => "enable-authentication",
            Self::RemoveMember { .. } => "remove-member",
            Self::ListMembers => "list-members",
            Self::ShowLoad => "show-load",
            Self::ShowSpace => "show-space",
            Self::SaveSnapshot { .. } => "save-snapshot",
            Self::SaveBackup { .. } => "save-backup",
            Self::RunArchive { .. } => "run-archive",
            Self::ForgetBackup => "forget-backup",
        }
    }

    pub(crate) fn command(&self, flags: &[String]) -> String {
        let command = match self {
            Self::Compact { revision } => format!("etcdctl compaction --physical {revision}"),
            Self::Defragment => "etcdctl defrag --cluster".to_owned(),
            Self::DisarmAlarms => "etcdctl alarm disarm".to_owned(),
            Self::EnableAuthentication => "etcdctl auth init".to_owned(),
            Self::RemoveMember { id } => format!("etcdctl member remove {id:x}"),
            Self::ListMembers => "etcdctl member list".to_owned(),
            Self::ShowLoad => "etcdctl top".to_owned(),
            Self::ShowSpace => "etcdctl du".to_owned(),
            Self::SaveSnapshot { file } => format!("etcdctl snapshot save {}", shell_word(file)),
            Self::SaveBackup { directory } => format!(
                "mkdir -p {0} && etcdctl snapshot save {0}/etcd-$(date -u +%Y%m%dT%H%M%SZ).db",
                shell_path(directory)
            ),
            Self::RunArchive { archive } => {
                format!("etcdctl archive run --archive {}", shell_word(archive))
            }
            Self::ForgetBackup => "etcdctl snapshot backup --forget".to_owned(),
        };
        [&[command], flags].concat().join(" ")
    }
}
