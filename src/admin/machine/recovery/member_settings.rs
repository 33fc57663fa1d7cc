//! The settings and the master key of the member that is recovered.

use super::request::KeySources;
use crate::error::CommandError;
use crate::machine::Machine;
use etcd_config::{Config, KeySource};
use etcd_installation::{CertTask, Certificates};

/// The settings of the member. Fails if they or their certificates are missing.
pub(super) fn usable_config(machine: &Machine) -> Result<Config, CommandError> {
    if !machine.is_set_up() {
        return Err(CommandError::Failed(format!(
            "neither etcd.service nor {} has the member's settings; pass its --config-file or \
             its flags. On a new machine after the loss of all members, add --root-key",
            machine.file.display()
        )));
    }
    let config = machine.config()?;
    // The service's first start would make new CAs, which no client trusts.
    if let Some(file) = config.peer_tls.cert_file.as_ref().filter(|file| !file.exists()) {
        if machine.installation.certificates() == Certificates::Foreign
            && !file.starts_with(machine.layout.dir())
        {
            return Err(CommandError::Failed(format!(
                "{} does not exist; first put the member's certificates in place",
                file.display()
            )));
        }
        let init = CertTask::InitAtAddress.command(machine.layout.dir());
        let remedy = if machine.layout.has_ca() {
            format!("first run `{init}`")
        } else {
            format!(
                "add --root-key with the saved root.key, and this machine's --name and --address. \
                 If root.key is lost, first run `{init}` to create new CAs; every client then \
                 needs a new certificate"
            )
        };
        return Err(CommandError::Failed(format!("{} does not exist; {remedy}", file.display())));
    }
    Ok(config)
}

/// Applies the master keys of the request. Returns whether one stands in for a credential.
pub(super) fn take_master_key(
    config: &mut Config,
    machine: &Machine,
    keys: &KeySources,
) -> Result<bool, CommandError> {
    let given = keys.file.clone().or_else(|| keys.current.clone());
    let is_credential = |key: &KeySource| matches!(key, KeySource::Credential(_));
    let encryption = &mut config.encryption;
    encryption.old_keys.retain(|key| !is_credential(key));
    encryption.old_keys.extend(keys.old.iter().cloned());
    let stands_in = encryption.key.as_ref().is_some_and(is_credential);
    // Without a unit, --encryption-key is one of the flags with which the member is started.
    if stands_in || (!machine.is_service && keys.current.is_some()) {
        encryption.key = given.or(encryption.key.take());
    } else if given != encryption.key {
        let flags = [("encryption-key", &keys.current), ("master-key-file", &keys.file)];
        for (name, _) in flags.iter().filter(|(_, key)| key.is_some()) {
            eprintln!(
                "warning: --{name} has no effect unless the member gets its encryption key as a \
                 systemd credential"
            );
        }
    }
    if let Some(KeySource::Credential(name)) = &encryption.key {
        return Err(CommandError::Usage(format!(
            "the member's master key is the systemd credential {name}; specify the key file with \
             --encryption-key"
        )));
    }
    Ok(stands_in)
}
