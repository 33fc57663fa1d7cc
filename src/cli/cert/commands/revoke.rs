//! `etcd cert revoke`: puts certificates on a CRL.

use std::path::Path;

use serde_json::{Value, json};

use crate::certs::{Action, CertificateInfo, Layout, Pki, Purpose, Side, Step};
use crate::cli::cert::command::{Args, command, perform};
use crate::cli::cert::commands::setup;
use crate::cli::cert::context::{self, Context, timestamp};
use crate::cli::cert::machine::Machine;
use crate::cli::cert::report::{CommandError, Report};
use crate::cli::command::Command;
use crate::issuer::{OtherIssuers, Revoked, ensure_own, sync_with_all};
use crate::types::hex::hex;

/// How often the other issuers are asked again while they keep reporting new certificates.
const MAX_ROUNDS: usize = 10;

/// Certificates with their purposes; `None` if their CA has been replaced.
type Found = Vec<(CertificateInfo, Option<Purpose>)>;

pub(in crate::cli) static COMMAND: Command = Command {
    description: "\
Puts one certificate, or all of a name, on the revocation list of their CA, or of its successor:
client.crl (--client-crl-file) or peer.crl (--peer-crl-file). A server that uses the list rereads it
when it changes, closes the connections of the certificate, and passes the list on to the other
members of its cluster. The name of a member also covers the administrator's certificate that it got.
Certificates that other issuers have signed are included, and those issuers are notified at once.",
    example: "cert revoke backup
cert revoke 59165c9df9e88ebbfc37f119df1acf27",
    run: Some(|_, parsed, env| perform(run, parsed, env)),
    ..command("cert revoke", "SERIAL|NAME|FILE [flags]", "Revokes certificates")
};

pub(in crate::cli::cert) fn run(args: &Args, context: &Context) -> Result<Report, CommandError> {
    let [which] = args.rest.as_slice() else {
        let hint = "say which: etcd cert revoke SERIAL|NAME|FILE";
        return Err(CommandError::Usage(hint.to_owned()));
    };
    let layout = context::layout(args)?;
    let mut report = Report::default();
    let steps = revoke(&layout, which, &|pki| find(pki, which), context, &mut report)?;
    report.next(&next(&layout, &steps));
    Ok(report)
}

/// Revokes what `select` finds at any issuer, and reports it. `which` names it in errors.
pub(super) fn revoke(
    layout: &Layout,
    which: &str,
    select: &dyn Fn(&Pki) -> Result<Found, CommandError>,
    context: &Context,
    report: &mut Report,
) -> Result<Vec<Step>, CommandError> {
    let (found, steps) = revoke_everywhere(layout, which, select, context, report)?;
    for (info, purpose) in &found {
        report.say(format!(
            "revoked   {}  {} {:?}, until {}",
            hex(&info.serial),
            purpose.map_or("certificate of a CA that was replaced, for", Purpose::describe),
            info.name(),
            timestamp(info.not_after)
        ));
    }
    let list = |(info, purpose): &(CertificateInfo, Option<Purpose>)| {
        json!({
            "serial": hex(&info.serial),
            "name": info.name(),
            "side": purpose.map_or("both", |purpose| purpose.side().as_str()),
        })
    };
    report.set("revoked", found.iter().map(list).collect::<Vec<Value>>().into());
    report.say("");
    report.steps(&steps);
    Ok(steps)
}

