//! A list of calls: open, plan, start, bind, serve, say so.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Semaphore, watch};

use super::auth_tokens::Access;
use super::error::ServerError;
use super::listeners::Listeners;
use super::open_stores::{Stores, open_state, open_wal, wait_for_space};
use super::service_status::{Moment, Serving, StatusReporter};
use super::{certificates, first_start, go_etcd_data, hardening, listeners, start_log, watchdog};
use crate::api::{Backend, Health, Limits, peer};
use crate::bootstrap::{Identity, Plan, moved, plan};
use crate::config::{Config, Features, MetricsMode};
use crate::consensus::{self, Node, PeerIdentity, Rules, Settings};
use crate::state::Reader;
use crate::storage::datadir::DataDir;
use crate::storage::disk_space::Space;
use crate::storage::wal::{Recovered, Wal};
use crate::systemd::Notifier;
use crate::tasks::Supervisor;
use crate::telemetry::metrics::Registry;
use crate::transport::{Credentials, Inherited};
use crate::types::clock::Clock;
use crate::types::ids::{MemberId, RequestIds};
use crate::upkeep::{
    AutoCompaction, Comparing, ComparisonParts, CrlExchange, DefragmentParts, Defragmenter,
    DiskParts, DiskWatch, Lessor, LessorParts, PassingParts, QuotaWatch, publish,
};
use crate::watch::Hub;

/// A node that serves.
pub(super) struct Running {
    /// Consensus.
    pub(super) node: Node,
    /// The Raft log.
    pub(super) wal: Wal,
    /// The lock on the data directory.
    pub(super) data_dir: DataDir,
    /// All certificates.
    pub(super) credentials: Vec<Credentials>,
    /// How users show who they are.
    pub(super) access: Access,
    /// What health checks answer.
    pub(super) health: watch::Sender<Health>,
    /// Who we are.
    pub(super) member: MemberId,
    /// Bounds how long the end may take.
    pub(super) election_timeout: Duration,
    /// Shows the node to the service manager.
    pub(super) reporter: StatusReporter,
}

/// Starts a node and returns when it serves.
///
/// # Errors
/// If anything it needs is not as it must be; nothing is served then.
pub(super) async fn start(
    config: &Config,
    supervisor: &Supervisor,
    notifier: &Arc<Notifier>,
    inherited: Inherited,
) -> Result<Running, ServerError> {
    let registry = registry(&config.features);
    let reporter = StatusReporter::start(Arc::clone(notifier), supervisor);
    let opened = open(config, &registry, &reporter, inherited).await?;
    let Opened { mut data_dir, mut bound, plan, space, wal, recovered, access } = opened;
    let identity = plan.identity();
    let stores = Stores { data_dir: &data_dir, space: &space };
    let (machine, reader) = open_state(config, &stores, &access, (supervisor, &registry))?;
    let logged = recovered.last.as_ref().map_or(0, |last| last.index + 1);
    let served_before = !plan.is_new();
    // Before the first vote, and after log and state are there: docs/architecture.md says why here.
    remember(&mut data_dir, &plan)?;
    let node = Node::start(consensus::Parts {
        identity: peer_identity(config, &plan, bound.peer_credentials().cloned()),
        beginning: plan.beginning(config),
        wal: wal.clone(),
        recovered,
        machine,
        reader: reader.clone(),
        settings: settings(config),
        supervisor: supervisor.clone(),
        registry: registry.clone(),
        clock: Clock,
    })
    .await?;
    reporter.is(Moment::Joins { node: node.clone(), logged });
    let (health, told) = watch::channel(Health::Serving);
    let parts = Shared {
        node: &node,
        reader: &reader,
        wal: &wal,
        space: &space,
        supervisor,
        registry: &registry,
        credentials: bound.credentials(),
        access: &access,
    };
    let backend = Arc::new(backend(config, identity, &parts, told));
    // Before the others are needed: their trusted authorities may have changed while this member was down.
    let credentials = certificates::start(&bound, config, identity.member, &registry, supervisor);
    serve_first(&mut bound, config, served_before, &backend, supervisor).await?;
    start_log::locate(identity, config);
    publish_self(config, &node, &reader, supervisor).await?;
    // What a crash took from the state was applied anew by now, and with it who had logged in.
    access.simple.end_all();
    confirm(&mut data_dir)?;
    bound.serve(&backend, config, supervisor)?;
    reporter.begins(shown(&parts));
    // After it is ready: until then the service manager waits for that, and for no pulse.
    watchdog::start(notifier, watched(&parts), supervisor);
    first_start::advise(config, served_before);
    Ok(Running {
        node,
        wal,
        data_dir,
        credentials,
        access,
        health,
        member: identity.member,
        election_timeout: config.member.election_timeout,
        reporter,
    })
}

