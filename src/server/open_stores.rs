//! Opens the WAL and the state machine, once the disk has space for them.

use std::sync::Arc;
use std::time::Duration;

use super::auth_tokens::Authenticators;
use super::error::ServerError;
use super::service_status::{Phase, StatusReporter};
use super::steps::Entry;
use super::{encryption, hardening, start_log};
use etcd_base::failpoint::scaled;
use etcd_base::tasks::Supervisor;
use etcd_base::telemetry::metrics::{Registry, buckets};
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::MemberId;
use etcd_config::Config;
use etcd_consensus::{Member, stored_last_entry, stored_members};
use etcd_lifecycle::Contents;
use etcd_state::{self as state, CompactionThrottle, Machine, Reader, SnapshotInbox};
use etcd_storage::damage::DamageRecord;
use etcd_storage::datadir::{self, DataDir, GoDataDir};
use etcd_storage::disk_space::{FreeSpace, Space};
use etcd_storage::encryption::MasterKeys;
use etcd_storage::engine::{self, Engine};
use etcd_storage::location_mark;
use etcd_storage::wal::{self, Recovered, Synced, Wal, WalOptions};

/// A WAL sync that takes longer is logged, as in etcd.
pub(super) const SLOW_SYNC: Duration = Duration::from_secs(1);
const SPACE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What the stores of a starting member are opened with.
pub(super) struct StoreOpener<'a> {
    pub(super) config: &'a Config,
    pub(super) keys: &'a MasterKeys,
    pub(super) access: &'a Authenticators,
    pub(super) reporter: &'a StatusReporter,
    pub(super) registry: &'a Registry,
    pub(super) supervisor: &'a Supervisor,
}

/// A locked data directory whose WAL is open. Its state is open only if a step has needed it.
pub(super) struct OpenLog {
    state: Option<(Machine, Reader)>,
    wal: Wal,
    recovered: Recovered,
    space: Space,
    damage: DamageRecord,
    pub(super) data_dir: DataDir,
}

impl OpenLog {
    pub(super) fn last_entry(&self, id: MemberId) -> Result<(u64, u64), ServerError> {
        Ok(stored_last_entry(&self.wal, &self.recovered, id)?)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.recovered.is_empty()
    }
}

pub(super) struct Stores {
    pub(super) data_dir: DataDir,
    pub(super) space: Space,
    pub(super) wal: Wal,
    pub(super) recovered: Recovered,
    pub(super) machine: Machine,
    pub(super) reader: Reader,
    pub(super) compacts_near_quota: bool,
}

impl StoreOpener<'_> {
    /// Locks the data directory. Fails unless it still has the `contents` that the start has read.
    pub(super) fn open_data_dir(&self, contents: &Contents) -> Result<DataDir, ServerError> {
        let member = &self.config.member;
        GoDataDir::clean_up(&member.data_dir, member.wal_dir.as_deref())?;
        let data_dir = hardening::open_data_dir(self.config, self.keys)?;
        let locked = data_dir.identity().and_then(|text| Identity::from_text(text).ok());
        if locked != contents.store().map(|store| store.identity) {
            let dir = member.data_dir.display();
            return Err(ServerError::Failed(format!(
                "the data directory {dir} changed during startup: start etcd again"
            )));
        }
        Ok(data_dir)
    }

    pub(super) async fn open_log(&self, contents: &Contents) -> Result<OpenLog, ServerError> {
        let mut data_dir = self.open_data_dir(contents)?;
        let damage = DamageRecord::of(data_dir.root());
        let opened = async {
            data_dir.prepare_log()?;
            data_dir.check_for_leftovers()?;
            let space = Space::new(&data_dir.state(), &data_dir.wal());
            if space.refresh() < FreeSpace::Ample
                && let Err(error) = wal::release_unused(&data_dir.wal())
            {
                tracing::warn!(%error, "cannot release the WAL's preallocated disk space for use during startup");
            }
            wait_for_space(&space, self.reporter).await;
            encryption::apply(&mut data_dir, self.reporter, self.registry)?;
            let wal_dir = self.config.member.wal_dir.as_deref();
            encryption::apply_to_set_aside(&data_dir, wal_dir, self.keys, self.reporter);
            self.reporter.set_phase(Phase::Working("opening the log"));
            Ok((space, open_wal(self.config, &data_dir, &damage, self.registry)?))
        };
        match opened.await {
            Ok((space, (wal, recovered))) => {
                Ok(OpenLog { state: None, wal, recovered, space, damage, data_dir })
            }
            Err(error) => Err(self.abandon(data_dir, error)),
        }
    }

    /// The members that the store of the member `id` knows.
    pub(super) async fn members(
        &self,
        log: &mut OpenLog,
        id: MemberId,
        compacts_near_quota: bool,
    ) -> Result<Vec<Member>, ServerError> {
        let state = self.state(log, compacts_near_quota)?;
        let (machine, _) = log.state.insert(state);
        Ok(stored_members(&log.wal, &log.recovered, machine, id).await?)
    }

    /// Opens the state, and stores the IDs of a new member. That comes after the WAL and the state
    /// exist, and before the first vote; see "Header" in docs/internals/format.md.
    pub(super) fn open_state(
        &self,
        mut log: OpenLog,
        entry: &Entry,
        compacts_near_quota: bool,
    ) -> Result<Stores, ServerError> {
        start_log::member_ids(entry.identity, !entry.is_new(), self.registry);
        let state = self.state(&mut log, compacts_near_quota);
        let OpenLog { wal, recovered, space, mut data_dir, .. } = log;
        let (machine, reader) = match state {
            Ok(state) => state,
            Err(error) => {
                drop(wal);
                return Err(self.abandon(data_dir, error));
            }
        };
        if entry.is_new() {
            data_dir.mark_started(entry.identity.to_text().as_bytes())?;
        }
        if let Err(error) = location_mark::write(data_dir.root(), data_dir.root()) {
            tracing::warn!(%error, "cannot record the data directory's location in the file member/location, which \
                 is used to detect a copied directory; etcd will try again at the next startup");
        }
        Ok(Stores { data_dir, space, wal, recovered, machine, reader, compacts_near_quota })
    }

    fn state(
        &self,
        log: &mut OpenLog,
        compacts_near_quota: bool,
    ) -> Result<(Machine, Reader), ServerError> {
        if let Some(state) = log.state.take() {
            return Ok(state);
        }
        self.reporter.set_phase(Phase::Working("opening the state"));
        open_state(
            self.config,
            log,
            compacts_near_quota,
            self.access,
            self.supervisor,
            self.registry,
        )
    }

    /// Leaves nothing of a first start that fails with `error`.
    fn abandon(&self, data_dir: DataDir, error: ServerError) -> ServerError {
        if data_dir.identity().is_none() {
            drop(data_dir);
            let member = &self.config.member;
            // What stays counts as empty, and `error` says more than this one would.
            let _ = datadir::abandon(&member.data_dir, member.wal_dir.as_deref());
        }
        error
    }
}

