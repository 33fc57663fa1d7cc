//! The settings that belong to the cluster, not to one machine.
//!
//! A policy comes from another machine or from a backup, and root writes it into files. So it has no
//! secret, no path and no free text, and every value is checked on its way in.

mod backups;
mod metrics;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::{Audit, AuditMode, AuditOutput, Config, Retention};
use etcd_base::types::go_formats::{self, parse_bool, syntax};

/// Enough for several post-quantum public keys.
const MAX_VALUE_BYTES: usize = 32 << 10;
/// What `--quota-backend-bytes=0` stands for.
const DEFAULT_QUOTA_BYTES: i64 = 2 << 30;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Item {
    /// Only whether there is one.
    MasterKey,
    /// Only the kind of output.
    AuditOutput,
    AuditMode,
    /// Only whether there are any.
    AuditRules,
    AuditRotation,
    Quota,
    /// A duration, or a number of revisions.
    Retention,
    NearQuota,
    BackupByDefault,
    BackupRecipients,
    BackupKeep,
    BackupShare,
    BackupPlaintext,
}

impl Item {
    pub const AUDIT: [Self; 4] =
        [Self::AuditOutput, Self::AuditMode, Self::AuditRules, Self::AuditRotation];
    pub const BACKUPS: [Self; 5] = [
        Self::BackupByDefault,
        Self::BackupRecipients,
        Self::BackupKeep,
        Self::BackupShare,
        Self::BackupPlaintext,
    ];
    const STORE: [Self; 4] = [Self::MasterKey, Self::Quota, Self::Retention, Self::NearQuota];

    /// The flag of the server, or the variable of `etcd-backup.service`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::MasterKey => "encryption-key",
            Self::AuditOutput => "audit-log-output",
            Self::AuditMode => "audit-log-mode",
            Self::AuditRules => "audit-log-policy-file",
            Self::AuditRotation => "audit-log-rotation-config-json",
            Self::Quota => "quota-backend-bytes",
            Self::Retention => "auto-compaction-retention",
            Self::NearQuota => "compact-near-quota",
            Self::BackupByDefault => "BACKUP_BY_DEFAULT",
            Self::BackupRecipients => "BACKUP_ENCRYPT_TO",
            Self::BackupKeep => "BACKUP_KEEP",
            Self::BackupShare => "BACKUP_MAX_DISK_PERCENT",
            Self::BackupPlaintext => "BACKUP_PLAINTEXT",
        }
    }

    fn named(name: &str) -> Option<Self> {
        Self::STORE.into_iter().chain(Self::AUDIT).chain(Self::BACKUPS).find(|it| it.name() == name)
    }

    /// The one spelling of a valid value.
    fn normalize(self, text: &str) -> Option<String> {
        let among = |words: &[&str]| words.contains(&text).then(|| text.to_owned());
        let number = text.parse::<i64>().ok();
        let within = |min: i64, max: i64| {
            number.filter(|number| (min..=max).contains(number)).map(|number| number.to_string())
        };
        match self {
            Self::MasterKey | Self::AuditRules => among(&[Policy::SET, Policy::UNSET]),
            Self::AuditOutput => among(&[Policy::UNSET, Policy::FILE])
                .or_else(|| among(&["stdout", "systemd/journal", "syslog", "syslog-rfc5424"])),
            Self::AuditMode => AuditMode::parse(text).ok().map(|mode| mode.as_str().to_owned()),
            Self::AuditRotation => rotation(text),
            Self::Quota if number == Some(0) => Some(DEFAULT_QUOTA_BYTES.to_string()),
            Self::Quota => number.map(|bytes| bytes.max(-1).to_string()),
            Self::Retention => within(0, i64::MAX)
                .or_else(|| syntax::duration(text).is_ok_and(|it| it > 0).then(|| text.to_owned())),
            Self::NearQuota | Self::BackupByDefault | Self::BackupPlaintext => {
                parse_bool(text).ok().map(|is_on| is_on.to_string())
            }
            Self::BackupRecipients => among(&[Policy::UNSET]).or_else(|| backups::recipients(text)),
            Self::BackupKeep => within(1, i64::MAX),
            Self::BackupShare => within(0, 100),
        }
    }

    /// The value with which a member goes without a protection.
    fn unprotected(self) -> Option<&'static str> {
        match self {
            Self::MasterKey | Self::AuditOutput | Self::BackupRecipients => Some(Policy::UNSET),
            Self::BackupByDefault => Some("false"),
            _ => None,
        }
    }
}

