//! Carries out the steps that `lifecycle::decide` chooses, until the member can start Raft.

use std::time::Duration;

use tokio::time::sleep;

use super::awaited_call::is_called;
use super::conversion;
use super::error::ServerError;
use super::hint::Hints;
use super::listeners::{Interim, Listeners};
use super::open_stores::{OpenLog, StoreOpener, Stores};
use super::service_status::{Phase, StatusReporter};
use super::start_log;
use etcd_api::interim;
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::ids::MemberId;
use etcd_cluster::startup::{self, Identity, Inquiry, PlanError, RejoinError, mark_lost};
use etcd_config::Config;
use etcd_consensus::Bootstrap;
use etcd_installation::Advice;
use etcd_kubernetes::Pod;
use etcd_lifecycle::{
    Contents, ListedMember, Note, Obstacle, OpenStore, PodWait, Refusal, Repair, Step, Wait,
    Witness, decide, is_new_cluster,
};
use etcd_storage::damage::DamageRecord;
use etcd_storage::datadir::{self, GoDataDir};
use etcd_storage::go_etcd_data;
use etcd_storage::history_file::HistoryFile;

const RETRY: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const SEARCHING: &str = "looking for the other members";

/// How a member comes to its cluster.
pub(super) struct Entry {
    pub(super) identity: Identity,
    pub(super) bootstrap: Bootstrap,
    /// What a new member has heard of the cluster before its log has anything.
    pub(super) witness: Option<Witness>,
    pub(super) peers: Vec<(MemberId, Vec<String>)>,
    pub(super) peers_to_leave: Option<Vec<String>>,
    /// Whether the data directory was the Go etcd's.
    pub(super) is_converted: bool,
    /// Whether the cluster that the member joins has the defaults of etcd 3.3.
    pub(super) joins_3_3: bool,
    /// Whether only an operator can repair the member, so that another start would be no different.
    pub(super) needs_operator: bool,
}

impl Entry {
    pub(super) fn is_new(&self) -> bool {
        matches!(self.bootstrap, Bootstrap::Found(_) | Bootstrap::Join)
    }
}

/// Refuses the data of a Go etcd before anything is created or bound: that etcd may still have the
/// ports, and the error of binding them would say less.
pub(super) fn refuse_go_data(config: &Config) -> Result<(), ServerError> {
    // An unusable directory is reported once it is locked.
    let Ok(inquiry) = Inquiry::new(config, None) else { return Ok(()) };
    match decide(&inquiry.facts) {
        Step::Refuse(refusal @ (Refusal::GoEtcd | Refusal::HidesData)) => {
            Err(refused(config, &inquiry, refusal))
        }
        _ if inquiry.facts.contents == Contents::GoEtcd => conversion::check_is_stopped(config),
        _ => {
            start_log::go_etcd_data(config, &inquiry.facts.contents);
            Ok(())
        }
    }
}

/// A start, between its steps.
pub(super) struct Steps<'a> {
    config: &'a Config,
    opener: &'a StoreOpener<'a>,
    bound: &'a Listeners,
    reporter: &'a StatusReporter,
    pod: Option<&'a mut Pod>,
    inquiry: Inquiry<'a>,
    log: Option<OpenLog>,
    /// What responds on the ports while the start waits.
    interim: Option<Interim>,
    quiet: RateLimitedLog,
}

impl<'a> Steps<'a> {
    pub(super) fn new(
        opener: &'a StoreOpener<'a>,
        bound: &'a Listeners,
        pod: Option<&'a mut Pod>,
    ) -> Result<Self, ServerError> {
        let StoreOpener { config, reporter, .. } = *opener;
        let inquiry = Inquiry::new(config, bound.peer_credentials())?;
        let quiet = RateLimitedLog::once_in(LOG_INTERVAL);
        Ok(Self { config, opener, bound, reporter, pod, inquiry, log: None, interim: None, quiet })
    }

