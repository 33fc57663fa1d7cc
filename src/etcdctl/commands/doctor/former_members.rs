//! Findings about machines that were removed from the cluster and still have access.

use std::collections::BTreeSet;

use tokio::time::Instant;

use super::blocking;
use super::judgement::Facts;
use super::report::Report;
use crate::global_flags::CACERT;
use etcd_admin::checklist::{Finding, Severity};
use etcd_base::args::Values;
use etcd_base::types::clock::unix_time;
use etcd_base::types::hex::hex;
use etcd_base::types::url::Url;
use etcd_installation::{Advice, RotationStep};
use etcd_pki::certs::{CertificateInfo, Layout, Pki};
use etcd_pki::issuer::Holdings;
use etcd_proto::etcdserverpb::Member;

const SUBJECT: &str = "certificates of former members";

/// The directory of `etcd cert` from which the trusted CA is taken, if any.
pub(super) fn layout(values: &Values) -> Option<Layout> {
    let root = values.non_empty(&CACERT)?;
    let layout = Layout::around(&std::path::absolute(root).ok()?);
    layout.issuer().is_file().then_some(layout)
}

/// The issuer's records, or why they cannot be read.
pub(super) async fn read(layout: Layout, deadline: Instant) -> Result<Holdings, String> {
    if !layout.has_ca() {
        return Err("run `etcdctl doctor` as root on a machine that has the CA keys".to_owned());
    }
    let read = blocking(deadline, move || Holdings::read(&Pki::open(layout, unix_time())?));
    read.await
        .ok_or("the records of issued certificates could not be read in time")?
        .map_err(|error| error.to_string())
}

pub(super) fn check(holdings: Result<Holdings, String>, facts: &Facts, report: &mut Report) {
    let members = &facts.survey.members;
    let on = facts.survey.for_certificates();
    let holdings = match holdings {
        Ok(_) if members.is_empty() => return,
        Ok(holdings) => holdings,
        Err(why) => return report.unchecked(format!("{SUBJECT}: {why}")),
    };
    report.checked(format!("{SUBJECT} (that have polled this issuer)"));
    for name in &holdings.exposed_to {
        let summary = format!(
            "{name} has left the cluster but still has the CA keys, so it can sign any \
                 certificate."
        );
        report.add(Finding::new(Severity::Warning, "ca-exposed", summary).advise(
            "Replace the CAs. This command shows the remaining steps:",
            &Advice::RotateCas { step: RotationStep::Status },
            &on,
        ));
    }
    let now = unix_time().as_secs().cast_signed();
    let configs = facts.service.iter().filter_map(|(service, _)| service.config.as_ref());
    let configured = configs.flat_map(|config| &config.cluster.initial_members);
    let absent: Vec<_> =
        configured.filter(|(name, _)| members.iter().all(|it| it.name != *name)).collect();
    check_predecessors(&holdings, facts, now, report);
    check_unrecorded(&holdings, &absent, facts, report);
    for (name, holder) in holdings.former(members) {
        let held = holdings.unrevoked(&holder);
        let mut evidence = describe_valid(&held, now);
        if evidence.is_empty() {
            continue;
        }
        evidence
            .extend(holdings.evidence_of_ca_keys(&holder).map(|why| format!("the CA keys: {why}")));
        let member = member_name(&absent, &held).unwrap_or(name);
        if let Some(Member { id, .. }) = unstarted_at(members, &held) {
            report.unchecked(format!(
                "whether {member} has rejoined the cluster: member {id:x} was added at that \
                 machine's address, but has not started yet"
            ));
            continue;
        }
        let summary = format!("{member} is no longer a member, but still has valid certificates.");
        let text = "To make that machine a member again, run this there. Except after a recovery, \
             the command first tells you how to add the member:";
        let on_record = if has_name(&held, member) { member } else { name };
        let leave = Advice::Leave { member: on_record.to_owned() };
        report.add(
            Finding::new(Severity::Warning, "former-member", summary)
                .evidence(addresses(&held))
                .evidence(evidence)
                .advise(text, &Advice::Rejoin, &facts.survey.elsewhere())
                .advise(
                    "Only if that machine is gone for good, revoke its \
                    certificates from this machine:",
                    &leave,
                    &on,
                ),
        );
    }
}

fn describe_valid(held: &[&CertificateInfo], now: i64) -> Vec<String> {
    let valid = held.iter().filter(|info| info.not_after >= now);
    valid.map(|info| format!("certificate {} of {:?}", hex(&info.serial), info.name())).collect()
}

fn check_predecessors(holdings: &Holdings, facts: &Facts, now: i64, report: &mut Report) {
    let members = &facts.survey.members;
    for member in members {
        let Some(target) = holdings.predecessors(member, members) else { continue };
        let name = &member.name;
        let held = Vec::from_iter(&target.certificates);
        let mut evidence = describe_valid(&held, now);
        if holdings.may_have_unrecorded(name) {
            evidence.push(
                "the machine may hold certificates from the cluster's previous CAs, whose record \
                 of issued certificates was lost"
                    .to_owned(),
            );
        }
        let mut finding = if evidence.is_empty() {
            let left = holdings.left_with(&holdings.earlier_peers(name, member.id));
            if left.is_empty() {
                continue;
            }
            let summary = format!(
                "The machine that previously ran {name} also held the private keys of client \
                 certificates that were not issued to that member. These certificates stay \
                 valid, because they may be in use elsewhere."
            );
            Finding::new(Severity::Note, "former-member", summary)
                .evidence(describe_valid(&left, now))
        } else {
            let summary =
                format!("The machine that previously ran {name} still has valid certificates.");
            Finding::new(Severity::Warning, "former-member", summary)
                .evidence(addresses(&held))
                .evidence(evidence)
        };
        // The command would remove a successor that is down.
        if facts.survey.probe_of(member.id).is_some() {
            finding = finding.advise(
                "While the replacement machine is up, run this command here. \
                    It revokes only the old machine's certificates, and says how \
                    to revoke any other certificates:",
                &Advice::Leave { member: name.clone() },
                &facts.survey.for_certificates(),
            );
        }
        report.add(finding);
    }
}

