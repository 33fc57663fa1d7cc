//! What a workload is, and which code runs each kind.

pub(crate) mod aged;
pub(crate) mod aging;
pub(crate) mod api_server;
pub(crate) mod archive;
pub(crate) mod big;
pub(crate) mod catch_up;
pub(crate) mod connect;
pub(crate) mod cost;
pub(crate) mod delete;
pub(crate) mod distant;
pub(crate) mod expiry;
pub(crate) mod failover;
pub(crate) mod fairness;
pub(crate) mod fanout;
pub(crate) mod fleet;
pub(crate) mod go_client;
pub(crate) mod idle;
pub(crate) mod kubernetes;
pub(crate) mod large;
pub(crate) mod leases;
pub(crate) mod moving_in;
pub(crate) mod ordinary;
pub(crate) mod overwrites;
pub(crate) mod plan;
pub(crate) mod requests;
pub(crate) mod scaling;
pub(crate) mod small;
pub(crate) mod snapshot;
pub(crate) mod stages;
pub(crate) mod stall;
pub(crate) mod steady;
pub(crate) mod step;
pub(crate) mod tool;

use serde::{Deserialize, Serialize};

use crate::Error;
use crate::client::keys;
use crate::feature::Feature;
use crate::figures::Outcome;
use crate::identity::Identity;
use crate::options::{Options, Scale};
use crate::program::Program;
use crate::server::{Layout, Server};
use crate::workloads::aged::Reads;
use crate::workloads::aging::Contents;
use crate::workloads::big::Rows;
use crate::workloads::cost::Load;
use crate::workloads::distant::Role;
use crate::workloads::fairness::Flood;
use crate::workloads::large::Store;
use crate::workloads::requests::{KEYS, Operation};
use crate::workloads::tool::Verb;

/// The workload in which the floor server responds without a sync.
pub(crate) const ECHO: &str = "floor: get";

/// Takes a result as soon as it is known: the row's name, its requests in flight, and the outcome.
pub(crate) type Sink<'a> = dyn FnMut(String, usize, Outcome) + 'a;

/// Workloads that `--sets` selects together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Set {
    Ordinary,
    Steady,
    Production,
    Aged,
    Stages,
    Small,
    Heavy,
    Large,
    Record,
    Archive,
    Restore,
    Audit,
    Encryption,
    Activity,
    Fairness,
    Fleet,
    Moving,
    Other,
}

impl Set {
    pub(crate) const ALL: [Self; 18] = [
        Self::Ordinary,
        Self::Steady,
        Self::Production,
        Self::Aged,
        Self::Stages,
        Self::Small,
        Self::Heavy,
        Self::Large,
        Self::Record,
        Self::Archive,
        Self::Restore,
        Self::Audit,
        Self::Encryption,
        Self::Activity,
        Self::Fairness,
        Self::Fleet,
        Self::Moving,
        Self::Other,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Ordinary => "ordinary",
            Self::Steady => "steady",
            Self::Production => "production",
            Self::Aged => "aged",
            Self::Stages => "stages",
            Self::Small => "small",
            Self::Heavy => "heavy",
            Self::Large => "large",
            Self::Record => "record",
            Self::Archive => "archive",
            Self::Restore => "restore",
            Self::Audit => "audit",
            Self::Encryption => "encryption",
            Self::Activity => "activity",
            Self::Fairness => "fairness",
            Self::Fleet => "fleet",
            Self::Moving => "moving",
            Self::Other => "other",
        }
    }
}

