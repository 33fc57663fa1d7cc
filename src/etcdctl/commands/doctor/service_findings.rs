//! Findings about this machine's `etcd.service`, or else its server process.

use std::path::Path;

use super::addresses::{self, WITH_NEWEST_DATA};
use super::judgement::Facts;
use super::member_files::MemberFiles;
use super::quorum::silent_voters;
use super::report::Report;
use super::service::{Examination, LocalService, Membership, Start};
use super::survey::Survey;
use super::this_machine::ThisMachine;
use super::units::Units;
use etcd_admin::checklist::{Finding, Severity};
use etcd_admin::{Unfinished, is_foreign};
use etcd_base::types::pki_files::DEFAULT_DIR;
use etcd_config::{MemberFile, Policy, unknown_backup_variables};
use etcd_installation::{Advice, CertTask, Installation};
use etcd_lifecycle::Cause;

/// Returns whether this machine's member needs more than a start.
pub(super) fn check(facts: &Facts, report: &mut Report) -> bool {
    let survey = &facts.survey;
    let Some((service, found)) = &facts.service else {
        report.unchecked(
            "the etcd service and its files: run `etcdctl doctor` as root on a member's machine",
        );
        report.add_all(facts.joining.as_ref().map(|(key, on)| unfinished_join(key, false, on)));
        return facts.joining.is_some();
    };
    let on = &service.installation;
    if check_machine(&facts.machine, found, on, report) {
        return true;
    }
    settings(service, report);
    if let Some(units) = &found.units {
        units.check(found.start.is_none(), report);
    }
    if let Some(data_dir) = &found.recovering {
        let summary = "`etcd recover` was interrupted on this machine, or is still running.";
        let finding = Finding::new(
            Severity::critical_if(found.start.is_some()),
            "recovery-unfinished",
            summary,
        )
        .evidence([format!(
            "the recovery has left a directory named `recovering` in {}",
            data_dir.display()
        )]);
        let text = "Repeat the recovery with the same backup and flags:";
        let finding = finding.advise(text, &Advice::Recover, on);
        if found.start.is_some() {
            report.add(finding);
            return true;
        }
        report.add(finding.advice(
            "If the member already serves the data that you wanted to recover, delete the \
                directory `recovering` instead.",
        ));
    }
    let has_data = found.start.as_ref().is_none_or(|start| start.has_data);
    // A member of a larger cluster may have tried a token only for new certificates.
    if let Some(key) = found.joining.as_ref().filter(|_| !has_data || survey.members.len() < 2) {
        report.add(unfinished_join(key, has_data, on));
        if !has_data {
            return true;
        }
    }
    let Some(start) = &found.start else {
        report.add_all(refused_restart(service));
        if !service.is_unit() {
            report.checked("the settings of this machine's server process");
        } else if found.unit.is_active() {
            report.checked("this machine's service");
        } else {
            report.unchecked(
                "this machine's service: a member responds, but may have been started outside \
                 the systemd unit etcd.service",
            );
        }
        return false;
    };
    let finding = describe(service, found, start, report);
    let finding = finding.evidence(facts.rivals.iter().map(super::rivals::Rival::describe));
    let is_running = !service.is_unit() || found.unit.is_active();
    let files = facts.files.as_ref().filter(|_| found.responder.is_none());
    if files.is_some_and(|files| !files.expired(facts.now).is_empty()) {
        let text = "After you have replaced the expired certificates, start etcd:";
        report.add_all((!is_running).then(|| finding.advise(text, &Advice::Restart, on)));
        return true;
    }
    let mut listens = service.config.iter().flat_map(|config| &config.member.listen_peer_urls);
    let lost = listens.find(|url| is_foreign(url));
    let original = original(service, survey);
    let is_moved = found.responder.is_none() || original.is_some();
    if let Some(url) = lost.filter(|_| !is_running && has_data && is_moved) {
        let finding =
            finding.evidence([format!("this machine does not have the address of {url}")]);
        report.add(match original {
            Some(name) => as_clone(finding, &name, service.is_unit(), on),
            None => after_move(survey, finding, on),
        });
        return true;
    }
    let needs_repair =
        matches!(start.membership, Membership::Repairable { .. } | Membership::Broken(_, Some(_)));
    let awaited = awaited(service, survey);
    let files = files.filter(|_| !is_running && awaited.is_none());
    let finding = files.into_iter().fold(finding, |finding, files| with_owners(finding, files, on));
    let needs_owner = !finding.remedies.is_empty();
    // Another cure would compete with that of the denial.
    if !is_running && !needs_owner && found.units.as_ref().is_some_and(Units::is_member_denied) {
        report.add(finding.advice("First resolve the finding `denied`."));
        return true;
    }
    if needs_owner && !needs_repair {
        report.add(finding.advise("Then start etcd:", &Advice::Restart, on));
    } else {
        report.add_all(advise(finding, on, found, start, awaited));
    }
    needs_repair || needs_owner
}

