//! This machine's `etcd.service`: whether it is a member of the cluster, and why it does not start.

use std::path::Path;
use std::process::{Command, Stdio};

use futures::join;
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use super::blocking;
use super::members::RESTART;
use super::report::{Finding, Report, Severity};
use super::survey::{Probe, Survey};
use crate::cli::preflight::start_refusals;
use crate::cli::rejoin::{self, Contents, Inquiry, Obstacle, RejoinError, Step};
use crate::config::{Config, Launch, Loaded, Service};
use crate::ctl::session::Environment;
use crate::storage::datadir::inspect;
use crate::telemetry::metrics::Registry;
use crate::transport::{Credentials, Metrics};
use crate::types::url::Url;

/// How the warnings about a misspelt variable and a misspelt key begin.
const UNKNOWN_SETTING: [&str; 2] = ["unrecognized environment variable", "unknown key"];

pub(super) struct LocalService {
    launch: Result<Launch, String>,
    /// Whether the unit runs a script, whose flags are not known.
    is_wrapped: bool,
    pub(super) loaded: Option<Loaded>,
    /// The configuration, or what is valid of it.
    config: Option<Config>,
    are_endpoints_given: bool,
}

/// What the local files say about a service that does not respond.
#[derive(Default)]
pub(super) struct Start {
    /// The settings, certificates and keys that a start refuses.
    refusals: Vec<String>,
    membership: Membership,
    /// The output of `systemctl show`.
    state: Option<String>,
    last_error: Option<String>,
}

#[derive(Default)]
enum Membership {
    #[default]
    Sound,
    /// The service has never run, and makes its certificates at its first start.
    New,
    /// What `etcd rejoin` would mend.
    Mendable(String),
    /// An error that says itself what to do.
    Broken(String),
    Unchecked(String),
}

impl LocalService {
    pub(super) fn find(environment: &Environment, are_endpoints_given: bool) -> Option<Self> {
        let service = Service::find(environment.get("SYSTEMD_UNIT_PATH").map(String::as_str))?;
        let launch = service.launch();
        let is_wrapped = matches!(launch, Ok((_, Some(_))));
        let launch = launch.map(|(launch, _)| launch);
        let loaded = launch.as_ref().ok().and_then(|launch| launch.load().ok());
        let config = loaded.as_ref().map(|loaded| loaded.config.clone());
        let config = config.or_else(|| launch.as_ref().ok().map(Launch::load_unchecked));
        Some(Self { launch, is_wrapped, loaded, config, are_endpoints_given })
    }

    pub(super) fn is_at(&self, probe: &Probe) -> bool {
        let Some(url) = probe.url() else { return !self.are_endpoints_given };
        let Some(Config { member, .. }) = &self.config else {
            return url.is_local() || !self.are_endpoints_given;
        };
        let listens = |own: &Url| url.is_local() && own.port() == url.port();
        member.advertise_client_urls.iter().any(|own| own.authority == url.authority)
            || member.listen_client_urls.iter().any(listens)
            || (url.is_local() && !self.are_endpoints_given)
    }

    /// False on a machine that has the package, and is only a client of this cluster.
    pub(super) fn belongs_to(&self, survey: &Survey) -> bool {
        survey.probes.iter().any(|probe| self.is_at(probe))
    }

    pub(super) fn responds(&self, survey: &Survey) -> bool {
        survey.probes.iter().any(|probe| self.is_at(probe) && probe.responds())
    }

    /// The client URLs that the other members list on their peer ports.
    pub(super) async fn client_urls_of_cluster(&self, deadline: Instant) -> Vec<String> {
        let Some(config) = &self.config else { return Vec::new() };
        let Ok(credentials) = peer_credentials(config) else { return Vec::new() };
        let standings = timeout_at(deadline, rejoin::standings(config, credentials.as_ref()));
        let members = standings.await.into_iter().flatten().flat_map(|(_, it)| it.members);
        members.flat_map(|member| member.client_urls).collect()
    }