/// The default rotation, with those values of `text` that it has a key for.
fn rotation(text: &str) -> Option<String> {
    let parse = |text: &str| serde_json::from_str::<Map<String, Value>>(text).ok();
    let given = parse(text)?;
    let mut all = parse(&Audit::default().rotation_config_json)?;
    for (key, value) in &mut all {
        let fits = |new: &&Value| if value.is_u64() { new.is_u64() } else { new.is_boolean() };
        if let Some(new) = given.get(key).filter(fits) {
            value.clone_from(new);
        }
    }
    Some(Value::Object(all).to_string())
}

/// The values that are known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Map<String, Value>", into = "Map<String, Value>")]
pub struct Policy(BTreeMap<Item, String>);

impl Policy {
    pub const SET: &'static str = "set";
    pub const UNSET: &'static str = "unset";
    /// The audit log is a file, whose path is each machine's own.
    pub const FILE: &'static str = "file";

    pub fn of_config(config: &Config) -> Self {
        let mut policy = Self::default().with_encryption(config.encryption.key.is_some());
        let audit = &config.audit;
        let output = match &audit.output {
            None => Self::UNSET,
            Some(AuditOutput::Rfc5424(_)) => "syslog-rfc5424",
            Some(output) => output.stream_name().unwrap_or(Self::FILE),
        };
        policy.set(Item::AuditOutput, output);
        policy.set(Item::AuditMode, audit.mode.as_str());
        policy.set(Item::AuditRules, Self::presence(audit.policy_file.is_some()));
        policy.set(Item::AuditRotation, &audit.rotation_config_json);
        policy.set(Item::Quota, &config.member.quota_backend_bytes.to_string());
        let retention = match config.compaction.retention {
            retention if !retention.is_on() => "0".to_owned(),
            Retention::Periodic(time) => go_formats::duration(time),
            Retention::Revision(count) => count.to_string(),
        };
        policy.set(Item::Retention, &retention);
        policy.set(Item::NearQuota, &config.compaction.near_quota.to_string());
        policy
    }

    pub fn from_json(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }

    pub fn to_json(&self) -> String {
        Value::Object(self.clone().into()).to_string()
    }

    pub const fn presence(is_set: bool) -> &'static str {
        if is_set { Self::SET } else { Self::UNSET }
    }

    pub fn get(&self, item: Item) -> Option<&str> {
        self.0.get(&item).map(String::as_str)
    }

    pub fn values(&self) -> impl Iterator<Item = (Item, &str)> {
        self.0.iter().map(|(item, value)| (*item, value.as_str()))
    }

    /// An invalid value is ignored.
    pub fn set(&mut self, item: Item, text: &str) {
        if text.len() <= MAX_VALUE_BYTES
            && let Some(value) = item.normalize(text)
        {
            self.0.insert(item, value);
        }
    }

    /// `None` if no member has said so.
    pub fn is_encrypted(&self) -> Option<bool> {
        self.get(Item::MasterKey).map(|value| value == Self::SET)
    }

    #[must_use]
    pub fn with_encryption(mut self, is_encrypted: bool) -> Self {
        self.set(Item::MasterKey, Self::presence(is_encrypted));
        self
    }

    /// Adds what another member reports. Members differ during a rolling change: a protection then
    /// counts if either has it, and otherwise this one's value stays.
    #[must_use]
    pub fn merge(mut self, other: Self) -> Self {
        let audits = |it: &Self| it.get(Item::AuditOutput).is_some_and(|it| it != Self::UNSET);
        if audits(&other) && !audits(&self) {
            self.0.retain(|item, _| !Item::AUDIT.contains(item));
        }
        for (item, value) in other.0 {
            if self.get(item).is_none_or(|own| Some(own) == item.unprotected()) {
                self.0.insert(item, value);
            }
        }
        self
    }
}

impl From<Map<String, Value>> for Policy {
    fn from(values: Map<String, Value>) -> Self {
        let mut policy = Self::default();
        for (name, value) in values {
            if let Some((item, text)) = Item::named(&name).zip(value.as_str()) {
                policy.set(item, text);
            }
        }
        policy
    }
}

impl From<Policy> for Map<String, Value> {
    fn from(policy: Policy) -> Self {
        let values = policy.0.into_iter();
        values.map(|(item, value)| (item.name().to_owned(), Value::String(value))).collect()
    }
}