/// Returns whether the unit is half written or is not this machine's member. Any other cure would then
/// fail, or serve an empty store.
fn check_machine(
    machine: &ThisMachine,
    found: &Examination,
    on: &Installation,
    report: &mut Report,
) -> bool {
    let is_new = found.start.as_ref().is_some_and(|it| matches!(it.membership, Membership::New));
    for doubt in machine.doubts.iter().filter(|_| is_new) {
        report.unchecked(format!("whether this machine has another member: {doubt}"));
    }
    let unfinished = machine.unfinished.as_ref();
    let finding = unfinished.map(|(command, blocker)| unfinished_takeover(*command, blocker));
    let finding = finding.or_else(|| machine.hidden_member(found.unit.is_active(), on));
    finding.map(|finding| report.add(finding)).is_some()
}

/// The name of the member whose files this machine has, if that member responds.
fn original(service: &LocalService, survey: &Survey) -> Option<String> {
    let file = MemberFile::read(service.config.as_ref()?.member.member_file.as_ref()?).ok()??;
    survey.probe_of(file.member).map(|_| file.name)
}

fn as_clone(finding: Finding, name: &str, has_unit: bool, on: &Installation) -> Finding {
    let dir = on.pki_dir().unwrap_or_else(|| DEFAULT_DIR.into());
    let keep_off = format!("Keep the clone off. It has {name}'s data and private keys:");
    finding
        .evidence([format!("this machine is a clone of {name}, which is running elsewhere")])
        .advise(keep_off, &Advice::KeepOff, on)
        .remedy(
            "Or make the clone a new member, with a token for a new name:",
            CertTask::JoinAnew { now: has_unit }.command(&dir),
        )
}

/// The other members' addresses may have changed too, which cannot be told from their being down.
fn after_move(survey: &Survey, finding: Finding, on: &Installation) -> Finding {
    let finding = if on.pki_dir().is_some() {
        finding
    } else {
        finding.advice("First put the new address into the member's URLs and certificates.")
    };
    let finding = finding.advise("If only some members have new addresses:", &Advice::Rejoin, on);
    if survey.standings.is_empty() {
        addresses::with_recovery(survey, finding, WITH_NEWEST_DATA, on)
    } else {
        finding
    }
}

fn with_owners(mut finding: Finding, files: &MemberFiles, on: &Installation) -> Finding {
    let user = on.user.as_deref().unwrap_or_default();
    if files.is_locked_out {
        finding = finding
            .evidence([format!(
                "the service's user {user} cannot write its files; etcd may have been run as root"
            )])
            .advise("Restore the ownership of the files:", &Advice::OwnFiles, on);
    }
    for path in &files.wrong_keys {
        let text = format!(
            "Restrict access to {}, and let the service's user {user} read it:",
            path.display()
        );
        finding = finding.advise(text, &Advice::ProtectKey { path: path.clone() }, on);
    }
    finding
}

/// The member runs, but a variable of its unit contradicts its configuration file.
fn refused_restart(service: &LocalService) -> Option<Finding> {
    let launch = &service.installation.launch;
    let file = launch.file().filter(|_| service.is_unit())?;
    let errors = launch.risky_overrides(&file, etcd_storage::datadir::contents);
    let summary = "etcd.service would refuse its next start.";
    (!errors.is_empty()).then(|| {
        Finding::new(Severity::Warning, "service", summary)
            .evidence(errors)
            .advice("Correct the settings before you restart etcd.")
    })
}

