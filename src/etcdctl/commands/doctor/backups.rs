//! The age of the last backup that can be restored, in an archive or a directory of snapshots.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use futures::future::join_all;
use tokio::time::{Instant, timeout_at};

use super::backup_trust::is_of_other_cas;
use super::judgement::Facts;
use super::last_backup::LastBackup;
use super::report::Report;
use super::survey::Survey;
use super::{MAX_HASHED_BYTES, archive_agent, blocking};
use crate::commands::archive::flags::failed;
use crate::session::Environment;
use etcd_admin::checklist::{Finding, Severity};
use etcd_archive::ArchiveError;
use etcd_archive::catalog::Catalog;
use etcd_archive::moment::display_length;
use etcd_archive::names::{Time, TimelineId};
use etcd_archive::store::Store;
use etcd_base::files;
use etcd_base::types::go_formats::io_error;
use etcd_base::types::shell::shell_word;
use etcd_command::failure::Failure;
use etcd_config::Service;
use etcd_installation::{Advice, ClientTask};
use etcd_snapshot::SnapshotError;
use etcd_snapshot::contents::Contents;

/// As in the alert `EtcdArchiveStalled`.
const MAX_ARCHIVE_AGE: Duration = Duration::from_secs(15 * 60);
/// The timer runs daily, up to an hour late, and a snapshot may take another hour.
pub(super) const MAX_SNAPSHOT_AGE: Duration = Duration::from_secs(26 * 3600);
/// For how many seconds after a member's start its first backup may be missing.
const FIRST_BACKUP_SECONDS: f64 = 120.0;
const WITH_KEY: &str = " and --encryption-key or --identity";
pub(super) const LATE: &str = "the files could not be read in time";

