//! This machine's `etcd.service`, or else its server process: whether it is a member of the cluster,
//! and why it does not start.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use futures::future::OptionFuture;
use futures::join;
use serde_json::Value;
use tokio::runtime::Builder;
use tokio::time::{Instant, timeout_at};

use super::blocking;
use super::installations::{Processes, listens_at, of_directory};
use super::survey::{Probe, Survey};
use super::units::Units;
use crate::session::Environment;
use etcd_admin::key_advice;
use etcd_admin::preflight::start_refusals;
use etcd_base::types::phrase::Phrase;
use etcd_base::types::url::Url;
use etcd_cluster::startup::{self, Inquiry, RejoinError, peer_credentials};
use etcd_config::{Config, Loaded};
use etcd_installation::{Advice, CertTask, ClientTask, Installation};
use etcd_lifecycle::{Cause, Contents, MemberFileError, Obstacle, Refusal, Repair, Standing, Step};
use etcd_pki::certs::{Layout, Purpose};
use etcd_proto::etcdserverpb::Member;
use etcd_storage::datadir::{RecoveryDir, inspect};

/// The longest wait for one round of calls to the peer ports.
const MAX_PEER_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) struct LocalService {
    pub(super) installation: Installation,
    /// Why the unit cannot be read.
    error: Option<String>,
    pub(super) loaded: Option<Loaded>,
    /// The warnings of `loaded` about keys and variables that do not exist.
    pub(super) unknown_settings: Vec<String>,
    /// The configuration, or what is valid of it.
    pub(super) config: Option<Config>,
    are_endpoints_given: bool,
}

/// What systemd and the local files say about the service.
pub(super) struct Examination {
    pub(super) unit: Unit,
    /// The URL of the service at which a member responds, which need not be this machine's.
    pub(super) responder: Option<Url>,
    /// The key file of a join that has not finished.
    pub(super) joining: Option<PathBuf>,
    /// The data directory, if `etcd recover` has not finished there.
    pub(super) recovering: Option<PathBuf>,
    /// Whether the last run of `etcd-backup.service` has failed.
    pub(super) has_backup_failed: bool,
    /// `None` unless systemd runs the service.
    pub(super) units: Option<Units>,
    /// `None` if the service serves.
    pub(super) start: Option<Start>,
}

/// The output of `systemctl show`; empty if that has failed.
#[derive(Default)]
pub(super) struct Unit(String);

impl Unit {
    pub(super) async fn show_all(
        units: impl Iterator<Item = &'static str>,
        properties: &str,
        deadline: Instant,
    ) -> Option<Vec<Self>> {
        let words = ["show".to_owned(), format!("--property={properties}")];
        let words = words.into_iter().chain(units.map(str::to_owned)).collect();
        let shown = output("systemctl", words, deadline).await?;
        Some(shown.split("\n\n").map(|unit| Self(unit.to_owned())).collect())
    }

    async fn show(unit: &str, properties: &str, deadline: Instant) -> Self {
        let words = vec!["show".to_owned(), format!("--property={properties}"), unit.to_owned()];
        Self(output("systemctl", words, deadline).await.unwrap_or_default())
    }

    pub(super) fn property(&self, name: &str) -> Option<&str> {
        let mut values = self.0.lines().filter_map(|it| it.strip_prefix(name)?.strip_prefix('='));
        values.find(|value| !value.is_empty())
    }

    pub(super) fn state(&self) -> Option<&str> {
        self.property("ActiveState")
    }

    pub(super) fn is_active(&self) -> bool {
        matches!(self.state(), Some("active" | "reloading"))
    }

    pub(super) fn is_starting(&self) -> bool {
        match self.state() {
            Some("activating") => self.property("SubState") != Some("auto-restart"),
            Some("active") => {
                self.property("StatusText").is_some_and(|it| Phrase::ReadyToConvert.is_in(it))
            }
            _ => false,
        }
    }
}

/// Why a service does not serve.
pub(super) struct Start {
    /// The settings, certificates and keys that a start refuses.
    pub(super) refusals: Vec<String>,
    pub(super) membership: Membership,
    pub(super) last_error: Option<String>,
    pub(super) has_data: bool,
}

pub(super) enum Membership {
    Sound,
    /// The service has never run, and makes its certificates at its first start.
    New,
    /// What `etcd rejoin` would repair.
    Repairable {
        plan: String,
        cause: Option<Cause>,
        /// What an administrator must do first, if one has removed the member.
        admission: Option<ClientTask>,
    },
    /// An error that says itself what to do, and the command among that.
    Broken(String, Option<Advice>),
    Unchecked(String),
}