fn settings(service: &LocalService, report: &mut Report) {
    let unknown = service.unknown_settings.clone();
    if !unknown.is_empty() {
        let summary = "This machine's etcd service has an unknown setting, which etcd ignores.";
        let finding = Finding::new(Severity::Warning, "setting-unknown", summary).evidence(unknown);
        let text = "Correct or remove the setting. Then restart etcd:";
        report.add(finding.advise(text, &Advice::Restart, &service.installation));
    }
    let Some(Ok(Installation { launch, .. })) = service.installation.sibling(Policy::BACKUP_UNIT)
    else {
        return;
    };
    let names = launch.variables.iter().map(|(name, _)| name.as_str());
    let mut unknown =
        unknown_backup_variables(names.filter(|name| !launch.command_variables.names(name)));
    unknown.extend(launch.warnings);
    if !unknown.is_empty() {
        let summary = "This machine's backups have a setting that has no effect.";
        let finding = Finding::new(Severity::Warning, "setting-unknown", summary).evidence(unknown);
        report.add(finding.advice("Correct or remove the line in /etc/etcd/backup.conf."));
    }
}

fn unfinished_join(key: &Path, has_data: bool, on: &Installation) -> Finding {
    let summary = if has_data {
        "`etcd join` is unfinished on this machine. The data from before the join is \
         still in place."
    } else {
        "`etcd join` is unfinished on this machine. Do not start the service: \
            it could bootstrap an empty cluster."
    };
    Finding::new(Severity::critical_if(!has_data), "join-unfinished", summary)
        .evidence([format!("the join has left {}", key.display())])
        .advise(
            "Repeat the join, with a new token if the first token has expired:",
            &Advice::Join,
            on,
        )
        .advice(
            "If the join was to take over a member that has stopped, first start that member with \
             its old unit or command line.",
        )
        .advice(
            "If you no longer want this machine to join, delete the join's temporary \
             files: the file shown above, and the other files with the same suffix.",
        )
}

fn unfinished_takeover(command: Unfinished, blocker: &Path) -> Finding {
    let summary =
        format!("{} is unfinished on this machine, so etcd.service cannot start.", command.name());
    Finding::new(Severity::Critical, "join-unfinished", summary)
        .evidence([format!("the command has left {}", blocker.display())])
        .advice(
            "Repeat that command. If it takes a token and that has expired, create a new token.",
        )
}

/// The voters for which this machine's member waits, if it runs without a quorum.
fn awaited(service: &LocalService, survey: &Survey) -> Option<Vec<String>> {
    (!service.standing(&survey.standings)?.has_quorum).then(|| silent_voters(survey))
}

/// Whether an error quotes the operating system's `EACCES`.
fn is_denied(text: &str) -> bool {
    text.to_lowercase().contains("permission denied")
}

/// What keeps a start from succeeding.
fn causes(start: &Start) -> Vec<String> {
    let refusals = start.refusals.iter().map(|refusal| format!("etcd refuses to start: {refusal}"));
    let broken = match &start.membership {
        Membership::Broken(error, _) => Some(error.clone()),
        _ => None,
    };
    let logged =
        start.last_error.iter().map(|error| format!("the service's log ends with: {error}"));
    refusals.chain(broken).filter(|text| !is_denied(text)).chain(logged).collect()
}

fn describe(
    service: &LocalService,
    Examination { unit, .. }: &Examination,
    start: &Start,
    report: &mut Report,
) -> Finding {
    if start.refusals.iter().any(|refusal| is_denied(refusal)) {
        report.unchecked(
            "the files of etcd.service, which this user may not read: run \
                `etcdctl doctor` as root",
        );
    }
    match &start.membership {
        Membership::Broken(error, _) if !is_denied(error) => {}
        Membership::Unchecked(why) | Membership::Broken(why, _) => {
            report.unchecked(format!("this machine's data and membership: {why}"));
        }
        Membership::Sound | Membership::New | Membership::Repairable { .. } => {}
    }
    let detail = unit.property("SubState").unwrap_or_default();
    let subject = if service.is_unit() { "etcd.service" } else { "The member" };
    Finding::new(
        Severity::Critical,
        "service",
        format!("{subject} is not serving clients on this machine."),
    )
    .evidence(causes(start))
    .evidence(
        unit.state().map(|state| format!("systemd reports the service as {state} ({detail})")),
    )
    .evidence(
        unit.property("StatusText").map(|text| format!("the service's last status is: {text}")),
    )
}

