//! The core of consensus and the tasks around it, from their start to their end.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{InitializeError, RaftError};
use openraft::storage::RaftLogStorage;
use openraft::{Config, EntryPayload};

use super::early_election::watch_leader;
use super::election_timer::run_election_timer;
use super::heartbeats::beat;
use super::leadership::follow;
use super::log_store::LogStore;
use super::quorum_warning::QuorumWarning;
use super::snapshot_policy::with_snapshots;
use super::types::{LogEntry, LogId, Peer, Vote};
use crate::consensus::applying::apply_thread::ApplyQueue;
use crate::consensus::applying::state_machine::{Applier, Durable};
use crate::consensus::error::ConsensusError;
use crate::consensus::member_parts::{Beginning, Member, Settings};
use crate::consensus::node::Core;
use crate::consensus::peers::Network;
use crate::consensus::propose::batcher::Batcher;
use crate::consensus::propose::proposer::Shared;
use crate::consensus::read::linearizable_reads::LinearReader;
use crate::state::Reader;
use crate::tasks::joined::FutureSet;
use crate::tasks::{Stage, Stop, Supervisor};
use crate::types::ids::MemberId;

/// What is needed to start the core and its tasks.
pub(crate) struct RaftCoreParts {
    pub(crate) id: MemberId,
    pub(crate) config: Arc<Config>,
    pub(crate) settings: Settings,
    pub(crate) shared: Arc<Shared>,
    pub(crate) network: Network,
    pub(crate) beginning: Beginning,
    pub(crate) supervisor: Supervisor,
}

impl RaftCoreParts {
    /// Starts the core; founds the cluster if nothing has been written yet.
    pub(crate) async fn start(
        &self,
        mut log: LogStore,
        apply_queue: ApplyQueue,
        state: Durable,
    ) -> Result<Core, ConsensusError> {
        if let Beginning::Found(founders) = &self.beginning
            && let [only] = founders.as_slice()
            && only.id == self.id
            && state.applied.is_none()
        {
            found_alone(&mut log, only).await.map_err(ConsensusError::Log)?;
        }
        let identity = self.network.links.identity();
        let owner = (identity.cluster, identity.member);
        let applier =
            Applier::new(apply_queue, Arc::clone(&self.shared), state, log.on_disk(), owner);
        let config = Arc::clone(&self.config);
        let network = self.network.clone();
        let core = FutureSet::found(Core::new(self.id.0, config, network, log, applier)).await;
        let core = core.map_err(core_error)?;
        if let Beginning::Found(founders) = &self.beginning {
            let founders: BTreeMap<u64, Peer> = founders.iter().map(founder).collect();
            match core.initialize(founders).await {
                // A log that has entries was founded before.
                Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
                Err(error) => return Err(core_error(error)),
            }
        }
        let id = self.id.0;
        let alone = core
            .with_raft_state(move |state| state.membership_state.effective().voter_ids().eq([id]))
            .await
            .map_err(core_error)?;
        if alone {
            // No other member could win: waiting for an election timeout would only delay the start.
            core.trigger().elect(false).await.map_err(core_error)?;
        }
        Ok(core)
    }

    pub(crate) fn run_tasks(&self, core: &Core, reader: &LinearReader, state: Reader) {
        let stop = || self.supervisor.stop_token(Stage::Consensus);
        let shared = || Arc::clone(&self.shared);
        let links = self.network.links.clone();
        self.spawn("probe", self.network.clone().probe(stop()));
        let beating = beat(core.clone(), shared(), links.clone(), self.settings.heartbeat, stop());
        self.spawn("heartbeats", beating);
        let (network, settings) = (|| self.network.clone(), self.settings);
        self.spawn("election-timer", run_election_timer(core.clone(), network(), settings, stop()));
        if settings.early_election {
            let watch = watch_leader(core.clone(), network(), settings.election, stop());
            self.spawn("early-election", watch);
        }
        let warning = QuorumWarning {
            core: core.clone(),
            shared: shared(),
            links: links.clone(),
            reader: state,
        };
        self.spawn("quorum-warning", warning.run(stop()));
        let batcher = Batcher::new(shared(), core.clone(), links.clone(), self.supervisor.clone());
        self.spawn("batcher", batcher.run(stop()));
        self.spawn("reads", reader.clone().run(stop()));
        self.spawn(
            "leadership",
            follow(shared(), core.clone(), links, self.supervisor.clone(), stop()),
        );
        let (keeper, core_to_trim) = (shared(), core.clone());
        let (entries, stop_keeping) = (self.config.max_in_snapshot_log_to_keep, stop());
        self.spawn("log-retention", async move {
            keeper.retention.run(core_to_trim, entries, stop_keeping).await;
        });
        self.spawn("consensus", shut_down(core.clone(), shared(), stop()));
    }

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.supervisor.spawn(name, Stage::Consensus, task);
    }
}

/// Begins an empty log with its only member, at term 1 as in etcd, so that the first leader has term 2. Openraft would
/// begin at term 0.
async fn found_alone(log: &mut LogStore, member: &Member) -> std::io::Result<()> {
    if log.last()?.is_some() || log.newest().term() > 0 {
        return Ok(());
    }
    let payload = EntryPayload::Membership(BTreeMap::from([founder(member)]).into());
    log.append_durably(LogEntry { log_id: LogId::new_term_index(0, 0), payload }).await?;
    log.save_vote(&Vote::new(1, member.id.0)).await
}

/// Ends the core once asked to stop. The apply thread ends by itself when the core no longer feeds
/// it, with everything that was committed applied and durable.
async fn shut_down(core: Core, shared: Arc<Shared>, stop: Stop) {
    stop.stopped().await;
    if core.shutdown().await.is_err() {
        tracing::error!("consensus core panicked while it stopped");
    }
    shared.queue.close();
}

/// A member as the log knows it, with its id.
pub(crate) fn founder(member: &Member) -> (u64, Peer) {
    let (name, peer_urls) = (member.name.clone(), member.peer_urls.clone());
    (member.id.0, Peer { name, peer_urls, replaces: 0 })
}

pub(crate) fn core_config(settings: &Settings) -> Result<Config, ConsensusError> {
    // openraft's own timers are off: `election_timer.rs` and `heartbeats.rs` take their part. What is left of these
    // three is how long a heartbeat and a vote may take, and how long a leader that was heard is not voted out. Each is
    // the election timeout, but they must be ascending.
    let election = millis(settings.election);
    let config = Config {
        cluster_name: "etcd".into(),
        heartbeat_interval: election.saturating_sub(2),
        election_timeout_min: election.saturating_sub(1),
        election_timeout_max: election,
        enable_heartbeat: false,
        enable_elect: false,
        // A member that led before it stopped stands for election like any other: a term has one
        // leader, and clients see a new term after a restart, as with etcd.
        enable_leader_restore: Some(false),
        install_snapshot_timeout: 10 * 60 * 1000,
        // Applying stalls when the disk does; the core must not stall with it.
        state_machine_channel_size: Some(64 * 1024),
        ..Config::default()
    };
    let config = with_snapshots(config, settings);
    config.validate().map_err(|error| ConsensusError::Timers(error.to_string()))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn core_error(error: impl std::fmt::Display) -> ConsensusError {
    ConsensusError::Core(error.to_string())
}
