//! Starts a member: opens storage and listeners, starts Raft and the background tasks, then serves.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use futures::FutureExt;
use tokio::sync::{Semaphore, watch};

use super::auth_tokens::Authenticators;
use super::constant_metrics::{register_settings, registry};
use super::damage::DamageWatch;
use super::error::{ServerError, recorded};
use super::first_comparison::{compare_before_serving, initial_corruption_check, is_filled};
use super::free_memory::{evict_old_events, release_unused};
use super::listeners::Listeners;
use super::old_copies::OldCopies;
use super::open_stores::{StoreOpener, Stores};
use super::own_membership::{record_membership, show_if_moved, warn_if_moved};
use super::service_status::{Phase, Serving, StatusReporter};
use super::steps::{self, Entry, Steps};
use super::transition::InTransition;
use super::{
    certificates, conversion, declared_auth, hardening, listeners, master_keys, root_password,
    start_log, watchdog,
};
use etcd_api::listed_urls::ListedUrls;
use etcd_api::{Backend, Health, OwnMachine, RateLimits, Tracer, interim, peer};
use etcd_audit::AuditLog;
use etcd_base::systemd::Notifier;
use etcd_base::tasks::Supervisor;
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::clock::unix_time;
use etcd_base::types::ids::{MemberId, RequestIds};
use etcd_cluster::maintenance::{
    AutoCompaction, CorruptionChecker, CorruptionCheckerParts, CrlExchange, CrlExchangeParts,
    DefragmentParts, Defragmenter, DiskParts, DiskWatch, NearQuota, NearQuotaParts, QuotaWatch,
    publish,
};
use etcd_cluster::startup::{Identity, check_not_replaced, local_address, watch_for_successor};
use etcd_config::Config;
use etcd_consensus::lessor::{Lessor, LessorParts};
use etcd_consensus::{self as consensus, Node, PeerIdentity, Settings};
use etcd_kubernetes::Pod;
use etcd_lifecycle::origin::Origin;
use etcd_net::transport::{Credentials, Inherited};
use etcd_pki::certs::certificates_in;
use etcd_snapshot::at_rest::BackupKey;
use etcd_snapshot::attachment_source::AttachmentSource;
use etcd_state::Reader;
use etcd_storage::applied_mark::AppliedMark;
use etcd_storage::datadir::{self, DataDir};
use etcd_storage::disk_space::Space;
use etcd_storage::history_file::HistoryFile;
use etcd_storage::wal::Wal;
use etcd_watch::Hub;

/// A member that serves clients.
pub(super) struct Running {
    pub(super) node: Node,
    pub(super) wal: Wal,
    /// Holds the lock on the data directory.
    pub(super) data_dir: DataDir,
    pub(super) credentials: Vec<Credentials>,
    pub(super) access: Authenticators,
    pub(super) audit: Option<AuditLog>,
    /// The status that health checks report.
    pub(super) health: watch::Sender<Health>,
    pub(super) member: MemberId,
    /// The election timeout, from which the deadlines of the shutdown are derived.
    pub(super) election_timeout: Duration,
    pub(super) reporter: StatusReporter,
    pub(super) pod: Option<Pod>,
}

