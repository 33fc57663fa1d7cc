//! Whether there is a quorum, how many members may fail, and what to do without one.

use std::collections::BTreeMap;

use super::addresses;
use super::data::is_in_doubt;
use super::probe::{DISK_HUNG, is_connected};
use super::report::Report;
use super::survey::{Probe, Seen, Survey, name_of};
use etcd_admin::checklist::{Finding, Severity};
use etcd_base::types::url::Url;
use etcd_cluster::startup::AFTER_TLS_CHANGE;
use etcd_installation::Advice;
use etcd_proto::etcdserverpb::Member;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    /// It responds, and has a leader.
    Serving,
    /// It takes part in Raft, and its client port is out of our reach.
    Heard,
    Leaderless,
    /// Only its peer port responds, as after a start without a quorum.
    Waiting,
    /// What runs at its URLs belongs to another cluster or history.
    Foreign,
    Silent,
}

impl Presence {
    pub(super) fn has_leader(self) -> bool {
        matches!(self, Self::Serving | Self::Heard)
    }

    fn is_missing(self) -> bool {
        matches!(self, Self::Silent | Self::Foreign)
    }
}

pub(super) struct Tolerance {
    pub(super) has_quorum: bool,
    /// How many voters may fail, whichever they are.
    pub(super) members: usize,
}

pub(super) fn host(member: &Member) -> String {
    let url = member.peer_ur_ls.first().and_then(|url| Url::parse(url).ok());
    match url {
        Some(url) if url.is_local() => "localhost".to_owned(),
        Some(url) => url.host().to_owned(),
        None => name_of(member),
    }
}

/// The connection to a member that hangs stays open for a while, so it counts only between
/// followers, which send each other nothing.
pub(super) fn presence(survey: &Survey, member: &Member) -> Presence {
    if let Some(probe) = survey.probe_of(member.id) {
        return if probe.has_leader { Presence::Serving } else { Presence::Leaderless };
    }
    if let Some(standing) = survey.standing_of(member.id) {
        return if standing.has_quorum { Presence::Heard } else { Presence::Waiting };
    }
    let seen = survey.seen();
    let is_leader_seen = seen.iter().any(|it| it.probe.metrics.is_set("etcd_server_is_leader"));
    let reaches = |Seen { probe, .. }: &Seen<'_>| {
        let leader = probe.status.as_ref().map_or(0, |status| status.leader);
        let is_linked = is_connected(&probe.metrics, member.id);
        let is_heard = (is_linked || !probe.shows_links()) && probe.has_heard(member.id);
        probe.has_leader && (is_heard || (is_linked && !is_leader_seen && probe.has_heard(leader)))
    };
    if seen.iter().any(reaches) {
        Presence::Heard
    } else if survey.foreigner_at(member).is_some() {
        Presence::Foreign
    } else {
        Presence::Silent
    }
}

/// Why a member that has a leader cannot be relied on for a quorum with the `sound` ones.
fn weakness(survey: &Survey, member: &Member, sound: &[&Member]) -> Option<&'static str> {
    let probe = survey.probe_of(member.id)?;
    let is_parted = |other: &&Member| {
        let misses = |from: &Probe, to| from.shows_links() && !from.reaches(to);
        misses(probe, other.id) && survey.probe_of(other.id).is_none_or(|it| misses(it, member.id))
    };
    [
        (probe.metrics.is_set("etcd_rs_disk_space_low"), "has a full disk"),
        (probe.metrics.is_set(DISK_HUNG), "has a hung disk"),
        (probe.metrics.is_set("etcd_rs_store_damaged"), "is damaged"),
        (is_in_doubt(survey, probe), "holds other data"),
        (sound.iter().any(is_parted), "does not reach all others"),
    ]
    .into_iter()
    .find_map(|(applies, why)| applies.then_some(why))
}

