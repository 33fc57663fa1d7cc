//! `etcd cert revoke`: a certificate is good no more.

use std::path::Path;

use serde_json::{Value, json};

use crate::certs::{Action, Facts, Pki, Purpose, Side, Step};
use crate::cli::cert::args::Words;
use crate::cli::cert::command::Command;
use crate::cli::cert::context::{self, Context, moment};
use crate::cli::cert::report::{Refusal, Report};
use crate::types::hex::hex;

pub(in crate::cli::cert) const COMMAND: Command = Command {
    name: "revoke",
    words: " SERIAL|NAME|FILE",
    about: "Revokes certificates",
    text: "\
Puts one certificate, or all of a name, on the revocation list of their authority, or of its successor:
client.crl (--client-crl-file) or peer.crl (--peer-crl-file). A server that was told of the list
reads it again when it changes, ends what is open under the certificate, and passes the list on to
the other members of its cluster.",
    example: "  etcd cert revoke backup
  etcd cert revoke 59165c9df9e88ebbfc37f119df1acf27",
    flags: &[],
    takes_server_flags: false,
    run,
};

pub(in crate::cli::cert) fn run(words: &Words, context: &Context) -> Result<Report, Refusal> {
    let [which] = words.rest.as_slice() else {
        let hint = "say which: etcd cert revoke SERIAL|NAME|FILE";
        return Err(Refusal::Misuse(hint.to_owned()));
    };
    let pki = Pki::open(context::layout(words)?, context.now)?;
    let found = find(&pki, which)?;
    let mut report = Report::default();
    let mut steps = Vec::new();
    for side in Side::ALL {
        // Of an authority that is gone: members and clients may have been shown it.
        let of_side = |(facts, purpose): &(Facts, Option<Purpose>)| {
            purpose.is_none_or(|purpose| purpose.side() == side).then(|| facts.clone())
        };
        let certificates: Vec<Facts> = found.iter().filter_map(of_side).collect();
        if !certificates.is_empty() {
            steps.extend(pki.revoke(side, &certificates)?);
        }
    }
    for (facts, purpose) in &found {
        report.say(format!(
            "revoked   {}  {} {:?}, until {}",
            hex(&facts.serial),
            purpose.map_or("certificate of an authority that was replaced, for", Purpose::describe),
            facts.name(),
            moment(facts.not_after)
        ));
    }
    let list = |(facts, purpose): &(Facts, Option<Purpose>)| {
        json!({
            "serial": hex(&facts.serial),
            "name": facts.name(),
            "side": purpose.map_or("both", |purpose| purpose.side().as_str()),
        })
    };
    report.set("revoked", found.iter().map(list).collect::<Vec<Value>>().into());
    report.say("");
    report.steps(&steps);
    report.next(&next(&pki, &steps));
    Ok(report)
}

/// Certificates with that serial number, or in that file, or of that name; none of their purposes is known any more
/// once their authority is gone. Those that are over count too: connections that were opened with them live on.
fn find(pki: &Pki, which: &str) -> Result<Vec<(Facts, Option<Purpose>)>, Refusal> {
    let mut known = pki.issued()?;
    for (_, files) in pki.layout().leaves() {
        // A file that cannot be read does not prevent a revocation.
        let facts = context::certificates(&files.certificate).unwrap_or_default();
        known.extend(facts.into_iter().next().filter(|facts| !known.contains(facts)));
    }
    let serial = which.replace(':', "").to_ascii_lowercase();
    let is_serial = known.iter().any(|facts| hex(&facts.serial) == serial);
    let (found, one_is_meant) = if is_serial {
        known.retain(|facts| hex(&facts.serial) == serial);
        (known, true)
    } else if Path::new(which).is_file() {
        (context::certificates(Path::new(which))?.into_iter().take(1).collect(), true)
    } else {
        known.retain(|facts| facts.name() == which);
        (known, false)
    };
    let mut signed_here = Vec::new();
    for facts in found {
        let purpose = pki.purpose(&facts)?;
        if purpose.is_some() || pki.has_signed(&facts)? {
            signed_here.push((facts, purpose));
        } else if one_is_meant {
            let issuer = &facts.issuer;
            return Err(Refusal::Failed(format!(
                "{which}: issued by {issuer:?}, which is no authority here; revoke it there"
            )));
        }
    }
    if signed_here.is_empty() {
        return Err(Refusal::Failed(format!(
            "no certificate with the name or serial number {which:?} was signed here; `etcd cert \
             status` lists those on this machine, and a file may be given as well"
        )));
    }
    Ok(signed_here)
}

fn next(pki: &Pki, steps: &[Step]) -> Vec<String> {
    let changed = |step: &&Step| step.action != Action::Kept;
    let lists = Side::ALL.map(|side| pki.layout().revocations(side));
    let lists = steps.iter().filter(changed).filter(|step| lists.contains(&step.path));
    let lists: Vec<String> = lists.map(|step| step.path.display().to_string()).collect();
    if lists.is_empty() {
        return vec!["nothing to do: it was on the list already".to_owned()];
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
    fn certificates_are_found_by_name_and_number_though_their_authority_is_gone() {
        let (dir, now) = (tempfile::tempdir().unwrap(), Duration::from_secs(1_800_000_000));
        let pki = Pki::create(Layout::of(dir.path()), None, now).unwrap();
        let lives = Lifetimes::default();
        pki.ensure_authorities(lives.authority, false).unwrap();
        let files = pki.layout().pair(Purpose::Client, "app");
        let (common_name, validity) = ("app".to_owned(), pki.validity(lives.leaf));
        let leaf = Leaf { common_name, hosts: Vec::new(), purpose: Purpose::Client, validity };
        pki.ensure_leaf(&files, &leaf, false).unwrap();
        let old = context::certificates(&files.certificate).unwrap().remove(0);
        pki.start_rotation(lives.authority).unwrap();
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
