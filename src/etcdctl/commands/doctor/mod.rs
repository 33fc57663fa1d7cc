//! `doctor`: gathers facts about a cluster and this machine under one deadline, and turns them into
//! findings. It makes only calls that commit nothing, except for the login with `--user`.

mod absences;
mod addresses;
mod applications;
mod archive_agent;
mod backup_settings;
mod backup_trust;
mod backups;
mod bundle;
mod ca_keys;
mod clocks;
mod connection;
mod data;
mod forced_start;
mod former_members;
mod hashes;
mod installations;
mod issuers;
mod judgement;
mod last_backup;
mod logs;
mod member_files;
mod members;
mod memory;
mod names;
mod other_clusters;
mod peer_certificates;
mod peer_port;
mod pods;
mod probe;
mod quorum;
mod report;
mod rivals;
mod runbooks;
mod security;
mod service;
mod service_findings;
mod standbys;
mod storage;
mod survey;
mod this_machine;
mod transition;
mod units;

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::join;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout, timeout_at};

use super::archive::flags::ARCHIVE;
use crate::commands::command;
use crate::global_flags::{COMMAND_TIMEOUT, ENDPOINTS, WRITE_OUT};
use crate::session::{Environment, Session, block_on};
use connection::Connection;
use etcd_base::args::{Flag, Parsed, Values, flags};
use etcd_base::types::clock::unix_time;
use etcd_base::types::go_formats::io_error;
use etcd_base::types::url::{Url, mask_logins};
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::format::Format;
use etcd_command::output::show;
use etcd_command::{Arguments, Command};
use installations::{Installations, Processes};
use judgement::{Facts, judge};
use member_files::MemberFiles;
use report::Report;
use rivals::Rival;
use service::LocalService;
use survey::Survey;

/// Larger stores and snapshots are not hashed: the work would outlast the command.
const MAX_HASHED_BYTES: u64 = 512 << 20;
const NO_ENDPOINTS: &str = "the lookup of the cluster's endpoints did not finish in time";

flags! { FLAGS + [ARCHIVE];
    BACKUP_DIR: String = "backup-dir", "directory of the snapshots to check (default: the directory of etcd-backup.service)";
    BUNDLE: String = "bundle", "also write diagnostics for a bug report to this file, which must not exist yet";
}

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    arguments: Arguments::None,
    min_prefix: 3,
    run: Some(|_, parsed, environment| block_on(run(parsed, environment))),
    description: "Reports how many machines may fail without losing the quorum. Then lists each problem, worst\n\
                  first, with the evidence, the command that fixes it, and a runbook. On a member's machine,\n\
                  doctor also checks the backups and explains why the service does not start. Doctor changes\n\
                  nothing, and finishes within --command-timeout.\n\n\
                  The exit code is 2 for a critical finding, 1 for a warning, and otherwise 0.\n\
                  The code is 3 instead of 0 if a member could not be checked or compared with\n\
                  the others.",
    example: "doctor\ndoctor -w json\ndoctor --bundle report.json",
    ..command("doctor", "[flags]", "Finds what is wrong with a cluster, and says how to fix it")
};

/// The moments by which the steps must end, as shares of `--command-timeout`.
#[derive(Clone, Copy)]
struct Deadlines {
    limit: Duration,
    /// From here on the peer ports are called, if a member has not responded.
    peers: Instant,
    login: Instant,
    members: Instant,
    second_sample: Instant,
    end: Instant,
}

impl Deadlines {
    fn starting_now(limit: Duration) -> Self {
        let now = Instant::now();
        let limit = limit.min(Duration::from_secs(86_400));
        let at = |percent: u32| now + limit * percent / 100;
        let peers = at(10).min(now + Duration::from_millis(500));
        Self { limit, peers, login: at(25), members: at(60), second_sample: at(70), end: at(90) }
    }
}