    pub(super) async fn run(mut self) -> Result<(Entry, Stores), ServerError> {
        let is_go_data =
            matches!(self.inquiry.facts.contents, Contents::GoEtcd | Contents::Converting);
        let serve = |_| self.bound.serve_for_a_while(&interim::waiting(), &interim::waiting());
        // A conversion serves the ports itself.
        self.interim = self.pod.as_ref().filter(|_| !is_go_data).map(serve).transpose()?;
        self.reporter.set_phase(Phase::Waiting(SEARCHING));
        self.read_pod().await;
        self.record_damage();
        let started = loop {
            match self.advance().await {
                Ok(Some(started)) => break started,
                Ok(None) => {}
                Err(error) => self.go_on_after(error).await?,
            }
        };
        self.stop_interim().await;
        if let Some((pod, facts)) = self.pod.as_mut().zip(self.inquiry.facts.pod.as_ref()) {
            pod.arrive(facts, &self.inquiry.facts.contents);
        }
        Ok(started)
    }

    /// Takes the next step, and opens the stores if it is the last one.
    async fn advance(&mut self) -> Result<Option<(Entry, Stores)>, ServerError> {
        let mut step = self.inquiry.next_step().await?;
        if step == Step::ForceNew && self.pod.is_some() {
            // A pod that the survey has found stopped may have recorded its log's end just before.
            self.read_pod().await;
            step = self.inquiry.next_step().await?;
        }
        let facts = &self.inquiry.facts;
        let is_unread = facts.last_entry.is_none() && facts.contents.intact_data().is_some();
        if is_unread && matches!(step, Step::Wait(Wait::Pod(PodWait::OtherSurvivor(_)))) {
            self.open_store().await?;
        }
        if !matches!(step, Step::Wait(_) | Step::Refuse(_) | Step::OpenStore) {
            tracing::info!(step = step.name(), reason = %step, "chose the next startup step");
        }
        self.remember_loss(&step)?;
        let Some(entry) = self.take(step).await? else { return Ok(None) };
        let log = match self.log.take() {
            Some(log) => log,
            None => self.opener.open_log(&self.inquiry.facts.contents).await?,
        };
        let stores = self.opener.open_state(log, &entry, self.compacts_near_quota(Some(&entry)))?;
        Ok(Some((entry, stores)))
    }

    /// Without an `entry`, the member has a store.
    fn compacts_near_quota(&self, entry: Option<&Entry>) -> bool {
        let compaction = &self.config.compaction;
        let witness = entry.and_then(|entry| entry.witness.as_ref());
        let bootstraps = !self.inquiry.facts.flags.joins
            && entry.is_none_or(|entry| entry.bootstrap != Bootstrap::Join);
        compaction.near_quota
            || compaction.near_quota_if_new
                && is_new_cluster(&self.inquiry.facts.contents, witness, bootstraps)
    }

    /// Makes damage a fact of the decision. Any other error ends the start.
    async fn go_on_after(&mut self, error: ServerError) -> Result<(), ServerError> {
        let contents = &self.inquiry.facts.contents;
        if !error.is_damage() || contents.store().is_none() || contents.fatal_damage().is_some() {
            return Err(error);
        }
        self.log = None;
        self.inquiry.set_damaged(error.to_string());
        self.begin_anew().await?;
        self.record_damage();
        self.reporter.set_phase(Phase::Waiting(SEARCHING));
        Ok(())
    }

    /// Leaves word for `etcd rejoin`, and for the start after this one. That includes a history file
    /// that this start replaces, for which the other members will refuse the store.
    fn record_damage(&self) {
        let root = &self.config.member.data_dir;
        let contents = &self.inquiry.facts.contents;
        if let Some(error) = contents.fatal_damage() {
            DamageRecord::of(root).report(&error);
        } else if let Err(error) = HistoryFile::of(root).verified()
            && error.is_damage()
            && contents.store().is_some()
        {
            DamageRecord::of(root).report(&error);
        }
    }

