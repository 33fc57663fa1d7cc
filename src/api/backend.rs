//! The parts of a member that request handlers use.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tokio::sync::{Semaphore, watch};
use tokio::task::spawn_blocking;
use tonic::Status;

use super::activity::Activity;
use super::listed_urls::ListedUrls;
use super::{OwnMachine, RateLimits, Tracer, errors};
use etcd_audit::AuditLog;
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::ids::{ClusterId, MemberId, RequestIds};
use etcd_cluster::maintenance::{
    CorruptionChecker, CrlExchange, Defragmenter, DiskWatch, NearQuota,
};
use etcd_config as config;
use etcd_consensus::lessor::Lessor;
use etcd_consensus::{self as consensus, LinearReader, Node, Proposer};
use etcd_proto::etcdserverpb::{AlarmType, Member};
use etcd_snapshot::at_rest::BackupKey;
use etcd_snapshot::attachment_source::AttachmentSource;
use etcd_state::logins::{Passwords, Provider};
use etcd_state::reader::Hash;
use etcd_state::{ReadError, Reader};
use etcd_watch::{Hub, StreamOptions, WatchStream};

/// How much larger than `--max-request-bytes` a gRPC message may be, so that a request slightly
/// above the limit gets etcd's own error.
const MESSAGE_OVERHEAD: usize = 512 << 10;

/// The status that the gRPC health service reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    Serving,
    /// Health status: the member is starting or stopping.
    NotServing,
}

/// The state shared by all gRPC and HTTP handlers.
pub struct Backend {
    pub cluster: ClusterId,
    pub member: MemberId,
    /// In a pod: the peer URLs of the pods that its StatefulSet is to have.
    pub pod_urls: Option<watch::Receiver<Vec<String>>>,
    pub listed_urls: ListedUrls,
    pub node: Node,
    pub proposer: Proposer,
    pub linear: LinearReader,
    pub reader: Reader,
    pub hub: Hub,
    pub disk: DiskWatch,
    pub defragmenter: Defragmenter,
    pub lessor: Lessor,
    pub corruption_checker: CorruptionChecker,
    pub crl_exchange: CrlExchange,
    /// Issues and verifies auth tokens.
    pub provider: Provider,
    pub passwords: Arc<Passwords>,
    /// Whether the common name of a client certificate is a user name, as with
    /// `--client-cert-auth`.
    pub certificates_name_users: bool,
    /// Whether clients that use TLS must present a certificate.
    pub verifies_certificates: bool,
    pub own_machine: Option<OwnMachine>,
    /// Whether `--auto-compaction-retention` is set.
    pub compacts_automatically: bool,
    /// Present only with `--compact-near-quota`.
    pub near_quota: Option<NearQuota>,
    /// Generates lease IDs.
    pub ids: RequestIds,
    pub settings: config::Member,
    /// The master key that the data directory is under; `None` for plaintext.
    pub master_key_id: Option<String>,
    /// What the backups of an encrypted member are encrypted to.
    pub backup_key: Option<BackupKey>,
    pub attachments: AttachmentSource,
    /// Creates tracing spans; present only with `--enable-distributed-tracing`.
    pub tracer: Option<Tracer>,
    /// Present only with `--audit-log-output`.
    pub audit: Option<AuditLog>,
    pub health: watch::Receiver<Health>,
    pub registry: Registry,
    pub activity: Arc<Activity>,
    pub rates: RateLimits,
    /// Limits concurrent hash computations, across the client and peer ports.
    pub hashes: Arc<Semaphore>,
    /// Limits concurrent snapshot downloads.
    pub snapshots: Arc<Semaphore>,
    /// Set once a snapshot has outgrown its estimated length, so that wrong counters of the state
    /// cannot prevent backups.
    pub measures_snapshots: AtomicBool,
}

impl Backend {
    /// Max concurrent store hash computations. Each reads the whole store on a blocking thread.
    pub const HASHES: usize = 2;
    /// Max concurrent snapshot downloads. Each occupies a thread until its client has read it.
    pub const SNAPSHOTS: usize = 4;

    /// The size limit of a received message, and the size at which watch responses are fragmented.
    pub(crate) fn max_message_bytes(&self) -> usize {
        self.settings.max_request_bytes.saturating_add(MESSAGE_OVERHEAD)
    }

    /// The server-side timeout of a request, computed as in etcd.
    pub fn request_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.settings.election_timeout
    }

    /// Opens a stream of watchers, for a client or for the server's own use.
    pub(crate) fn watch_stream(&self) -> WatchStream {
        self.hub.stream(StreamOptions {
            fragment_bytes: self.max_message_bytes(),
            progress_interval: self.settings.watch_progress_notify_interval,
        })
    }

    /// The members, sorted by ID: peer URLs from Raft's membership, names and client URLs as each
    /// member published them.
    pub fn members(&self) -> Vec<Member> {
        self.described(self.node.members())
    }

    /// Like [`Self::members`], but includes every acknowledged membership change.
    pub async fn members_now(&self) -> Result<Vec<Member>, Status> {
        Ok(self.described(self.node.members_now().await.map_err(errors::of_linear)?))
    }

    fn described(&self, members: Vec<consensus::Member>) -> Vec<Member> {
        let published = self.reader.members();
        let described = |member: consensus::Member| {
            let own = published.get(member.id);
            Member {
                id: member.id.0,
                // An initial member has its name from `--initial-cluster` even before its first
                // start.
                name: own.map_or(member.name, |own| own.name.clone()),
                peer_ur_ls: member.peer_urls,
                client_ur_ls: own.map(|own| own.client_urls.clone()).unwrap_or_default(),
                is_learner: member.is_learner,
            }
        };
        members.into_iter().map(described).collect()
    }

    /// Whether a CORRUPT alarm names this member.
    pub(crate) fn is_corrupt(&self) -> bool {
        self.reader.alarms().is_raised(self.member.0, AlarmType::Corrupt)
    }

    /// Computes a hash of the store on the blocking pool, once a permit is free.
    pub async fn hash(
        &self,
        hash: impl FnOnce(&Reader) -> Result<Hash, ReadError> + Send + 'static,
    ) -> Result<Hash, Status> {
        let permit = Arc::clone(&self.hashes).acquire_owned().await;
        let permit = permit.map_err(|_| errors::stopped())?;
        let reader = self.reader.clone();
        let hashed = spawn_blocking(move || {
            // Hold the concurrency permit until the hash is done, even if the client cancels.
            let _permit = permit;
            hash(&reader)
        });
        let hashed = hashed.await;
        let hashed = hashed.map_err(|error| errors::internal(&error))?;
        hashed.map_err(|error| errors::of_read(&error))
    }
}