/// After a loss of the records, only this machine's settings remember the `absent` members.
fn check_unrecorded(
    holdings: &Holdings,
    absent: &[&(String, Vec<Url>)],
    facts: &Facts,
    report: &mut Report,
) {
    let members = &facts.survey.members;
    let is_listed = |url: &Url| members.iter().any(|it| it.peer_ur_ls.contains(&url.to_string()));
    for (name, urls) in absent.iter().copied() {
        if holdings.may_have_unrecorded(name)
            && holdings.holder(name, None).is_none()
            && !urls.iter().any(is_listed)
        {
            let summary = format!(
                "{name} is no longer a member, but its certificates from the \
                    former CAs may still be valid."
            );
            report.add(Finding::new(Severity::Warning, "former-member", summary).advise(
                "If that machine is gone for good, revoke its certificates from this machine:",
                &Advice::Leave { member: name.clone() },
                &facts.survey.for_certificates(),
            ));
        }
    }
}

/// The certificates of a cluster's first machine have its host name. Its member's name is that of
/// the `absent` member whose mark they have, or else of the only one at their address.
fn member_name<'a>(
    absent: &[&'a (String, Vec<Url>)],
    held: &[&CertificateInfo],
) -> Option<&'a str> {
    let marked = absent.iter().copied().find(|(name, _)| has_name(held, name));
    let mut at_address = absent
        .iter()
        .copied()
        .filter(|(_, urls)| urls.iter().any(|url| !url.is_local() && has_host(held, url)));
    let only = at_address.next().filter(|_| at_address.next().is_none());
    marked.or(only).map(|(name, _)| name.as_str())
}

fn has_name(held: &[&CertificateInfo], name: &str) -> bool {
    held.iter().any(|info| info.serves && info.is_held_by(name))
}

fn has_host(held: &[&CertificateInfo], url: &Url) -> bool {
    held.iter().flat_map(|info| &info.hosts).any(|host| host == url.host())
}

/// A member has no name until it starts, so after `etcd rejoin` only its address identifies it.
fn unstarted_at<'a>(members: &'a [Member], held: &[&CertificateInfo]) -> Option<&'a Member> {
    let is_there = |member: &Member| held.iter().any(|info| info.is_for_any(&member.peer_ur_ls));
    members.iter().find(|member| member.name.is_empty() && is_there(member))
}

/// The hosts by which an operator recognises the machine.
fn addresses(held: &[&CertificateInfo]) -> Option<String> {
    let mut hosts = BTreeSet::new();
    for peer in held.iter().filter(|info| info.serves && info.connects) {
        hosts.extend(peer.real_hosts());
    }
    let hosts: Vec<&str> = hosts
        .into_iter()
        .filter(|host| !["localhost", "127.0.0.1", "::1"].contains(host))
        .collect();
    (!hosts.is_empty())
        .then(|| format!("the machine's addresses and host names: {}", hosts.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_pki::certs::member_mark;

    /// The peer certificate that `etcd init --name m1` makes on the host `vm`.
    fn peer(address: &str) -> CertificateInfo {
        let mark = member_mark("m1");
        CertificateInfo {
            common_name: "vm".to_owned(),
            hosts: vec!["localhost".to_owned(), "vm".to_owned(), address.to_owned(), mark.clone()],
            dns_names: vec![mark],
            serves: true,
            connects: true,
            ..CertificateInfo::default()
        }
    }

    #[test]
    fn a_first_machine_is_called_by_its_member_name_and_addresses() {
        let [m1, m2] = [("m1", "10.0.0.5"), ("m2", "10.0.0.6")]
            .map(|(name, host)| (name.to_owned(), vec![Url::https(host, 2380)]));
        let moved = peer("127.0.0.9");
        assert_eq!(member_name(&[&m2, &m1], &[&moved]), Some("m1"));
        assert_eq!(member_name(&[&m2], &[&moved]), None);
        assert_eq!(member_name(&[&m2], &[&peer("10.0.0.6")]), Some("m2"));
        assert_eq!(
            addresses(&[&moved]).unwrap(),
            "the machine's addresses and host names: 127.0.0.9, vm"
        );
    }

    #[test]
    fn only_an_unstarted_member_at_its_address_can_be_the_machine() {
        let held = peer("10.0.0.5");
        for (name, host, expected) in
            [("", "10.0.0.5", true), ("", "10.0.0.6", false), ("m2", "10.0.0.5", false)]
        {
            let peer_ur_ls = vec![format!("https://{host}:2380")];
            let members = [Member { name: name.to_owned(), peer_ur_ls, ..Member::default() }];
            assert_eq!(unstarted_at(&members, &[&held]).is_some(), expected, "{name} at {host}");
        }
    }
}
