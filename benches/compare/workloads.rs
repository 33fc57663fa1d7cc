//! Everything measured, in the order of the table.

use crate::Error;
use crate::big::{self, Rows};
use crate::identity::Identity;
use crate::options::Options;
use crate::requests::{self, Ask};
use crate::server::{Program, Server};
use crate::tool::{self, Verb};
use crate::{api_server, failover, fanout, idle, kubernetes, leases, scaling, small};

/// What the names of workloads of a cluster begin with.
const THREE: &str = "three members: ";
/// The workload in which the floor answers without a sync.
pub(crate) const ECHO: &str = "floor: get";

/// What ours is compared with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Beside {
    Rivals,
    Floor,
    /// The points of a curve are compared with each other.
    Nothing,
}

/// What is done.
#[derive(Clone, Copy, Debug)]
enum Kind {
    Ask(Ask),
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
}

impl Kind {
    /// Whether clients ask for something all the time.
    fn is_requests(self) -> bool {
        matches!(self, Self::Ask(_) | Self::Kubernetes | Self::FanOut | Self::Leases)
    }
}

/// One line of the plan.
pub(crate) struct Workload {
    pub(crate) name: String,
    /// Whether it is run in plaintext too when both are asked for.
    pub(crate) plain_too: bool,
    /// Whether it is too long to be repeated.
    pub(crate) once: bool,
    /// Members of the server.
    pub(crate) members: usize,
    /// Whether it measures a proxy, which then stands before real etcd whosever it is.
    pub(crate) is_of_a_proxy: bool,
    pub(crate) beside: Beside,
    kind: Kind,
    pub(crate) in_flight: usize,
    connections: usize,
}

/// The plan: names, clients in flight, connections.
pub(crate) fn workloads(options: &Options) -> Vec<Workload> {
    let one = |name: &str, in_flight, connections, kind: Kind| Workload {
        plain_too: kind.is_requests() && !options.quick,
        ..Workload::new(name, in_flight, connections, kind)
    };
    let scale = &options.scale;
    let mut plan = Vec::new();
    for (name, ask) in [
        ("put 256 B", Ask::Put),
        ("linearizable get", Ask::Get),
        ("serializable get", Ask::Serializable),
    ] {
        for (in_flight, connections) in [(1, 1), (100, 1), (1_000, 8)] {
            plan.push(one(name, in_flight, connections, Kind::Ask(ask)));
        }
    }
    plan.extend([
        one("range of 1,000", 1, 1, Kind::Ask(Ask::Range)),
        one("range of 1,000", 16, 4, Kind::Ask(Ask::Range)),
        one("Kubernetes-like mix", 100, 4, Kind::Kubernetes),
        one(&format!("watch fan-out to {}", scale.fan_out), 1, 4, Kind::FanOut),
        one(&format!("watch fan-out to {}", scale.fan_out), 16, 4, Kind::FanOut),
        one(&format!("{} leases kept alive", scale.leases), 100, 4, Kind::Leases),
        one(&format!("{} idle watchers", scale.idle), 0, 0, Kind::Idle),
    ]);
    let small = one(&format!("{} puts", big::grouped(scale.puts)), 0, 0, Kind::Small(scale.puts));
    plan.push(Workload { once: true, ..small });
    for (name, verb) in [("etcdctl get", Verb::Get), ("etcdctl put", Verb::Put)] {
        plan.push(one(name, 0, 0, Kind::Tool(verb)));
    }
    for keys in &scale.keys {
        let big = one(&format!("{keys} keys"), 0, 0, Kind::Big(*keys));
        plan.push(Workload { once: true, ..big });
    }
    if options.kube_apiserver.is_some() {
        let name = format!("Kubernetes API server, {} objects", big::grouped(scale.objects));
        plan.push(Workload { once: true, ..one(&name, 0, 0, Kind::ApiServer) });
    }
    plan.extend(cluster(options));
    plan.extend(proxy(options));
    plan.extend(without_rivals());
    plan
}

/// The plan for the floor and for the curves.
fn without_rivals() -> Vec<Workload> {
    let floor = |name, in_flight, ask| Workload {
        beside: Beside::Floor,
        ..Workload::new(name, in_flight, 1, Kind::Ask(ask))
    };
    let curve = |name, kind| Workload {
        beside: Beside::Nothing,
        once: true,
        ..Workload::new(name, 0, 0, kind)
    };
    vec![
        floor("floor: put", 1, Ask::Put),
        floor("floor: put", 100, Ask::Put),
        floor(ECHO, 1, Ask::Get),
        floor(ECHO, 100, Ask::Get),
        curve("scaling by connections", Kind::ByConnections),
        curve("scaling by keys", Kind::ByKeys),
    ]
}

