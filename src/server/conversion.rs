//! Converts a data directory of the Go etcd at start, together with the other members.
//!
//! A member gives up the Go etcd's files before its first vote or append, so that it never counts
//! in the majorities of both programs. It waits with that until a majority runs this program: up to
//! then, starting the Go etcd undoes the move.

use std::convert::Infallible;
use std::error::Error;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use super::error::ServerError;
use super::listeners::Listeners;
use super::service_status::{Phase, StatusReporter};
use etcd_api::{Backend, interim};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::ids::MemberId;
use etcd_base::types::range::{KeyRange, V2_PREFIX};
use etcd_cluster::startup::{Identity, Missing, Prepared, go_members, wait_for_majority};
use etcd_config::Config;
use etcd_consensus::{Member, Node};
use etcd_migration::conversion::{self, Converted, Progress, convert};
use etcd_migration::go::directory::lock;
use etcd_migration::v2_pending::V2Pending;
use etcd_net::transport::Credentials;
use etcd_snapshot::blocking;
use etcd_snapshot::contents::database;
use etcd_storage::StorageError;
use etcd_storage::datadir::{GoDataDir, Kept, inherit_defaults_3_3};
use etcd_storage::encryption::MasterKeys;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between repeated warnings about members that run the Go etcd.
const REPEAT_AFTER: Duration = Duration::from_secs(30);
const MAX_CALLERS: usize = 64;

/// Fails while the Go etcd runs on the data directory.
pub(super) fn check_is_stopped(config: &Config) -> Result<(), ServerError> {
    lock(&database(&config.member.data_dir)).map(drop).map_err(|error| refusal(config, error))
}

/// The identity in the Go etcd's data directory, and the members that it knows.
pub(super) async fn members(config: &Config) -> Result<(Identity, Vec<Member>), ServerError> {
    let root = config.member.data_dir.clone();
    let wal_dir = config.member.wal_dir.clone();
    let read = blocking(move || conversion::members(&root, wal_dir.as_deref())).await;
    read.map_err(|error| refusal(config, error))
}

/// Builds our store, waits for a majority unless the member `is_alone`, and puts the store in the
/// place of the Go etcd's.
pub(super) async fn run(
    config: &Config,
    keys: &MasterKeys,
    is_alone: bool,
    bound: &Listeners,
    reporter: &StatusReporter,
) -> Result<(), ServerError> {
    let dir = GoDataDir::find(&config.member.data_dir, config.member.wal_dir.as_deref())?;
    let dir = dir.ok_or_else(|| {
        refusal(
            config,
            "the files of the Go etcd disappeared from the data directory during startup",
        )
    })?;
    let (prepared, own) = watch::channel(None);
    let (posted, mut callers) = mpsc::channel(MAX_CALLERS);
    let listeners =
        bound.serve_for_a_while(&interim::peer_router(own, posted), &interim::converting())?;
    let converted = build(config, keys, dir, is_alone, reporter).await?;
    if !is_alone {
        let own = Prepared::new(converted.identity, &converted.members, converted.committed);
        prepared.send_replace(Some(own.clone()));
        let credentials = bound.peer_credentials();
        let report = report_missing(reporter);
        let waited =
            wait_for_majority(config, credentials, &own, &converted.members, &mut callers, report);
        waited.await.map_err(|error| refusal(config, error))?;
    }
    reporter.set_phase(Phase::Working("moving the files of the Go etcd to a backup directory"));
    let is_frozen = converted.is_frozen;
    let (kept, _) = tokio::join!(blocking(move || converted.exchange()), listeners.stop());
    log_result(&kept.map_err(|error| refusal(config, error))?, is_frozen);
    Ok(())
}

/// Interrupts the building thread if the start is given up.
#[derive(Default)]
struct Interrupt(Arc<AtomicBool>);

