//! The snapshots that `etcd-backup.service` saves.

use std::fs;
use std::path::PathBuf;

use crate::Installation;
use etcd_base::types::shell::shell_path;
use etcd_config::{KeySource, Policy, awaited_recovery_file};

/// The time in the name of a daily snapshot, `etcd-TIMEZ.db` or `etcd-TIMEZ.db.age`.
pub fn backup_timestamp(name: &str) -> Option<&str> {
    let time = name.trim_suffix(".age").strip_prefix("etcd-")?.strip_suffix("Z.db")?;
    let shape = time.chars().map(|letter| if letter.is_ascii_digit() { '0' } else { letter });
    shape.eq("00000000T000000".chars()).then_some(time)
}

impl Installation {
    /// The arguments with which `etcd recover` restores this member's newest daily snapshot.
    pub(crate) fn newest_backup_arguments(&self) -> Option<String> {
        let config = self.load().ok()?.config;
        let member_file = config.member.member_file.as_ref()?;
        // Such a machine has at most the snapshots of another cluster than the one to be recovered.
        let is_stranger = !member_file.exists() || awaited_recovery_file(member_file).exists();
        if is_stranger {
            return None;
        }
        let timer = self.sibling(Policy::BACKUP_UNIT)?.ok()?.launch;
        let dir = timer.directory.join(timer.variable("BACKUP_DIR")?);
        let is_backup = |path: &PathBuf| {
            path.file_name().and_then(|name| backup_timestamp(name.to_str()?)).is_some()
        };
        let files = fs::read_dir(dir).ok()?.flatten().map(|entry| entry.path());
        let newest = files.filter(is_backup).max()?;
        let has_own_key = ["BACKUP_ENCRYPT_TO", "ETCDCTL_ENCRYPT_TO"]
            .iter()
            .any(|name| timer.variable(name).is_some_and(|keys| !keys.is_empty()));
        let mut arguments = shell_path(&newest);
        if has_own_key && newest.extension().is_some_and(|end| end == "age") {
            arguments += " --identity FILE";
        }
        if matches!(config.encryption.key, Some(KeySource::Credential(_))) {
            arguments += " --encryption-key FILE";
        }
        Some(arguments)
    }
}