    /// Returns how the member starts, if this step is the last one.
    async fn take(&mut self, step: Step) -> Result<Option<Entry>, ServerError> {
        let config = self.config;
        match step {
            Step::Resume(note) => {
                log_note(&note, config);
                let needs_operator = note.needs_operator();
                let entry = self.with_store(Bootstrap::Resume);
                return Ok(entry.map(|entry| Entry { needs_operator, ..entry }));
            }
            Step::ForceNew => return Ok(self.with_store(Bootstrap::Alone)),
            Step::Bootstrap { identity, witness } => {
                let bootstrap = Bootstrap::Found(self.inquiry.founders().to_vec());
                return Ok(Some(Entry { witness, ..self.entry(identity, bootstrap) }));
            }
            Step::Join { member, url, cluster } => {
                self.inquiry.check_can_join(member, &url, &cluster).await?;
                let joins_3_3 = self.inquiry.has_defaults_3_3(member, &cluster).await;
                let entry = self.entry(Identity { member, cluster: cluster.id }, Bootstrap::Join);
                let peers = cluster.members.into_iter().map(|it| (MemberId(it.id), it.peer_urls));
                return Ok(Some(Entry {
                    witness: cluster.witness,
                    peers: peers.collect(),
                    joins_3_3,
                    ..entry
                }));
            }
            Step::Refuse(refusal) => return Err(self.refuse(refusal)),
            Step::OpenStore => self.open_store().await?,
            Step::AwaitCall => self.await_call().await?,
            Step::UndoConversion => {
                GoDataDir::clean_up(&config.member.data_dir, config.member.wal_dir.as_deref())?;
                self.inquiry.reread()?;
            }
            Step::Convert { is_alone } => self.convert(is_alone).await?,
            Step::Repair(repair) => self.repair(repair).await?,
            Step::Wait(Wait::PeerHasData(_) | Wait::FormerStore { .. }) => {
                self.wait_for_peers(&step).await?;
            }
            Step::Wait(Wait::Rejoin(obstacle)) => self.wait_to_rejoin(&obstacle).await?,
            other => match self.pod.as_mut() {
                Some(pod) => {
                    // A later step may set the store aside.
                    self.log = None;
                    self.inquiry.facts.open = None;
                    pod.take_step(&other, &self.inquiry.facts).await;
                    self.begin_anew().await?;
                }
                None => return Err(ServerError::Failed(format!("no member can start: {other}"))),
            },
        }
        Ok(None)
    }

    async fn convert(&mut self, is_alone: bool) -> Result<(), ServerError> {
        let keys = self.opener.keys;
        let converting = conversion::run(self.config, keys, is_alone, self.bound, self.reporter);
        let pod = self.pod.as_deref().filter(|_| !is_alone);
        tokio::select! {
            converted = converting => converted?,
            Some(reason) = async { Some(pod?.survivor_named().await) } => {
                return Err(ServerError::Failed(reason));
            }
        }
        self.inquiry.facts.is_converted = true;
        self.inquiry.facts.open = None;
        Ok(self.inquiry.reread()?)
    }

    fn entry(&self, identity: Identity, bootstrap: Bootstrap) -> Entry {
        let is_converted = self.inquiry.facts.is_converted;
        Entry {
            identity,
            bootstrap,
            witness: None,
            peers: Vec::new(),
            peers_to_leave: self.inquiry.facts.peers_to_leave(),
            is_converted,
            joins_3_3: false,
            needs_operator: false,
        }
    }

    fn with_store(&self, bootstrap: Bootstrap) -> Option<Entry> {
        Some(self.entry(self.inquiry.facts.open.as_ref()?.identity, bootstrap))
    }

    async fn read_pod(&mut self) {
        if let Some(pod) = self.pod.as_mut() {
            let (facts, peer_urls) = pod.facts(&self.inquiry.facts.contents).await;
            self.inquiry.set_pod(facts, peer_urls);
        }
    }