impl LocalService {
    fn new(installation: Installation, are_endpoints_given: bool) -> Self {
        let launch = &installation.launch;
        let loaded = installation.load().ok();
        let config = loaded.as_ref().map(|loaded| loaded.config.clone());
        let config = Some(config.unwrap_or_else(|| launch.load_unchecked()));
        let unknown_settings = loaded.iter().flat_map(|_| launch.unknown_settings()).collect();
        Self { installation, error: None, loaded, unknown_settings, config, are_endpoints_given }
    }

    pub(super) fn of_unit(environment: &Environment, are_endpoints_given: bool) -> Option<Self> {
        match Installation::of_service(environment.get("SYSTEMD_UNIT_PATH").map(String::as_str)) {
            Ok(found) => Some(Self::new(found?, are_endpoints_given)),
            Err(error) => Some(Self {
                installation: Installation::unknown(),
                error: Some(error),
                loaded: None,
                unknown_settings: Vec::new(),
                config: None,
                are_endpoints_given,
            }),
        }
    }

    /// The unit, unless a server that was started in another way listens at one of the `endpoints`.
    pub(super) async fn choose(
        unit: Option<Self>,
        processes: &Processes,
        endpoints: &[Url],
        deadline: Instant,
    ) -> Option<Self> {
        let Some(process) = endpoints.iter().find_map(|url| processes.at(url)) else { return unit };
        if let Some(unit) = unit {
            let shown = Unit::show("etcd.service", "ActiveState,MainPID", deadline).await;
            let main = shown.property("MainPID").and_then(|id| id.parse().ok());
            let may_run_it =
                main == process.process() || endpoints.iter().any(|url| unit.has_url(url));
            let has_ended =
                process.process().is_some_and(|id| !Path::new(&format!("/proc/{id}")).exists());
            if has_ended || (may_run_it && shown.state() != Some("inactive")) {
                return Some(unit);
            }
        }
        Some(Self::new(process.clone(), true))
    }

    pub(super) fn is_unit(&self) -> bool {
        self.installation.process().is_none()
    }

    pub(super) fn peer_urls(&self) -> &[Url] {
        self.config.as_ref().map_or(&[], |config| &config.member.initial_advertise_peer_urls)
    }