fn open_wal(
    config: &Config,
    data_dir: &DataDir,
    damage: &DamageRecord,
    registry: &Registry,
) -> Result<(Wal, Recovered), ServerError> {
    let must_exist = data_dir.identity().is_some();
    let options = WalOptions {
        must_exist,
        cipher: data_dir.cipher(),
        damage: damage.clone(),
        ..wal_options(config, registry)
    };
    let (wal, recovered) = Wal::open(&data_dir.wal(), options)?;
    if let Some(torn) = &recovered.torn {
        tracing::warn!(
            segment = %torn.segment.display(),
            offset = torn.offset,
            bytes = torn.bytes,
            "erased an unfinished write that was never acknowledged"
        );
    }
    Ok((wal, recovered))
}

/// Waits until the disk has space instead of failing, so that a member that a full disk has stopped
/// recovers by itself.
async fn wait_for_space(space: &Space, reporter: &StatusReporter) {
    let mut is_reported = false;
    while space.refresh() == FreeSpace::Full || !space.grants() {
        if !is_reported {
            reporter.set_phase(Phase::WaitingForSpace(space.clone()));
            tracing::error!(
                free = space.free(),
                "by-quota" = space.is_by_quota(),
                "the disk is full; startup is waiting for space"
            );
            is_reported = true;
        }
        tokio::time::sleep(SPACE_POLL_INTERVAL).await;
    }
}

/// Opens the state machine at its last durably applied entry.
fn open_state(
    config: &Config,
    log: &OpenLog,
    compacts_near_quota: bool,
    access: &Authenticators,
    supervisor: &Supervisor,
    registry: &Registry,
) -> Result<(Machine, Reader), ServerError> {
    let engine = engine::Options {
        space: log.space.clone(),
        cipher: log.data_dir.cipher(),
        damage: log.damage.clone(),
        ..engine::Options::default()
    };
    let generations = log.data_dir.generations();
    let options = state::Options {
        checkpoint: Some(generations.checkpoint()),
        intake: Some(SnapshotInbox { generations, engine: engine.clone() }),
        quota: config.member.quota_backend_bytes,
        tolerates_excess: compacts_near_quota,
        pace: pace(config),
        supervisor: Some(supervisor.clone()),
        tokens: Arc::clone(&access.simple),
        ..state::Options::default()
    };
    let open = || Ok(Engine::open(&log.data_dir.state(), &engine)?);
    Machine::open_with(open, engine.cipher.as_ref(), &options, registry)
}

fn pace(config: &Config) -> CompactionThrottle {
    let default = CompactionThrottle::default();
    let compaction = &config.compaction;
    let batch = Some(compaction.batch_limit).filter(|limit| *limit > 0).unwrap_or(default.batch);
    CompactionThrottle { batch, pause: compaction.sleep_interval }
}

fn wal_options(config: &Config, registry: &Registry) -> WalOptions {
    let took = registry.wal_syncs();
    let help = "The latency distributions of write called by WAL.";
    let wrote = registry.histogram("etcd_disk_wal_write_duration_seconds", help, buckets::disk());
    let written =
        registry.gauge("etcd_disk_wal_write_bytes_total", "Total number of bytes written in WAL.");
    WalOptions {
        segment_bytes: scaled(WalOptions::default().segment_bytes),
        fsync: !config.features.unsafe_no_fsync,
        observer: Some(Arc::new(move |synced: Synced| {
            if synced.took > SLOW_SYNC {
                tracing::warn!(
                    took = ?synced.took,
                    "expected-duration" = ?SLOW_SYNC,
                    "slow fdatasync"
                );
            }
            wrote.observe(synced.wrote.as_secs_f64());
            took.observe(synced.took.as_secs_f64());
            written.add(i64::try_from(synced.bytes).unwrap_or(i64::MAX));
        })),
        ..WalOptions::default()
    }
}
