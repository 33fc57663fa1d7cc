//! The list of workloads, in the order in which they run.

use crate::feature::Feature;
use crate::options::Options;
use crate::server::Layout;
use crate::workloads::aged::Reads;
use crate::workloads::aging::{Contents, Values};
use crate::workloads::big::grouped;
use crate::workloads::cost::Load;
use crate::workloads::distant::Role;
use crate::workloads::fairness::Flood;
use crate::workloads::large::{Action, Store};
use crate::workloads::ordinary::LOAD;
use crate::workloads::requests::Operation;
use crate::workloads::steady::STEADY;
use crate::workloads::tool::Verb;
use crate::workloads::{Baseline, ECHO, Kind, Set, Workload};

/// The name prefix of workloads on a three-member cluster.
const THREE: &str = "three members: ";
/// Megabytes of resident memory that a member may take in [`Set::Record`].
const MEMORY_CAP: f64 = 2_000.0;
/// What a cluster holds that is moved in while a client writes.
const MOVED_MEGABYTES: usize = 100;

/// All workloads, each with its requests in flight and its number of connections.
pub(crate) fn workloads(options: &Options) -> Vec<Workload> {
    let one = |name: &str, in_flight, connections, kind: Kind| Workload {
        plain_too: kind.is_requests() && !options.quick,
        ..Workload::new(name, in_flight, connections, kind)
    };
    let scale = &options.scale;
    let mut plan = ordinary();
    plan.extend(production());
    plan.extend(aged(scale.aged_keys));
    for (name, operation) in [
        ("put 256 B", Operation::Put),
        ("linearizable get", Operation::Get),
        ("serializable get", Operation::Serializable),
    ] {
        for (in_flight, connections) in [(1, 1), (100, 1), (1_000, 8)] {
            let is_small = operation != Operation::Serializable && in_flight <= 100;
            let workload = one(name, in_flight, connections, Kind::Operation(operation));
            let set = if is_small { Set::Small } else { Set::Other };
            let both_builds = is_small && operation == Operation::Put;
            plan.push(Workload { set, both_builds, ..workload });
        }
    }
    plan.extend([
        one("range of 1,000", 1, 1, Kind::Operation(Operation::Range)),
        one("range of 1,000", 16, 4, Kind::Operation(Operation::Range)),
        one("Kubernetes-like mix", 100, 4, Kind::Kubernetes),
        one(&format!("watch fan-out to {}", scale.fan_out), 1, 4, Kind::FanOut),
        one(&format!("watch fan-out to {}", scale.fan_out), 16, 4, Kind::FanOut),
        one(&format!("{} leases kept alive", scale.leases), 100, 4, Kind::Leases),
        one(&format!("{} idle watchers", scale.idle), 0, 0, Kind::Idle),
    ]);
    let small = one(&format!("{} puts", grouped(scale.puts)), 0, 0, Kind::Small(scale.puts));
    plan.push(Workload { once: true, ..small });
    for (name, verb) in [("etcdctl get", Verb::Get), ("etcdctl put", Verb::Put)] {
        plan.push(one(name, 0, 0, Kind::Tool(verb)));
    }
    for keys in &scale.keys {
        let big = one(&format!("{keys} keys"), 0, 0, Kind::Big(*keys));
        plan.push(Workload { once: true, ..big });
    }
    if options.kube_apiserver.is_some() {
        let name = format!("Kubernetes API server, {} objects", grouped(scale.objects));
        plan.push(Workload { once: true, ..one(&name, 0, 0, Kind::ApiServer) });
    }
    plan.extend(cluster(options));
    plan.extend(proxy(options));
    plan.extend(without_rivals());
    plan.extend(heavy(options));
    plan.extend(large(options));
    plan.extend(features(options));
    plan.extend(floods());
    plan.extend(fleets(options));
    plan.extend(moves(options));
    // `go-fleet` counts connections by handshakes, so it needs TLS.
    plan.retain(|workload| !workload.needs_go() || (options.fleet.is_some() && options.tls));
    plan
}