/// The plan for the proxy, which stands before one member.
fn proxy(options: &Options) -> Vec<Workload> {
    let proxy = |name: &str, in_flight, kind| Workload {
        is_of_a_proxy: true,
        ..Workload::new(&format!("proxy: {name}"), in_flight, 4, kind)
    };
    let fan_out = format!("watch fan-out to {}", options.scale.fan_out);
    vec![
        proxy("cached get", 1, Kind::Ask(Ask::Cached)),
        proxy("cached get", 100, Kind::Ask(Ask::Cached)),
        proxy("linearizable get", 100, Kind::Ask(Ask::Get)),
        proxy("put 256 B", 100, Kind::Ask(Ask::Put)),
        proxy(&fan_out, 1, Kind::FanOut),
        proxy(&fan_out, 16, Kind::FanOut),
    ]
}

/// The plan for three members. The first connection goes to the leader, others to all in turn.
fn cluster(options: &Options) -> Vec<Workload> {
    let scale = &options.scale;
    let three = |name: &str, in_flight, connections, kind| Workload {
        members: 3,
        ..Workload::new(&format!("{THREE}{name}"), in_flight, connections, kind)
    };
    let mut plan = Vec::new();
    for (name, ask) in [
        ("put 256 B", Ask::Put),
        ("linearizable get", Ask::Get),
        ("serializable get", Ask::Serializable),
    ] {
        for (in_flight, connections) in [(1, 1), (100, 3), (1_000, 9)] {
            plan.push(three(name, in_flight, connections, Kind::Ask(ask)));
        }
    }
    let fan_out = format!("watch fan-out to {}", scale.fan_out);
    plan.push(three(&fan_out, 16, 6, Kind::FanOut));
    plan.push(Workload { once: true, ..three("failover", 0, 0, Kind::Failover(scale.kills)) });
    let load = three(
        &format!("{} keys", big::grouped(scale.cluster_keys)),
        0,
        0,
        Kind::Load(scale.cluster_keys),
    );
    plan.push(Workload { once: true, ..load });
    plan
}

impl Workload {
    /// On one member, beside the rivals, in every round.
    fn new(name: &str, in_flight: usize, connections: usize, kind: Kind) -> Self {
        Self {
            name: name.to_owned(),
            plain_too: false,
            once: false,
            members: 1,
            is_of_a_proxy: false,
            beside: Beside::Rivals,
            kind,
            in_flight,
            connections,
        }
    }

    /// Whether it measures the tool, which then asks real etcd whosever it is.
    pub(crate) fn is_of_a_tool(&self) -> bool {
        matches!(self.kind, Kind::Tool(_))
    }

    /// Plays it on a fresh server.
    ///
    /// # Errors
    /// If the server fails or answers wrongly.
    pub(crate) async fn play(
        &self,
        program: &Program,
        server: &mut Server,
        identity: &Identity,
        options: &Options,
    ) -> Result<Rows, Error> {
        let (scale, clients) = (&options.scale, (self.in_flight, self.connections));
        let sample = match self.kind {
            Kind::Ask(ask) => requests::run(ask, clients, server, identity, scale).await?,
            Kind::Kubernetes => kubernetes::run(clients, server, identity, scale).await?,
            Kind::FanOut => fanout::run(clients, server, identity, scale).await?,
            Kind::Leases => leases::run(clients, server, identity, scale).await?,
            Kind::Idle => idle::run(server, identity, scale, options.quick).await?,
            Kind::Small(puts) => small::run(puts, server, identity, options.quick).await?,
            Kind::Load(keys) => big::fill(keys, server, identity, options.quick).await?,
            Kind::ApiServer => api_server::run(server, identity, options).await?,
            Kind::ByConnections => return scaling::by_connections(server, identity, scale).await,
            Kind::ByKeys => return scaling::by_keys(server, identity, options).await,
            Kind::Failover(kills) => failover::run(kills, server, identity).await?,
            Kind::Tool(verb) => tool::run(verb, &program.tool(), server, identity, scale.length)?,
            Kind::Big(keys) => return big::run(keys, server, identity, options).await,
        };
        Ok(vec![(self.name.clone(), self.in_flight, sample)])
    }
}
