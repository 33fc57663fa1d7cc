//! The master key that a machine needs before it stores the data of an encrypted cluster.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::cert::context;
use crate::error::CommandError;
use crate::machine::Machine;
use etcd_base::files::Account;
use etcd_command::guard::{GuardError, Harm, Plan};
use etcd_config::{Encryption, KeySource, Policy};
use etcd_installation::keygen_command;
use etcd_pki::certs::Layout;

const ENCRYPTED: &str = "the cluster encrypts its data at rest";
/// What the package's unit hides from the member.
const HIDDEN: [&str; 4] = ["/home", "/root", "/tmp", "/var/tmp"];

/// Adds the harm of a machine without a key, unless the cluster is known not to encrypt.
pub(crate) fn require(policy: &Policy, why_unknown: &str, machine: &Machine, plan: &mut Plan) {
    let fact = match policy.is_encrypted() {
        Some(false) => return,
        Some(true) => ENCRYPTED.to_owned(),
        None => format!("the cluster may encrypt its data at rest ({why_unknown})"),
    };
    plan.harm(Harm::Encryption, explain(&fact, &machine.layout));
}

/// The error for a machine that the issuer has refused.
pub(super) fn refusal(layout: &Layout) -> CommandError {
    let mut plan = Plan::default();
    plan.harm(Harm::Encryption, explain(ENCRYPTED, layout) + " The token was not spent.");
    GuardError::Refused(plan.text()).into()
}

fn explain(fact: &str, layout: &Layout) -> String {
    let file = layout.dir().with_file_name("encryption.key");
    // The directory of certificates belongs to the member's user.
    let user = layout.dir().metadata().ok().map(|found| Account::owning(&found));
    format!(
        "{fact}, and this machine has no master key, so it would store the data in plaintext. \
         Run `{}`, keep a copy of that file elsewhere, and repeat the command with \
         --encryption-key {}. To store the data in plaintext, repeat it with \
         --accept-loss=encryption.",
        keygen_command(&file, user.filter(|user| user.uid != Account::current().uid)),
        file.display()
    )
}

/// The value of the setting for `source`. Fails for a file with which the member could not start.
pub(crate) fn usable(source: &KeySource, machine: &Machine) -> Result<String, CommandError> {
    let KeySource::File(path) = source else { return Ok(source.to_string()) };
    let path = context::absolute(&path.to_string_lossy())?;
    let settings = Encryption { key: Some(KeySource::File(path.clone())), ..Encryption::default() };
    etcd_key_sources::load(&settings).map_err(|error| CommandError::Failed(error.to_string()))?;
    if machine.is_managed() && machine.installation.is_packaged() {
        check_for_service(&path, machine)?;
    }
    Ok(path.display().to_string())
}

fn check_for_service(path: &Path, machine: &Machine) -> Result<(), CommandError> {
    let unusable = |remedy: String| {
        let path = path.display();
        Err(CommandError::Failed(format!(
            "etcd.service could not use the master key {path}; {remedy}, and repeat the command"
        )))
    };
    if HIDDEN.iter().any(|dir| path.starts_with(dir)) {
        return unusable("move it to /etc/etcd".to_owned());
    }
    let user = machine.installation.user.as_deref().and_then(Account::named);
    let Some((user, file)) = user.zip(path.metadata().ok()) else { return Ok(()) };
    let is_usable = if file.mode() & 0o004 == 0 {
        [0, file.uid()].contains(&user.uid) || (file.gid() != 0 && file.mode() & 0o040 != 0)
    } else {
        machine.installation.launch.variable("ETCD_ALLOW_LOOSE_MODES") != Some("false")
    };
    if is_usable { Ok(()) } else { unusable(user.chmod_instruction(path)) }
}
