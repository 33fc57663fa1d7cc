//! The member through which `etcd leave` and `etcd cert revoke` find the cluster of their CA.

use super::Machine;
use crate::cert::context::Context;
use crate::error::CommandError;
use etcd_config::Config;
use etcd_installation::{Certificates, Installation};
use etcd_pki::certs::Layout;

/// Where the member's certificates and settings are.
pub(crate) struct Location {
    pub(crate) layout: Layout,
    /// Whether the operator has chosen `layout`. Otherwise `config_file` says where the certificates
    /// are.
    pub(crate) is_dir_named: bool,
    pub(crate) config_file: Option<String>,
}

pub(crate) fn machine(location: &Location, context: &Context) -> Result<Machine, CommandError> {
    let layout = location.layout.clone();
    let Some(file) = &location.config_file else { return Machine::find(layout, None, context) };
    let mut machine = Machine::to_repair(layout.clone(), Some(file), &[], context)?;
    machine.config()?;
    if location.is_dir_named {
        machine.layout = layout;
    } else if !matches!(machine.installation.certificates(), Certificates::Ours(_)) {
        return Err(not_our_certificates(file));
    }
    Ok(machine)
}

pub(super) fn not_our_certificates(path: &str) -> CommandError {
    CommandError::Failed(format!(
        "{path} has no certificates created by `etcd cert`; specify their directory with \
         --pki-dir. If you use your own CA, revoke certificates with that CA, and remove a \
         member with `etcdctl member remove ID`"
    ))
}

/// The settings of the machine's member, or else of a running server that uses its certificates.
pub(crate) fn config(machine: &Machine) -> Result<Option<Config>, CommandError> {
    if machine.is_set_up() {
        return machine.config().map(Some);
    }
    let uses_them = |server: &Installation| {
        let file = server.launch.load_unchecked().peer_tls.cert_file;
        file.is_some_and(|file| server.absolute(&file).starts_with(machine.layout.dir()))
    };
    let mut servers = Installation::running().into_iter().filter(uses_them);
    Ok(servers.find_map(|server| Some(server.load().ok()?.config)))
}