/// Records who a new member is.
fn remember(data_dir: &mut DataDir, plan: &Plan) -> Result<(), ServerError> {
    if plan.is_new() {
        data_dir.mark_started(plan.identity().to_text().as_bytes())?;
    }
    Ok(())
}

/// Records that the cluster has accepted this member. On a full disk a later start does.
fn confirm(data_dir: &mut DataDir) -> Result<(), ServerError> {
    match data_dir.confirm() {
        Err(error) if !error.is_no_space() => Err(error.into()),
        _ => Ok(()),
    }
}

/// Sockets, plan and log, before anything runs.
struct Opened {
    data_dir: DataDir,
    bound: Listeners,
    plan: Plan,
    space: Space,
    wal: Wal,
    recovered: Recovered,
    access: Access,
}

async fn open(
    config: &Config,
    registry: &Registry,
    reporter: &StatusReporter,
    inherited: Inherited,
) -> Result<Opened, ServerError> {
    let access = Access::open(config, registry)?;
    go_etcd_data::check(config)?;
    let data_dir = hardening::open_data_dir(config)?;
    // Before the log is touched: a port that is taken should not cost a founded cluster.
    let bound = listeners::bind(config, registry, inherited).await?;
    let peer_credentials = bound.peer_credentials();
    reporter.is(Moment::Waits("looking for the other members"));
    let plan = plan(config, data_dir.identity(), peer_credentials).await?;
    let space = Space::new(&data_dir.state(), &data_dir.wal());
    wait_for_space(&space, reporter).await;
    reporter.is(Moment::Works("opening the log"));
    let (wal, recovered) = open_wal(config, &data_dir, registry)?;
    let plan = plan.with_log(recovered.is_empty(), config, peer_credentials).await?;
    start_log::identify(plan.identity(), !plan.is_new(), registry);
    reporter.is(Moment::Works("opening the state"));
    Ok(Opened { data_dir, bound, plan, space, wal, recovered, access })
}

/// Serves members and health checks before there is a leader.
async fn serve_first(
    bound: &mut Listeners,
    config: &Config,
    served_before: bool,
    backend: &Arc<Backend>,
    supervisor: &Supervisor,
) -> Result<(), ServerError> {
    bound.serve_peers(&peer::router(backend), supervisor)?;
    backend.node.peers().serve_tunnels(peer::services(backend));
    if served_before {
        warn_if_moved(config, &backend.node).await;
    }
    compare_first(config, served_before, backend).await?;
    // A member that waits for a quorum is alive, and says that it is not ready.
    bound.serve_metrics(backend, supervisor)
}

/// Whether this member holds what the others do, before it serves clients; if the flag is set.
async fn compare_first(
    config: &Config,
    served_before: bool,
    backend: &Backend,
) -> Result<(), ServerError> {
    if !(served_before && config.comparisons.initial) {
        return Ok(());
    }
    tokio::select! {
        compared = backend.comparing.before_serving(backend.limits.request_timeout()) => {
            Ok(compared?)
        }
        // The caller reports it.
        () = backend.node.removed() => Ok(()),
    }
}

