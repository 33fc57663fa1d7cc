//! Whether all members were compared, and whether they hold the same data.

use super::members::replace;
use super::report::Report;
use super::survey::{Probe, Seen, Survey, name_of};
use etcd_admin::checklist::{Finding, Severity};
use etcd_base::telemetry::metrics::Metrics;
use etcd_installation::{Advice, ClientTask, Installation};
use etcd_proto::etcdserverpb::StatusResponse;

/// The Raft index and the revision of a member that has rested there during both samples. One
/// status alone does not read the two at the same moment.
fn position(probe: &Probe) -> Option<(u64, i64)> {
    let of = |status: &StatusResponse, metrics: &Metrics| {
        let revision = status.header?.revision;
        let applied = if probe.is_before_3_4() {
            metrics.value("etcd_server_proposals_applied_total")? as u64
        } else {
            status.raft_applied_index
        };
        // Our members report the sum of index and revision, since an entry holds many writes.
        let index =
            applied.checked_sub(if probe.is_ours() { revision.unsigned_abs() } else { 0 })?;
        (applied == status.raft_index && !metrics.is_empty()).then_some((index, revision))
    };
    let first = of(probe.earlier_status.as_ref()?, &probe.earlier)?;
    of(probe.status.as_ref()?, &probe.metrics).filter(|second| *second == first)
}

/// Whether two members hold the same data. `None` if nothing that they show can be compared.
fn agree(one: &Probe, other: &Probe) -> Option<bool> {
    let positions = position(one).zip(position(other));
    if positions.is_some_and(|(one, other)| one.0 == other.0 && one.1 != other.1) {
        return Some(false);
    }
    let outcomes = one.hashes.taken.iter().flat_map(|hash| {
        let comparable = other.hashes.taken.iter().filter(|it| it.is_comparable(hash));
        comparable.map(|it| it.value == hash.value)
    });
    outcomes.reduce(|all, next| all && next)
}

/// How many voters are known to hold this member's data, itself among them.
fn support(survey: &Survey, probe: &Probe) -> usize {
    let voters = survey.voters().filter_map(|voter| survey.probe_of(voter.id));
    voters.filter(|voter| agree(probe, voter) == Some(true)).count()
}

fn has_majority(survey: &Survey, probe: &Probe) -> bool {
    2 * support(survey, probe) > survey.voters().count()
}

/// Whether this member differs from another, and no majority agrees with it.
pub(super) fn is_in_doubt(survey: &Survey, probe: &Probe) -> bool {
    let differs = survey.seen().iter().any(|other| agree(probe, other.probe) == Some(false));
    differs && !has_majority(survey, probe)
}

pub(super) fn check(survey: &Survey, report: &mut Report) {
    let seen = survey.seen();
    comparisons(survey, &seen, report);
    if survey.members.len() > 1 && !seen.is_empty() {
        coverage(survey, &seen, report);
    }
    let doubted: Vec<_> = seen.iter().filter(|it| is_in_doubt(survey, it.probe)).collect();
    if doubted.is_empty() {
        return;
    }
    let summary = "The members hold different data.";
    let finding = Finding::new(Severity::Critical, "data-differs", summary);
    let finding = finding.evidence(seen.iter().flat_map(describe));
    let doubted = doubted.into_iter();
    let finding = doubted.clone().fold(finding, |finding, it| save(survey, finding, it));
    report.add(if seen.iter().any(|it| has_majority(survey, it.probe)) {
        doubted.fold(finding, |finding, it| replace(survey, finding, &it.name, it.id))
    } else {
        without_majority(survey, finding)
    });
}

fn without_majority(survey: &Survey, finding: Finding) -> Finding {
    if survey.pods.is_some() || survey.has_go_members() {
        return finding.advice(
            "The members' data differs, and no version is held by a majority. Restore the snapshot \
            that has the right data.",
        );
    }
    let on = survey.elsewhere();
    finding
        .advise(
            "The members' data differs, and no version is held by a majority. Recover the \
             cluster on the member with the right data:",
            &Advice::Recover,
            &on,
        )
        .advise(
            "Then rejoin the recovered cluster from each of the other members:",
            &Advice::Rejoin,
            &on,
        )
}

