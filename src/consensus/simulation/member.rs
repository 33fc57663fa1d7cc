//! One simulated member: its start, its crash, and the data left for its next start.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::service::Routes;

use super::disk::SimDisk;
use super::network::{Network, SimulatedDialer, address};
use super::run::Cluster;
use super::start::NoStart;
use super::state_dir::{self, Safe};
use super::world::World;
use super::{LeaderHistory, durable};
use crate::lessor::{Lessor, LessorParts};
use crate::members::Rules;
use crate::{Bootstrap, Member, Node, Parts, PeerIdentity, Settings};
use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::MemberId;
use etcd_lifecycle::Witness;
use etcd_net::transport::Connection;
use etcd_state::{Machine, Options, Reader, SnapshotInbox, StateError};
use etcd_storage::applied_mark::AppliedMark;
use etcd_storage::datadir::DataDir;
use etcd_storage::engine::{self, Engine};
use etcd_storage::history_file::HistoryFile;
use etcd_storage::wal::stepped::Stepper;
use etcd_storage::wal::{Recovered, Wal, WalOptions};
use etcd_watch::Hub;

pub(super) const ELECTION: Duration = Duration::from_millis(200);
pub(super) const HEARTBEAT: Duration = Duration::from_millis(50);
/// After this idle time the WAL records on disk how far it is synced.
const IDLE: Duration = Duration::from_millis(100);

/// How long writes to a disk take, in milliseconds.
#[derive(Clone, Copy)]
pub(super) struct DiskLatency {
    pub(super) usual: (usize, usize),
    /// How many simulated disk writes per thousand take the `stall` latency, not the `usual` one.
    pub(super) stalls: usize,
    pub(super) stall: (usize, usize),
}

impl DiskLatency {
    pub(super) const FAST: Self = Self { usual: (0, 2), stalls: 5, stall: (10, 60) };
    /// Disks without stalls, for scenarios that depend on how long a step takes.
    pub(super) const STEADY: Self = Self { stalls: 0, ..Self::FAST };
}

/// The identity and disk of a simulated member, which outlast its crashes.
pub(super) struct Slot {
    pub(super) world: Arc<World>,
    network: Arc<Network>,
    terms: Arc<LeaderHistory>,
    pub(super) index: usize,
    /// The current member ID; it changes when the member is replaced.
    pub(super) id: MemberId,
    /// The number of initial members; `None` if this member joined later.
    pub(super) founders: Option<usize>,
    pub(super) auto_rejoin: bool,
    /// The error with which the store has failed to open.
    pub(super) fatal_damage: Option<String>,
    pub(super) disk: SimDisk,
    pub(super) dir: PathBuf,
    pub(super) lives: u32,
    pub(super) pace: Arc<Mutex<DiskLatency>>,
}

pub(super) struct Log {
    pub(super) wal: Wal,
    pub(super) recovered: Recovered,
    pub(super) stepper: Stepper,
}

/// How a member comes to its cluster.
pub(super) struct Arrival {
    pub(super) identity: Identity,
    pub(super) bootstrap: Bootstrap,
    pub(super) witness: Option<Witness>,
}

pub(super) struct Running {
    pub(super) node: Node,
    pub(super) reader: Reader,
    pub(super) lessor: Lessor,
    pub(super) hub: Hub,
    supervisor: Supervisor,
    stepper: Arc<Mutex<Stepper>>,
    safe: Arc<Mutex<Safe>>,
    dead: watch::Sender<bool>,
    data: DataDir,
    first_state: PathBuf,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Crash {
    /// The process is killed; everything it has written survives.
    Process,
    /// The power fails: unsynced writes may be lost, and the machine stops responding.
    Power,
}

pub(super) fn founder(index: usize) -> MemberId {
    MemberId(0x1000 + index as u64)
}

impl Slot {
    /// Creates one of `founders` initial members to simulate, or a joining one if that is `None`.
    pub(super) fn of(
        cluster: &Cluster,
        index: usize,
        id: MemberId,
        founders: Option<usize>,
    ) -> Self {
        Self {
            world: Arc::clone(&cluster.world),
            network: Arc::clone(&cluster.network),
            terms: Arc::clone(&cluster.terms),
            index,
            id,
            founders,
            auto_rejoin: false,
            fatal_damage: None,
            disk: SimDisk::new(&cluster.world, index),
            dir: cluster.dir.join(format!("{index}-0")),
            lives: 0,
            pace: Arc::new(Mutex::new(DiskLatency::FAST)),
        }
    }

    pub(super) fn open_log(&self) -> Result<Log, NoStart> {
        let disk = Arc::new(self.disk.clone());
        let options = WalOptions { segment_bytes: 64 << 10, ..WalOptions::default() };
        let (wal, recovered, stepper) = Wal::open_stepped(disk, Path::new("/wal"), options)
            .map_err(|error| NoStart::damaged(error.is_damage(), &error))?;
        self.world.count("torn_logs", usize::from(recovered.torn.is_some()));
        Ok(Log { wal, recovered, stepper })
    }