/// Starts a member and returns once it serves clients.
pub(super) async fn start(
    config: &Config,
    supervisor: &Supervisor,
    notifier: &Arc<Notifier>,
    inherited: Inherited,
) -> Result<Running, ServerError> {
    let registry = registry(config);
    let reporter = StatusReporter::start(Arc::clone(notifier), supervisor);
    let opened = open(config, &registry, &reporter, inherited, supervisor).await?;
    let Opened { stores, mut bound, entry, pod, access, audit, backup_key, old_copies } = opened;
    let Stores { mut data_dir, space, wal, recovered, machine, reader, compacts_near_quota } =
        stores;
    let config = &conversion::settings(config, entry.joins_3_3);
    let pending = conversion::pending_v2(config)?;
    register_settings(config, compacts_near_quota, &registry);
    let identity = entry.identity;
    let served_before = !entry.is_new();
    let is_filled = served_before && is_filled(identity, &data_dir, &machine, &reader);
    let logged = recovered.last.as_ref().map_or(0, |last| last.index + 1);
    let damage = reader.damage();
    let cached = reader.clone();
    bound.memory().follow(supervisor, &registry, move || cached.release_cached_records());
    reporter.set_phase(Phase::Working("starting Raft"));
    let node = Node::start(consensus::Parts {
        identity: peer_identity(config, &entry, bound.peer_credentials().cloned()),
        bootstrap: entry.bootstrap.clone(),
        history: HistoryFile::of(data_dir.root()),
        applied: AppliedMark::of(data_dir.root()),
        wal: wal.clone(),
        recovered,
        machine,
        reader: reader.clone(),
        settings: Settings::new(config),
        supervisor: supervisor.clone(),
        registry: registry.clone(),
    })
    .await
    .map_err(|error| recorded(error.into(), &damage))?;
    reporter.set_phase(Phase::Joining { node: node.clone(), logged });
    let (health, health_receiver) = watch::channel(Health::NotServing);
    let parts = Shared {
        pod: pod.as_ref(),
        node: &node,
        reader: &reader,
        wal: &wal,
        space: &space,
        supervisor,
        registry: &registry,
        credentials: bound.credentials(),
        access: &access,
        audit: audit.clone(),
        compacts_near_quota,
        backup_key,
    };
    let backend = Arc::new(backend(config, identity, &data_dir, &parts, health_receiver)?);
    // Start the certificate tasks before waiting for a quorum, because the cluster's CAs may have
    // changed while this member was down.
    let credentials = certificates::start(&bound, config, &node, &reporter, &registry, supervisor);
    let go_log = pending.as_ref().map(|pending| pending.log_end(identity));
    let transition = InTransition::start(config, &bound, old_copies, &backend, supervisor);
    let progress = transition.as_ref().map(|it| it.router(&backend)).unwrap_or_default();
    serve_before_quorum(
        &mut bound,
        config,
        served_before,
        progress.merge(interim::go_log(go_log)),
        pod.as_ref(),
        &backend,
        supervisor,
    )
    .await?;
    enter_cluster(config, &backend, &entry, pod.as_ref(), &bound, &reporter, supervisor).await?;
    compare_before_serving(&backend, is_filled).await;
    conversion::settle_v2(pending, config, bound.peer_credentials(), &backend).await?;
    if let Some(pod) = pod.as_ref().filter(|_| !config.statefulset.auth_config_map.is_empty()) {
        declared_auth::start(pod, &backend, supervisor).await?;
    }
    if let Some(source) = &config.auth.root_password {
        root_password::enable_auth(source, &backend).await?;
    }
    // Replaying the log has revived simple tokens from before the restart; invalidate them.
    access.simple.end_all();
    confirm(&mut data_dir)?;
    record_membership(config, identity, &node, supervisor).await;
    show_if_moved(config, &node, &registry).await;
    if let Some(transition) = transition {
        transition.follow(config, &backend, supervisor);
    }
    watch_damage(config, &bound, &parts).await;
    health.send_replace(Health::Serving);
    bound.serve(&backend, config, supervisor)?;
    reporter.start_serving(status_sources(&parts));
    // systemd expects watchdog pings only after `READY=1`.
    watchdog::start(notifier, watchdog_parts(&parts), supervisor);
    start_log::next_steps(config, served_before);
    Ok(Running {
        node,
        wal,
        data_dir,
        credentials,
        access,
        audit,
        health,
        member: identity.member,
        election_timeout: config.member.election_timeout,
        reporter,
        pod,
    })
}

/// Waits until there is a leader, and the cluster has accepted this member.
async fn enter_cluster(
    config: &Config,
    backend: &Backend,
    entry: &Entry,
    pod: Option<&Pod>,
    bound: &Listeners,
    reporter: &StatusReporter,
    supervisor: &Supervisor,
) -> Result<(), ServerError> {
    let node = &backend.node;
    start_log::urls(Identity { member: backend.member, cluster: backend.cluster }, config);
    if let Some(pod) = pod {
        pod.follow(node).await;
    }
    // Writes pause until the converted members have a leader, so they do not wait for a timeout.
    if entry.is_converted && node.members().len() > 1 {
        node.campaign().await?;
    }
    let publishing = publish_self(config, node, &backend.reader, supervisor);
    let credentials = bound.peer_credentials();
    watch_for_successor(config, credentials.cloned(), node.clone(), supervisor);
    conversion::naming_go_peers(publishing, config, credentials, node, &entry.peers, reporter)
        .await?;
    if !entry.is_new() && !entry.is_converted {
        check_not_replaced(config, credentials, node).await?;
    }
    let rejoins = config.cluster.auto_rejoin && !config.cluster.force_new && !entry.needs_operator;
    match pod {
        Some(pod) => pod.check_history(node).await.map_err(ServerError::Failed),
        // The others were silent when the start asked them. The service manager repeats a failed start.
        None if rejoins && node.removed().now_or_never().is_some() => Err(ServerError::Failed(
            "this member was removed from the cluster; etcd exits now, and will try to rejoin at \
             the next startup"
                .into(),
        )),
        None => Ok(()),
    }
}