async fn run(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let typed = parsed.values.clone();
    let format = Session::resolve(&mut parsed.values, environment)?;
    let is_client = applications::connect_as_client(&mut parsed.values);
    let values = &parsed.values;
    if !matches!(format, Format::Simple | Format::Json) {
        return Err(Failure::unsupported(values.text(&WRITE_OUT)));
    }
    // The check of the service changes the working directory.
    let bundle = absolute(values, &BUNDLE)?;
    let backup_dir = absolute(values, &BACKUP_DIR)?;
    let mut sources = backups::given(values.non_empty(&ARCHIVE), backup_dir, environment)?;
    let limit = values.get(&COMMAND_TIMEOUT);
    let session = timeout(limit, Session::unconnected(values, format)).await;
    let connection = Connection::new(if is_client { values } else { &typed }, values);
    let deadlines = Deadlines::starting_now(limit);
    let unit = LocalService::of_unit(environment, values.is_given(&ENDPOINTS));
    let installed = unit.as_ref().map(|unit| unit.installation.clone());
    let processes = blocking(deadlines.login, Processes::find).await.unwrap_or_default();
    let endpoints = session.iter().flatten().flat_map(|session| session.client.endpoints());
    let urls: Vec<_> = endpoints.map(|endpoint| endpoint.url.clone()).collect();
    let (service, rivals) = local_service(unit, &processes, &urls, deadlines.login).await;
    let layout = former_members::layout(values);
    let mut survey = first_survey(session, service.as_ref(), environment, deadlines).await;
    let service = service.filter(|service| service.belongs_to(&survey));
    survey.connection = connection;
    survey.installations =
        Installations::new(service.as_ref(), processes, layout.as_ref(), urls.first());
    let has_unit = service.as_ref().is_some_and(LocalService::is_unit);
    if has_unit && sources.is_empty() {
        sources = backups::of_units(environment);
    }
    let beside = layout.as_ref().filter(|_| urls.iter().all(|url| url.is_local()));
    let beside = beside.map(|layout| installations::of_directory(layout, urls.first()));
    let keeper = service.as_ref().map(|service| service.installation.clone()).or(beside);
    let pki_dir = keeper.as_ref().and_then(etcd_installation::Installation::pki_dir);
    let peer_urls = peer_certificates::plan(service.as_ref(), &survey);
    let hosts = names::plan(service.as_ref(), &survey);
    let responder = survey.probes.iter().find(|probe| probe.is_here && probe.responds());
    let responder = responder.and_then(|probe| probe.url().cloned());
    let cluster = survey.cluster;
    let is_silent = service.is_none() && !survey.probes.iter().any(|probe| probe.responds());
    let joining = match layout.clone().filter(|_| is_silent) {
        Some(dir) => blocking(deadlines.end, move || service::join_without_member(&dir)).await,
        None => None,
    };
    let wants_log = bundle.is_some() && has_unit;
    let (
        (),
        backups,
        examination,
        log,
        holdings,
        ca_keys,
        applications,
        files,
        handshakes,
        lookups,
        machine,
    ) = join!(
        survey.complete(deadlines),
        backups::read(sources, cluster, pki_dir, deadlines.end),
        async { Some(service.as_ref()?.examine(responder, deadlines.end).await) },
        async {
            if wants_log { service::journal("debug", 2000, deadlines.end).await } else { None }
        },
        async { Some(former_members::read(layout.clone()?, deadlines.end).await) },
        async { Some(ca_keys::read(layout.clone()?, deadlines.end).await) },
        blocking(deadlines.end, applications::read),
        blocking(deadlines.end, move || keeper.map(MemberFiles::read)),
        peer_certificates::call(service.as_ref(), peer_urls, deadlines.end),
        names::look_up(hosts, deadlines.end),
        this_machine::read(has_unit, environment, deadlines.end),
    );
    let service = service.zip(examination);
    let applications = applications.unwrap_or_else(|| vec![Err(backups::LATE.to_owned())]);
    let facts = Facts {
        survey,
        service,
        machine,
        rivals,
        backups,
        ca_keys,
        applications,
        installed,
        files: files.flatten(),
        joining: joining.flatten(),
        handshakes,
        lookups,
        now: unix_time().as_secs_f64(),
    };
    let mut report = judge(&facts);
    if let Some(holdings) = holdings {
        former_members::check(holdings, &facts, &mut report);
    }
    present(report, &facts, format, bundle.as_deref(), log.as_deref())
}

/// Without a session, the survey only says why there is none.
async fn first_survey(
    session: Result<Result<Session, Failure>, Elapsed>,
    service: Option<&LocalService>,
    environment: &Environment,
    deadlines: Deadlines,
) -> Survey {
    match session {
        Ok(Ok(session)) => Survey::take(&session, service, environment, deadlines).await,
        Ok(Err(failure)) => {
            Survey::without_client(failure.message.unwrap_or_default(), environment)
        }
        Err(_) => Survey::without_client(NO_ENDPOINTS.to_owned(), environment),
    }
}

/// What runs this machine's member, and the servers that keep the unit from starting.
async fn local_service(
    unit: Option<LocalService>,
    processes: &Processes,
    endpoints: &[Url],
    deadline: Instant,
) -> (Option<LocalService>, Vec<Rival>) {
    let rivals = rivals::find(unit.as_ref(), processes, deadline).await;
    if rivals.iter().any(Rival::has_data_dir) {
        return (unit, rivals);
    }
    (LocalService::choose(unit, processes, endpoints, deadline).await, rivals)
}

fn present(
    mut report: Report,
    facts: &Facts,
    format: Format,
    bundle: Option<&Path>,
    log: Option<&str>,
) -> Result<(), Failure> {
    report.sort();
    let text = if format == Format::Json { format!("{}\n", report.json()) } else { report.text() };
    show(mask_logins(&text).as_bytes())?;
    if let Some(path) = bundle {
        let service = facts.service.as_ref().map(|(service, _)| service);
        save(path, &bundle::contents(&report, &facts.survey, service, log))?;
    }
    match report.exit_code() {
        0 => Ok(()),
        code => Err(Failure::silent(ExitKind::Child(code))),
    }
}

fn absolute(values: &Values, flag: &Flag<String>) -> Result<Option<PathBuf>, Failure> {
    let path = values.given(flag).map(std::path::absolute).transpose();
    path.map_err(|error| Failure::bad_args(format!("--{}: {error}", flag.name)))
}

fn save(path: &Path, contents: &str) -> Result<(), Failure> {
    etcd_base::files::create_private(path, mask_logins(contents).as_bytes()).map_err(|error| {
        let path = path.display();
        let why = io_error(&error);
        Failure::bad_args(format!(
            "cannot create {path}: {why}; pass the path of a new file to --bundle"
        ))
    })?;
    eprintln!("The bundle is in {}.", path.display());
    Ok(())
}

/// Runs work that may hang on a disk or another program. `None` if it has not ended in time.
async fn blocking<T: Send + 'static>(
    deadline: Instant,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    timeout_at(deadline, tokio::task::spawn_blocking(work)).await.ok()?.ok()
}
