//! `etcd cert revoke`: puts certificates on a CRL.

mod harms;

use std::path::Path;

use crate::cert::context::{self, Context};
use crate::cert::revocation::{PROXY_ADVICE, merge_revocations, show, show_left};
use crate::commands::args::Args;
use crate::commands::flags::{CONFIG_FILE, MEMBER_ENDPOINTS};
use crate::commands::handler::{command, perform};
use crate::error::CommandError;
use crate::machine::local_member;
use crate::report::Report;
use etcd_base::types::certificate::Scope;
use etcd_base::types::hex::hex;
use etcd_command::Command;
use etcd_command::guard::{ACCEPT_LOSS, DRY_RUN, YES};
use etcd_installation::{Advice, CertTask};
use etcd_pki::certs::{
    Action, CertificateInfo, Layout, MachineId, Pki, Purpose, RevokedName, Side, Step,
    certificates_in, member_mark,
};
use etcd_pki::issuer::{Role, Target, Tokens};
use harms::Impact;

pub(crate) static COMMAND: Command = Command {
    description: "\
Puts one certificate, or all certificates with a name, on the revocation list of their CA, or of the
CA that replaced it: client.crl or peer.crl. A server that has the list beside its trusted CA file
rereads it when it changes, closes the connections of the certificate, and passes the list on to the
other members of its cluster. Revoking a NAME revokes its tokens, its certificates from every issuer
and, for a member, its admin certificate. If a client and a member share the name, only the client
is revoked; `etcd leave` retires the member.

Revoking a FILE also revokes earlier and later renewals of the certificate. Revoking a SERIAL does
not. If the holder keeps a valid certificate, the command names it and exits with 1, unless
the holder is this machine's `admin`.

You must accept the loss to revoke this machine's `admin` or that name, a certificate that the
quorum needs, or any peer certificate if no member responds.",
    flags: &[CONFIG_FILE.spec, MEMBER_ENDPOINTS.spec, DRY_RUN.spec, YES.spec, ACCEPT_LOSS.spec],
    example: "cert revoke backup
cert revoke 59165c9df9e88ebbfc37f119df1acf27",
    run: Some(|_, parsed, env| perform(run, parsed, env)),
    ..command("cert revoke", "SERIAL|NAME|FILE [flags]", "Revokes certificates")
};

pub(crate) fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let [which] = args.rest.as_slice() else {
        let hint = "specify the certificate: etcd cert revoke SERIAL|NAME|FILE";
        return Err(CommandError::Usage(hint.to_owned()));
    };
    let machine = local_member::machine(&args.location()?, context)?;
    let layout = machine.layout.clone();
    context::refuse_removed(&layout)?;
    let open = || Pki::open(layout.clone(), context.now);
    // Settings that are not valid must not keep a stolen key in use.
    let config = local_member::config(&machine).ok().flatten();
    let mut issuers = None;
    if !args.consent()?.dry_run {
        merge_revocations(&open()?, config.as_ref())?;
        issuers = Some(context::sync_issuers(&layout)?);
    }
    let target = find(&open()?, which)?;
    let mut impact = Impact::of(&open()?, &target)?;
    let shut_out = impact.check_quorum(&machine, config.as_ref(), args)?;
    let preview = args.guard(&impact.plan)?;
    let Some(mut issuers) = issuers else { return Ok(preview.unwrap_or_default()) };
    let done = context::block_on(issuers.revoke(&target))??;
    let mut report = Report::default();
    let spared = spared_member(&open()?, &target)?;
    if done.certificates.is_empty() && done.tokens == 0 {
        let notes: String =
            issuers.warnings().iter().chain(&spared).map(|it| format!("\n{it}")).collect();
        return Err(CommandError::Failed(format!(
            "no certificate with the name or serial number {which:?} is on record; `{}` lists \
             all certificates, and you can also pass a file. The name is revoked anyway, so \
             members reject every client certificate that was signed for it until now{notes}",
            CertTask::List.command(layout.dir())
        )));
    }
    spared.into_iter().for_each(|note| report.warn(note));
    issuers.warnings().into_iter().for_each(|warning| report.warn(warning));
    for member in shut_out {
        let name = member.label();
        let leave = Advice::Leave { member: name.clone() }.instruction(&machine.installation);
        report.warn(format!(
            "{name} is still a member, and its peer certificate is revoked. To keep the member, \
             run {} there with a new token; to retire it, {leave}",
            CertTask::Rejoin { force: false }.elsewhere(layout.dir())
        ));
    }
    let pki = open()?;
    show(&done.certificates, |info| pki.purpose(info).ok().flatten(), &mut report);
    let left = left(&pki, &target.certificates)?;
    show_left(&left, layout.dir(), &mut report);
    show_unlinked(&pki, &target, !issuers.unreached.is_empty(), &mut report)?;
    if done.tokens > 0 {
        report.say(format!("revoked   the tokens for {which:?}"));
    }
    report.say("");
    report.steps(&done.steps);
    if !done.certificates.is_empty() {
        report.next(&[next(&layout, &done.steps), vec![PROXY_ADVICE.to_owned()]].concat());
    }
    Ok(report)
}