    /// Runs the member as its start has decided.
    pub(super) async fn launch(&self, arrival: Arrival, log: Log) -> Result<Arc<Running>, NoStart> {
        let Arrival { identity: own, bootstrap, witness } = arrival;
        let Log { wal, recovered, stepper } = log;
        let mut data = DataDir::open(&self.dir, None)
            .map_err(|error| NoStart::damaged(error.is_damage(), &error))?;
        if data.identity().is_none() {
            data.mark_started(own.to_text().as_bytes()).unwrap();
        }
        let supervisor = Supervisor::new();
        let stepper = Arc::new(Mutex::new(stepper));
        self.run_disk(&supervisor, wal.clone(), Arc::clone(&stepper));
        let registry = Registry::new();
        let (machine, reader) = open_state(&data, &registry)
            .map_err(|error| NoStart::damaged(error.is_damage(), &error))?;
        let first_state = data.state();
        let safe = Arc::new(Mutex::new(state_dir::safe(&first_state)));
        let states = data.generations();
        let watched = Arc::clone(&safe);
        durable::watch(own.member, move || {
            *watched.lock() = state_dir::safe(&states.state());
        });
        let dialer = SimulatedDialer {
            network: Arc::clone(&self.network),
            from: self.index,
            life: self.lives,
        };
        let mut identity = PeerIdentity::new(own.cluster, own.member, None, ELECTION);
        identity.witness = witness;
        identity.dialer = Some(dialer);
        let come = self.network.listen(self.index, self.lives);
        let parts = Parts {
            identity,
            bootstrap,
            history: HistoryFile::of(&self.dir),
            applied: AppliedMark::of(&self.dir),
            wal,
            recovered,
            machine,
            reader: reader.clone(),
            settings: settings(),
            supervisor: supervisor.clone(),
            registry: registry.clone(),
        };
        let node = Node::start(parts).await.map_err(|error| {
            if error.is_damage() {
                NoStart::Damaged(error.to_string())
            } else {
                NoStart::Failed(error)
            }
        })?;
        let hub = Hub::start(reader.clone(), &supervisor, &registry);
        let lessor = Lessor::start(LessorParts {
            reader: reader.clone(),
            proposer: node.proposer(),
            linear: node.linear(),
            node: node.clone(),
            election: ELECTION,
            checkpoint: false,
            audit: None,
            supervisor: supervisor.clone(),
            registry,
        });
        serve(&supervisor, &node, &lessor, come);
        self.watch_terms(&supervisor, &node);
        let dead = watch::Sender::new(false);
        Ok(Arc::new(Running {
            node,
            reader,
            lessor,
            hub,
            supervisor,
            stepper,
            safe,
            dead,
            data,
            first_state,
        }))
    }

    /// Performs the WAL's queued writes, with simulated latency.
    fn run_disk(&self, supervisor: &Supervisor, wal: Wal, stepper: Arc<Mutex<Stepper>>) {
        let world = Arc::clone(&self.world);
        let pace = Arc::clone(&self.pace);
        supervisor.spawn("disk", Stage::Storage, async move {
            loop {
                if tokio::time::timeout(IDLE, wal.queued()).await.is_err() {
                    stepper.lock().confirm();
                    wal.queued().await;
                }
                while stepper.lock().begin() {
                    let pace = *pace.lock();
                    let stalls = world.chance(pace.stalls);
                    let (mut from, mut to) = if stalls { pace.stall } else { pace.usual };
                    if world.is_broken("early-acks") {
                        from += 20;
                        to += 80;
                        stepper.lock().acknowledge_early();
                    }
                    tokio::time::sleep(world.millis(from, to)).await;
                    stepper.lock().complete();
                }
            }
        });
    }

    /// Reports every term in which this member leads, to check that no term has two leaders.
    fn watch_terms(&self, supervisor: &Supervisor, node: &Node) {
        let terms = Arc::clone(&self.terms);
        let id = node.id();
        let mut server = node.core.server_metrics();
        supervisor.spawn("terms", Stage::Maintenance, async move {
            loop {
                let leads = {
                    let now = server.borrow_watched();
                    now.state.is_leader().then_some(now.vote.leader_id.term)
                };
                if let Some(term) = leads {
                    terms.leads(term, id);
                }
                if server.changed().await.is_err() {
                    return;
                }
            }
        });
    }

    /// Turns this simulated machine into a new member with an empty disk. The old one must be down.
    pub(super) fn renew(&mut self, id: MemberId) {
        self.world.note(format_args!("{} is {id} from now on", self.index));
        self.id = id;
        self.founders = None;
        self.discard_store();
    }