/// Records in the data directory that the cluster accepted this member; a full disk defers this.
fn confirm(data_dir: &mut DataDir) -> Result<(), ServerError> {
    match data_dir.confirm() {
        Err(error) if !error.is_no_space() => Err(error.into()),
        _ => Ok(()),
    }
}

/// What a starting server opens before any task runs, such as its data directory and listeners.
struct Opened {
    stores: Stores,
    bound: Listeners,
    entry: Entry,
    pod: Option<Pod>,
    access: Authenticators,
    audit: Option<AuditLog>,
    backup_key: Option<BackupKey>,
    old_copies: Option<OldCopies>,
}

async fn open(
    config: &Config,
    registry: &Registry,
    reporter: &StatusReporter,
    inherited: Inherited,
    supervisor: &Supervisor,
) -> Result<Opened, ServerError> {
    super::old_command::refuse(config)?;
    let access = Authenticators::open(config, registry)?;
    steps::refuse_go_data(config)?;
    let keys = master_keys::load(config, reporter).await?;
    let mut pod =
        Pod::start(config, &keys, registry, supervisor).await.map_err(ServerError::Failed)?;
    hardening::apply_modes(config)?;
    // A second process on the directory would also find the ports taken, which says less.
    datadir::check_is_free(&config.member.data_dir, config.member.wal_dir.as_deref())?;
    let old_copies = OldCopies::open(config, registry);
    let bound = listeners::bind(config, registry, inherited).await?;
    let audit = AuditLog::start(&config.audit, &config.member.name, registry, supervisor)?;
    if let Some(log) = audit.clone() {
        bound.counters().events.observe(move |event| log.record_certificate_event(event));
    }
    let opener =
        StoreOpener { config, keys: &keys, access: &access, reporter, registry, supervisor };
    let (entry, stores) = Steps::new(&opener, &bound, pod.as_mut())?.run().await?;
    // The key needs the age library, which only the feature `tools` has.
    let backup_key = cfg_select! {
        feature = "tools" => super::backup_key::load(config, &keys),
        _ => None,
    };
    Ok(Opened { stores, bound, entry, pod, access, audit, backup_key, old_copies })
}

/// Starts the peer and metrics listeners, which must work before there is a leader.
async fn serve_before_quorum(
    bound: &mut Listeners,
    config: &Config,
    served_before: bool,
    more_peer_routes: Router,
    pod: Option<&Pod>,
    backend: &Arc<Backend>,
    supervisor: &Supervisor,
) -> Result<(), ServerError> {
    bound.serve_peers(&peer::router(backend).merge(more_peer_routes), supervisor)?;
    backend.node.peers().serve_tunnels(peer::services(backend));
    if served_before {
        warn_if_moved(config, &backend.node).await;
    }
    initial_corruption_check(config, served_before, backend).await?;
    backend.node.leave_content_to_checks(config.comparisons.is_periodic());
    if let Some(pod) = pod.filter(|pod| pod.needs_confirmation()) {
        let live = bound.serve_for_a_while(&interim::waiting(), &interim::waiting())?;
        pod.confirm(&backend.node, bound.peer_credentials()).await.map_err(ServerError::Failed)?;
        live.stop().await;
    }
    // Health checks report a member that waits for a quorum as live but not ready.
    bound.serve_metrics(backend, supervisor)
}

