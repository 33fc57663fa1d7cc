//! What `etcd init` is about to change, for the guard and for `--dry-run`.

use std::path::Path;

use super::{Configured, OWNER, SET, wanted};
use crate::commands::args::Args;
use crate::commands::flags::{FORCE, NOW, SAN};
use crate::error::CommandError;
use crate::machine::read_settings;
use etcd_command::guard::{Harm, Plan};
use etcd_config::{Config, MemberFile};
use etcd_installation::{CertTask, RotationStep};
use etcd_pki::certs::{ADMIN, Layout, Purpose, Side, certificates_in, member_mark};

/// The files that are made or replaced, and what that costs. The settings play no part in it.
pub(super) fn of_certificates(layout: &Layout, args: &Args) -> Plan {
    let mut plan = Plan::default();
    let force = args.on(&FORCE);
    let cas = Side::ALL.into_iter().flat_map(|side| [layout.ca(side), layout.revocations(side)]);
    let leaves = [Purpose::Server, Purpose::Peer, Purpose::Client]
        .map(|purpose| layout.pair(purpose, ADMIN).certificate);
    let files = [layout.root()].into_iter().chain(cas).chain(leaves).chain([layout.issuer()]);
    plan.changes.extend(files.filter(|path| force || !path.exists()).map(|path| write(&path)));
    if let Some(file) = args.get(&SET) {
        plan.change(format!("create the missing certificates that {file} describes"));
    }
    if let Some(owner) = args.get(&OWNER) {
        plan.change(format!("give {} to {owner}", layout.dir().display()));
    }
    let member = MemberFile::read(&layout.member_file());
    if !force || !layout.root().exists() || matches!(member, Ok(None)) {
        return plan;
    }
    let access = format!(
        "a member has already used the existing CAs; if the CAs are overwritten, that member \
         would reject all its clients. To replace the CAs without downtime, run `{}` on a \
         machine with the CA keys",
        CertTask::RotateCas(RotationStep::Start).command(layout.dir())
    );
    plan.harm(Harm::Access, access);
    if !matches!(member, Ok(Some(file)) if file.others().next().is_none()) {
        plan.harm(
            Harm::Quorum,
            "the other members would reject this member's new certificate, \
            so the cluster would lose a voter",
        );
    }
    plan
}

/// Adds what a run that writes the member's configuration changes besides.
pub(super) fn add_settings(
    plan: &mut Plan,
    Configured { machine, settings }: &Configured,
    config: &Config,
    args: &Args,
) -> Result<(), CommandError> {
    let force = args.on(&FORCE);
    let revoked = machine.layout.trust_state().revoked;
    for (purpose, mut hosts) in wanted(config, &args.sans(&SAN)?) {
        let path = machine.layout.pair(purpose, ADMIN).certificate;
        let Some(present) = certificates_in(&path).into_iter().next() else { continue };
        hosts.retain(|host| !present.is_for(host));
        let name = &config.member.name;
        let is_covered = present.name() == name.as_str() || present.is_for(&member_mark(name));
        if name != "default" && !is_covered && !present.is_among(&revoked) {
            hosts.push(format!("the member's name {name}"));
        }
        let cas = certificates_in(&machine.layout.ca(purpose.side()));
        let is_ours = cas.iter().any(|ca| present.is_signed_by(ca));
        if !force && is_ours && !hosts.is_empty() {
            plan.change(format!("renew {} to add {}", path.display(), hosts.join(", ")));
        }
    }
    for edit in machine.edits(settings, "init", force)? {
        if read_settings(&edit.path)? != Some(edit.contents()) {
            plan.change(write(&edit.path));
        }
    }
    if args.on(&NOW) {
        plan.change("enable and start etcd.service, or restart it if its settings have changed");
    }
    Ok(())
}

fn write(path: &Path) -> String {
    format!("{} {}", if path.exists() { "replace" } else { "make" }, path.display())
}
