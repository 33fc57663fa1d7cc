//! Starts and stops openraft and the tasks around it.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{InitializeError, RaftError};
use openraft::storage::RaftLogStorage;
use openraft::{Config, EntryPayload, SnapshotPolicy};
use tokio::sync::watch;

use super::early_election::watch_leader;
use super::election_timer::run_election_timer;
use super::heartbeats::run_heartbeats;
use super::leadership::{track_leadership, watch_role};
use super::log_store::LogStore;
use super::quorum_warning::QuorumWarning;
use super::types::{LogEntry, LogId, Peer, Vote};
use crate::applying::apply::Durable;
use crate::applying::apply_thread::ApplyQueue;
use crate::applying::state_machine::Applier;
use crate::error::ConsensusError;
use crate::membership::Member;
use crate::node::Core;
use crate::peers::Network;
use crate::propose::batcher::Batcher;
use crate::propose::proposer::Shared;
use crate::read::linearizable_reads::LinearReader;
use crate::settings::{Bootstrap, Settings};
use etcd_base::tasks::joined::FutureSet;
use etcd_base::tasks::{Stage, Stop, Supervisor};
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::MemberId;
use etcd_state::Reader;
use etcd_storage::wal::Latency;

pub(crate) struct RaftCoreParts {
    pub(crate) id: MemberId,
    pub(crate) config: Arc<Config>,
    pub(crate) settings: Settings,
    pub(crate) shared: Arc<Shared>,
    pub(crate) network: Network,
    pub(crate) wal_latency: Latency,
    pub(crate) bootstrap: Bootstrap,
    pub(crate) supervisor: Supervisor,
}

impl RaftCoreParts {
    /// Starts openraft, and initializes the cluster if this is an initial member with an empty log.
    /// Also returns the signal of [`watch_role`].
    pub(crate) async fn start(
        &self,
        mut log: LogStore,
        apply_queue: ApplyQueue,
        state: Durable,
    ) -> Result<(Core, watch::Receiver<()>), ConsensusError> {
        if let Bootstrap::Found(founders) = &self.bootstrap
            && let [only] = founders.as_slice()
            && only.id == self.id
            && state.applied.is_none()
        {
            bootstrap_single_member(&mut log, only).await.map_err(ConsensusError::Log)?;
        }
        let identity = self.network.links.identity();
        let owner = Identity { member: identity.member, cluster: identity.cluster };
        let applier =
            Applier::new(apply_queue, Arc::clone(&self.shared), state, log.on_disk(), owner);
        let config = Arc::clone(&self.config);
        let network = self.network.clone();
        let started = FutureSet::scope(async {
            let core =
                openraft::Raft::new(self.id.0, config, network, log, applier).await.map(Core::new);
            core.map(|core| (watch_role(&core), core))
        });
        let (role, core) = started.await.map_err(core_error)?;
        if let Bootstrap::Found(founders) = &self.bootstrap {
            let founders: BTreeMap<u64, Peer> = founders.iter().map(founder).collect();
            match core.initialize(founders).await {
                // `NotAllowed` means that the log already has entries from an earlier start.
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
            // The only voter campaigns at once; waiting for the election timeout would just delay
            // the start.
            core.trigger().elect(false).await.map_err(core_error)?;
        }
        Ok((core, role))
    }

    pub(crate) fn run_tasks(
        &self,
        core: &Core,
        role: watch::Receiver<()>,
        reader: &LinearReader,
        state: Reader,
    ) {
        let stop = || self.supervisor.stop_token(Stage::Consensus);
        let shared = || Arc::clone(&self.shared);
        let links = self.network.links.clone();
        self.spawn("probe", self.network.clone().probe(stop()));
        let beating = run_heartbeats(
            core.clone(),
            shared(),
            links.clone(),
            role.clone(),
            self.settings.heartbeat,
            stop(),
        );
        self.spawn("heartbeats", beating);
        let network = || self.network.clone();
        let settings = self.settings;
        let latency = self.wal_latency.clone();
        let timer = run_election_timer(core.clone(), network(), latency, settings, stop());
        self.spawn("election-timer", timer);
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
            track_leadership(shared(), core.clone(), role, links, self.supervisor.clone(), stop()),
        );
        let keeper = shared();
        let core_to_trim = core.clone();
        let entries = self.config.max_in_snapshot_log_to_keep;
        let stop_keeping = stop();
        self.spawn("log-retention", async move {
            keeper.retention.run(core_to_trim, entries, stop_keeping).await;
        });
        self.spawn("consensus", shut_down(core.clone(), shared(), stop()));
    }

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.supervisor.spawn(name, Stage::Consensus, task);
    }
}

/// Initializes the empty log of a single-member cluster at term 1, so that the first leader has
/// term 2 as in etcd. openraft would begin at term 0.
async fn bootstrap_single_member(log: &mut LogStore, member: &Member) -> std::io::Result<()> {
    if log.last()?.is_some() || log.newest().term() > 0 {
        return Ok(());
    }
    let payload = EntryPayload::Membership(BTreeMap::from([founder(member)]).into());
    log.append_durably(LogEntry { log_id: LogId::new_term_index(0, 0), payload }).await?;
    log.save_vote(&Vote::new(1, member.id.0)).await
}

/// Shuts openraft down at `stop`. The apply thread then drains its queue, syncs and ends by itself.
async fn shut_down(core: Core, shared: Arc<Shared>, stop: Stop) {
    stop.stopped().await;
    if core.try_shutdown().await.is_err() {
        tracing::error!("consensus core panicked during shutdown");
    }
    shared.queue.close();
}

/// A member's ID and its record in the Raft membership.
pub(crate) fn founder(member: &Member) -> (u64, Peer) {
    let name = member.name.clone();
    let peer_urls = member.peer_urls.clone();
    (member.id.0, Peer { name, peer_urls, replaces: 0 })
}

pub(crate) fn core_config(settings: &Settings) -> Result<Config, ConsensusError> {
    // openraft's own timers are off; `election_timer.rs` and `heartbeats.rs` replace them. Its
    // heartbeat interval and min and max election timeouts only set the timeouts of heartbeats and
    // pre-votes, and the leader lease. Each should be the election timeout, but they must ascend.
    let election = millis(settings.election);
    let count = settings.snapshot_count;
    let catchup = settings.snapshot_catchup_entries;
    let config = Config {
        cluster_name: "etcd".into(),
        heartbeat_interval: election.saturating_sub(2),
        election_timeout_min: election.saturating_sub(1),
        election_timeout_max: election,
        enable_heartbeat: false,
        enable_elect: false,
        install_snapshot_timeout: 10 * 60 * 1000,
        // Applying stalls when the disk does; openraft's core task must not stall with it.
        state_machine_channel_size: Some(64 * 1024),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(count.max(1)),
        max_in_snapshot_log_to_keep: catchup,
        // openraft must never purge by itself, since it does not know about snapshots being sent.
        purge_batch_size: u64::MAX / 2,
        // `log_reversion.rs` lets openraft see a log shrink only for a store that may begin anew.
        allow_log_reversion: Some(true),
        ..Config::default()
    };
    config.validate().map_err(|error| ConsensusError::Timers(error.to_string()))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

pub(crate) fn core_error(error: impl std::fmt::Display) -> ConsensusError {
    ConsensusError::Core(error.to_string())
}