/// The valid certificates that the holders of `revoked` still have. This machine is not meant to lose
/// its access when it revokes an `admin` that it has replaced.
fn left(pki: &Pki, revoked: &[CertificateInfo]) -> Result<Vec<CertificateInfo>, CommandError> {
    if revoked.is_empty() {
        return Ok(Vec::new());
    }
    let own = certificates_in(&pki.layout().admin().certificate).into_iter().take(1).collect();
    if !pki.renewals_of(revoked, own)?.is_empty() {
        return Ok(Vec::new());
    }
    let mut valid = Vec::from_iter(pki.valid()?.into_iter().map(|(info, _)| info));
    let renewals = pki.renewals_of(revoked, valid.clone())?;
    let is_same_machine = |one: &CertificateInfo, other: &CertificateInfo| {
        one.belongs_to_machine()
            && other.belongs_to_machine()
            && one.holder() == other.holder()
            && MachineId::of(one).zip(MachineId::of(other)).is_none_or(|(a, b)| a == b)
    };
    valid.retain(|it| renewals.contains(it) || revoked.iter().any(|one| is_same_machine(one, it)));
    Ok(valid)
}

/// Takes `which` for a serial number, a file or a name, in this order.
fn find(pki: &Pki, which: &str) -> Result<Target, CommandError> {
    let serial = which.replace(':', "").to_ascii_lowercase();
    let mut certificates = pki.issued()?;
    certificates.retain(|info| hex(&info.serial) == serial);
    let is_file = certificates.is_empty() && Path::new(which).is_file();
    if is_file {
        certificates.extend(context::certificates(Path::new(which))?.into_iter().take(1));
    }
    for info in &certificates {
        if pki.purpose(info)?.is_none() && !pki.has_signed(info)? {
            let issuer = &info.issuer;
            return Err(CommandError::Failed(format!(
                "{which}: issued by {issuer:?}, which is not a CA of this directory; revoke it \
                 on the machine with that CA"
            )));
        }
    }
    if !certificates.is_empty() {
        return Ok(Target { certificates, has_renewals: is_file, ..Target::default() });
    }
    let issued = pki.issued()?;
    let mut target = Target::clients(which);
    if issued.iter().any(|info| info.serves && info.is_held_by(which)) {
        // Lost records may have had a client of this name.
        let is_client = |info: &CertificateInfo| !info.serves && info.name() == which;
        let tokens = Tokens::beside(&pki.layout().ca_dir()).all()?;
        let has_token = tokens.iter().any(|it| it.role == Role::Client && it.name == which);
        if has_token || issued.iter().any(is_client) || !pki.lost_cas(Side::Client)?.is_empty() {
            target.names = vec![RevokedName::of_clients(which)];
        } else {
            target.scopes.push(Scope::Machines(member_mark(which)));
        }
    }
    Ok(target)
}

/// Says how to revoke the member, if `target` is for the clients that share its name.
fn spared_member(pki: &Pki, target: &Target) -> Result<Option<String>, CommandError> {
    let Some(RevokedName { name, .. }) = target.names.first() else { return Ok(None) };
    let is_spared = pki.valid()?.iter().any(|(info, _)| info.serves && info.is_held_by(name));
    Ok(is_spared.then(|| {
        format!(
            "only the clients named {name:?} were revoked, and the machine of that name keeps its \
             certificates; to retire that machine, run `{}`",
            CertTask::Leave { member: name }.command(pki.layout().dir())
        )
    }))
}