fn describe(Seen { name, probe, .. }: &Seen<'_>) -> Vec<String> {
    let position = position(probe)
        .map(|(index, revision)| format!("{name} is at revision {revision} after entry {index}"));
    let hash = probe.hashes.taken.last();
    let hash =
        hash.map(|it| format!("{name} has the hash {} at revision {}", it.value, it.revision));
    position.into_iter().chain(hash).collect()
}

/// Says whose data was compared. The report is incomplete unless that of all voters was.
fn coverage(survey: &Survey, seen: &[Seen<'_>], report: &mut Report) {
    let best = seen.iter().max_by_key(|it| support(survey, it.probe));
    let is_hashed = |probe: &Probe| {
        let mut others = seen.iter().filter(|it| Some(it.id) != probe.id());
        best.is_some_and(|best| probe.hashes.is_comparable(&best.probe.hashes))
            && others.any(|it| probe.hashes.is_comparable(&it.probe.hashes))
    };
    let mut are_voters_hashed = true;
    for member in &survey.members {
        let why = match survey.probe_of(member.id) {
            Some(probe) if is_hashed(probe) => continue,
            Some(_) if member.is_learner => "a learner reports no hash",
            Some(probe) => probe.hashes.failure.as_deref().unwrap_or(
                "no other voting member reported a hash for the same revision and compaction \
                 revision, so the data cannot be compared",
            ),
            None => "the member does not respond",
        };
        report.unchecked(format!("the hash of {}: {why}", name_of(member)));
        are_voters_hashed &= member.is_learner;
    }
    let others = (survey.members.len() - 1) as f64;
    let vouches =
        |it: &Seen<'_>| it.probe.metrics.value("etcd_rs_peers_with_same_data") == Some(others);
    if are_voters_hashed {
        report.checked("hashes");
    } else if seen.iter().any(vouches) {
        report.checked("data consistency (from the members' own hash comparison)");
    } else {
        report.is_incomplete |= survey.voters().count() > 1;
    }
}

/// Adds the command that saves the data of a member, before that is given up.
pub(super) fn save(
    survey: &Survey,
    finding: Finding,
    Seen { name, probe, id }: &Seen<'_>,
) -> Finding {
    let reason = format!("{name} may have the only copy of some writes");
    if survey.pods.is_some() {
        return finding
            .advice(format!("{reason}. First take a snapshot of the volume data-{name}."));
    }
    let file = format!("member-{id:x}.db");
    let on = survey.local_installation(probe).unwrap_or_else(Installation::unknown);
    // A member of ours that differs soon exits or gets an alarm, and then sends no snapshot.
    if probe.is_ours() {
        let text = format!("{reason}. First, on its machine:");
        return finding.advise(text, &Advice::Stop, &survey.installation_at(probe)).advise(
            "On the same machine, save the member's data directory:",
            &Advice::SaveStore { file },
            &on,
        );
    }
    let advice = survey.connection.advice_at(&probe.endpoint, ClientTask::SaveSnapshot { file });
    finding.advise(format!("{reason}. First save its data:"), &advice, &on)
}

/// What the members' own comparison has found, also of a member that has stopped for it.
fn comparisons(survey: &Survey, seen: &[Seen<'_>], report: &mut Report) {
    let differs = |one: &Seen<'_>| {
        let count = one.probe.metrics.value("etcd_rs_peers_with_different_data")?;
        (count > 0.0).then(|| format!("{} differs from {count} of the others", one.name))
    };
    let evidence: Vec<String> = seen.iter().filter_map(differs).collect();
    if !evidence.is_empty() {
        let summary = "The members have found that their data differs.";
        let finding = Finding::new(Severity::Critical, "members-differ", summary);
        let finding = finding.evidence(evidence).advice(
            "A member that differs from the majority stops, and may hold the \
                only copy of some writes. If no member has stopped for that \
                reason, first start the members that are down.",
        );
        let text = "Repair the stopped member on its machine. The member's old data is kept in \
             the subdirectory `set-aside` of its data directory:";
        report.add(match survey.pods {
            Some(_) => finding.advice(
                "When the stopped member's pod restarts, the member moves its old data to \
                 the subdirectory `set-aside` of its data directory, and rejoins the \
                 cluster.",
            ),
            None => finding.advise(text, &Advice::Rejoin, &survey.elsewhere()),
        });
    }
}