impl Drop for Interrupt {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

async fn build(
    config: &Config,
    keys: &MasterKeys,
    dir: GoDataDir,
    is_alone: bool,
    reporter: &StatusReporter,
) -> Result<Converted, ServerError> {
    tracing::info!("data-dir" = %dir.root().display(), "converting the data directory of the Go etcd");
    reporter.set_phase(Phase::Working("converting the data directory of the Go etcd"));
    let began = Instant::now();
    let interrupt = Interrupt::default();
    let progress = Arc::default();
    let keys = keys.clone();
    let settings = config.member.clone();
    let stop = Arc::clone(&interrupt.0);
    let counter = Arc::clone(&progress);
    let converted = tokio::select! {
        built = blocking(move || convert(dir, &settings, &keys, is_alone, &counter, &stop)) => built,
        never = report_progress(&progress, reporter) => match never {},
    };
    let converted = converted.map_err(|error| refusal(config, error))?;
    tracing::info!(
        "local-member-id" = %converted.identity.member,
        "cluster-id" = %converted.identity.cluster,
        revision = converted.revision,
        carried = %converted.carried,
        took = ?began.elapsed(),
        "built a store from the data of the Go etcd"
    );
    if !converted.dropped.is_empty() {
        tracing::warn!(dropped = %converted.dropped, "the users of API version 2 were not imported");
    }
    Ok(converted)
}

/// The settings of a member whose store is open, with the defaults of the release that its cluster
/// came from.
pub(super) fn settings(config: &Config, joins_3_3: bool) -> Config {
    let is_of_3_3 = inherit_defaults_3_3(&config.member.data_dir, joins_3_3);
    let mut member = config.member.after_conversion(is_of_3_3);
    if member.enable_v2
        && !config.member.enable_v2
        && !config.statefulset.auth_config_map.is_empty()
    {
        member.enable_v2 = false;
        tracing::warn!(
            "API version 2 is off, although etcd 3.3 served it by default: \
             --statefulset-auth-config-map requires authentication, which the v2 API lacks here; \
             to serve the v2 API anyway, set --enable-v2"
        );
    }
    Config { member, ..config.clone() }
}

pub(super) fn pending_v2(config: &Config) -> Result<Option<V2Pending>, ServerError> {
    V2Pending::read(&config.member.data_dir).map_err(v2_failure)
}

/// Waits until the store has the Go etcd's v2 nodes, and warns if they are not served.
pub(super) async fn settle_v2(
    pending: Option<V2Pending>,
    config: &Config,
    credentials: Option<&Credentials>,
    backend: &Backend,
) -> Result<(), ServerError> {
    let Backend { node, reader, .. } = backend;
    if let Some(pending) = pending {
        let identity = Identity { member: backend.member, cluster: backend.cluster };
        let settling = Box::pin(pending.settle(config, credentials, identity, node, reader));
        tokio::select! {
            settled = settling => settled.map_err(v2_failure)?,
            () = node.removed() => {}
        }
    }
    let nodes = reader.count(&KeyRange::prefix(V2_PREFIX.into()));
    if nodes > 0 && !config.member.enable_v2 && !config.member.discovery_only {
        tracing::warn!(
            nodes,
            "the store has keys of API version 2, but that API is off; set \
             --enable-v2 if clients need these keys"
        );
    }
    Ok(())
}

fn v2_failure(error: impl Display) -> ServerError {
    ServerError::Failed(format!("cannot import the keys of API version 2: {error}"))
}

async fn report_progress(progress: &Progress, reporter: &StatusReporter) -> Infallible {
    loop {
        sleep(PROGRESS_INTERVAL).await;
        let (read, total) = progress.bytes();
        let read = read >> 20;
        let total = total >> 20;
        tracing::info!("read-mib" = read, "total-mib" = total, "still converting");
        let text = format!("converting the data directory of the Go etcd: {read} of {total} MiB");
        reporter.set_phase(Phase::Converting(text));
    }
}

/// Logs whom the member waits for when that changes, and again from time to time.
fn report_missing(reporter: &StatusReporter) -> impl FnMut(Missing) {
    let quiet = RateLimitedLog::once_in(REPEAT_AFTER);
    move |missing| quiet.log_text(&format!("{missing:?}"), |_| warn_of_missing(&missing, reporter))
}

fn warn_of_missing(missing: &Missing, reporter: &StatusReporter) {
    let count = missing.count;
    let go = missing.go.join(", ");
    tracing::warn!(
        "more-voters-needed" = count,
        "go-members" = go,
        "other-members" = missing.others.join("; "),
        "waiting for a majority of the voters to run etcd in Rust, which does not speak the peer \
         protocol of the Go etcd; replace the Go etcd on the next member, or start the Go etcd \
         here again to cancel the migration"
    );
    let go = if go.is_empty() { go } else { format!("; the Go etcd runs on {go}") };
    let text = format!("{count} more of the voters must run etcd in Rust{go}");
    let phase = if missing.go.len() >= count { Phase::ReadyToConvert } else { Phase::AmongGo };
    reporter.set_phase(phase(text));
}

fn log_result(kept: &Kept, is_frozen: bool) {
    tracing::warn!(
        "go-data-dir" = %kept.data_dir.display(),
        "go-wal-dir" = kept.wal_dir.as_ref().map(|dir| dir.display().to_string()),
        "converted the data directory; the files of the Go etcd are kept unchanged and in \
         plaintext, and can be removed once they are not needed. To return to the Go etcd and \
         keep the writes made since the conversion, stop every member and run `etcdutl revert` on \
         each"
    );
    if is_frozen {
        tracing::warn!(
            "`etcdctl freeze` has stopped writes; `etcdctl alarm disarm` allows them again"
        );
    }
}

fn refusal(config: &Config, error: impl Into<Box<dyn Error + Send + Sync>>) -> ServerError {
    StorageError::Conversion { dir: config.member.data_dir.clone(), source: error.into() }.into()
}

/// Runs `start`, and while that lacks a leader, says which of the other members run the Go etcd.
/// `peers` stand in for the member list until the log has one.
pub(super) async fn naming_go_peers<T>(
    start: impl Future<Output = T>,
    config: &Config,
    credentials: Option<&Credentials>,
    node: &Node,
    peers: &[(MemberId, Vec<String>)],
    reporter: &StatusReporter,
) -> T {
    let result = tokio::select! {
        result = start => result,
        never = report_go_peers(config, credentials, node, peers, reporter) => match never {},
    };
    node.set_among_go(false);
    result
}

async fn report_go_peers(
    config: &Config,
    credentials: Option<&Credentials>,
    node: &Node,
    peers: &[(MemberId, Vec<String>)],
    reporter: &StatusReporter,
) -> Infallible {
    let joining = reporter.phase();
    let quiet = RateLimitedLog::once_in(REPEAT_AFTER);
    loop {
        sleep(config.member.election_timeout * 2).await;
        let mut members = node.members();
        if members.is_empty() {
            let unnamed =
                |(id, peer_urls)| Member { id, name: String::new(), peer_urls, is_learner: false };
            members.extend(peers.iter().cloned().map(unnamed));
        }
        members.retain(|member| member.id != node.id() && node.status().leader.is_none());
        let go = go_members(config, credentials, &members).await.join(", ");
        if go.is_empty() {
            node.set_among_go(false);
            reporter.set_phase(joining.clone());
            continue;
        }
        node.set_among_go(true);
        reporter.set_phase(Phase::AmongGo(format!("no quorum; the Go etcd runs on {go}")));
        quiet.log_text(&go, |_| {
            tracing::warn!(
                "go-members" = go,
                "this member has no quorum, because other members run the Go etcd, whose peer \
                 protocol this member does not speak; replace the binary on those members too, or \
                 return this member to the Go etcd with `etcdutl revert`"
            );
        });
    }
}
