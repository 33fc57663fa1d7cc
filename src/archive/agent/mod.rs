//! The agent that keeps an archive. It changes nothing in the cluster, and runs on one thread.
//!
//! `election` makes it the active one. `changes` then feeds a watch into the `timeline`, `metadata`
//! adds what no watch reports, `uploads` takes the sealed segments to the store, and `snapshots`
//! saves the whole state from time to time, and `maintenance` prunes and merges. Until then `standby`
//! checks the active agent's work. `keys` chooses what all of it is encrypted to.

mod attachments;
mod changes;
mod continuity;
mod election;
mod feed;
mod keys;
mod maintenance;
mod metadata;
mod monitor;
mod probe;
mod revisions;
mod snapshots;
mod standby;
mod timeline;
mod uploads;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::ArchiveError;
use super::catalog::unless_damaged;
use super::names::{Time, TimelineId};
use super::scratch::scratch_file;
use super::settings::{self, Keep};
use super::store::Store;
use changes::Changes;
use continuity::{Divergence, Tail};
use election::Election;
use etcd_base::tasks::Stop;
use etcd_net::client::{Client, Options};
use etcd_net::transport::HandshakeFailure;
use etcd_proto::etcdserverpb::ResponseHeader;
use etcd_snapshot::SnapshotError;
use etcd_snapshot::cluster::Cluster;
use etcd_snapshot::encryption::Recipients;
use keys::Keys;
use maintenance::Merges;
use metadata::Metadata;
use monitor::Operation;
use revisions::Salt;
use snapshots::Snapshots;
use timeline::Timeline;
use uploads::Uploads;

pub use monitor::{Event, Monitor};

/// Timeout of small requests, after which the agent tries another member.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long a stopping agent waits for the last changes, and then for the store.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(4);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);
/// A new timeline begins this many revisions in the past, so that it has revisions to compare with
/// the cluster's after a reconnection.
const FIRST_REVISIONS: i64 = 100;

pub struct Settings {
    /// How to reach the cluster. Each connection reads the certificate files anew.
    pub cluster: Options,
    pub name: String,
    /// `None` follows the members' encryption at rest.
    pub recipients: Option<Recipients>,
    pub flush_interval: Duration,
    pub snapshot_interval: Duration,
    pub takeover_timeout: Duration,
    pub keep: Keep,
    pub scratch_dir: PathBuf,
    pub max_spool_bytes: u64,
}

pub struct Agent {
    settings: Settings,
    store: Store,
    monitor: Arc<Monitor>,
    keys: Keys,
    /// Makes the agent choose its keys again.
    outdated_keys: Stop,
    salt: Salt,
    /// When the cluster last responded to the agent, and the cluster's ID.
    seen: Mutex<(Instant, u64)>,
    /// The newest revision that the cluster has reported.
    revision: AtomicI64,
    /// The timeout for a watch to deliver a revision that is known to exist.
    stall_timeout: Mutex<Duration>,
}

async fn within<T>(
    request: impl Future<Output = Result<T, SnapshotError>>,
) -> Result<T, SnapshotError> {
    limited(REQUEST_TIMEOUT, request).await
}

async fn limited<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, SnapshotError>>,
) -> Result<T, SnapshotError> {
    timeout(limit, request).await.unwrap_or_else(|_| {
        let status = Box::new(Status::deadline_exceeded(format!("timed out after {limit:?}")));
        Err(SnapshotError::Rpc { what: "get a response", status })
    })
}

impl Agent {
    pub fn new(settings: Settings, store: Store, monitor: Arc<Monitor>) -> Self {
        let keys = settings.recipients.clone().map_or(Keys::Plaintext, Keys::Chosen);
        let salt = keys.salt();
        let outdated_keys = Stop::new();
        let seen = Mutex::new((Instant::now(), 0));
        let revision = AtomicI64::new(0);
        let stall_timeout = Mutex::new(REQUEST_TIMEOUT);
        Self { settings, store, monitor, keys, outdated_keys, salt, seen, revision, stall_timeout }
    }

    /// Runs until `stop`. A refusal is an error at the start, and later if it lasts; other failures
    /// are retried.
    pub async fn run(mut self, stop: &Stop) -> Result<(), ArchiveError> {
        while let Some(stored) = stop.until(self.start()).await.transpose()? {
            let worked = self.work(stored, stop).await;
            if stop.is_stopped() || !self.outdated_keys.is_stopped() {
                return worked;
            }
            // The next round reads whatever was not saved from the cluster again.
            self.monitor.reset();
            self.monitor.info("the members' encryption has changed, and the archive follows it");
        }
        Ok(())
    }

