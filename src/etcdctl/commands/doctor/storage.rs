//! Findings about disks, the space quota, history and alarms. The thresholds are those of
//! `packaging/alerts.yml`.

use std::collections::BTreeSet;

use super::data::save;
use super::judgement::checked_on;
use super::members::replace;
use super::probe::DISK_HUNG;
use super::quorum::before_restart;
use super::report::Report;
use super::survey::{Seen, Survey, name_of};
use etcd_admin::checklist::{Finding, Severity};
use etcd_base::types::byte_size::byte_size;
use etcd_installation::{Advice, ClientTask, Installation};
use etcd_snapshot::schema::TAKEOVER;

const QUOTA_WARNING: f64 = 0.85;
const QUOTA_CRITICAL: f64 = 0.95;
/// The share of the quota from which history that nobody compacts is a warning.
const HISTORY_WARNING: f64 = 0.5;
/// What a histogram times, its buckets, and the bucket that should hold 99 of 100 observations.
const LATENCIES: [(&str, &str, &str); 2] = [
    ("syncs of the log", "etcd_disk_wal_fsync_duration_seconds_bucket", "0.512"),
    ("commits", "etcd_disk_backend_commit_duration_seconds_bucket", "0.256"),
];
/// Fewer slow operations than this are taken for chance.
const MIN_SLOW_OPERATIONS: f64 = 5.0;
/// A disk stands out if its mean sync takes so many times that of each other, and so many seconds.
const OUTLIER_FACTOR: f64 = 5.0;
const OUTLIER_SECONDS: f64 = 0.005;
/// The mean of fewer syncs says little.
const MIN_SYNCS: f64 = 20.0;
const SAVE_SET_ASIDE: &str = "The member's old data may hold writes that the cluster has lost. Save what \
     you need with `etcdutl snapshot save`. Then delete the old data from the \
     subdirectory `set-aside` of the data directory.";
const COMPACTED: &str = "etcd_debugging_mvcc_compact_revision";

pub(super) fn check(survey: &Survey, report: &mut Report) {
    let seen = survey.seen();
    checked_on(survey, "disks", |probe| !probe.metrics.is_empty(), report);
    for one in seen.iter().filter(|one| !one.probe.metrics.is_empty()) {
        report.add_all(full_disk(survey, one).into_iter().chain(slow_disk(survey, one)));
        report.add_all(damaged(survey, one).into_iter().chain(repaired(one)));
        report.add_all(differed(one).into_iter().chain(other_history(one)));
        if !one.probe.is_ours() {
            report.unchecked("free disk space: the Go etcd does not report it");
        }
    }
    let usages = seen.iter().filter_map(Usage::of);
    if let Some(usage) = usages.max_by(|one, other| one.share().total_cmp(&other.share())) {
        report.checked("quota");
        report.add_all(quota(survey, &usage));
        if usage.seen.probe.metrics.value(COMPACTED).is_some() {
            report.checked("history");
            report.add_all(history(survey, &usage));
        } else {
            report.unchecked(
                "the growth of the MVCC history: the members do not report their last \
                 compaction",
            );
        }
        report.add_all(near_quota(survey, &usage));
    }
    alarms(survey, &seen, report);
}

/// Adds how to give all members a setting. Without a unit, each has a command of its own.
fn set(survey: &Survey, finding: Finding, text: &str, name: &'static str, value: &str) -> Finding {
    if let Some(pods) = &survey.pods {
        let variable = name.to_uppercase().replace('-', "_");
        return finding.remedy(text, pods.set(&format!("ETCD_{variable}={value}")));
    }
    let finding = before_restart(survey, finding);
    let advice = Advice::Set { name, value: value.to_owned() };
    if survey.has_go_members() {
        return finding.advise(text, &advice, &Installation::unknown());
    }
    let here = survey.here();
    let finding = finding.advise(text, &advice, &here);
    if here.unit().is_some() || advice.command(&here).is_none() {
        return finding;
    }
    let finding = finding.advise("Then:", &Advice::Restart, &here);
    survey.seen().iter().filter(|it| !it.probe.is_here).fold(finding, |finding, it| {
        finding.advise(
            format!("Likewise for {}:", it.name),
            &advice,
            &survey.installation_at(it.probe),
        )
    })
}