/// Says how to mend it if the others look for this member where it is not.
async fn warn_if_moved(config: &Config, node: &Node) {
    let members = node.members();
    let Some(own) = members.iter().find(|member| member.id == node.id()) else {
        if !members.is_empty() {
            tracing::warn!(
                "local-member-id" = %node.id(),
                "this member is not in the member list of its data directory; unless it has just joined or was \
                 removed, member/ was moved here without its header: copy the file `format` that lay beside it to \
                 member/format"
            );
        }
        return;
    };
    if let Some(moved) = moved(config, node.id(), &own.peer_urls).await {
        tracing::warn!(
            "local-member-id" = %node.id(),
            "listed-peer-urls" = own.peer_urls.join(","),
            "peer-urls-of-this-start" = moved.to,
            "tell-the-cluster" = moved.command,
            "the member list has other peer URLs than this start, and other members go by the list; if the new \
             ones are right, change it with `member update`"
        );
    }
}

/// How the other members know this one, and it them.
fn peer_identity(config: &Config, plan: &Plan, credentials: Option<Credentials>) -> PeerIdentity {
    let (Identity { cluster, member }, told) = (plan.identity(), plan.peers().to_vec());
    let patience = config.member.election_timeout;
    PeerIdentity { told, ..PeerIdentity::new(cluster, member, credentials, patience) }
}

/// The metrics, with the facts they carry as labels.
fn registry(features: &Features) -> Registry {
    let registry = Registry::new();
    registry.watch_process();
    let version = crate::types::version::ETCD_API;
    registry.fact("etcd_server_version", "Which version is running.", "server_version", version);
    let help = "Whether or not a feature is enabled. 1 is enabled, 0 is not.";
    let enabled = registry.gauge_vec("etcd_server_feature_enabled", help, &["name", "stage"]);
    for gate in &features.gates {
        enabled.with_label_values(&[gate.name, gate.stage]).set(i64::from(gate.on));
    }
    registry
}

fn settings(config: &Config) -> Settings {
    Settings {
        heartbeat: config.member.heartbeat_interval,
        election: config.member.election_timeout,
        pre_vote: config.cluster.pre_vote,
        early_election: config.cluster.early_election,
        max_request_bytes: config.member.max_request_bytes,
        request_timeout: Settings::default().request_timeout,
        snapshot_count: config.member.snapshot_count,
        snapshot_catchup_entries: config.member.snapshot_catchup_entries,
        slow_apply: config.member.warning_apply_duration,
        rules: Rules {
            max_learners: config.cluster.max_learners,
            strict: config.cluster.strict_reconfig_check,
        },
    }
}

/// Publishes this member's name and client URLs, so that member lists show them before clients arrive. That takes a
/// leader, and so a quorum of the members; a learner's leader writes it into the log for it.
async fn publish_self(
    config: &Config,
    node: &Node,
    reader: &Reader,
    supervisor: &Supervisor,
) -> Result<(), ServerError> {
    let urls: Vec<String> =
        config.member.advertise_client_urls.iter().map(ToString::to_string).collect();
    let (proposer, linear) = (node.proposer(), node.linear());
    tokio::select! {
        published = publish::attributes(&proposer, &linear, reader, node.id(), &config.member.name, &urls) => {
            published?;
        }
        // The caller reports it.
        () = node.removed() => return Ok(()),
    }
    publish::cluster_version(proposer, reader.clone(), node.leadership(), supervisor).await?;
    Ok(())
}

fn shown(parts: &Shared<'_>) -> Serving {
    Serving {
        node: parts.node.clone(),
        reader: parts.reader.clone(),
        credentials: parts.credentials.clone(),
    }
}

fn watched(parts: &Shared<'_>) -> watchdog::Parts {
    watchdog::Parts {
        node: parts.node.clone(),
        reader: parts.reader.clone(),
        wal: parts.wal.clone(),
        space: parts.space.clone(),
    }
}

fn watch_disk(config: &Config, parts: &Shared<'_>) -> DiskWatch {
    DiskWatch::start(DiskParts {
        space: parts.space.clone(),
        wal: parts.wal.clone(),
        election: config.member.election_timeout,
        supervisor: parts.supervisor.clone(),
        registry: parts.registry.clone(),
        clock: Clock,
        node: parts.node.clone(),
    })
}