enum Location {
    Archive(Store),
    Snapshots(PathBuf),
    /// A unit whose settings cannot be used, and why.
    Unknown(&'static str, String),
}

pub(super) struct Source {
    location: Location,
    /// Whether a flag names it or its unit is enabled, so that it must hold a recent backup.
    is_expected: bool,
    maker: Maker,
    /// Whether its timer runs whenever the member does, without being enabled.
    is_default: bool,
}

/// What makes a new backup.
enum Maker {
    Unit(Advice),
    Client(ClientTask),
}

#[derive(Default)]
pub(super) struct Inventory {
    /// The age of the last backup that can be restored, and what it is.
    newest: Option<(Duration, String)>,
    /// The timelines from before an archive was encrypted.
    plain_timelines: Vec<TimelineId>,
    damage: Vec<String>,
    agent_problems: Vec<String>,
    unchecked: Option<String>,
}

pub(super) struct Backup {
    source: Source,
    /// An error says why nothing is known.
    found: Result<Inventory, String>,
}

/// The sources that `--archive` and `--backup-dir` name.
pub(super) fn given(
    archive: Option<&str>,
    directory: Option<PathBuf>,
    environment: &Environment,
) -> Result<Vec<Source>, Failure> {
    let mut sources = Vec::new();
    if let Some(archive) = archive {
        let location = Location::Archive(Store::open_with(archive, environment).map_err(failed)?);
        let maker = Maker::Client(ClientTask::RunArchive { archive: archive.to_owned() });
        sources.push(Source { location, is_expected: true, maker, is_default: false });
    }
    if let Some(directory) = directory {
        let maker = Maker::Client(ClientTask::SaveBackup { directory: directory.clone() });
        sources.push(Source {
            location: Location::Snapshots(directory),
            is_expected: true,
            maker,
            is_default: false,
        });
    }
    Ok(sources)
}

/// The sources of the package's units.
pub(super) fn of_units(environment: &Environment) -> Vec<Source> {
    let units = [
        ("etcd-archive.service", "etcd-archive.service", Advice::StartArchive),
        ("etcd-backup.service", "etcd-backup.timer", Advice::EnableBackups),
    ];
    let source = |(unit, trigger, advice): (&'static str, &str, Advice)| {
        let unit_path = environment.get("SYSTEMD_UNIT_PATH").map(String::as_str);
        let service = Service::find_unit(unit, unit_path)?;
        let launch = service.launch();
        let is_by_default = launch
            .as_ref()
            .is_ok_and(|(launch, _)| launch.variable("BACKUP_BY_DEFAULT") == Some("true"));
        // A masked unit is not found.
        let is_default = is_by_default && Service::find_unit(trigger, unit_path).is_some();
        let location = launch.and_then(|(launch, _)| {
            if unit == trigger {
                let variables = launch.variables.iter().cloned().collect();
                let archive = launch.variable("ETCDCTL_ARCHIVE").unwrap_or_default();
                let store = Store::open_with(archive, &variables);
                store.map(Location::Archive).map_err(|error| error.to_string())
            } else {
                let directory = launch.variable("BACKUP_DIR").ok_or("BACKUP_DIR is not set")?;
                Ok(Location::Snapshots(launch.directory.join(directory)))
            }
        });
        let location = location.unwrap_or_else(|why| Location::Unknown(unit, why));
        Some(Source {
            location,
            is_expected: service.is_enabled(trigger),
            maker: Maker::Unit(advice),
            is_default,
        })
    };
    units.into_iter().filter_map(source).collect()
}

pub(super) async fn read(
    sources: Vec<Source>,
    cluster: Option<u64>,
    pki_dir: Option<PathBuf>,
    deadline: Instant,
) -> Vec<Backup> {
    let read = async |source: Source| {
        let found = match &source.location {
            Location::Archive(store) => {
                let read = timeout_at(deadline, archive(store, cluster, source.is_expected)).await;
                read.unwrap_or_else(|_| Err(LATE.to_owned()))
            }
            Location::Snapshots(directory) => {
                snapshots(directory.clone(), pki_dir.as_deref(), deadline).await
            }
            Location::Unknown(_, why) => Err(why.clone()),
        };
        Backup { source, found }
    };
    join_all(sources.into_iter().map(read)).await
}

async fn archive(
    store: &Store,
    cluster: Option<u64>,
    is_expected: bool,
) -> Result<Inventory, String> {
    let began = Time::now();
    let catalog = match Catalog::read(store).await {
        Ok(catalog) => catalog,
        Err(ArchiveError::NotAnArchive { .. }) => return Ok(Inventory::default()),
        Err(error) => return Err(error.to_string()),
    };
    let own = catalog.timelines.iter().filter(|timeline| {
        cluster.is_none_or(|cluster| cluster == timeline.id.cluster)
            && !catalog.is_abandoned(timeline)
    });
    let ends = own.filter_map(|timeline| {
        let end = timeline.spans().into_iter().map(|span| span.to).max_by_key(|to| to.time)?;
        Some((end, timeline.is_encrypted()))
    });
    let (last, is_encrypted) = ends.max_by_key(|(to, _)| to.time).unzip();
    let plain = catalog.timelines.iter().filter(|timeline| !timeline.is_encrypted());
    let plain_timelines =
        plain.filter(|_| is_encrypted == Some(true)).map(|timeline| timeline.id).collect();
    let problems = catalog.heartbeat.map(|it| archive_agent::problems(&it, is_expected, began));
    Ok(Inventory {
        newest: last.map(|to| (Time::now().since(to.time), format!("revision {}", to.revision))),
        plain_timelines,
        damage: catalog.damage,
        agent_problems: problems.unwrap_or_default(),
        unchecked: last.map(|_| {
            format!(
                "the contents of the objects in {}: check them with `etcdctl archive verify \
                 --archive {}`{}",
                store.location(),
                shell_word(store.location()),
                if is_encrypted == Some(true) { WITH_KEY } else { "" }
            )
        }),
    })
}

/// The snapshots of a directory with their times and sizes, newest first.
fn list(directory: &Path) -> Result<Vec<(SystemTime, u64, PathBuf)>, String> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(|error| io_error(&error))?,
    };
    let files = entries.flatten().map(|entry| entry.path()).filter_map(|path| {
        let is_snapshot =
            [".db", ".db.age"].iter().any(|end| path.to_string_lossy().ends_with(end));
        let file = fs::metadata(&path).ok().filter(|file| is_snapshot && file.is_file())?;
        Some((file.modified().ok()?, file.len(), path))
    });
    let mut files: Vec<_> = files.collect();
    files.sort_by(|one, other| other.cmp(one));
    Ok(files)
}