fn full_disk(survey: &Survey, Seen { name, probe, .. }: &Seen<'_>) -> Option<Finding> {
    let free = byte_size(probe.metrics.value("etcd_rs_disk_free_bytes")? as u64);
    probe.metrics.is_set("etcd_rs_disk_space_low").then(|| {
        let summary = format!(
            "The disk of {name} is nearly full, so the member refuses writes, or soon will."
        );
        let finding = Finding::new(Severity::Critical, "disk-full", summary)
            .evidence([format!("{free} are free")]);
        match &survey.pods {
            Some(pods) => finding.remedy(
                "Enlarge the member's PVC. Writes then resume automatically:",
                pods.enlarge(name),
            ),
            None => finding.advice(
                "Free up space on the disk that holds the data directory. Writes \
                    then resume automatically.",
            ),
        }
    })
}

fn damaged(survey: &Survey, Seen { name, probe, id, .. }: &Seen<'_>) -> Option<Finding> {
    probe.metrics.is_set("etcd_rs_store_damaged").then(|| {
        let summary = format!("A file in the store of {name} is damaged, so some reads may fail.");
        let finding = Finding::new(Severity::Critical, "damaged", summary)
            .evidence(["the member's log shows which file is damaged".to_owned()]);
        match (survey.members.len(), &survey.pods) {
            (1, None) => finding.advise(
                "Check the disk, and restore the newest BACKUP:",
                &Advice::RecoverBackup,
                &survey.installation_at(probe),
            ),
            (1, Some(_)) => finding.advice("Check the disk, and restore a backup."),
            (_, Some(_)) => replace(survey, finding, name, *id),
            (_, None) => finding.advise(
                "Repair one member at a time, while the other members are \
                    running. On the damaged member's machine:",
                &Advice::Rejoin,
                &survey.installation_at(probe),
            ),
        }
    })
}

fn repaired(Seen { name, probe, .. }: &Seen<'_>) -> Option<Finding> {
    let kept = probe.metrics.value("etcd_rs_damaged_stores_set_aside")?;
    (kept > 0.0).then(|| {
        let summary = format!(
            "{name} has replaced a damaged store automatically. The member's \
            disk may be failing."
        );
        Finding::new(Severity::Warning, "repaired", summary)
            .evidence([format!(
                "damaged copies of the member's data, kept in the subdirectory `set-aside` \
                 of its data directory: {kept}"
            )])
            .advice(
                "Check the disk. Then delete the damaged data from the subdirectory \
                 `set-aside` of the data directory.",
            )
    })
}

fn differed(Seen { name, probe, .. }: &Seen<'_>) -> Option<Finding> {
    let kept = probe.metrics.value("etcd_rs_differing_stores_set_aside")?;
    (kept > 0.0).then(|| {
        let summary = format!(
            "{name} had data that differed from the rest of the cluster, and has fetched \
             a fresh copy."
        );
        Finding::new(Severity::Warning, "differed", summary)
            .evidence([format!(
                "old copies of the member's data, kept in the subdirectory `set-aside` of \
                 its data directory: {kept}"
            )])
            .advice(SAVE_SET_ASIDE)
    })
}

fn other_history(Seen { name, probe, .. }: &Seen<'_>) -> Option<Finding> {
    let kept = probe.metrics.value("etcd_rs_foreign_stores_set_aside")?;
    (kept > 0.0).then(|| {
        let summary = format!(
            "{name} still keeps old data that does not belong to the current cluster, \
             such as its data from before a recovery."
        );
        Finding::new(Severity::Note, "other-history", summary)
            .evidence([format!(
                "old copies of the member's data, kept in the subdirectory `set-aside` of \
                 its data directory: {kept}"
            )])
            .advice(SAVE_SET_ASIDE)
    })
}

/// The mean duration of a member's syncs of the log, in seconds.
fn mean_sync(Seen { probe, .. }: &Seen<'_>) -> Option<f64> {
    let count = probe.metrics.value("etcd_disk_wal_fsync_duration_seconds_count")?;
    let sum = probe.metrics.value("etcd_disk_wal_fsync_duration_seconds_sum")?;
    (count >= MIN_SYNCS).then_some(sum / count)
}

fn slower_than_others(survey: &Survey, one: &Seen<'_>) -> Option<String> {
    let own = mean_sync(one)?;
    let seen = survey.seen();
    let others = seen.iter().filter(|it| it.id != one.id).filter_map(mean_sync).reduce(f64::max)?;
    (own >= OUTLIER_SECONDS.max(others * OUTLIER_FACTOR)).then(|| {
        format!(
            "a WAL sync takes {:.1} ms on average, compared with at most {:.1} ms \
                on the other members",
            own * 1e3,
            others * 1e3
        )
    })
}