/// What ours is compared with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Baseline {
    Rivals,
    Floor,
    /// Ours without the workload's feature.
    Without,
    Nothing,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Operation(Operation),
    /// Reads by the Go client.
    Aged(Reads, Contents),
    Kubernetes,
    FanOut,
    Idle,
    Leases,
    Small(u64),
    Big(u64),
    Load(u64),
    ApiServer,
    ByConnections,
    ByKeys,
    Failover(usize),
    Tool(Verb),
    /// Puts of values of so many bytes.
    Values(usize),
    /// The same for a time, on a few keys.
    Overwrites(usize),
    Ordinary,
    Steady,
    Mutex,
    /// The threads' CPU for puts of so many bytes by the Go client, or else for small ones.
    Stages(Option<usize>),
    CatchUp,
    Expiry,
    Delete(u64),
    Connect,
    Distant(Role),
    Large(Store),
    Cost(Load),
    ArchiveSnapshot,
    /// A restore of so many changes.
    ArchiveRestore(u64),
    Fairness(Flood),
    /// A registry of so many clients.
    Fleet(u64),
    /// A move of members that hold so many megabytes.
    Move(usize),
}

impl Kind {
    /// Whether the workload sends requests continuously.
    fn is_requests(self) -> bool {
        matches!(self, Self::Operation(_) | Self::Kubernetes | Self::FanOut | Self::Leases)
    }

    /// Whether the workload runs `go-fleet`.
    fn needs_go(self) -> bool {
        matches!(
            self,
            Self::Aged(..) | Self::Values(_) | Self::Mutex | Self::Stages(Some(_)) | Self::Fleet(_)
        )
    }
}

/// How many clients work at once, and over how many connections they are spread in turn.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Concurrency {
    in_flight: usize,
    connections: usize,
}

/// One entry of the benchmark plan.
pub(crate) struct Workload {
    pub(crate) name: String,
    /// Whether the workload also runs in plaintext when both transports are selected.
    pub(crate) plain_too: bool,
    /// Whether the workload takes too long for more than one round.
    pub(crate) once: bool,
    pub(crate) set: Set,
    pub(crate) layout: Layout,
    /// Whether a proxy is measured. Every proxy runs in front of the Go etcd.
    pub(crate) measures_proxy: bool,
    /// Whether the build of `--also` runs it too.
    pub(crate) both_builds: bool,
    pub(crate) baseline: Baseline,
    pub(crate) feature: Option<Feature>,
    kind: Kind,
    pub(crate) in_flight: usize,
    connections: usize,
}

impl Workload {
    fn needs_go(&self) -> bool {
        self.kind.needs_go() || matches!(self.kind, Kind::Move(_)) && self.layout == Layout::Three
    }

    /// By default a workload runs on one member, against the rivals, in every round.
    fn new(name: &str, in_flight: usize, connections: usize, kind: Kind) -> Self {
        Self {
            name: name.to_owned(),
            plain_too: false,
            once: false,
            set: Set::Other,
            layout: Layout::One,
            measures_proxy: false,
            both_builds: false,
            baseline: Baseline::Rivals,
            feature: None,
            kind,
            in_flight,
            connections,
        }
    }

    /// Whether `etcdctl` is measured. Every `etcdctl` runs against the Go etcd.
    pub(crate) fn measures_etcdctl(&self) -> bool {
        matches!(self.kind, Kind::Tool(_))
    }

    /// Whether all programs run it at the same time. It is long, and leaves the machine mostly idle.
    pub(crate) fn is_simultaneous(&self) -> bool {
        matches!(self.kind, Kind::Ordinary | Kind::Steady)
    }

    /// The aged store that the workload is given, if it only reads. Its rounds share one server.
    pub(crate) fn aged_store(&self, scale: &Scale) -> Option<Contents> {
        match self.kind {
            Kind::Operation(operation) if operation != Operation::Put => {
                Some(Contents::small_values(operation.stored(scale)))
            }
            Kind::Aged(_, contents) => Some(contents),
            Kind::Connect => Some(Contents::small_values(KEYS)),
            _ => None,
        }
    }

    /// Whether `next` can read from the servers that this workload has read from.
    pub(crate) fn shares_servers(&self, next: &Self, scale: &Scale) -> bool {
        let setup = |one: &Self| {
            (one.aged_store(scale), one.layout, one.measures_proxy, one.baseline, one.feature)
        };
        self.aged_store(scale).is_some() && setup(self) == setup(next)
    }