fn advise(
    mut finding: Finding,
    on: &Installation,
    found: &Examination,
    start: &Start,
    awaited: Option<Vec<String>>,
) -> Option<Finding> {
    if let Some(url) = &found.responder {
        let finding = finding
            .evidence([format!(
                "the server that responds at {url} is another process, not this \
                machine's etcd service"
            )])
            .advise(
                "If this machine is a clone of a running member's machine, keep \
                    etcd disabled here:",
                &Advice::KeepOff,
                on,
            );
        return Some(finding.advise("Otherwise, read the service's log:", &Advice::ReadLog, on));
    }
    Some(match (&start.membership, awaited) {
        (Membership::New, _) => finding
            .evidence(["the service has never been started".to_owned()])
            .advice(
                "If a shell or another unit has run a member on this machine, start that member as \
                 before. The service does not know its data, and would bootstrap an empty cluster.",
            )
            .advise("To bootstrap a new cluster on this machine:", &Advice::Start, on),
        (Membership::Repairable { admission: Some(task), .. }, _) => {
            let add = Advice::Client { task: task.clone(), flags: Vec::new() };
            finding
                .evidence(["this member was removed from the cluster, so this machine no longer \
                    administers the cluster or issues certificates"
                    .to_owned()])
                .advise("To make this machine a member again, run this on a member:", &add, on)
                .advise("Then, on this machine:", &Advice::Rejoin, on)
                .advise("If this machine is retired:", &Advice::KeepOff, on)
        }
        (Membership::Repairable { plan, cause, .. }, _) => {
            let finding = finding.evidence([format!("if you run `etcd rejoin`: {plan}")]);
            if *cause == Some(Cause::OtherHistory) {
                let text = "Only if the other members were started without data by \
                        mistake, stop them, and recover the cluster from this \
                        member's data:";
                finding
                    .advise("If the other members have the right data:", &Advice::Rejoin, on)
                    .advise(text, &Advice::Recover, on)
            } else if *cause == Some(Cause::Removed) {
                finding.advise("To make this machine a member again:", &Advice::Rejoin, on).advise(
                    "If this machine is retired:",
                    &Advice::KeepOff,
                    on,
                )
            } else if start.has_data {
                finding.advise("Repair it:", &Advice::Rejoin, on)
            } else {
                finding.advise(
                    "If the data disk is not mounted, mount it. Otherwise:",
                    &Advice::Rejoin,
                    on,
                )
            }
        }
        (Membership::Broken(_, Some(advice)), None) => {
            let text = if *advice == Advice::Rejoin {
                "If the data disk is not mounted, mount it. Otherwise, repair \
                    this member once the other members have a quorum:"
            } else {
                "If the data disk is not mounted, mount it. Otherwise, \
                    restore the newest BACKUP:"
            };
            finding.advise(text, advice, on)
        }
        (_, Some(awaited)) => {
            let whom = if awaited.is_empty() { "a leader".to_owned() } else { awaited.join(", ") };
            finding.severity = Severity::Warning;
            finding.evidence([format!("the member is running, and is waiting for {whom}")]).advice(
                "The member will serve clients once it is part of a quorum. A \
                    restart does not help.",
            )
        }
        _ if !causes(start).is_empty() => {
            finding.advise("After you have fixed the cause:", &Advice::Restart, on)
        }
        _ if found.unit.is_starting() => {
            finding.severity = Severity::Warning;
            finding.advise("The member is starting. To see its progress:", &Advice::ReadLog, on)
        }
        _ if found.unit.is_active() || on.process().is_some() => return None,
        (membership, None) => {
            let is_sound = matches!(membership, Membership::Sound);
            finding
                .evidence(is_sound.then(|| "no cause was found in the member's settings, certificates or data directory".to_owned()))
                .advise("Start it:", &Advice::Restart, on)
                .advise("If etcd stops again, read its log:", &Advice::ReadLog, on)
        }
    })
}