fn slow_disk(survey: &Survey, one: &Seen<'_>) -> Option<Finding> {
    let Seen { name, probe, .. } = one;
    if probe.metrics.is_set(DISK_HUNG) {
        let finding =
            Finding::new(Severity::Critical, "disk-slow", format!("The disk of {name} hangs."));
        let evidence = "a write to the WAL has not ended after four election timeouts";
        return Some(finding.evidence([evidence.to_owned()]).advice(
            "Check whether the file system is frozen, as during a backup of the machine, or \
             whether its storage has failed. The member resumes by itself when the disk does.",
        ));
    }
    let mut evidence = Vec::new();
    if probe.metrics.is_set("etcd_rs_disk_slow") {
        evidence.push("a WAL sync takes longer than the election timeout".to_owned());
    }
    for (what, buckets, limit) in LATENCIES {
        let count = |bound| probe.metrics.with(buckets, "le", bound).map(|bucket| bucket.value);
        let (Some(all), Some(fast)) = (count("+Inf"), count(limit)) else { continue };
        let slow = all - fast;
        if slow >= MIN_SLOW_OPERATIONS && slow > all / 100.0 {
            evidence.push(format!(
                "{slow} of {all} {what} took longer than {limit} s (counted since the \
                 member started)"
            ));
        }
    }
    let severity = Severity::warning_if(!evidence.is_empty());
    evidence.extend(slower_than_others(survey, one));
    (!evidence.is_empty()).then(|| {
        let finding = Finding::new(severity, "disk-slow", format!("The disk of {name} is slow."))
            .evidence(evidence)
            .advice(match survey.pods {
                Some(_) => "Take other load off that disk, or use a faster storage class.",
                None => "Take other load off that disk, or put --wal-dir on a faster disk.",
            });
        survey.advise_client(
            finding,
            "To see which clients cause the most load:",
            ClientTask::ShowLoad,
        )
    })
}

/// How much of its quota a member uses.
struct Usage<'a> {
    seen: &'a Seen<'a>,
    used: f64,
    quota: f64,
    revision: i64,
    compacted: i64,
}

impl<'a> Usage<'a> {
    fn of(seen: &'a Seen<'a>) -> Option<Self> {
        let probe = seen.probe;
        let status = seen.probe.status.as_ref()?;
        // The Go etcd counts the free pages of its file as well.
        let used = if probe.is_ours() { status.db_size_in_use } else { status.db_size } as f64;
        let quota = probe.metrics.value("etcd_server_quota_backend_bytes")?;
        let hashed = probe.hashes.taken.last().map_or(0, |hash| hash.compacted);
        let compacted = probe.metrics.value(COMPACTED).map_or(hashed, |revision| revision as i64);
        // A negative quota is none.
        let quota = if quota > 0.0 { quota } else { f64::INFINITY };
        Some(Self { seen, used, quota, revision: probe.revision()?, compacted: compacted.max(0) })
    }

    fn share(&self) -> f64 {
        self.used / self.quota
    }

    fn describe(&self) -> String {
        let used = byte_size(self.used as u64);
        let quota = byte_size(self.quota as u64);
        format!("{} uses {used} of {quota} ({:.0}%)", self.seen.name, self.share() * 100.0)
    }

    fn with_compaction(&self, survey: &Survey, mut finding: Finding) -> Finding {
        if self.revision > self.compacted {
            let text = "Compact the history; older revisions can then no longer be read:";
            finding = survey.advise_client(
                finding,
                text,
                ClientTask::Compact { revision: self.revision },
            );
        }
        if self.seen.probe.is_ours() {
            return finding;
        }
        survey.advise_client(
            finding,
            "Defragment to release the freed space:",
            ClientTask::Defragment,
        )
    }
}

fn quota(survey: &Survey, usage: &Usage<'_>) -> Option<Finding> {
    (usage.share() > QUOTA_WARNING).then(|| {
        let severity = Severity::critical_if(usage.share() > QUOTA_CRITICAL);
        let summary = "The space quota is nearly or completely used up. At the quota, \
                the cluster rejects writes.";
        let finding = Finding::new(severity, "quota", summary).evidence([usage.describe()]);
        let doubled = (usage.quota.max(usage.used) * 2.0) as u64;
        let finding = set(
            survey,
            usage.with_compaction(survey, finding),
            "If the current keys need the space, raise the quota on one member at a time:",
            "quota-backend-bytes",
            &doubled.to_string(),
        );
        if usage.seen.probe.is_ours() {
            survey.advise_client(
                finding,
                "To see which keys take the space:",
                ClientTask::ShowSpace,
            )
        } else {
            finding
        }
    })
}