async fn snapshots(
    directory: PathBuf,
    pki_dir: Option<&Path>,
    deadline: Instant,
) -> Result<Inventory, String> {
    let files = blocking(deadline, move || list(&directory)).await.ok_or(LATE)??;
    let mut found = Inventory::default();
    for (time, bytes, path) in files {
        let name = path.display().to_string();
        let pki_dir = pki_dir.map(Path::to_owned);
        let verify = move || {
            let file = files::open(&path).map_err(SnapshotError::io("open", &path))?;
            let contents = Contents::read(file, &path, true)?;
            Ok(pki_dir.is_some_and(|dir| is_of_other_cas(&contents, &dir)))
        };
        let is_readable = bytes <= MAX_HASHED_BYTES && !name.ends_with(".age");
        let verified = if is_readable { blocking(deadline, verify).await } else { None };
        match verified {
            Some(Ok(false)) => {}
            Some(Ok(true)) => {
                found.damage.push(format!("{name} is from a cluster that uses different CAs"));
                continue;
            }
            None | Some(Err(SnapshotError::Open { .. })) => {
                found.unchecked = Some(format!(
                    "whether {name} is intact: check the file with `etcdutl snapshot status {}`{}",
                    shell_word(&name),
                    if name.ends_with(".age") { WITH_KEY } else { "" }
                ));
            }
            Some(Err(error)) => {
                found.damage.push(format!("{name} cannot be restored: {error}"));
                continue;
            }
        }
        found.newest = Some((time.elapsed().unwrap_or_default(), name));
        break;
    }
    Ok(found)
}

impl Source {
    /// Adds the command that makes a new backup. The chart runs the archive's agent as a Deployment.
    pub(super) fn advise(&self, survey: &Survey, finding: Finding, text: &str) -> Finding {
        match (&self.maker, &survey.pods) {
            (Maker::Client(ClientTask::RunArchive { .. }), Some(pods)) => {
                finding.remedy(text, pods.restart_archive())
            }
            (Maker::Client(task), _) => survey.advise_client(finding, text, task.clone()),
            (Maker::Unit(advice), _) => finding.advise(text, advice, &survey.here()),
        }
    }

    fn has_unit(&self) -> bool {
        matches!(self.maker, Maker::Unit(_))
    }

    fn name(&self) -> String {
        match &self.location {
            Location::Archive(store) => store.location().to_owned(),
            Location::Snapshots(directory) => directory.display().to_string(),
            Location::Unknown(unit, _) => (*unit).to_owned(),
        }
    }

    fn is_fresh(&self, found: &Inventory) -> bool {
        let is_archive = matches!(self.location, Location::Archive(_));
        let limit = if is_archive { MAX_ARCHIVE_AGE } else { MAX_SNAPSHOT_AGE };
        found.newest.as_ref().is_some_and(|(age, _)| *age <= limit)
    }
}

pub(super) fn check(facts: &Facts, report: &mut Report) {
    let last = LastBackup::of(&facts.survey, facts.now);
    let has_own = check_own(facts, report);
    let own = facts.backups.last().filter(|_| facts.service.is_some());
    let own = own.map(|backup| &backup.source);
    if let Some(last) = last {
        last.show(report);
        if has_own != Some(true) {
            last.judge(&facts.survey, own.filter(|_| has_own.is_some()), report);
        }
    } else if has_own == Some(false) {
        report.unchecked(
            "backups that are kept elsewhere: pass --archive or --backup-dir to check \
             them",
        );
        if let Some(source) = own {
            let finding =
                Finding::new(Severity::Note, "no-backup", "This machine makes no backups.");
            report.add(source.advise(
                &facts.survey,
                finding,
                "Unless another machine backs up the cluster, enable backups:",
            ));
        }
    }
}

/// Judges the backups that can be read from here. Returns whether there are any, if that is known.
fn check_own(facts: &Facts, report: &mut Report) -> Option<bool> {
    let Facts { backups, survey, now, .. } = facts;
    let here = survey.probes.iter().find(|it| it.is_here && it.responds());
    let is_any_encrypted = survey.seen().iter().any(|seen| seen.probe.is_encrypted());
    let started = here.and_then(|it| it.metrics.value("process_start_time_seconds"));
    let is_first_due = started.is_some_and(|started| now - started > FIRST_BACKUP_SECONDS);
    let is_fresh = |it: &Backup| it.found.as_ref().is_ok_and(|found| it.source.is_fresh(found));
    let has_fresh = backups.iter().any(is_fresh);
    let mut has_any = false;
    let mut is_unknown = false;
    for Backup { source, found } in backups {
        let name = source.name();
        let found = match found {
            Ok(found) => found,
            Err(why) => {
                report.unchecked(format!("the backups of {name}: {why}"));
                report.is_incomplete |= source.is_expected;
                is_unknown = true;
                continue;
            }
        };
        // What a unit has left before it was turned off matters only if there is nothing newer.
        let is_left = found.newest.is_some() && (!has_fresh || source.is_fresh(found));
        let has_fresh_other =
            backups.iter().any(|other| is_fresh(other) && other.source.name() != name);
        let is_on = source.is_expected || (source.is_default && !has_fresh_other);
        if is_any_encrypted {
            report.add_all(plain_timelines(&name, found));
        }
        if is_on && !source.is_expected && !is_first_due && found.newest.is_none() {
            report.unchecked(format!(
                "the backups of {name}: the first backup is taken after the member has started"
            ));
            is_unknown = true;
            continue;
        } else if is_on || is_left {
            judge(survey, source, found, report);
            if is_on && matches!(source.location, Location::Snapshots(_)) && source.is_fresh(found)
            {
                report.add_all(outdated(facts, source, found));
            }
        } else {
            continue;
        }
        has_any = true;
    }
    (has_any || !is_unknown).then_some(has_any)
}

