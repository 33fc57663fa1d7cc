//! The part of a policy that `etcd-backup.service` has.

use std::path::Path;

use super::{Item, Policy};
use crate::Service;
use etcd_base::files;

impl Policy {
    pub const BACKUP_UNIT: &'static str = "etcd-backup.service";
    /// Where a backup leaves its settings for the member, if only root can read their files.
    pub const BACKUP_NOTE: &'static str = "/var/backups/etcd-daily/.policy.json";

    /// Adds the settings among the variables of the unit.
    #[must_use]
    pub fn with_backups(mut self, variable: impl Fn(&str) -> Option<String>) -> Self {
        let variable = |name: &str| variable(name).filter(|value| !value.is_empty());
        for item in Item::BACKUPS {
            let mut value = variable(item.name());
            if item == Item::BackupRecipients && value.is_none() {
                value = variable("ETCDCTL_ENCRYPT_TO").or_else(|| Some(Self::UNSET.to_owned()));
            }
            self.set(item, &value.unwrap_or_default());
        }
        self
    }

    /// The settings in the unit's files, or else in `note`. Empty if neither can be read.
    pub fn of_backup_unit(unit: &Service, note: &Path) -> Self {
        let known = match unit.launch() {
            Ok((launch, _)) => {
                Some(Self::default().with_backups(|name| launch.variable(name).map(str::to_owned)))
            }
            Err(_) => files::read_to_string(note).ok().and_then(|text| Self::from_json(&text)),
        };
        let Some(mut policy) = known else { return Self::default() };
        if unit.is_enabled("etcd-backup.timer") {
            policy.set(Item::BackupByDefault, "true");
        }
        policy
    }
}

/// The sorted public keys. `None` for anything else, such as a private key given by mistake.
pub(super) fn recipients(text: &str) -> Option<String> {
    let is_public = |key: &&str| {
        key.starts_with("age1") && key.bytes().all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9'))
    };
    let mut keys: Vec<&str> = text.split(',').map(str::trim).collect();
    keys.sort_unstable();
    keys.iter().all(is_public).then(|| keys.join(","))
}