    /// Forgets all that may have changed.
    async fn begin_anew(&mut self) -> Result<(), ServerError> {
        self.inquiry.forget_peers();
        self.inquiry.reread()?;
        self.read_pod().await;
        Ok(())
    }

    async fn open_store(&mut self) -> Result<(), ServerError> {
        let compacts_near_quota = self.compacts_near_quota(None);
        let contents = &self.inquiry.facts.contents;
        let (identity, members) = match contents.store() {
            None => conversion::members(self.config).await?,
            Some(store) => {
                let log = self.log.insert(self.opener.open_log(contents).await?);
                if self.pod.is_some() || store.is_lost {
                    self.inquiry.facts.last_entry = Some(log.last_entry(store.identity.member)?);
                }
                let mut members = Vec::new();
                if self.config.cluster.force_new {
                    members = self
                        .opener
                        .members(log, store.identity.member, compacts_near_quota)
                        .await?;
                }
                (store.identity, members)
            }
        };
        let is_log_empty = self.log.as_ref().is_some_and(OpenLog::is_empty);
        let members = members.into_iter().map(ListedMember::from).collect();
        self.inquiry.set_open(OpenStore { identity, is_log_empty, members }).await;
        self.reporter.set_phase(Phase::Waiting(SEARCHING));
        Ok(())
    }

    async fn await_call(&mut self) -> Result<(), ServerError> {
        let Some(store) = &self.inquiry.facts.open else { return self.open_store().await };
        let election_timeout = self.config.member.election_timeout;
        let is_called = is_called(store.identity, self.bound, election_timeout).await?;
        self.inquiry.facts.is_called = Some(is_called);
        Ok(())
    }

    async fn repair(&mut self, repair: Repair) -> Result<(), ServerError> {
        tracing::warn!(%repair, "rejoining the cluster");
        let on_wait =
            |reason: &str| tracing::info!(reason, "waiting for the cluster to admit this member");
        let repaired =
            startup::repair(self.config, self.bound.peer_credentials(), repair, on_wait).await;
        let outcome = match repaired {
            Ok(lines) => {
                for line in lines {
                    tracing::info!("{line}");
                }
                self.inquiry.forget_peers();
                self.inquiry.reread()?;
                Ok(())
            }
            Err(RejoinError::Obstacle(obstacle)) => Err(obstacle),
            Err(error) => return Err(error.into()),
        };
        self.inquiry.facts.repaired = Some(outcome);
        Ok(())
    }

    async fn wait_to_rejoin(&mut self, obstacle: &Obstacle) -> Result<(), ServerError> {
        self.reporter.set_phase(Phase::Waiting(match obstacle {
            Obstacle::Unreachable { .. } => "waiting for the other members in order to rejoin",
            Obstacle::NoQuorum => "waiting for a quorum of the other members in order to rejoin",
            _ => "waiting to rejoin the cluster; the log has the reason",
        }));
        let has_file = matches!(self.inquiry.facts.member_file, Ok(Some(_)));
        self.quiet.log(|hidden| {
            let hint = Hints::of_this_process(self.config).while_waiting(obstacle, has_file);
            tracing::warn!(error = %obstacle, hint, hidden, "cannot rejoin the cluster yet; trying again");
        });
        self.pause().await
    }

    async fn wait_for_peers(&mut self, step: &Step) -> Result<(), ServerError> {
        let status = "waiting for the other members; the log has the reason";
        self.reporter.set_phase(Phase::Waiting(status));
        self.quiet.log(|hidden| {
            tracing::warn!(reason = %step, hidden, "cannot create a new store yet; trying again");
        });
        self.pause().await
    }