/// Fails the command if the records cannot tell the renewals of a file from its namesakes. Only
/// certificates that began without a holder ID need the records for that.
fn show_unlinked(
    pki: &Pki,
    target: &Target,
    has_missed_issuer: bool,
    report: &mut Report,
) -> Result<(), CommandError> {
    let given = target.certificates.first().filter(|_| target.has_renewals);
    let Some(given) = given.filter(|info| !info.belongs_to_machine()) else { return Ok(()) };
    if !Pki::needs_records(given) {
        return Ok(());
    }
    let is_of_lost_ca = pki.lost_cas(Side::Client)?.iter().any(|(ca, _)| given.names_issuer(ca));
    let revoked = pki.revoked_serials()?;
    let mut may_have_renewals = (is_of_lost_ca || has_missed_issuer)
        && Scope::Clients(given.holder()).cutoff(&revoked) == 0;
    for (info, purpose) in pki.valid()? {
        let is_namesake = purpose == Purpose::Client && info.name() == given.name();
        may_have_renewals |= is_namesake && !pki.origin(&info)?.1;
    }
    if may_have_renewals {
        report.code = 1;
        report.warn(format!(
            "this certificate was first signed without a holder ID, and records of its renewals are \
             missing, so other certificates of the same client may still be valid; to revoke all \
             certificates with this name: {}",
            CertTask::Revoke { serial: given.name() }.command(pki.layout().dir())
        ));
    }
    Ok(())
}

fn next(layout: &Layout, steps: &[Step]) -> Vec<String> {
    let changed = |step: &&Step| step.action != Action::Kept;
    let lists = Side::ALL.map(|side| layout.revocations(side));
    let lists = steps.iter().filter(changed).filter(|step| lists.contains(&step.path));
    let lists: Vec<String> = lists.map(|step| step.path.display().to_string()).collect();
    if lists.is_empty() {
        return vec!["the certificate was already revoked".to_owned()];
    }
    if layout.is_separated() {
        let done = "this machine's member distributes the revocation list while it runs: within \
            seconds all reachable members reject the certificates, and close their connections";
        return vec![done.to_owned()];
    }
    vec![
        format!(
            "members whose trusted CA files are beside {} will reject the certificate within a \
             second, close its connections, and pass the revocation list on to the other members",
            lists.join(" and ")
        ),
        "if no member on this machine uses these CRL files, copy them beside the trusted CA \
         files of a member"
            .to_owned(),
    ]
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use etcd_pki::certs::{Layout, Leaf, Lifetimes};

    #[test]
    fn certificates_of_a_replaced_ca_are_found_by_name_and_serial() {
        let dir = tempfile::tempdir().unwrap();
        let now = Duration::from_secs(1_800_000_000);
        let pki = Pki::create(Layout::of(dir.path()), None, now).unwrap();
        let lives = Lifetimes::default();
        pki.ensure_cas(lives.ca, false).unwrap();
        let files = pki.layout().pair(Purpose::Client, "app");
        let common_name = "app".to_owned();
        let validity = pki.validity(lives.leaf);
        let leaf = Leaf { common_name, hosts: Vec::new(), purpose: Purpose::Client, validity };
        pki.ensure_leaf(&files, &leaf, false).unwrap();
        let old = context::certificates(&files.certificate).unwrap().remove(0);
        pki.start_rotation(lives.ca).unwrap();
        pki.sign_with(true).unwrap();
        pki.renew(&files, &[], None).unwrap();
        pki.end_rotation().unwrap();
        let new = context::certificates(&files.certificate).unwrap().remove(0);
        let names = find(&pki, "app").unwrap().names;
        let mut found = pki.issued().unwrap();
        found.retain(|info| names[0].covers(info));
        found.sort_by_key(|info| pki.purpose(info).unwrap().is_some());
        assert_eq!(found, [old.clone(), new]);
        assert_eq!(find(&pki, &hex(&old.serial)).unwrap().certificates, [old]);
    }

    #[test]
    fn a_released_certificate_whose_renewals_are_unknown_fails_the_command() {
        let dir = tempfile::tempdir().unwrap();
        let now = Duration::from_secs(1_800_000_000);
        let pki = Pki::create(Layout::of(dir.path()), None, now).unwrap();
        pki.ensure_cas(Lifetimes::default().ca, false).unwrap();
        let validity = pki.validity(Lifetimes::default().leaf);
        let common_name = "app".to_owned();
        let leaf = Leaf { common_name, hosts: Vec::new(), purpose: Purpose::Client, validity };
        let released = || pki.ca(Side::Client).unwrap().issue(&leaf).unwrap();
        let certificates = CertificateInfo::from_pem("", &released().certificate).unwrap();
        let target = Target { certificates, has_renewals: true, ..Target::default() };
        let code = || {
            let mut report = Report::default();
            show_unlinked(&pki, &target, false, &mut report).unwrap();
            report.code
        };
        assert_eq!(code(), 0);
        let namesake = released();
        let files = pki.layout().pair(Purpose::Client, "app");
        pki.make_dir(&pki.layout().clients_dir()).unwrap();
        files.write(&namesake.certificate, &namesake.key, None).unwrap();
        assert_eq!(code(), 1);
    }
}