/// A small cluster's life, large values for longer than a burst, and the bytes of steady puts.
fn ordinary() -> Vec<Workload> {
    let one = |name, in_flight, kind| Workload {
        set: Set::Ordinary,
        ..Workload::new(name, in_flight, 1, kind)
    };
    vec![
        Workload { layout: Layout::Three, once: true, ..one(LOAD, 0, Kind::Ordinary) },
        one("overwrites of 100 KB", 16, Kind::Overwrites(100_000)),
        one("overwrites of 10 KB", 16, Kind::Overwrites(10_000)),
        Workload {
            set: Set::Steady,
            layout: Layout::Three,
            once: true,
            ..one(STEADY, 0, Kind::Steady)
        },
    ]
}

/// Members that are far apart, etcd's Go client, and the CPU of each thread.
fn production() -> Vec<Workload> {
    let on = |layout, name: &str, in_flight, kind| Workload {
        set: Set::Production,
        layout,
        ..Workload::new(name, in_flight, 1, kind)
    };
    let distant = |at: &str, in_flight, role| {
        let name = format!("distant members: put at {at}");
        on(Layout::Distant, &name, in_flight, Kind::Distant(role))
    };
    let stages = |layout, name, in_flight, bytes| Workload {
        set: Set::Stages,
        baseline: Baseline::Nothing,
        ..on(layout, name, in_flight, Kind::Stages(bytes))
    };
    vec![
        distant("a follower", 1, Role::Follower),
        distant("the leader", 1, Role::Leader),
        distant("the leader", 100, Role::Leader),
        Workload { set: Set::Other, ..on(Layout::One, "put 10 KB", 16, Kind::Values(10_000)) },
        Workload { set: Set::Other, ..on(Layout::One, "put 100 KB", 16, Kind::Values(100_000)) },
        on(Layout::One, "put 1 MB", 16, Kind::Values(1_000_000)),
        on(Layout::Three, "mutex", 50, Kind::Mutex),
        stages(Layout::Three, "the leader of three, puts of 256 B", 100, None),
        stages(Layout::One, "one member, puts of 100 KB", 16, Some(100_000)),
    ]
}

/// Lists and gets by etcd's Go client. Only ours encrypts.
fn aged(keys: u64) -> Vec<Workload> {
    let random = |keys| Contents::random(keys, 1_024);
    let manifests = |keys, value_bytes| Contents { keys, value_bytes, values: Values::Manifests };
    let prefixes = [
        ("first lists", 4, Reads::FirstLists),
        ("lists", 4, Reads::Lists),
        ("gets", 32, Reads::Gets),
    ];
    let pages = [("first pages", 1, Reads::FirstPages), ("pages", 1, Reads::Pages)];
    let mut plan = Vec::new();
    for (store, contents, feature, workloads) in [
        ("plain", random(keys), None, &prefixes[..]),
        ("encrypted", random(keys), Some(Feature::Encryption), &prefixes),
        ("tenfold", random(10 * keys), None, &prefixes),
        ("small manifests", manifests(keys, 1_024), None, &pages),
        ("large manifests", manifests(keys * 3 / 10, 6_000), None, &pages),
    ] {
        for &(name, in_flight, reads) in workloads {
            let name = format!("aged {store}: {name}");
            plan.push(Workload {
                set: Set::Aged,
                feature,
                ..Workload::new(&name, in_flight, 1, Kind::Aged(reads, contents))
            });
        }
    }
    plan
}

/// The workloads of the floor server and the scaling curves.
fn without_rivals() -> Vec<Workload> {
    let floor = |name, in_flight, operation| Workload {
        set: if in_flight == 100 { Set::Small } else { Set::Other },
        baseline: Baseline::Floor,
        ..Workload::new(name, in_flight, 1, Kind::Operation(operation))
    };
    let curve = |name, kind| Workload {
        baseline: Baseline::Nothing,
        once: true,
        ..Workload::new(name, 0, 0, kind)
    };
    vec![
        floor("floor: put", 1, Operation::Put),
        floor("floor: put", 100, Operation::Put),
        floor(ECHO, 1, Operation::Get),
        floor(ECHO, 100, Operation::Get),
        curve("scaling by connections", Kind::ByConnections),
        curve("scaling by keys", Kind::ByKeys),
    ]
}

