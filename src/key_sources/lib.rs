//! The master keys that the settings can name: key files, systemd credentials and key services.
//!
//! `config` says where a key is, and `storage` what a key must do. This crate joins the two.

mod file;
mod kms;

use std::path::PathBuf;
use std::sync::Arc;

use etcd_config::{Encryption, KeySource};
use etcd_storage::encryption::{KeyError, MasterKey, MasterKeys};
use file::FileKey;
pub use file::create_key_file;
pub use kms::KeyService;

/// Reads the key files and credentials. A key service is called only when its key is used.
pub fn load(settings: &Encryption) -> Result<MasterKeys, KeyError> {
    let open = |flag: &str, source: &KeySource| -> Result<Arc<dyn MasterKey>, KeyError> {
        let key = match source {
            KeySource::Kms(socket) => {
                return Ok(Arc::new(KeyService::new(socket, settings.kms_timeout)));
            }
            KeySource::File(path) => FileKey::read(path, source),
            KeySource::Credential(name) => {
                credential(name).and_then(|path| FileKey::read(&path, source))
            }
        };
        Ok(Arc::new(key.map_err(|why| KeyError(format!("--{flag} {source}: {why}")))?))
    };
    let current = settings.key.as_ref().map(|source| open("encryption-key", source)).transpose()?;
    let previous = settings.old_keys.iter().map(|source| open("encryption-old-keys", source));
    Ok(MasterKeys { current, previous: previous.collect::<Result<_, _>>()? })
}

/// A random master key that exists only in memory, for a data directory that is thrown away.
pub fn ephemeral() -> Result<MasterKeys, KeyError> {
    Ok(MasterKeys { current: Some(Arc::new(FileKey::random()?)), previous: Vec::new() })
}

fn credential(name: &str) -> Result<PathBuf, String> {
    match std::env::var_os("CREDENTIALS_DIRECTORY").filter(|dir| !dir.is_empty()) {
        Some(dir) => Ok(PathBuf::from(dir).join(name)),
        None => Err(format!(
            "$CREDENTIALS_DIRECTORY is not set: add LoadCredential={name}:FILE to the unit, which \
             needs systemd 247 or later, or specify the path of the key file"
        )),
    }
}