fn peer_identity(config: &Config, entry: &Entry, credentials: Option<Credentials>) -> PeerIdentity {
    let Identity { cluster, member } = entry.identity;
    let timeout = config.member.election_timeout;
    let local_address = local_address(config);
    if let Some(address) = local_address {
        tracing::info!("LocalAddr" = %address, "setting member local address");
    } else if config.features.set_member_local_addr {
        tracing::warn!(
            "unable to set a member local address due to lack of suitable local addresses"
        );
    }
    PeerIdentity {
        initial_peers: entry.peers.clone(),
        witness: entry.witness.clone(),
        peers_to_leave: entry.peers_to_leave.clone(),
        local_address,
        ..PeerIdentity::new(cluster, member, credentials, timeout)
    }
}

/// Publishes this member's name and client URLs through Raft, so that the member list has them
/// before clients arrive. This waits for a leader.
async fn publish_self(
    config: &Config,
    node: &Node,
    reader: &Reader,
    supervisor: &Supervisor,
) -> Result<(), ServerError> {
    let urls: Vec<String> =
        config.member.advertise_client_urls.iter().map(ToString::to_string).collect();
    let proposer = node.proposer();
    let linear = node.linear();
    let publishing = async {
        publish::catch_up_if_joining(node, reader).await?;
        let is_converted = matches!(node.witness().origin, Some(Origin::Converted { .. }));
        if is_converted && node.members().len() > 1 {
            publish::auth_revision(&proposer, &linear, reader).await?;
        }
        publish::attributes(&proposer, &linear, reader, node.id(), &config.member.name, &urls).await
    };
    tokio::select! {
        published = publishing => published?,
        // The member was removed from the cluster, which `wait_for_end` reports.
        () = node.removed() => return Ok(()),
    }
    publish::cluster_version(proposer, reader.clone(), node.leadership(), supervisor).await?;
    Ok(())
}

fn status_sources(parts: &Shared<'_>) -> Serving {
    Serving {
        node: parts.node.clone(),
        reader: parts.reader.clone(),
        credentials: parts.credentials.clone(),
    }
}

fn watchdog_parts(parts: &Shared<'_>) -> watchdog::Parts {
    watchdog::Parts {
        node: parts.node.clone(),
        reader: parts.reader.clone(),
        wal: parts.wal.clone(),
        space: parts.space.clone(),
    }
}

async fn watch_damage(config: &Config, bound: &Listeners, parts: &Shared<'_>) {
    let watch = DamageWatch {
        config: config.clone(),
        is_pod: parts.pod.is_some(),
        node: parts.node.clone(),
        reader: parts.reader.clone(),
        credentials: bound.peer_credentials().cloned(),
        supervisor: parts.supervisor.clone(),
        registry: parts.registry.clone(),
    };
    watch.start(parts.wal.clone()).await;
}

fn watch_disk(config: &Config, parts: &Shared<'_>) -> DiskWatch {
    DiskWatch::start(DiskParts {
        space: parts.space.clone(),
        wal: parts.wal.clone(),
        election: config.member.election_timeout,
        supervisor: parts.supervisor.clone(),
        registry: parts.registry.clone(),
        node: parts.node.clone(),
    })
}

fn start_corruption_checker(config: &Config, parts: &Shared<'_>) -> CorruptionChecker {
    CorruptionChecker::start(CorruptionCheckerParts {
        node: parts.node.clone(),
        reader: parts.reader.clone(),
        proposer: parts.node.proposer(),
        checks: config.comparisons,
        supervisor: parts.supervisor.clone(),
    })
}

fn start_crl_exchange(parts: &Shared<'_>) -> CrlExchange {
    CrlExchange::start(CrlExchangeParts {
        node: parts.node.clone(),
        credentials: parts.credentials.clone(),
        supervisor: parts.supervisor.clone(),
        registry: parts.registry.clone(),
    })
}

/// Starts automatic compaction, the quota alarm and the lessor.
fn start_maintenance(config: &Config, parts: &Shared<'_>) -> Lessor {
    AutoCompaction {
        retention: config.compaction.retention,
        reader: parts.reader.clone(),
        proposer: parts.node.proposer(),
        leadership: parts.node.leadership(),
    }
    .start(parts.supervisor);
    evict_old_events(parts.reader.clone(), parts.supervisor);
    release_unused(parts.reader.clone(), parts.supervisor);
    QuotaWatch {
        id: parts.node.id(),
        reader: parts.reader.clone(),
        proposer: parts.node.proposer(),
        compacts_near_quota: parts.compacts_near_quota,
    }
    .start(parts.supervisor, parts.registry);
    Lessor::start(LessorParts {
        reader: parts.reader.clone(),
        proposer: parts.node.proposer(),
        linear: parts.node.linear(),
        node: parts.node.clone(),
        election: config.member.election_timeout,
        checkpoint: config.features.lease_checkpoint,
        audit: parts.audit.clone(),
        supervisor: parts.supervisor.clone(),
        registry: parts.registry.clone(),
    })
}