/// Requests that touch many keys, and handshakes.
fn heavy(options: &Options) -> Vec<Workload> {
    let heavy = |name: &str, in_flight, kind| Workload {
        set: Set::Heavy,
        ..Workload::new(name, in_flight, 1, kind)
    };
    let once = |name: String, kind| Workload { once: true, ..heavy(&name, 0, kind) };
    let items = grouped(options.scale.items);
    let deleted = 3 * options.scale.items;
    vec![
        once(format!("catch-up on {items} events"), Kind::CatchUp),
        heavy(&format!("keys-only list of {items}"), 1, Kind::Operation(Operation::KeysOnly)),
        heavy("new connection and get", 16, Kind::Connect),
        once(format!("expiry of {items} leases"), Kind::Expiry),
        once(format!("delete of {} keys", grouped(deleted)), Kind::Delete(deleted)),
    ]
}

/// A modest client beside one connection that floods.
fn floods() -> [Workload; 3] {
    let flood = |name, in_flight, flood| Workload {
        set: Set::Fairness,
        ..Workload::new(name, in_flight, 1, Kind::Fairness(flood))
    };
    [
        flood("flood of puts", 1_000, Flood::Puts),
        flood("flood of ranges", 32, Flood::Ranges),
        flood("flood of watches", 10, Flood::Watches),
    ]
}

/// The service registries.
fn fleets(options: &Options) -> Vec<Workload> {
    let fleet = |&count: &u64| Workload {
        set: Set::Fleet,
        layout: Layout::Three,
        once: true,
        ..Workload::new(
            &format!("registry of {} clients", grouped(count)),
            0,
            0,
            Kind::Fleet(count),
        )
    };
    options.scale.clients.iter().map(fleet).collect()
}

/// Moving in from the first reference, beside a restart of each reference.
fn moves(options: &Options) -> Vec<Workload> {
    if options.references.is_empty() {
        return Vec::new();
    }
    let moving = |members: &str, layout, megabytes: usize| Workload {
        set: Set::Moving,
        layout,
        once: layout == Layout::One || options.figures,
        ..Workload::new(&format!("move of {members}, {megabytes} MB"), 0, 0, Kind::Move(megabytes))
    };
    let megabytes = options.scale.moved_megabytes;
    vec![
        moving("three members", Layout::Three, megabytes.min(MOVED_MEGABYTES)),
        Workload { once: true, ..moving("three large members", Layout::Three, 2 * megabytes) },
        moving("one member", Layout::One, megabytes),
    ]
}

/// The stores of gigabytes.
fn large(options: &Options) -> Vec<Workload> {
    use Action::{Compaction, Defragmentation, Delete, Join, List, Restart, Snapshot, Usage};
    let scale = &options.scale;
    let large = Store {
        keys: scale.large_keys,
        members: 1,
        actions: &[Restart, List, Usage, Snapshot, Join, Compaction, Defragmentation, Delete],
        memory_cap: None,
    };
    let record = Store {
        keys: scale.record_keys,
        members: 1,
        actions: &[Restart, Snapshot, Join, Compaction, Defragmentation, Delete],
        memory_cap: Some(MEMORY_CAP),
    };
    let cluster = Store {
        keys: scale.record_cluster_keys,
        members: 3,
        actions: &[Restart, Delete],
        ..record
    };
    let stores = [
        ("large store", Set::Large, large),
        ("record on one member", Set::Record, record),
        ("record on three members", Set::Record, cluster),
    ];
    let workload = |(name, set, store): (&str, Set, Store)| Workload {
        set,
        once: true,
        layout: if store.members > 1 { Layout::Three } else { Layout::Growing },
        baseline: if options.compare_large { Baseline::Rivals } else { Baseline::Nothing },
        ..Workload::new(name, 0, 0, Kind::Large(store))
    };
    stores.into_iter().filter(|(.., store)| store.keys > 0).map(workload).collect()
}