/// Writes the report's first line, and the finding about a quorum that is missing.
pub(super) fn check(survey: &Survey, report: &mut Report) -> Tolerance {
    let total = survey.voters().count();
    let needed = total / 2 + 1;
    let led: Vec<_> = survey.voters().filter(|it| presence(survey, it).has_leader()).collect();
    let is_confirmed = survey.standings.iter().any(|(_, standing)| standing.has_quorum);
    let has_quorum = led.len() >= needed || is_confirmed;
    let mut sound = Vec::new();
    let mut remarks = Vec::new();
    for member in led {
        match weakness(survey, member, &sound) {
            Some(why) => remarks.push(format!("; {} {why}", name_of(member))),
            None => sound.push(member),
        }
    }
    let count = sound.len();
    let mut hosts = BTreeMap::<String, usize>::new();
    for member in &sound {
        *hosts.entry(host(member)).or_default() += 1;
    }
    let spare = count.saturating_sub(needed);
    let machines = machines_may_fail(hosts.values().copied().collect(), spare);
    // Only its metrics show whether a member can store.
    let is_unchecked = |it: &&Member| survey.probe_of(it.id).is_none_or(|it| it.metrics.is_empty());
    let unchecked: Vec<_> = sound.into_iter().filter(is_unchecked).map(name_of).collect();
    remarks.extend(unchecked.iter().map(|name| format!("; {name} was not checked")));
    let is_known = spare == 0 || unchecked.is_empty();
    let unit = if survey.pods.is_some() { "pod" } else { "machine" };
    let lead = match machines {
        _ if !has_quorum && is_forming(survey) => "The cluster has not formed yet".to_owned(),
        _ if !has_quorum => format!("No {unit} may fail, because the quorum is lost"),
        0 => format!("No {unit} may fail now"),
        _ if !is_known => format!("It is not known how many {unit}s may fail"),
        1 => format!("1 {unit} may fail now"),
        many => format!("{many} {unit}s may fail now"),
    };
    let shared = hosts.iter().filter(|_| machines < spare).max_by_key(|(_, count)| **count);
    remarks.extend(shared.map(|(host, count)| format!("; {count} share the machine {host}")));
    report.headline = format!(
        "{lead} (voting members that work: {count} of {total}; needed: {needed}{}).",
        remarks.concat()
    );
    report.tolerance = is_known.then_some((machines, spare));
    report.checked("members");
    if let Some(pods) = survey.pods.as_ref().filter(|_| machines > 0) {
        report.unchecked(format!("whether pods share a node: run `{}` to find out", pods.list()));
    }
    if !has_quorum {
        report.add(no_quorum(survey, survey.voters().filter_map(|it| absence(survey, it))));
    }
    Tolerance { has_quorum, members: spare }
}

/// Adds the first step for advice that restarts a member which the quorum needs now.
pub(super) fn before_restart(survey: &Survey, finding: Finding) -> Finding {
    let total = survey.voters().count();
    let working = survey.voters().filter(|it| presence(survey, it).has_leader()).count();
    if working == total || working != total / 2 + 1 {
        return finding;
    }
    finding.advice(
        "First bring back the missing members: if you restart a member now, the \
        cluster has no quorum until that member is back.",
    )
}

fn absence(survey: &Survey, member: &Member) -> Option<String> {
    let state = match presence(survey, member) {
        Presence::Serving | Presence::Heard => return None,
        Presence::Leaderless => "responds, and has no leader".to_owned(),
        Presence::Waiting => "is running, and is waiting for a quorum".to_owned(),
        Presence::Foreign => {
            "is running in another cluster, or with data that was bootstrapped or \
             restored separately"
                .to_owned()
        }
        Presence::Silent => {
            format!("does not respond; its peer URL is {}", member.peer_ur_ls.join(","))
        }
    };
    Some(format!("{} {state}", name_of(member)))
}

/// How many machines may fail in the worst case, given the working voters on each.
fn machines_may_fail(mut voters: Vec<usize>, spare: usize) -> usize {
    voters.sort_unstable();
    let lost = voters.iter().rev().scan(0, |lost, count| {
        *lost += count;
        Some(*lost)
    });
    lost.take_while(|lost| *lost <= spare).count()
}

/// Whether no member has served yet. Each publishes its client URLs when it does.
fn is_forming(survey: &Survey) -> bool {
    survey.seen().is_empty() && survey.standings.iter().all(|(_, it)| !it.listed().exists())
}

/// The names of the voters that give no sign of life in this cluster.
pub(super) fn silent_voters(survey: &Survey) -> Vec<String> {
    survey.voters().filter(|it| presence(survey, it).is_missing()).map(name_of).collect()
}

