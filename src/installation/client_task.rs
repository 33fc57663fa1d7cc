//! Advice that `etcdctl` carries out, from any machine.

use std::path::PathBuf;

use etcd_base::types::shell::{shell_path, shell_word};
use etcd_config::Config;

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
    /// Lets a machine that an administrator has removed rejoin.
    AddMember {
        name: String,
        peer_urls: Vec<String>,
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
    /// Adds the member with these settings.
    pub fn add_again(config: &Config) -> Self {
        let urls = &config.member.initial_advertise_peer_urls;
        let peer_urls = urls.iter().map(ToString::to_string).collect();
        Self::AddMember { name: config.member.name.clone(), peer_urls }
    }

    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Compact { .. } => "compact",
            Self::Defragment => "defragment",
            Self::DisarmAlarms => "disarm-alarms",
            Self::EnableAuthentication => "enable-authentication",
            Self::RemoveMember { .. } => "remove-member",
            Self::AddMember { .. } => "add-member",
            Self::ListMembers => "list-members",
            Self::ShowLoad => "show-load",
            Self::ShowSpace => "show-space",
            Self::SaveSnapshot { .. } => "save-snapshot",
            Self::SaveBackup { .. } => "save-backup",
            Self::RunArchive { .. } => "run-archive",
            Self::ForgetBackup => "forget-backup",
        }
    }

    pub fn command(&self, flags: &[String]) -> String {
        let command = match self {
            Self::Compact { revision } => format!("etcdctl compaction --physical {revision}"),
            Self::Defragment => "etcdctl defrag --cluster".to_owned(),
            Self::DisarmAlarms => "etcdctl alarm disarm".to_owned(),
            Self::EnableAuthentication => "etcdctl auth init".to_owned(),
            Self::RemoveMember { id } => format!("etcdctl member remove {id:x}"),
            Self::AddMember { name, peer_urls } => format!(
                "etcdctl member add {} --learner --peer-urls={}",
                shell_word(name),
                shell_word(&peer_urls.join(","))
            ),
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