/// What an archive, an audit log, encryption at rest and `etcdctl top` cost.
fn features(options: &Options) -> Vec<Workload> {
    let cost = |(set, feature): (Set, Feature), name: &str, in_flight, load| Workload {
        set,
        baseline: Baseline::Without,
        feature: Some(feature),
        ..Workload::new(&format!("{}: {name}", set.name()), in_flight, 1, Kind::Cost(load))
    };
    let once = |name: String, kind| Workload {
        set: Set::Restore,
        baseline: Baseline::Nothing,
        once: true,
        ..Workload::new(&name, 0, 0, kind)
    };
    let archive = (Set::Archive, Feature::Archive);
    let encryption = (Set::Encryption, Feature::Encryption);
    let put = Load::Unlimited(Operation::Put);
    let get = Load::Unlimited(Operation::Get);
    let scale = &options.scale;
    let changes = 2 * options.scale.puts;
    vec![
        cost(archive, "20,000 puts/s offered", 500, Load::Offered(20_000)),
        cost(archive, "put 256 B", 100, put),
        once(format!("archive: snapshot of {} MB", scale.megabytes), Kind::ArchiveSnapshot),
        once(format!("archive: restore of {}", grouped(changes)), Kind::ArchiveRestore(changes)),
        cost((Set::Audit, Feature::Audit), "put 256 B", 100, put),
        cost(encryption, "put 256 B", 100, put),
        cost(encryption, "linearizable get", 100, get),
        cost(encryption, "get after a restart", 100, Load::ColdGets(3 * scale.items)),
        cost((Set::Activity, Feature::Activity), "put 256 B", 100, put),
    ]
}

/// The workloads of the proxy, in front of one member.
fn proxy(options: &Options) -> Vec<Workload> {
    let proxy = |name: &str, in_flight, kind| Workload {
        measures_proxy: true,
        ..Workload::new(&format!("proxy: {name}"), in_flight, 4, kind)
    };
    let fan_out = format!("watch fan-out to {}", options.scale.fan_out);
    vec![
        proxy("cached get", 1, Kind::Operation(Operation::Cached)),
        proxy("cached get", 100, Kind::Operation(Operation::Cached)),
        proxy("linearizable get", 100, Kind::Operation(Operation::Get)),
        proxy("put 256 B", 100, Kind::Operation(Operation::Put)),
        proxy(&fan_out, 1, Kind::FanOut),
        proxy(&fan_out, 16, Kind::FanOut),
    ]
}

/// The workloads of three members. Connections go round robin, starting with the leader.
fn cluster(options: &Options) -> Vec<Workload> {
    let scale = &options.scale;
    let three = |name: &str, in_flight, connections, kind| Workload {
        layout: Layout::Three,
        ..Workload::new(&format!("{THREE}{name}"), in_flight, connections, kind)
    };
    let mut plan = Vec::new();
    for (name, operation) in [
        ("put 256 B", Operation::Put),
        ("linearizable get", Operation::Get),
        ("serializable get", Operation::Serializable),
    ] {
        for (in_flight, connections) in [(1, 1), (100, 3), (1_000, 9)] {
            let workload = three(name, in_flight, connections, Kind::Operation(operation));
            let is_shown =
                matches!((operation, in_flight), (Operation::Put, 1 | 100) | (Operation::Get, 100));
            let set = if is_shown { Set::Production } else { Set::Other };
            let both_builds = is_shown && operation == Operation::Put;
            plan.push(Workload { set, both_builds, ..workload });
        }
    }
    let fan_out = format!("watch fan-out to {}", scale.fan_out);
    plan.push(three(&fan_out, 16, 6, Kind::FanOut));
    plan.push(Workload { once: true, ..three("failover", 0, 0, Kind::Failover(scale.kills)) });
    let load = three(
        &format!("{} keys", grouped(scale.cluster_keys)),
        0,
        0,
        Kind::Load(scale.cluster_keys),
    );
    plan.push(Workload { once: true, ..load });
    plan
}