    pub(super) async fn examine(&self, deadline: Instant) -> Start {
        let launch = self.launch.clone();
        let runtime = Handle::current();
        let unchecked = |why: &str| (Vec::new(), Membership::Unchecked(why.to_owned()));
        let is_wrapped = self.is_wrapped;
        let files = blocking(deadline, move || match launch {
            Ok(_) if is_wrapped => unchecked("the unit runs another program"),
            Ok(launch) => match start_refusals(launch) {
                (refusals, Some(config)) if refusals.is_empty() => {
                    (refusals, runtime.block_on(membership(&config)))
                }
                (_, Some(config)) if is_new(&config) => (Vec::new(), Membership::New),
                (refusals, _) => {
                    (refusals, Membership::Unchecked("that needs usable settings".to_owned()))
                }
            },
            Err(why) => (vec![why], Membership::Sound),
        });
        let properties = "--property=ActiveState,SubState,StatusText".to_owned();
        let show = vec!["show".to_owned(), properties, "etcd.service".to_owned()];
        let (files, state, log) =
            join!(files, output("systemctl", show, deadline), journal("info", 50, deadline));
        let (refusals, membership) = files.unwrap_or_else(|| unchecked("no result in time"));
        Start { refusals, membership, state, last_error: log.as_deref().and_then(last_error) }
    }
}

fn is_new(config: &Config) -> bool {
    let is_missing = |path: &Path| path.try_exists().is_ok_and(|exists| !exists);
    config.pki_dir.as_ref().is_some_and(|dir| is_missing(&dir.join("ca.crt")))
        && inspect(&config.member.data_dir, None).is_ok_and(|it| it == Contents::EMPTY)
        && config.member.member_file.as_deref().is_none_or(is_missing)
}

fn peer_credentials(config: &Config) -> Result<Option<Credentials>, String> {
    let open = |_| {
        let metrics = Metrics::new(&Registry::new());
        Credentials::open_for_peers(config.peer_tls.clone(), config.tls.clone(), metrics)
    };
    config.peer_tls.cert_file.as_ref().map(open).transpose().map_err(|error| error.to_string())
}

async fn membership(config: &Config) -> Membership {
    let credentials = match peer_credentials(config) {
        Ok(credentials) => credentials,
        Err(why) => return Membership::Unchecked(why),
    };
    let mut inquiry = match Inquiry::new(config, credentials.as_ref()) {
        Ok(inquiry) => inquiry,
        Err(error) => return Membership::Broken(error.to_string()),
    };
    if matches!(inquiry.facts.contents, Contents::Empty(_) | Contents::Member(_)) {
        match rejoin::diagnose(config, credentials.as_ref()).await {
            Ok(repair) if repair.is_needed() => return Membership::Mendable(repair.to_string()),
            Ok(repair) if !repair.is_checked() => return Membership::Unchecked(repair.to_string()),
            // A machine without a store and without others may bootstrap a cluster.
            Ok(_) | Err(RejoinError::Obstacle(Obstacle::NoOthers)) => {}
            Err(RejoinError::Obstacle(error @ Obstacle::Unreachable { .. })) => {
                return Membership::Unchecked(error.to_string());
            }
            Err(error) => return Membership::Broken(error.to_string()),
        }
    }
    match inquiry.preview().await {
        Ok(Step::Refuse(refusal)) => Membership::Broken(format!("a start is refused: {refusal}")),
        Ok(step @ Step::Wait(_)) => Membership::Broken(format!("a start waits: {step}")),
        Ok(_) => Membership::Sound,
        Err(error) => Membership::Broken(format!("a start is refused: {error}")),
    }
}