/// Revokes here, and exchanges state with the other issuers until that brings no further match: the
/// holder of a certificate may renew it at one issuer while it is revoked at another.
fn revoke_everywhere(
    layout: &Layout,
    which: &str,
    select: &dyn Fn(&Pki) -> Result<Found, CommandError>,
    context: &Context,
    report: &mut Report,
) -> Result<(Found, Vec<Step>), CommandError> {
    let open = || Pki::open(layout.clone(), context.now);
    let config = Machine::find(layout.clone(), None, context).and_then(|machine| machine.config());
    setup::merge_revocations(&open()?, config.ok().as_ref())?;
    if !OtherIssuers::read(layout)?.is_empty() {
        ensure_own(&open()?)?;
    }
    let mut found = Found::new();
    let mut steps = Vec::new();
    let mut revoked = Revoked::default();
    for _ in 0..MAX_ROUNDS {
        let unreached = context::block_on(sync_with_all(layout, &revoked))??;
        let pki = open()?;
        let mut new = select(&pki)?;
        new.retain(|one| !found.contains(one));
        if new.is_empty() {
            for (url, error) in unreached {
                report.warn(format!(
                    "the issuer at {url} was not reached ({error}); it learns of this when it is back, but \
                     what it has signed lately may not be covered: repeat the command then"
                ));
            }
            return Ok((found, steps));
        }
        for (side, serials) in
            [(Side::Client, &mut revoked.clients), (Side::Peer, &mut revoked.peers)]
        {
            // A certificate of a replaced CA has no known purpose: list it on both CRLs.
            let of_side = new
                .iter()
                .filter(|(_, purpose)| purpose.is_none_or(|purpose| purpose.side() == side));
            let certificates: Vec<CertificateInfo> =
                of_side.map(|(info, _)| info.clone()).collect();
            if !certificates.is_empty() {
                steps.extend(pki.revoke(side, &certificates)?);
            }
            serials.extend(certificates.into_iter().map(|info| info.serial));
        }
        found.extend(new);
    }
    Err(CommandError::Failed(format!(
        "{} certificates were revoked, but other issuers keep signing more for {which:?}; stop them \
         (systemctl stop etcd-issuer), start one, and repeat the command",
        found.len()
    )))
}

/// Finds certificates by serial number, file or name. Expired certificates are included, because
/// connections opened with them may still be alive.
fn find(pki: &Pki, which: &str) -> Result<Found, CommandError> {
    let mut known = pki.issued()?;
    for (_, files) in pki.layout().leaves() {
        // Skip an unreadable certificate file, so that it does not prevent a revocation.
        let info = context::certificates(&files.certificate).unwrap_or_default();
        known.extend(info.into_iter().next().filter(|info| !known.contains(info)));
    }
    let serial = which.replace(':', "").to_ascii_lowercase();
    let is_serial = known.iter().any(|info| hex(&info.serial) == serial);
    let (found, one_is_meant) = if is_serial {
        known.retain(|info| hex(&info.serial) == serial);
        (known, true)
    } else if Path::new(which).is_file() {
        (context::certificates(Path::new(which))?.into_iter().take(1).collect(), true)
    } else {
        known.retain(|info| info.is_held_by(which));
        (known, false)
    };
    let mut signed_here = Vec::new();
    for info in found {
        let purpose = pki.purpose(&info)?;
        if purpose.is_some() || pki.has_signed(&info)? {
            signed_here.push((info, purpose));
        } else if one_is_meant {
            let issuer = &info.issuer;
            return Err(CommandError::Failed(format!(
                "{which}: issued by {issuer:?}, which is no CA here; revoke it there"
            )));
        }
    }
    if signed_here.is_empty() {
        return Err(CommandError::Failed(format!(
            "no certificate with the name or serial number {which:?} was signed here; `etcd cert \
             status` lists those on this machine, and a file may be given as well"
        )));
    }
    Ok(signed_here)
}

fn next(layout: &Layout, steps: &[Step]) -> Vec<String> {
    let changed = |step: &&Step| step.action != Action::Kept;
    let lists = Side::ALL.map(|side| layout.revocations(side));
    let lists = steps.iter().filter(changed).filter(|step| lists.contains(&step.path));
    let lists: Vec<String> = lists.map(|step| step.path.display().to_string()).collect();
    if lists.is_empty() {
        return vec!["nothing to do: it was on the list already".to_owned()];
    }
    if layout.is_separated() {
        let done = "nothing, if this machine's member runs: within seconds all members refuse it, and close its connections";
        return vec![done.to_owned()];
    }
    vec![
        format!(
            "members that were started with --client-crl-file and --peer-crl-file on {} refuse it within \
             a second, close its connections, and pass the list on to the other members",
            lists.join(" and ")
        ),
        "if no member reads them here, bring them to one".to_owned(),
    ]
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::certs::{Layout, Leaf, Lifetimes};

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
        let mut found = find(&pki, "app").unwrap();
        found.sort_by_key(|(_, purpose)| purpose.is_some());
        assert_eq!(found, [(old.clone(), None), (new, Some(Purpose::Client))]);
        assert_eq!(find(&pki, &hex(&old.serial)).unwrap(), [(old, None)]);
    }
}
