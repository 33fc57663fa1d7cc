//! The member through which `etcd leave` and `etcd cert revoke` find the cluster of their CA.

use super::Machine;
use crate::cert::context::Context;
use crate::commands::args::Args;
use crate::commands::flags::PKI_DIR;
use crate::error::CommandError;
use etcd_base::args::Flag;
use etcd_config::Config;
use etcd_installation::{Certificates, Installation};

pub(crate) const CONFIG_FILE: Flag<String> = Flag::new(
    "config-file",
    "The member's configuration file. Default: that of etcd.service, or etcd.conf.yml beside --pki-dir.",
)
.placeholder("FILE");

pub(crate) const ENDPOINTS: Flag<Vec<String>> = Flag::new(
    "endpoints",
    "Client URLs of the cluster. Default: the URLs known to the local member.",
)
.placeholder("URL,…");

/// Without `--pki-dir`, a `--config-file` also says where the certificates are.
pub(crate) fn machine(args: &Args, context: &Context) -> Result<Machine, CommandError> {
    let layout = args.layout()?;
    let Some(file) = args.get(&CONFIG_FILE) else { return Machine::find(layout, None, context) };
    let mut machine = Machine::to_repair(layout.clone(), Some(file), &[], context)?;
    machine.config()?;
    if args.get(&PKI_DIR).is_some() {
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