fn compare(config: &Config, parts: &Shared<'_>) -> Comparing {
    Comparing::start(ComparisonParts {
        node: parts.node.clone(),
        reader: parts.reader.clone(),
        proposer: parts.node.proposer(),
        when: config.comparisons,
        supervisor: parts.supervisor.clone(),
    })
}

fn pass_lists(parts: &Shared<'_>) -> CrlExchange {
    CrlExchange::start(PassingParts {
        node: parts.node.clone(),
        credentials: parts.credentials.clone(),
        supervisor: parts.supervisor.clone(),
        registry: parts.registry.clone(),
    })
}

/// The jobs that look after the state.
fn start_upkeep(config: &Config, parts: &Shared<'_>) -> Lessor {
    AutoCompaction {
        retention: config.compaction.retention,
        reader: parts.reader.clone(),
        proposer: parts.node.proposer(),
        leadership: parts.node.leadership(),
        clock: Clock,
    }
    .start(parts.supervisor);
    QuotaWatch {
        id: parts.node.id(),
        reader: parts.reader.clone(),
        proposer: parts.node.proposer(),
    }
    .start(parts.supervisor, parts.registry);
    Lessor::start(LessorParts {
        reader: parts.reader.clone(),
        proposer: parts.node.proposer(),
        linear: parts.node.linear(),
        node: parts.node.clone(),
        election: config.member.election_timeout,
        checkpoint: config.features.lease_checkpoint,
        supervisor: parts.supervisor.clone(),
        registry: parts.registry.clone(),
        clock: Clock,
    })
}

/// What the upper layers are built from.
struct Shared<'a> {
    node: &'a Node,
    reader: &'a Reader,
    wal: &'a Wal,
    space: &'a Space,
    supervisor: &'a Supervisor,
    registry: &'a Registry,
    credentials: Vec<Credentials>,
    access: &'a Access,
}

fn backend(
    config: &Config,
    identity: Identity,
    parts: &Shared<'_>,
    health: watch::Receiver<Health>,
) -> Backend {
    let member = &config.member;
    parts.access.follow(parts.supervisor);
    let started = u64::try_from(Clock.unix().as_millis()).unwrap_or_default();
    Backend {
        cluster: identity.cluster,
        member: identity.member,
        node: parts.node.clone(),
        proposer: parts.node.proposer(),
        linear: parts.node.linear(),
        reader: parts.reader.clone(),
        hub: Hub::start(parts.reader.clone(), parts.supervisor, parts.registry),
        disk: watch_disk(config, parts),
        defragmenter: Defragmenter::start(DefragmentParts {
            reader: parts.reader.clone(),
            space: parts.space.clone(),
            supervisor: parts.supervisor.clone(),
            registry: parts.registry.clone(),
        }),
        lessor: start_upkeep(config, parts),
        comparing: compare(config, parts),
        crl_exchange: pass_lists(parts),
        provider: parts.access.provider.clone(),
        passwords: Arc::clone(&parts.access.passwords),
        certificates_name_users: config.client_tls.client_cert_auth,
        ids: RequestIds::new(identity.member, started),
        limits: Limits {
            max_request_bytes: member.max_request_bytes,
            max_txn_ops: member.max_txn_ops,
            watch_progress_interval: member.watch_progress_notify_interval,
            election_timeout: member.election_timeout,
            range_bytes_in_flight: Limits::RANGE_BYTES_IN_FLIGHT,
            slow_request: member.warning_unary_request_duration,
            slow_apply: member.warning_apply_duration,
            extensive_metrics: member.metrics == MetricsMode::Extensive,
        },
        health,
        registry: parts.registry.clone(),
        hashes: Arc::new(Semaphore::new(Backend::HASHES)),
        snapshots: Arc::new(Semaphore::new(Backend::SNAPSHOTS)),
    }
}