pub(super) fn no_quorum(survey: &Survey, evidence: impl Iterator<Item = String>) -> Finding {
    let summary = "The cluster has no quorum, and accepts no writes.";
    let finding = Finding::new(Severity::Critical, "no-quorum", summary).evidence(evidence);
    if let Some(pods) = &survey.pods {
        return pods.recover(finding);
    }
    let changed = addresses::with_other_scheme(survey);
    if !changed.is_empty() {
        return finding.evidence(changed).advice(format!("First {AFTER_TLS_CHANGE}."));
    }
    if let Some(evidence) = addresses::if_all_have_moved(survey).filter(|_| !is_forming(survey)) {
        return after_move(survey, finding.evidence(evidence));
    }
    if 2 * silent_voters(survey).len() < survey.voters().count() {
        return finding.advise(
            "Enough members are running, but they cannot elect a leader. \
                Check each member's log for failed or rejected peer connections:",
            &Advice::ReadLog,
            &survey.elsewhere(),
        );
    }
    let finding = finding.advise(
        "On the machine of each member that is down:",
        &Advice::Restart,
        &survey.elsewhere(),
    );
    if is_forming(survey) { finding } else { with_recovery(survey, finding) }
}

/// Adds how to continue when no member that responds is where the others look for it.
fn after_move(survey: &Survey, finding: Finding) -> Finding {
    let are_all_seen = silent_voters(survey).is_empty();
    let finding = if are_all_seen {
        finding
    } else {
        let text = "If a member that is down still has its address, run this on its machine:";
        finding.advise(text, &Advice::Restart, &survey.elsewhere())
    };
    let Some(member) = newest(survey).filter(|_| are_all_seen) else {
        return addresses::with_recovery(
            survey,
            finding,
            addresses::WITH_NEWEST_DATA,
            &survey.here(),
        );
    };
    let machine = format!("the machine of {}", name_of(member));
    addresses::with_recovery(survey, finding, &machine, &survey.elsewhere())
}

/// The member with the longest log among those that run, if that is known.
fn newest(survey: &Survey) -> Option<&Member> {
    let left = survey.members.iter().filter(|it| !presence(survey, it).is_missing());
    let reach = |member: &&Member| {
        let position = survey.standing_of(member.id).and_then(|standing| standing.position);
        position.map(|position| (position.term, position.index))
    };
    let left: Vec<_> = left.collect();
    let is_known = left.len() == 1 || left.iter().all(|member| reach(member).is_some());
    left.into_iter().max_by_key(reach).filter(|_| is_known)
}

/// Adds how to continue when a majority of the machines is lost.
fn with_recovery(survey: &Survey, finding: Finding) -> Finding {
    let newest = newest(survey);
    let survivor = newest.map_or("the member with the newest data".to_owned(), name_of);
    if survey.has_go_members() {
        return finding.advice(format!(
            "Only if the missing members are lost for good, start {survivor} \
                once with --force-new-cluster, and add the other members again."
        ));
    }
    let on = newest.map_or_else(|| survey.elsewhere(), |member| survey.installation_of(member));
    let text = format!(
        "Only if the missing members are lost for good, and not just \
            unreachable, {}recover the cluster on the machine of {survivor}. \
            Writes that had not reached that member are lost:",
        if on.unit().is_some() { "" } else { "stop the member and " }
    );
    finding.advise(text, &Advice::Recover, &on).advise(
        "Then, on each former member that returns:",
        &Advice::Rejoin,
        &survey.elsewhere(),
    )
}

#[cfg(test)]
mod tests {
    use super::machines_may_fail;

    #[test]
    fn the_machines_with_more_voters_are_taken_to_fail_first() {
        assert_eq!(machines_may_fail(vec![1, 1, 1], 1), 1);
        assert_eq!(machines_may_fail(vec![1; 5], 2), 2);
        assert_eq!(machines_may_fail(vec![1, 2, 2], 2), 1);
        assert_eq!(machines_may_fail(vec![1, 2], 1), 0);
        assert_eq!(machines_may_fail(Vec::new(), 0), 0);
    }
}