    /// Works until `stop`, or until the keys are outdated.
    async fn work(&self, stored: settings::Settings, stop: &Stop) -> Result<(), ArchiveError> {
        let uploads = Uploads::new(self)?;
        let ending = Stop::new();
        let deciding = async {
            let fatal = stop.until(self.outdated_keys.until(self.monitor.fatal())).await;
            ending.stop();
            fatal.flatten().map_or(Ok(()), |why| Err(ArchiveError::GaveUp(why)))
        };
        let working = async { tokio::join!(deciding, self.take_turns(&uploads, &ending)) };
        tokio::select! {
            (decided, ended) = working => decided.and(ended),
            never = uploads.run() => never,
            never = self.keep_up(stored) => never,
            never = self.follow_keys() => never,
        }
    }

    /// Stands by and records in turn, until `stop`.
    async fn take_turns(&self, uploads: &Uploads<'_>, stop: &Stop) -> Result<(), ArchiveError> {
        let mut election = Election::new(self);
        while stop.until(election.win()).await.is_some() {
            self.monitor.active.set(1);
            self.monitor.info(&format!("writes the archive {}", self.store.location()));
            let ending = Stop::new();
            let holding = async {
                let rival = election.hold(uploads, stop).await;
                ending.stop();
                rival
            };
            let (rival, ()) = tokio::join!(holding, self.record(uploads, &ending));
            self.monitor.active.set(0);
            let Some(rival) = rival else { break };
            self.monitor.reset();
            self.monitor.warn(&format!("the agent {rival:?} has taken over"));
        }
        self.drain(uploads).await?;
        // If the release fails, another agent still takes over after the takeover timeout.
        let _ = timeout(DRAIN_TIMEOUT, election.release(uploads)).await;
        Ok(())
    }

    async fn start(&mut self) -> Result<settings::Settings, ArchiveError> {
        scratch_file(&self.settings.scratch_dir)?;
        self.store.create().await?;
        // Keys that the archive can never admit are refused even while the cluster is down.
        let mut stored = settings::Settings::read(&self.store).await?;
        match &self.settings.recipients {
            Some(recipients) => stored.admit_keys(recipients)?,
            None => stored.admit_member_keys()?,
        }
        if self.store.locks_out_owner() {
            self.monitor.warn(
                "the directory's owner will not be able to read what root writes: run the agent \
                 as that user, or fix the archive's owner with `chown -R` afterwards",
            );
        }
        // The lag counts from what can be restored, not from this start.
        if let Some(last) = unless_damaged(self.store.heartbeat().await, &mut Vec::new())? {
            self.monitor.restorable_until(last.restorable_until());
        }
        let reading = async || {
            let (cluster, header) = self.reach().await?;
            within(cluster.auth_state()).await?;
            within(cluster.check_is_root()).await?;
            Ok((self.choose_keys(&cluster).await?, header))
        };
        let (keys, header) = loop {
            match reading().await.map_err(ArchiveError::of_agent) {
                Ok(reached) => break reached,
                Err(error) if error.is_refusal() => return Err(error),
                // The cluster may still be starting.
                Err(error) => self.monitor.failed(Operation::Cluster, error),
            }
            sleep(RETRY_PAUSE).await;
        };
        self.salt = keys.salt();
        self.keys = keys;
        self.outdated_keys = Stop::new();
        self.store_flags(&header).await
    }

    async fn drain(&self, uploads: &Uploads<'_>) -> Result<(), ArchiveError> {
        timeout(DRAIN_TIMEOUT, uploads.drained()).await.map_err(|_| ArchiveError::Unsaved)
    }

    /// Connects to a member whose data may go into the archive with the present keys.
    async fn connect(&self) -> Result<(Cluster, ResponseHeader), SnapshotError> {
        let (cluster, header) = self.reach().await?;
        self.check_keys(&cluster).await?;
        Ok((cluster, header))
    }