/// Why recent snapshots may not protect the present data.
fn outdated(facts: &Facts, source: &Source, found: &Inventory) -> Option<Finding> {
    let (age, newest) = found.newest.as_ref()?;
    let (_, examination) = facts.service.as_ref().filter(|_| source.has_unit())?;
    // A restored cluster has no record of a backup, and the Unix time of the restore as its term.
    let terms = facts.survey.probes.iter().filter_map(|it| Some(it.status.as_ref()?.raft_term));
    let is_restored_since = LastBackup::of(&facts.survey, facts.now).is_none()
        && terms.max().is_some_and(|term| facts.now - age.as_secs_f64() < term as f64);
    let summary = if examination.has_backup_failed {
        "The last run of etcd-backup.service has failed."
    } else if is_restored_since {
        "The cluster has not been backed up since it was recovered or restored."
    } else {
        return None;
    };
    let finding = Finding::new(Severity::Warning, "backup", summary)
        .evidence([format!("the newest backup is {newest}")])
        .advise("Take a new backup:", &Advice::MakeBackup, &facts.survey.here());
    Some(with_log(&facts.survey, finding))
}

fn with_log(survey: &Survey, finding: Finding) -> Finding {
    finding.advise("If the backup fails, the log says why:", &Advice::ReadBackupLog, &survey.here())
}

/// An archive's objects are never rewritten, and only an operator may give up its history early.
fn plain_timelines(archive: &str, found: &Inventory) -> Option<Finding> {
    let prune =
        |id| format!("etcdctl archive prune --archive {} --timeline {id}", shell_word(archive));
    let commands: Vec<String> = found.plain_timelines.iter().map(prune).collect();
    (!commands.is_empty()).then(|| {
        let summary = "The archive still has data in plaintext, from before it was encrypted.";
        Finding::new(Severity::Note, "archive-plaintext", summary)
            .evidence([format!(
                "timelines in {archive} that are not encrypted: {}",
                commands.len()
            )])
            .remedy(
                "That data is deleted when it expires. To delete it now:",
                commands.join(" && "),
            )
    })
}

fn judge(survey: &Survey, source: &Source, found: &Inventory, report: &mut Report) {
    let name = source.name();
    let newest = found.newest.as_ref().map(|(age, what)| (display_length(*age), what));
    report.checked(match &newest {
        Some((age, _)) => format!("backups in {name} (the last is {age} old)"),
        None => format!("backups in {name}"),
    });
    if let Some(unchecked) = &found.unchecked {
        report.unchecked(unchecked);
    }
    if matches!(source.location, Location::Snapshots(_)) {
        report.unchecked(format!("whether the backups in {name} are copied to another machine"));
    }
    let summary = match &newest {
        None => format!("{name} holds no backup of this cluster that can be restored."),
        Some((age, _)) if !source.is_fresh(found) => {
            format!("The last backup in {name} is {age} old.")
        }
        Some(_) if !found.agent_problems.is_empty() => {
            format!("New changes are not being archived in {name}.")
        }
        Some(_) if !found.damage.is_empty() => format!("A backup in {name} cannot be restored."),
        Some(_) => return,
    };
    let evidence = newest.map_or_else(
        || "no restorable backup was found".to_owned(),
        |(age, what)| format!("the newest restorable backup is {what} ({age} old)"),
    );
    let finding = Finding::new(Severity::Warning, "backup", summary)
        .evidence(found.agent_problems.iter().chain(&found.damage).cloned().chain([evidence]));
    let finding = if found.agent_problems.is_empty() {
        source.advise(survey, finding, "Take a new backup:")
    } else {
        source.advise(
            survey,
            finding.advice(archive_agent::FIRST_STEP),
            "If no archive agent is running, start the agent:",
        )
    };
    report.add(if source.has_unit() { with_log(survey, finding) } else { finding });
}