async fn output(program: &'static str, words: Vec<String>, deadline: Instant) -> Option<String> {
    let run = move || Command::new(program).args(words).stdin(Stdio::null()).output();
    let output = blocking(deadline, run).await?.ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The last lines of the service's log, down to a syslog priority.
pub(super) async fn journal(priority: &str, lines: usize, deadline: Instant) -> Option<String> {
    let words = format!("--unit=etcd.service --output=cat --priority={priority} --lines={lines}");
    output("journalctl", words.split(' ').map(str::to_owned).collect(), deadline).await
}

/// The last line of the server, if that is an error. An earlier error did not end it.
fn last_error(log: &str) -> Option<String> {
    let mut lines = log.lines().rev().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let line = lines.find(|line| line.get("level").is_some())?;
    let text = |field: &str| line.get(field).and_then(Value::as_str);
    let parts = [text("msg"), text("error")].into_iter().flatten();
    matches!(text("level")?, "error" | "fatal" | "panic")
        .then(|| parts.collect::<Vec<_>>().join(": "))
}

/// `start` is `None` if the service responds.
pub(super) fn check(service: Option<&LocalService>, start: Option<&Start>, report: &mut Report) {
    let Some(service) = service else {
        return report.unchecked("the service and its files: run this on a member's machine");
    };
    let warnings = service.loaded.iter().flat_map(|loaded| &loaded.warnings);
    let is_unknown = |text: &&String| UNKNOWN_SETTING.iter().any(|words| text.contains(words));
    let unknown: Vec<String> = warnings.filter(is_unknown).cloned().collect();
    if !unknown.is_empty() {
        let summary = "This machine's service has a setting that does not exist, and ignores it.";
        let finding = Finding::new(Severity::Warning, "setting-unknown", summary).evidence(unknown);
        report.add(finding.remedy("Correct or remove it, and restart the member:", RESTART));
    }
    match start {
        Some(start) => explain(start, report),
        None => report.checked("this machine's service"),
    }
}

fn explain(start: &Start, report: &mut Report) {
    let is_denied = |text: &&String| text.to_lowercase().contains("permission denied");
    let (denied, refusals): (Vec<_>, Vec<_>) = start.refusals.iter().partition(is_denied);
    if !denied.is_empty() {
        report
            .unchecked("the files of etcd.service, which this user may not read: run this as root");
    }
    let property = |name: &str| {
        let lines = start.state.iter().flat_map(|state| state.lines());
        lines.filter_map(|line| line.strip_prefix(name)).find(|value| !value.is_empty())
    };
    let state = property("ActiveState=");
    let mut finding =
        Finding::new(Severity::Critical, "service", "etcd.service does not serve on this machine.")
            .evidence(refusals.iter().map(|refusal| format!("a start is refused: {refusal}")))
            .evidence(state.map(|state| {
                format!("systemd has it as {state} ({})", property("SubState=").unwrap_or_default())
            }))
            .evidence(property("StatusText=").map(|text| format!("its last status is: {text}")))
            .evidence(start.last_error.iter().map(|error| format!("its log ends with: {error}")));
    let mut has_cause = !refusals.is_empty() || start.last_error.is_some();
    match &start.membership {
        Membership::Sound => {}
        Membership::New => {
            let finding = finding.evidence(["it has never been started".to_owned()]);
            return report.add(finding.remedy("Start it:", "systemctl enable --now etcd"));
        }
        Membership::Unchecked(why) => {
            report.unchecked(format!("this machine's data and membership: {why}"))
        }
        Membership::Broken(error) if is_denied(&error) => {
            report.unchecked(format!("this machine's data and membership: {error}"));
        }
        Membership::Broken(error) => {
            finding = finding.evidence([error.clone()]);
            has_cause = true;
        }
        Membership::Mendable(repair) => {
            let finding = finding.evidence([format!("`etcd rejoin` finds: {repair}")]);
            return report.add(
                finding.remedy("Mount the disk if it is missing. Otherwise run:", "etcd rejoin"),
            );
        }
    }
    if has_cause {
        report.add(finding.remedy("Mend that, and start it:", RESTART));
    } else if state == Some("activating") {
        let advice = "It is starting, or waits for a quorum. Check again in a moment.";
        finding.severity = Severity::Warning;
        report.add(finding.advice(advice));
    } else if state != Some("active") {
        let finding = finding.evidence(["no cause was found in its files".to_owned()]);
        report.add(
            finding
                .remedy("Start it:", RESTART)
                .remedy("If it stops again, read its log:", "journalctl -u etcd -n 50"),
        );
    }
}