    /// The store, if the workload takes gigabytes of disk and minutes.
    pub(crate) fn large_store(&self) -> Option<Store> {
        if let Kind::Large(store) = self.kind { Some(store) } else { None }
    }

    pub(crate) async fn play(
        &self,
        program: &Program,
        server: &mut Server,
        identity: &Identity,
        options: &Options,
        sink: &mut Sink<'_>,
    ) -> Result<(), Error> {
        let scale = &options.scale;
        let in_flight = self.in_flight;
        let clients = Concurrency { in_flight, connections: self.connections };
        let all = |rows: Rows| {
            for (name, in_flight, sample) in rows {
                sink(name, in_flight, sample.into());
            }
        };
        let outcome = match self.kind {
            Kind::Operation(operation) => {
                requests::run(operation, clients, server, identity, scale).await?.into()
            }
            Kind::Aged(reads, stored) => {
                aged::run(reads, stored, in_flight, server, identity, options).await?.into()
            }
            Kind::Kubernetes => kubernetes::run(clients, server, identity, scale).await?.into(),
            Kind::FanOut => fanout::run(clients, server, identity, scale).await?.into(),
            Kind::Leases => leases::run(clients, server, identity, scale).await?.into(),
            Kind::Idle => idle::run(server, identity, scale, options.quick).await?.into(),
            Kind::Small(puts) => small::run(puts, server, identity, options.quick).await?.into(),
            Kind::Load(keys) => big::fill(keys, server, identity, options.quick).await?.into(),
            Kind::ApiServer => api_server::run(server, identity, options).await?.into(),
            Kind::Failover(kills) => failover::run(kills, server, identity).await?.into(),
            Kind::Tool(verb) => {
                tool::run(verb, &program.tool(), server, identity, scale.length)?.into()
            }
            Kind::Values(bytes) => {
                go_client::puts(bytes, in_flight, server, identity, options).await?
            }
            Kind::Overwrites(bytes) => {
                overwrites::run(bytes, in_flight, server, identity, options).await?
            }
            Kind::Ordinary => return ordinary::run(server, identity, options, sink).await,
            Kind::Steady => steady::run(server, identity, options).await?.into(),
            Kind::Mutex => go_client::mutex(in_flight, server, identity, options).await?,
            Kind::CatchUp => catch_up::run(server, identity, options).await?,
            Kind::Expiry => expiry::run(server, identity, options).await?,
            Kind::Delete(count) => {
                keys::fill(&server.connect(identity, 1).await?, count).await?;
                server.idle().await?;
                delete::run(count, server, identity, options.timeout).await?
            }
            Kind::Connect => connect::run(in_flight, server, identity, scale).await?.into(),
            Kind::Distant(role) => {
                distant::run(role, in_flight, server, identity, scale).await?.into()
            }
            Kind::Cost(load) => {
                cost::run(load, program.feature, in_flight, server, identity, options).await?.into()
            }
            Kind::ArchiveSnapshot => archive::snapshot(server, identity, options).await?,
            Kind::ArchiveRestore(count) => {
                archive::restore(count, server, identity, options).await?.into()
            }
            Kind::Fairness(flood) => {
                fairness::run(flood, in_flight, server, identity, scale).await?.into()
            }
            Kind::Fleet(count) => fleet::run(count, server, identity, options).await?.into(),
            Kind::Move(size) => moving_in::run(size, program, server, identity, options).await?,
            Kind::Stages(bytes) => {
                return stages::run(&self.name, in_flight, bytes, server, identity, options, sink)
                    .await;
            }
            Kind::ByConnections => {
                return scaling::by_connections(server, identity, scale).await.map(all);
            }
            Kind::ByKeys => return scaling::by_keys(server, identity, options).await.map(all),
            Kind::Big(keys) => return big::run(keys, server, identity, options).await.map(all),
            Kind::Large(store) => return store.run(server, identity, options, sink).await,
        };
        sink(self.name.clone(), self.in_flight, outcome);
        Ok(())
    }
}