    /// Empties the disk of a member that is down. It starts under its old ID, as one of `founders`.
    pub(super) fn wipe(&mut self, founders: usize) {
        self.renew(self.id);
        self.founders = Some(founders);
        // A second history counts its terms from the start.
        self.terms = Arc::new(LeaderHistory::new(&self.world));
    }

    /// Crashes the running member and keeps what survives of its disk.
    pub(super) fn crash(&mut self, running: &Running, death: Crash) {
        self.world.note(format_args!("{} dies: {death:?}", self.index));
        self.world.count(if matches!(death, Crash::Power) { "power_cuts" } else { "kills" }, 1);
        self.world.count("received", usize::from(running.has_received()));
        running.dead.send_replace(true);
        durable::forget(running.node.id());
        let power = matches!(death, Crash::Power);
        self.network.sever(self.index, power);
        if power && self.world.chance(700) {
            // Let the power fail in the middle of a WAL write.
            self.disk.fail();
            let mut stepper = running.stepper.lock();
            stepper.begin();
            stepper.complete();
        }
        self.disk = self.disk.crash(power);
        self.lives += 1;
        let name = format!("{}-{}", self.index, self.lives);
        self.dir = self.dir.with_file_name(name);
        state_dir::copy(running.data.root(), &self.dir);
        if power {
            let state = running.data.state();
            let state = self.dir.join(state.strip_prefix(running.data.root()).unwrap());
            state_dir::cut(&self.world, &state, &running.safe.lock());
        }
        let supervisor = running.supervisor.clone();
        let core = running.node.core.clone();
        Supervisor::new().spawn("burial", Stage::Storage, async move {
            supervisor.shutdown(Duration::ZERO).await;
            // The result of shutting down a crashed member does not matter.
            let _ = core.shutdown().await;
        });
    }
}

impl Running {
    /// Waits until the member crashes.
    pub(super) async fn death(&self) {
        let mut dead = self.dead.subscribe();
        let _ = dead.wait_for(|dead| *dead).await;
    }

    /// Whether a WAL write is in progress.
    pub(super) fn is_writing(&self) -> bool {
        self.stepper.lock().is_writing()
    }

    pub(super) fn is_joint(&self) -> bool {
        let server = self.node.core.server_metrics();
        server.borrow_watched().membership_config.membership().get_joint_config().len() > 1
    }

    /// Shuts the member down gracefully.
    pub(super) async fn stop(&self) {
        self.supervisor.shutdown(ELECTION).await;
    }

    /// Whether this member has installed a snapshot since it started.
    pub(super) fn has_received(&self) -> bool {
        self.data.state() != self.first_state
    }

    /// Waits until the member reports a fatal error of its own.
    pub(super) async fn failure(&self) -> String {
        self.supervisor.failed().await
    }
}

pub(super) fn engine_options() -> engine::Options {
    engine::Options { worker_threads: 1, ..engine::Options::default() }
}

fn open_state(data: &DataDir, registry: &Registry) -> Result<(Machine, Reader), StateError> {
    let engine_options = engine_options();
    let engine = Engine::open(&data.state(), &engine_options)?;
    let options = Options {
        cache_bytes: 1 << 20,
        intake: Some(SnapshotInbox { generations: data.generations(), engine: engine_options }),
        ..Options::default()
    };
    Machine::open(engine, &options, registry)
}

fn settings() -> Settings {
    Settings {
        heartbeat: HEARTBEAT,
        election: ELECTION,
        request_timeout: Duration::from_secs(1),
        snapshot_count: 60,
        snapshot_catchup_entries: 20,
        rules: Rules { strict: false, max_learners: 1 },
        ..Settings::default()
    }
}

pub(super) fn founders(count: usize) -> Vec<Member> {
    let member = |index: usize| Member {
        id: founder(index),
        name: format!("m{index}"),
        peer_urls: vec![address(index)],
        is_learner: false,
    };
    (0..count).map(member).collect()
}

/// Serves the peer protocol on incoming simulated connections.
fn serve(
    supervisor: &Supervisor,
    node: &Node,
    lessor: &Lessor,
    mut come: tokio::sync::mpsc::UnboundedReceiver<Connection>,
) {
    let routes = Routes::new(node.peers().server())
        .add_service(lessor.server(node.peers().clone()))
        .prepare();
    node.peers().serve_tunnels(routes.clone());
    let service = TowerToHyperService::new(routes);
    let owner = supervisor.clone();
    supervisor.spawn("peers", Stage::Serving, async move {
        while let Some(connection) = come.recv().await {
            let service = service.clone();
            owner.spawn("peer", Stage::Serving, async move {
                let mut server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                let served = server
                    .timer(TokioTimer::new())
                    .serve_connection(TokioIo::new(connection), service);
                // Connection errors are expected, since peers crash at any time.
                let _ = served.await;
            });
        }
    });
}