fn history(survey: &Survey, usage: &Usage<'_>) -> Option<Finding> {
    let probe = usage.seen.probe;
    let kept = usage.revision - usage.compacted;
    let retention = probe.setting("auto-compaction-retention");
    if probe.setting("compact-near-quota") == Some("true") {
        return None;
    }
    // A client such as Kubernetes may do the compactions.
    if retention.is_some_and(|retention| retention != "0") || usage.compacted > kept {
        return None;
    }
    let keys = probe.metrics.value("etcd_debugging_mvcc_keys_total").unwrap_or_default();
    let matters = usage.share() > HISTORY_WARNING && kept as f64 > 2.0 * keys;
    if !matters && (usage.compacted > 0 || retention.is_none()) {
        return None;
    }
    let summary = "The MVCC history is not being compacted, so the data grows with every write.";
    let finding = Finding::new(Severity::warning_if(matters), "history", summary)
        .evidence([format!("revisions kept: {kept}; keys: {keys}; {}", usage.describe())]);
    let finding = if matters { usage.with_compaction(survey, finding) } else { finding };
    Some(set(
        survey,
        finding,
        "To keep one day of history from now on, enable automatic compaction \
            on one member at a time:",
        "auto-compaction-retention",
        "24h",
    ))
}

/// The Go etcd lacks the setting, and does not show it.
fn near_quota(survey: &Survey, usage: &Usage<'_>) -> Option<Finding> {
    (usage.seen.probe.setting("compact-near-quota") == Some("false")).then(|| {
        let summary = "If old revisions fill the space quota, writes stop until you compact the \
             history.";
        let finding = Finding::new(Severity::Note, "compact-near-quota", summary);
        set(
            survey,
            finding.evidence([usage.describe()]),
            "To compact the oldest history automatically near the quota, \
                change this setting on one member at a time:",
            "compact-near-quota",
            "true",
        )
    })
}

/// The alarms are read from the status, since listing them commits an entry.
fn alarms(survey: &Survey, seen: &[Seen<'_>], report: &mut Report) {
    let mut raised = BTreeSet::new();
    for Seen { probe, id, .. } in seen {
        let Some(status) = &probe.status else { continue };
        if probe.is_before_3_4() {
            report.unchecked(
                "alarms: etcd before 3.4 does not report them in its status; run `etcdctl \
                 alarm list`",
            );
            report.is_incomplete = true;
            continue;
        }
        report.checked("alarms");
        let is_disk_full = probe.metrics.is_set("etcd_rs_disk_space_low");
        for error in &status.errors {
            let field = |name| error.split_whitespace().find_map(|word| word.strip_prefix(name));
            let member =
                field("memberID:").and_then(|id| id.parse::<u64>().ok()).unwrap_or_default();
            // A member shows its full disk as an alarm, which cannot be disarmed.
            let kind = field("alarm:")
                .filter(|kind| !(is_disk_full && member == *id && *kind == "NOSPACE"));
            raised.extend(kind.map(|kind| (kind, member)));
        }
    }
    if raised.remove(&("CORRUPT", TAKEOVER)) {
        report.add(frozen(survey));
    }
    for (kind, id) in raised {
        let member = survey.members.iter().find(|member| member.id == id);
        let name = member.map_or_else(|| format!("{id:x}"), name_of);
        let summary = "An alarm is raised, so the cluster refuses writes.";
        let finding = Finding::new(Severity::Critical, "alarm", summary)
            .evidence([format!("{kind}, raised for the member {name}")]);
        let (finding, text) = match kind {
            "CORRUPT" if member.is_some() => {
                let holder = seen.iter().filter(|it| it.id == id);
                let finding = holder.fold(finding, |finding, it| save(survey, finding, it));
                (replace(survey, finding, &name, id), "Then clear the alarm:")
            }
            "NOSPACE" => (finding, "Once the database size is below the quota, clear the alarm:"),
            _ => (finding, "Once the members hold the same data, clear the alarm:"),
        };
        report.add(survey.advise_client(finding, text, ClientTask::DisarmAlarms));
    }
}

fn frozen(survey: &Survey) -> Finding {
    let summary = "The cluster is frozen for a migration, so it refuses writes.";
    let finding = Finding::new(Severity::Critical, "frozen", summary)
        .evidence(["`etcdctl freeze` has raised an alarm on purpose, to block writes; it does \
        not indicate damage"
            .to_owned()])
        .advice(
            "If a new cluster has taken over, point the clients to the new \
            cluster, and stop the frozen cluster.",
        );
    let text =
        "Only if no new cluster has taken over, stop `etcdctl follow`, and unfreeze this cluster:";
    survey.advise_client(finding, text, ClientTask::DisarmAlarms)
}
