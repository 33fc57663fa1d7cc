//! Keeps the key to which the backups of an encrypted member are encrypted.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use etcd_base::files::{self, Access, Replacement};
use etcd_config::Config;
use etcd_snapshot::at_rest::BackupKey;
use etcd_snapshot::backup_key::provide;
use etcd_storage::datadir::BACKUP_KEYS;
use etcd_storage::encryption::MasterKeys;

/// `None` for a member in plaintext. A failure here is no reason not to serve.
pub(super) fn load(config: &Config, keys: &MasterKeys) -> Option<BackupKey> {
    let current = keys.current.as_ref()?;
    let path = path(config);
    let stored = match std::fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        read => read,
    };
    let provided = provide(stored.as_deref().unwrap_or_default(), current, &keys.previous)
        .inspect_err(|error| tracing::warn!(%error, "this member has no key for backups"))
        .ok()?;
    let saved = match stored {
        Ok(stored) if stored == provided.file => Ok(()),
        Ok(_) => write(&path, &provided.file),
        Err(error) => Err(error),
    };
    if let Err(error) = saved {
        tracing::warn!(
            %error,
            path = %path.display(),
            "cannot keep the key for backups: this master key opens the new backups, but a later \
             master key may not"
        );
    }
    Some(provided.key)
}

/// Beside the member file, the keys outlast the data.
fn path(config: &Config) -> PathBuf {
    let member = &config.member;
    member.member_file.as_deref().map_or(member.data_dir.as_path(), files::parent).join(BACKUP_KEYS)
}

fn write(path: &Path, text: &str) -> std::io::Result<()> {
    let replacement = Replacement {
        path,
        temporary: path.with_added_extension("tmp"),
        contents: text.as_bytes(),
        access: Access::Masked(0o600),
    };
    files::replace(&[replacement], drop).map_err(|error| error.source)
}