    /// This member's own among the standings.
    pub(super) fn standing<'a>(&self, all: &'a [(Url, Standing)]) -> Option<&'a Standing> {
        all.iter().find(|(url, _)| self.peer_urls().contains(url)).map(|(_, standing)| standing)
    }

    /// The names in `--initial-cluster` that the cluster lacks, if it is smaller than that list.
    pub(super) fn unlisted_members(&self, members: &[Member]) -> Vec<&str> {
        let initial = self.config.iter().map(|config| &config.cluster.initial_members);
        let larger = initial.filter(|initial| initial.len() > members.len()).flatten();
        let unlisted = larger.filter(|(name, urls)| {
            let has_url =
                |it: &Member| urls.iter().any(|url| it.peer_ur_ls.contains(&url.to_string()));
            urls != self.peer_urls() && !members.iter().any(|it| it.name == *name || has_url(it))
        });
        unlisted.map(|(name, _)| name.as_str()).collect()
    }

    pub(super) fn is_at(&self, probe: &Probe) -> bool {
        probe.url().map_or(!self.are_endpoints_given, |url| self.has_url(url))
    }

    fn has_url(&self, url: &Url) -> bool {
        if !self.is_unit() {
            return self.config.as_ref().is_some_and(|config| listens_at(config, url));
        }
        let Some(Config { member, .. }) = &self.config else {
            return url.is_local() || !self.are_endpoints_given;
        };
        let listens = |own: &Url| url.is_local() && own.port() == url.port();
        // The default endpoint is that of the YAML file, whose port a flag or a variable may override.
        let is_default = |own: &Url| {
            !self.are_endpoints_given && own.host() == url.host() && url.port() == Some(2379)
        };
        member
            .advertise_client_urls
            .iter()
            .any(|own| own.authority == url.authority || is_default(own))
            || member.listen_client_urls.iter().any(listens)
            || (url.is_local() && !self.are_endpoints_given)
    }

    /// False on a machine that has the package, and is only a client of this cluster.
    pub(super) fn belongs_to(&self, survey: &Survey) -> bool {
        survey.probes.iter().any(|probe| self.is_at(probe))
    }

    /// What the members say on their peer ports, which also respond without a quorum.
    pub(super) async fn standings(&self, deadline: Instant) -> Option<Vec<(Url, Standing)>> {
        let config = self.config.as_ref()?;
        let credentials = peer_credentials(config).ok()?;
        // Time must be left for a second round, and for the client ports that the members list.
        let limit = MAX_PEER_TIMEOUT.min(deadline.duration_since(Instant::now()) * 2 / 5);
        timeout_at(deadline, Inquiry::all_standings(config, credentials.as_ref(), limit)).await.ok()
    }

    pub(super) async fn examine(&self, responder: Option<Url>, deadline: Instant) -> Examination {
        let config = self.config.clone();
        let data_dir = config.as_ref().map(|it| self.installation.absolute(&it.member.data_dir));
        let show = async |unit, properties| {
            if self.is_unit() {
                Unit::show(unit, properties, deadline).await
            } else {
                Unit::default()
            }
        };
        let (units, backup, recovering, unit, joining, mut start) = join!(
            Units::examine(self, deadline),
            show("etcd-backup.service", "Result"),
            blocking(deadline, move || data_dir.filter(|dir| RecoveryDir::is_unfinished(dir))),
            show("etcd.service", "ActiveState,SubState,StatusText"),
            blocking(deadline, move || startup::unfinished_join(&config?)),
            OptionFuture::from(responder.is_none().then(|| self.examine_start(deadline))),
        );
        // A server may have been started by hand on this machine, in place of the service.
        let is_by_hand =
            unit.state() == Some("inactive") && responder.as_ref().is_some_and(Url::is_local);
        let has_started = unit.is_active() && !unit.is_starting();
        if start.is_none() && unit.state().is_some() && !has_started && !is_by_hand {
            start = Some(self.examine_start(deadline).await);
        }
        Examination {
            unit,
            units,
            responder,
            joining: joining.flatten(),
            recovering: recovering.flatten(),
            has_backup_failed: backup.property("Result").is_some_and(|it| it != "success"),
            start,
        }
    }

    async fn examine_start(&self, deadline: Instant) -> Start {
        key_advice::advise_for(&self.installation);
        let launch = self.error.clone().map_or_else(|| Ok(self.installation.launch.clone()), Err);
        let directory = launch.as_ref().ok().map(|launch| launch.directory.clone());
        let config = self.config.clone();
        let store = blocking(deadline, move || read_store(&directory?, &config?));
        let unchecked = |why: &str| (Vec::new(), Membership::Unchecked(why.to_owned()));
        let is_wrapped = !self.installation.has_known_settings();
        let files = blocking(deadline, move || match launch {
            Ok(_) if is_wrapped => {
                unchecked("the unit runs a script or another program instead of etcd")
            }
            Ok(launch) => match start_refusals(launch) {
                (refusals, Some(config)) if refusals.is_empty() => {
                    (refusals, membership_on_this_thread(&config))
                }
                (_, Some(config)) if is_new(&config) => (Vec::new(), Membership::New),
                (refusals, config) => {
                    let unusable = || {
                        Membership::Unchecked(
                            "the member's configuration is invalid, and must be corrected \
                             first"
                                .to_owned(),
                        )
                    };
                    (refusals, config.as_ref().and_then(with_only_cas).unwrap_or_else(unusable))
                }
            },
            Err(why) => (vec![why], Membership::Sound),
        });
        let log = async { if self.is_unit() { journal("info", 50, deadline).await } else { None } };
        let (files, store, log) = join!(files, store, log);
        let (refusals, mut membership) = files.unwrap_or_else(|| unchecked("no result in time"));
        let (has_data, has_lost_it) = store.flatten().unwrap_or_default();
        // A machine that is gone holds up the diagnosis, but this much needs no other member.
        // Invalid settings may name another directory than the one with the data.
        if has_lost_it && self.loaded.is_some() && matches!(membership, Membership::Unchecked(_)) {
            let restore = Advice::RecoverBackup.instruction(&self.installation);
            let error = format!(
                "this machine was a member, but its etcd data is missing or not safe to start \
                 from; if no member has data any more, {restore}"
            );
            membership = Membership::Broken(error, Some(Advice::Rejoin));
        }
        Start { refusals, membership, last_error: log.as_deref().and_then(last_error), has_data }
    }
}

/// Whether there is data, and whether a member has lost its own. The service runs in `directory`.
fn read_store(directory: &Path, Config { member, .. }: &Config) -> Option<(bool, bool)> {
    let wal_dir = member.wal_dir.as_ref().map(|dir| directory.join(dir));
    let contents = inspect(&directory.join(&member.data_dir), wal_dir.as_deref()).ok()?;
    let was_member = member.member_file.as_ref().is_some_and(|file| directory.join(file).exists());
    let is_missing = was_member && matches!(contents, Contents::Empty(_));
    Some((contents.holds_data(), is_missing || contents.store().is_some_and(|it| it.is_lost)))
}

