//! The flags that give a tool keys: master keys for data directories, and age keys for backups.

use std::path::PathBuf;

use etcd_base::args::{Flag, Values};
use etcd_command::failure::{ExitKind, Failure};
use etcd_config::{Encryption, KeySource};
use etcd_snapshot::encryption::{Identities, Recipients};
use etcd_storage::encryption::MasterKeys;

pub const KEY: Flag<String> = Flag::new(
    "encryption-key",
    "master key of the data directory or the backup: a key file, credential:NAME or kms:SOCKET",
);
pub const OLD_KEYS: Flag<Vec<String>> =
    Flag::new("encryption-old-keys", "previous master keys, used only for decryption");
pub const IDENTITY: Flag<Vec<String>> =
    Flag::new("identity", "files with the age private keys of an encrypted backup");
pub const PLAINTEXT: Flag<bool> =
    Flag::new("plaintext", "do not encrypt the backup, even if the member encrypts its data");
pub const ENCRYPT_TO: Flag<Vec<String>> =
    Flag::new("encrypt-to", "age public keys (age1...) to encrypt to");

/// Loads [`KEY`], and `OLD_KEYS` if the command has that flag.
pub fn master_keys(values: &Values) -> Result<MasterKeys, Failure> {
    // An empty value is what an unset shell variable leaves, and must not mean plaintext.
    if values.given(&KEY) == Some("") {
        return Err(Failure::bad_args(
            "--encryption-key is empty: specify a key, or leave the flag out",
        ));
    }
    let old_keys = if values.declares(&OLD_KEYS) { values.get(&OLD_KEYS) } else { Vec::new() };
    let settings = Encryption {
        key: KeySource::parse_current(values.text(&KEY)).map_err(Failure::bad_args)?,
        old_keys: KeySource::parse_old(&old_keys).map_err(Failure::bad_args)?,
        ..Encryption::default()
    };
    etcd_key_sources::load(&settings)
        .map_err(|error| Failure::new(ExitKind::Error, error.to_string()))
}

/// Loads [`IDENTITY`], and the master keys if the command has their flags.
pub fn identities(values: &Values) -> Result<Identities, Failure> {
    let paths: Vec<PathBuf> = values.get(&IDENTITY).into_iter().map(PathBuf::from).collect();
    let masters = if values.declares(&KEY) { master_keys(values)? } else { MasterKeys::default() };
    Ok(Identities::read(&paths).map_err(Failure::bad_args)?.with_master_keys(masters))
}

pub fn recipients(values: &Values) -> Result<Recipients, Failure> {
    let keys = values.get(&ENCRYPT_TO);
    // As from `--encrypt-to=$KEY` with an unset variable, which must not turn encryption off.
    if keys.is_empty() && values.is_given(&ENCRYPT_TO) {
        return Err(Failure::bad_args(
            "--encrypt-to is empty: specify a public key, or omit the flag",
        ));
    }
    Recipients::parse(&keys).map_err(|why| Failure::bad_args(format!("--encrypt-to: {why}")))
}
