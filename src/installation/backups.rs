//! Finds the newest backup that `etcd-backup.service` or `etcd-archive.service` has made.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::Installation;
use etcd_base::files;
use etcd_base::types::shell::{shell_path, shell_word};
use etcd_config::{KeySource, Launch, Policy, awaited_recovery_file};

const ARCHIVE_UNIT: &str = "etcd-archive.service";

/// The time in the name of a daily snapshot, `etcd-TIMEZ.db` or `etcd-TIMEZ.db.age`.
pub fn backup_timestamp(name: &str) -> Option<&str> {
    let time = name.trim_suffix(".age").strip_prefix("etcd-")?.strip_suffix("Z.db")?;
    let shape = time.chars().map(|letter| if letter.is_ascii_digit() { '0' } else { letter });
    shape.eq("00000000T000000".chars()).then_some(time)
}

struct Backup {
    time: SystemTime,
    /// How `etcd recover` names it.
    arguments: String,
}

impl Installation {
    /// The arguments with which `etcd recover` restores this member's newest backup. `None` if the
    /// settings of either service cannot be read, because the other's backup may be older.
    pub(crate) fn newest_backup_arguments(&self) -> Option<String> {
        let config = self.load().ok()?.config;
        let member_file = config.member.member_file.as_ref()?;
        // Such a machine has at most the backups of another cluster than the one to be recovered.
        let is_stranger = !member_file.exists() || awaited_recovery_file(member_file).exists();
        if is_stranger {
            return None;
        }
        let timer = self.sibling(Policy::BACKUP_UNIT).transpose().ok()?;
        let agent = self.sibling(ARCHIVE_UNIT).transpose().ok()?;
        let is_enabled = self.unit()?.service.is_enabled(ARCHIVE_UNIT);
        let snapshot = timer.and_then(|timer| newest_snapshot(&timer.launch));
        let archive = agent.and_then(|agent| archive(&agent.launch, is_enabled));
        let newest = snapshot.into_iter().chain(archive).max_by_key(|backup| backup.time)?;
        let is_credential = matches!(config.encryption.key, Some(KeySource::Credential(_)));
        Some(newest.arguments + if is_credential { " --encryption-key FILE" } else { "" })
    }
}

fn newest_snapshot(timer: &Launch) -> Option<Backup> {
    let dir = timer.directory.join(timer.variable("BACKUP_DIR")?);
    let is_snapshot =
        |path: &Path| path.file_name().and_then(|name| backup_timestamp(name.to_str()?)).is_some();
    let paths = fs::read_dir(dir).ok()?.flatten().map(|entry| entry.path());
    let newest = paths.filter(|path| is_snapshot(path)).max()?;
    let is_encrypted = newest.extension().is_some_and(|end| end == "age");
    let arguments = shell_path(&newest) + if is_encrypted { identity_flag(timer) } else { "" };
    Some(Backup { time: newest.metadata().ok()?.modified().ok()?, arguments })
}

/// A bucket is not called. If the agent is enabled, it is taken to be up to date.
fn archive(agent: &Launch, is_enabled: bool) -> Option<Backup> {
    let location = agent.variable("ETCDCTL_ARCHIVE")?;
    let time = if location.contains("://") {
        is_enabled.then(SystemTime::now)?
    } else {
        let heartbeat = files::read(Path::new(location).join("active.json")).ok()?;
        let heartbeat: serde_json::Value = serde_json::from_slice(&heartbeat).ok()?;
        let restorable = heartbeat.get("restorable")?.as_u64().filter(|millis| *millis > 0)?;
        UNIX_EPOCH.checked_add(Duration::from_millis(restorable))?
    };
    let arguments = format!("--archive {}{}", shell_word(location), identity_flag(agent));
    Some(Backup { time, arguments })
}

fn identity_flag(service: &Launch) -> &'static str {
    let is_set = |name| service.variable(name).is_some_and(|keys| !keys.is_empty());
    if is_set("BACKUP_ENCRYPT_TO") || is_set("ETCDCTL_ENCRYPT_TO") {
        " --identity FILE"
    } else {
        ""
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Advice;

    #[test]
    fn the_advice_names_the_newest_backup_of_this_member() {
        let dir = tempfile::tempdir().unwrap();
        let home = dir.path().to_str().unwrap();
        let write = |name: &str, text: &str| {
            let path = dir.path().join(name);
            fs::create_dir_all(files::parent(&path)).unwrap();
            fs::write(path, text.replace("HOME", home)).unwrap();
        };
        let advised = || {
            let member = Installation::of_service(Some(home)).unwrap().unwrap();
            let command = Advice::RecoverBackup.command(&member).unwrap().replace(home, "HOME");
            command.strip_prefix("etcd recover ").unwrap().to_owned()
        };
        let unit = |variables: &str| format!("[Service]\nEnvironment={variables}\n");
        write("etcd.service", &unit("ETCD_MEMBER_FILE=HOME/member.json ETCD_DATA_DIR=HOME/data"));
        write("etcd-backup.service", &unit("BACKUP_DIR=HOME/daily"));
        write("etcd-archive.service", &unit("ETCDCTL_ARCHIVE=HOME/archive"));
        for name in ["20010101T000000Z.db", "20020101T000000Z.db.age", "20030101T000000Z.db.part"] {
            write(&format!("daily/etcd-{name}"), "");
        }
        assert_eq!(advised(), "BACKUP");

        let snapshot = "HOME/daily/etcd-20020101T000000Z.db.age";
        write("member.json", "{}");
        assert_eq!(advised(), snapshot);
        write("archive/active.json", r#"{"restorable": 1000}"#);
        assert_eq!(advised(), snapshot);
        write("archive/active.json", r#"{"restorable": 99999999999000}"#);
        assert_eq!(advised(), "--archive HOME/archive");

        write("etcd-archive.service", &unit("ETCDCTL_ARCHIVE=s3://a/b ETCDCTL_ENCRYPT_TO=age1a"));
        assert_eq!(advised(), snapshot);
        write("multi-user.target.wants/etcd-archive.service", "");
        assert_eq!(advised(), "--archive s3://a/b --identity FILE");
        write("awaits-recovery", "");
        assert_eq!(advised(), "BACKUP");
    }
}