fn start_near_quota(config: &Config, parts: &Shared<'_>, hub: &Hub) -> NearQuota {
    NearQuota::start(NearQuotaParts {
        node: parts.node.clone(),
        reader: parts.reader.clone(),
        hub: hub.clone(),
        max_request_bytes: config.member.max_request_bytes as u64,
        supervisor: parts.supervisor.clone(),
        registry: parts.registry.clone(),
    })
}

/// The handles from which the API backend and the background tasks are built.
struct Shared<'a> {
    pod: Option<&'a Pod>,
    node: &'a Node,
    reader: &'a Reader,
    wal: &'a Wal,
    space: &'a Space,
    supervisor: &'a Supervisor,
    registry: &'a Registry,
    credentials: Vec<Credentials>,
    access: &'a Authenticators,
    audit: Option<AuditLog>,
    compacts_near_quota: bool,
    backup_key: Option<BackupKey>,
}

fn backend(
    config: &Config,
    identity: Identity,
    data_dir: &DataDir,
    parts: &Shared<'_>,
    health: watch::Receiver<Health>,
) -> Result<Backend, ServerError> {
    parts.access.watch_key_files(parts.supervisor);
    let started = u64::try_from(unix_time().as_millis()).unwrap_or_default();
    let hub = Hub::start(parts.reader.clone(), parts.supervisor, parts.registry);
    Ok(Backend {
        cluster: identity.cluster,
        member: identity.member,
        node: parts.node.clone(),
        proposer: parts.node.proposer(),
        linear: parts.node.linear(),
        reader: parts.reader.clone(),
        near_quota: parts.compacts_near_quota.then(|| start_near_quota(config, parts, &hub)),
        hub,
        disk: watch_disk(config, parts),
        defragmenter: Defragmenter::start(DefragmentParts {
            reader: parts.reader.clone(),
            space: parts.space.clone(),
            supervisor: parts.supervisor.clone(),
            registry: parts.registry.clone(),
        }),
        lessor: start_maintenance(config, parts),
        corruption_checker: start_corruption_checker(config, parts),
        crl_exchange: start_crl_exchange(parts),
        provider: parts.access.provider.clone(),
        passwords: Arc::clone(&parts.access.passwords),
        certificates_name_users: config.client_tls.client_cert_auth,
        verifies_certificates: config.client_tls.verifies_callers(),
        own_machine: own_machine(config),
        compacts_automatically: config.compaction.retention.is_on(),
        ids: RequestIds::new(identity.member, started),
        listed_urls: ListedUrls::default(),
        pod_urls: parts.pod.map(Pod::replica_urls),
        settings: config.member.clone(),
        master_key_id: data_dir.master_key_id().map(str::to_owned),
        backup_key: parts.backup_key.clone(),
        attachments: AttachmentSource::of(config),
        tracer: start_tracer(config, parts)?,
        audit: parts.audit.clone(),
        health,
        registry: parts.registry.clone(),
        rates: RateLimits::new(parts.reader.clone(), parts.registry),
        activity: Arc::default(),
        hashes: Arc::new(Semaphore::new(Backend::HASHES)),
        snapshots: Arc::new(Semaphore::new(Backend::SNAPSHOTS)),
        measures_snapshots: false.into(),
    })
}

fn own_machine(config: &Config) -> Option<OwnMachine> {
    let chain = certificates_in(config.client_tls.cert_file.as_ref()?);
    OwnMachine::of(&config.member.name, chain.first()?)
}

/// The exporter flushes its spans itself when the supervisor stops it.
fn start_tracer(config: &Config, parts: &Shared<'_>) -> Result<Option<Tracer>, ServerError> {
    let tracing = &config.tracing;
    let tracer = tracing.enabled.then(|| Tracer::start(tracing, parts.supervisor, parts.registry));
    tracer.transpose().map_err(|error| ServerError::Failed(error.to_string()))
}
