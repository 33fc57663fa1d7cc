//! Findings about this machine's `etcd.service`.

use std::path::Path;

use super::members::RESTART;
use super::quorum::silent_voters;
use super::report::Report;
use super::service::{Examination, LocalService, Membership, Start};
use super::survey::Survey;
use etcd_cli::checklist::{Finding, Severity};

pub(super) fn check(
    service: Option<&(LocalService, Examination)>,
    survey: &Survey,
    report: &mut Report,
) {
    let Some((service, found)) = service else {
        return report.unchecked("the service and its files: run this on a member's machine");
    };
    settings(service, report);
    if let Some(data_dir) = &found.recovering {
        let summary = "`etcd recover` was interrupted on this machine, or still runs.";
        let finding = Finding::new(
            Severity::critical_if(found.start.is_some()),
            "recovery-unfinished",
            summary,
        )
        .evidence([format!("it has left the directory recovering in {}", data_dir.display())]);
        report.add(finding.advice("Repeat that command. If the member serves the right data, delete that directory instead."));
    }
    let has_data = found.start.as_ref().is_none_or(|start| start.has_data);
    // A member of a larger cluster may have tried a token only for new certificates.
    if let Some(key) = found.joining.as_ref().filter(|_| !has_data || survey.members.len() < 2) {
        report.add(unfinished_join(key, has_data));
        if !has_data {
            return;
        }
    }
    match &found.start {
        Some(start) => {
            let finding = describe(found, start, report);
            report.add_all(advise(finding, found, start, awaited(service, survey)));
        }
        None if found.unit.is_active() => report.checked("this machine's service"),
        None => report.unchecked("this machine's service: a member responds, but systemd does not show that it is etcd.service"),
    }
}

fn settings(service: &LocalService, report: &mut Report) {
    let unknown = service.unknown_settings.clone();
    if !unknown.is_empty() {
        let summary = "This machine's service has a setting that does not exist, and ignores it.";
        let finding = Finding::new(Severity::Warning, "setting-unknown", summary).evidence(unknown);
        report.add(finding.remedy("Correct or remove it, and restart the member:", RESTART));
    }
}

fn unfinished_join(key: &Path, has_data: bool) -> Finding {
    let summary = if has_data {
        "This machine's join is unfinished, and it still has its own data."
    } else {
        "This machine's join is unfinished. Do not start the service: it could bootstrap an empty cluster."
    };
    Finding::new(Severity::critical_if(!has_data), "join-unfinished", summary)
        .evidence([format!("the join has left {}", key.display())])
        .remedy(
            "Repeat it, with a new token if that one has expired:",
            "etcd cert join TOKEN --now",
        )
        .advice("If this machine is not to join, delete the files with that suffix.")
}

/// The voters for which this machine's member waits, if it runs without a quorum.
fn awaited(service: &LocalService, survey: &Survey) -> Option<Vec<String>> {
    let own = &service.config.as_ref()?.member.initial_advertise_peer_urls;
    let waits = survey.standings.iter().any(|(url, it)| own.contains(url) && !it.has_quorum);
    waits.then(|| silent_voters(survey))
}

/// Whether an error quotes the operating system's `EACCES`.
fn is_denied(text: &str) -> bool {
    text.to_lowercase().contains("permission denied")
}

/// What keeps a start from succeeding.
fn causes(start: &Start) -> Vec<String> {
    let refusals = start.refusals.iter().map(|refusal| format!("a start is refused: {refusal}"));
    let broken = match &start.membership {
        Membership::Broken(error) => Some(error.clone()),
        _ => None,
    };
    let logged = start.last_error.iter().map(|error| format!("its log ends with: {error}"));
    refusals.chain(broken).filter(|text| !is_denied(text)).chain(logged).collect()
}

fn describe(Examination { unit, .. }: &Examination, start: &Start, report: &mut Report) -> Finding {
    if start.refusals.iter().any(|refusal| is_denied(refusal)) {
        report
            .unchecked("the files of etcd.service, which this user may not read: run this as root");
    }
    match &start.membership {
        Membership::Broken(error) if !is_denied(error) => {}
        Membership::Unchecked(why) | Membership::Broken(why) => {
            report.unchecked(format!("this machine's data and membership: {why}"));
        }
        Membership::Sound | Membership::New | Membership::Mendable(_) => {}
    }
    let detail = unit.property("SubState").unwrap_or_default();
    Finding::new(Severity::Critical, "service", "etcd.service does not serve on this machine.")
        .evidence(causes(start))
        .evidence(unit.state().map(|state| format!("systemd has it as {state} ({detail})")))
        .evidence(unit.property("StatusText").map(|text| format!("its last status is: {text}")))
}

fn advise(
    mut finding: Finding,
    found: &Examination,
    start: &Start,
    awaited: Option<Vec<String>>,
) -> Option<Finding> {
    let read_log = "journalctl -u etcd -n 50";
    if let Some(url) = &found.responder {
        let finding =
            finding.evidence([format!("what responds at {url} is another process")]).remedy(
                "If this machine is a copy of that member's, keep its service off:",
                "systemctl disable --now etcd",
            );
        return Some(finding.remedy("Otherwise read its log:", read_log));
    }
    let is_starting = found.unit.state() == Some("activating")
        && found.unit.property("SubState") != Some("auto-restart");
    Some(match (&start.membership, awaited) {
        (Membership::New, _) => finding
            .evidence(["it has never been started".to_owned()])
            .remedy("Start it:", "systemctl enable --now etcd"),
        (Membership::Mendable(repair), _) => {
            finding.evidence([format!("`etcd rejoin` finds: {repair}")]).remedy(
                if start.has_data {
                    "Run:"
                } else {
                    "Mount the disk if it is missing. Otherwise run:"
                },
                "etcd rejoin",
            )
        }
        (_, Some(awaited)) => {
            let whom = if awaited.is_empty() { "a leader".to_owned() } else { awaited.join(", ") };
            finding.severity = Severity::Warning;
            finding
                .evidence([format!("it runs, and waits for {whom}")])
                .advice("It serves once it is part of a quorum. A restart does not help.")
        }
        _ if !causes(start).is_empty() => finding.remedy("Fix that, and start it:", RESTART),
        _ if is_starting => {
            finding.severity = Severity::Warning;
            finding.remedy("It is starting. This shows its progress:", "systemctl status etcd")
        }
        _ if found.unit.is_active() => return None,
        (membership, None) => {
            let is_sound = matches!(membership, Membership::Sound);
            finding
                .evidence(is_sound.then(|| "no cause was found in its files".to_owned()))
                .remedy("Start it:", RESTART)
                .remedy("If it stops again, read its log:", read_log)
        }
    })
}
