//! Opens the WAL and the state machine, once the disk has space for them.

use std::sync::Arc;
use std::time::Duration;

use super::auth_tokens::Authenticators;
use super::error::ServerError;
use super::service_status::{Phase, StatusReporter};
use crate::config::{ClusterState, Config};
use crate::failpoint::scaled;
use crate::state::{self, CompactionThrottle, Machine, Reader, SnapshotInbox};
use crate::storage::datadir::{DataDir, stored_identity};
use crate::storage::disk_space::{FreeSpace, Space};
use crate::storage::engine::{self, Engine};
use crate::storage::go_etcd_data;
use crate::storage::wal::{Recovered, Synced, Wal, WalOptions};
use crate::tasks::Supervisor;
use crate::telemetry::metrics::{Registry, buckets};

/// A WAL sync that takes longer is logged, as in etcd.
const SLOW_SYNC: Duration = Duration::from_secs(1);
const SPACE_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Refuses to bootstrap an empty store in a default directory near the data of a Go etcd, and warns
/// if the directory is explicit. This server may have replaced that etcd, whose clients would then
/// find their keys gone.
pub(super) fn check_for_go_etcd_data(config: &Config) -> Result<(), ServerError> {
    let member = &config.member;
    let root = &member.data_dir;
    if go_etcd_data::has_log(root) && matches!(stored_identity(root), Ok(Some(_))) {
        tracing::warn!(
            "data-dir" = %root.display(),
            "the Go etcd has run on this directory without --wal-dir, and began an empty store in \
             member/wal and member/snap; what clients wrote to it is not in this member's store"
        );
    }
    // A joining member receives all data from the cluster.
    if config.cluster.initial_cluster_state == ClusterState::Existing {
        return Ok(());
    }
    let Some(old) = go_etcd_data::beside(&member.data_dir) else { return Ok(()) };
    let new = std::path::absolute(&member.data_dir).unwrap_or_else(|_| member.data_dir.clone());
    if member.data_dir_follows {
        return Err(ServerError::InPlaceOf { old, new });
    }
    tracing::warn!(
        "data-dir" = %new.display(),
        found = %old.display(),
        "beginning an empty store, as --data-dir names a new directory; the data of a Go etcd that was found near \
         it is not read; {}",
        go_etcd_data::KEEP_KEYS
    );
    Ok(())
}

pub(super) fn open_wal(
    config: &Config,
    data_dir: &DataDir,
    registry: &Registry,
) -> Result<(Wal, Recovered), ServerError> {
    let must_exist = data_dir.identity().is_some();
    let options =
        WalOptions { must_exist, cipher: data_dir.cipher(), ..wal_options(config, registry) };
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
pub(super) async fn wait_for_space(space: &Space, reporter: &StatusReporter) {
    let mut is_reported = false;
    while space.refresh() == FreeSpace::Full || !space.grants() {
        if !is_reported {
            reporter.set_phase(Phase::WaitingForSpace(space.clone()));
            tracing::error!(
                free = space.free(),
                "by-quota" = space.is_by_quota(),
                "the disk is full; the start waits for space"
            );
            is_reported = true;
        }
        tokio::time::sleep(SPACE_POLL_INTERVAL).await;
    }
}

/// Opens the state machine at its last durably applied entry.
pub(super) fn open_state(
    config: &Config,
    data_dir: &DataDir,
    space: &Space,
    access: &Authenticators,
    supervisor: &Supervisor,
    registry: &Registry,
) -> Result<(Machine, Reader), ServerError> {
    let cipher = data_dir.cipher();
    let engine = engine::Options { space: space.clone(), cipher, ..engine::Options::default() };
    let generations = data_dir.generations();
    let options = state::Options {
        checkpoint: Some(generations.checkpoint()),
        intake: Some(SnapshotInbox { generations, engine: engine.clone() }),
        quota: config.member.quota_backend_bytes,
        pace: pace(config),
        supervisor: Some(supervisor.clone()),
        tokens: Arc::clone(&access.simple),
        ..state::Options::default()
    };
    let open = || Ok(Engine::open(&data_dir.state(), &engine)?);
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