    /// Waits before the next decision. Members that wait for each other must hear that none has data.
    async fn pause(&mut self) -> Result<(), ServerError> {
        if self.interim.is_none() && self.inquiry.facts.has_nothing() {
            self.interim =
                Some(self.bound.serve_for_a_while(&interim::empty(), &interim::starting())?);
        }
        sleep(RETRY).await;
        self.begin_anew().await?;
        // The missing disk may have been mounted meanwhile.
        if self.pod.is_none() && !self.inquiry.facts.has_nothing() {
            self.stop_interim().await;
        }
        Ok(())
    }

    async fn stop_interim(&mut self) {
        if let Some(interim) = self.interim.take() {
            interim.stop().await;
        }
    }

    fn remember_loss(&self, step: &Step) -> Result<(), ServerError> {
        let facts = &self.inquiry.facts;
        let marked = facts.contents.lost();
        let is_still_refused = matches!(step, Step::Resume(_)) && facts.has_nothing();
        let Some(lost) = step.lost().or(marked.filter(|_| is_still_refused)) else { return Ok(()) };
        let peers = facts.peers_with_data(lost);
        if marked == Some(lost) && peers.as_ref().is_none_or(|urls| *urls == facts.former_peers) {
            return Ok(());
        }
        match &self.log {
            Some(log) => mark_lost(&log.data_dir, lost, peers),
            None => mark_lost(&self.opener.open_data_dir(&facts.contents)?, lost, peers),
        }
        Ok(())
    }

    fn refuse(&self, refusal: Refusal) -> ServerError {
        // The remedy may be a restore, which needs a directory without the remains of earlier starts.
        if matches!(refusal, Refusal::MemberFile(_) | Refusal::AwaitsRecovery(_))
            && self.log.is_none()
        {
            let member = &self.config.member;
            if let Err(error) = datadir::abandon(&member.data_dir, member.wal_dir.as_deref()) {
                return error.into();
            }
        }
        refused(self.config, &self.inquiry, refusal)
    }
}

/// The error of a refusal, with the files that it is about.
fn refused(config: &Config, inquiry: &Inquiry<'_>, refusal: Refusal) -> ServerError {
    let root = &config.member.data_dir;
    let detailed = match refusal {
        Refusal::GoEtcd | Refusal::LogWithoutStore => {
            let checked = datadir::check_takes_a_store(root, config.member.wal_dir.as_deref());
            checked.err().map(ServerError::from)
        }
        Refusal::HidesData => inquiry.hidden_data().map(|old| {
            let new = std::path::absolute(root).unwrap_or_else(|_| root.clone());
            if go_etcd_data::is_store(&old) {
                ServerError::InPlaceOf { old, new }
            } else {
                ServerError::Beside { old, new }
            }
        }),
        _ => None,
    };
    detailed.unwrap_or_else(|| PlanError::from(inquiry.explain(refusal)).into())
}

fn log_note(note: &Note, config: &Config) {
    match note {
        Note::None => {}
        Note::Unchecked(reason) => tracing::info!("{}", Repair::Unchecked(reason.clone())),
        Note::NotMended(error) => {
            tracing::warn!(%error, "cannot repair this member; starting with its existing store");
        }
        Note::OtherHistory => tracing::error!(
            hint = Hints::of_this_process(config)
                .say("to discard this member's data", &Advice::Rejoin),
            "this member was bootstrapped or restored separately from the other members, and you \
             must decide whose data is right; to discard this member's data, run `etcd rejoin` or \
             empty the data directory"
        ),
        Note::WithoutApi(error) => {
            tracing::warn!(
                error,
                "the Kubernetes API is unavailable, so this pod starts with its existing store"
            );
        }
        Note::NotForced(serving) => {
            let serving: Vec<String> = serving.iter().map(ToString::to_string).collect();
            tracing::warn!(
                "serving-members" = serving.join(","),
                "ignoring --force-new-cluster, because a majority of the cluster runs without \
                 this member and may have newer writes; remove the flag. To force a new cluster \
                 anyway and lose those writes, stop the other members first"
            );
        }
    }
}