    /// Connects to any member that has a leader.
    async fn reach(&self) -> Result<(Cluster, ResponseHeader), SnapshotError> {
        let failed = |what, status| SnapshotError::Rpc { what, status: Box::new(status) };
        let unusable =
            |error| failed("reach a member", Status::invalid_argument(format!("{error}")));
        let client = Client::lazy(&self.settings.cluster).map_err(unusable)?.requiring_leader();
        let cluster = Cluster { client };
        let connecting = async {
            cluster.client.log_in().await.map_err(|status| failed("log in as a user", status))?;
            cluster.header().await
        };
        let header = within(connecting).await.map_err(|error| {
            let Some(why) = cluster.client.last_dial_error() else { return error };
            let unreached = cluster.client.unreached();
            let mut failures = unreached.iter().filter_map(|it| it.error.as_ref()?.handshake());
            let is_refused = failures.any(|failure| {
                matches!(failure, HandshakeFailure::Certificate(_) | HandshakeFailure::Untrusted(_))
            });
            let status = if is_refused { Status::unauthenticated } else { Status::unavailable };
            failed("reach a member", status(why))
        })?;
        Ok((cluster, header))
    }

    fn saw(&self, header: &ResponseHeader) {
        self.heard(header);
        self.note_alive(header);
    }

    fn heard(&self, header: &ResponseHeader) {
        self.revision.store(header.revision, Ordering::Relaxed);
    }

    /// Lets the next heartbeat be written.
    fn note_alive(&self, header: &ResponseHeader) {
        *self.seen.lock() = (Instant::now(), header.cluster_id);
    }

    fn last_seen(&self) -> (Instant, u64) {
        *self.seen.lock()
    }

    /// Writes one timeline after the other, until `ending`.
    async fn record(&self, uploads: &Uploads<'_>, ending: &Stop) {
        let mut ended = None;
        while let Some((tail, is_new)) = ending.until(self.next_timeline(uploads, ended)).await {
            let timeline = Timeline::new(self, uploads, tail);
            let metadata = Metadata::new(&timeline);
            let snapshots =
                Snapshots { timeline: &timeline, metadata: &metadata, served: Mutex::default() };
            let changes = Changes { timeline: &timeline, metadata: &metadata, is_new, failures: 0 };
            let catching_up = async {
                ending.stopped().await;
                let last = async { tokio::join!(timeline.caught_up(), metadata.refresh()) };
                let _ = timeout(CATCH_UP_TIMEOUT, last).await;
            };
            let divergence = tokio::select! {
                // Start the first snapshot before the polls, which would otherwise download another
                // one only to read the users.
                biased;
                () = catching_up => return timeline.flush_or_mark(),
                never = snapshots.run(is_new) => never,
                never = timeline.flush_regularly() => never,
                never = Merges::run(&timeline) => never,
                divergence = changes.record() => divergence,
            };
            let id = timeline.id;
            let revision = timeline.revision();
            self.monitor.warn(&format!("timeline {id} ends at revision {revision}: {divergence}"));
            self.monitor.timelines.inc();
            self.monitor.reset();
            timeline.end(divergence);
            ended = Some((id, divergence));
        }
    }

    /// The archive's newest timeline, or a new one (`true`) if there is none or it has `ended`.
    async fn next_timeline(
        &self,
        uploads: &Uploads<'_>,
        ended: Option<(TimelineId, Divergence)>,
    ) -> (Tail, bool) {
        while ended.is_none() {
            uploads.drained().await;
            // The position that this agent uploaded when it was last active may belong to a
            // timeline that has ended since.
            uploads.stored.send_replace(None);
            match Tail::load(&self.store, &self.salt).await {
                Ok(Some(tail)) => return (tail, false),
                Ok(None) => break,
                Err(error) => self.monitor.failed(Operation::Store, error),
            }
            sleep(RETRY_PAUSE).await;
        }
        // If past revisions could not be read, a timeline that began with them would end at once.
        let past = if matches!(ended, Some((_, Divergence::Missing(_) | Divergence::Unproven))) {
            0
        } else {
            FIRST_REVISIONS
        };
        loop {
            match self.begin_timeline(past, ended.map(|(id, _)| id.cluster)).await {
                Ok(tail) => return (tail, true),
                Err(error) => self.monitor.failed(Operation::Cluster, error),
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn begin_timeline(&self, past: i64, known: Option<u64>) -> Result<Tail, ArchiveError> {
        let (cluster, header) = self.connect().await?;
        // The same cluster's changes go to the spool even while the store is unreachable.
        if known != Some(header.cluster_id) {
            self.bind(&header).await?;
        }
        self.saw(&header);
        let compacted = within(cluster.compacted()).await?;
        let began = Time::now();
        let nonce = fastrand::u16(..);
        let timeline = TimelineId { began, cluster: header.cluster_id, nonce };
        self.monitor.info(&format!("begins timeline {timeline} at revision {}", header.revision));
        Ok(Tail::new(timeline, (header.revision - past).max(compacted).max(1), header.raft_term))
    }
}