/// The key file of an unfinished join, if the machine is not recorded as a member of any cluster.
pub(super) fn join_without_member(layout: &Layout) -> Option<(PathBuf, Installation)> {
    let key = startup::unfinished_join_in(layout.dir())?;
    (!layout.member_file().exists()).then(|| (key, of_directory(layout, None)))
}

/// This thread may outlive the command's runtime, whose timers would then panic, so it has its own.
fn membership_on_this_thread(config: &Config) -> Membership {
    match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(membership(config)),
        Err(error) => Membership::Unchecked(error.to_string()),
    }
}

fn is_new(config: &Config) -> bool {
    let is_missing = |path: &Path| path.try_exists().is_ok_and(|exists| !exists);
    config.pki_dir.as_ref().is_some_and(|dir| is_missing(&Layout::of(dir).root()))
        && inspect(&config.member.data_dir, None).is_ok_and(|it| it == Contents::EMPTY)
        && config.member.member_file.as_deref().is_none_or(is_missing)
}

/// A machine that `etcd cert recover` has given the CAs, and that has no certificates yet.
fn with_only_cas(config: &Config) -> Option<Membership> {
    let layout = Layout::of(config.pki_dir.as_ref()?);
    let note = etcd_config::awaited_recovery_file(&layout.member_file());
    if !note.exists() || layout.pair(Purpose::Server, "").certificate.exists() {
        return None;
    }
    let error = format!(
        "{}. First create the member's certificates with `{}`",
        Refusal::AwaitsRecovery(note),
        CertTask::InitAtAddress.command(layout.dir())
    );
    Some(Membership::Broken(error, Some(Advice::RecoverBackup)))
}

async fn membership(config: &Config) -> Membership {
    let credentials = match peer_credentials(config) {
        Ok(credentials) => credentials,
        Err(why) => return Membership::Unchecked(why.to_string()),
    };
    let mut inquiry = match Inquiry::new(config, credentials.as_ref()) {
        Ok(inquiry) => inquiry,
        Err(error) => return Membership::Broken(error.to_string(), None),
    };
    if matches!(inquiry.facts.contents, Contents::Empty(_) | Contents::Member(_)) {
        match startup::diagnose(config, credentials.as_ref()).await {
            Ok(repair) if repair.is_needed() => {
                let cause =
                    if let Repair::Rejoin { cause, .. } = repair { Some(cause) } else { None };
                let admission = startup::needs_administrator(config, &repair)
                    .then(|| ClientTask::add_again(config));
                return Membership::Repairable { plan: repair.to_string(), cause, admission };
            }
            Ok(repair) if !repair.is_checked() => return Membership::Unchecked(repair.to_string()),
            // A machine without a store and without others may bootstrap a cluster.
            Ok(_) | Err(RejoinError::Obstacle(Obstacle::NoOthers)) => {}
            Err(RejoinError::Obstacle(error @ Obstacle::Unreachable { .. })) => {
                return Membership::Unchecked(error.to_string());
            }
            Err(RejoinError::Obstacle(obstacle)) => {
                return Membership::Broken(obstacle.to_string(), after_obstacle(&obstacle));
            }
            Err(error) => return Membership::Broken(error.to_string(), None),
        }
    }
    match inquiry.preview().await {
        Ok(Step::Refuse(refusal)) => {
            let advice = match &refusal {
                Refusal::AwaitsRecovery(_) => Some(Advice::RecoverBackup),
                Refusal::MemberFile(error) => after_member_file(error),
                _ => None,
            };
            Membership::Broken(format!("etcd refuses to start: {refusal}"), advice)
        }
        Ok(step @ Step::Wait(_)) => {
            Membership::Broken(format!("etcd waits at startup: {step}"), None)
        }
        Ok(_) => Membership::Sound,
        Err(error) => Membership::Broken(format!("etcd refuses to start: {error}"), None),
    }
}

fn after_obstacle(obstacle: &Obstacle) -> Option<Advice> {
    match obstacle {
        Obstacle::NoQuorum => Some(Advice::Rejoin),
        Obstacle::DamagedAlone => Some(Advice::RecoverBackup),
        Obstacle::MemberFile(error) => after_member_file(error),
        _ => None,
    }
}

fn after_member_file(error: &MemberFileError) -> Option<Advice> {
    match error {
        MemberFileError::OnlyMember { .. } => Some(Advice::RecoverBackup),
        MemberFileError::NotExpected { .. } => Some(Advice::Rejoin),
        _ => None,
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
