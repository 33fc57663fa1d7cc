//! Random faults and accidents, one after the other, under all checkers and for as long as `ETCD_SOAK_SECONDS`
//! says. `ETCD_SOAK_FAULTS` names kinds to play once each instead, such as `Kill,Wipe` or `accidents`.
//! `ETCD_SOAK_MEMBERS` sets the size of the cluster.
//!
//! Each fault has a history of its own, which is checked and dropped before the next, and the store is compacted
//! in between. So memory and the time to check do not grow with the length of the run.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use etcd::proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest};
use fastrand::Rng;

use super::accidents::Accident;
use super::replacement::{remove_and_add, replace_in_place};
use super::{Trial, hold_for, number, others};
use crate::support::cluster::requests::{end, move_leader, rpc};
use crate::support::cluster::{Cluster, Path, Plan};
use crate::support::random::RngExt;

/// Snapshot flags with which a member that is down for some seconds needs a snapshot.
const FLAGS: [&str; 2] = ["--snapshot-count=500", "--experimental-snapshot-catchup-entries=100"];
const DEFAULT_SECONDS: u64 = 10;
/// A soak of this length fails unless it has played every kind.
const COMPLETE_SECONDS: u64 = 1_800;
/// Pause between a client's operations, so that a soak does not saturate a small machine.
const PACE: Duration = Duration::from_millis(150);

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Stop,
    Pause,
    Partition,
    OneWayCuts,
    Reset,
    BadNetwork,
    SlowDisk,
    MoveLeader,
    RemoveAndAdd,
    Replace,
}

const WEIGHTS: [(u64, Fault); 11] = [
    (4, Fault::Kill),
    (1, Fault::Stop),
    (4, Fault::Pause),
    (4, Fault::Partition),
    (3, Fault::OneWayCuts),
    (3, Fault::Reset),
    (1, Fault::BadNetwork),
    (1, Fault::SlowDisk),
    (2, Fault::MoveLeader),
    (1, Fault::RemoveAndAdd),
    (1, Fault::Replace),
];

#[derive(Clone, Copy)]
enum Round {
    Fault(Fault),
    Accident(Accident),
}

impl Round {
    fn name(self) -> String {
        match self {
            Self::Fault(fault) => format!("{fault:?}"),
            Self::Accident(accident) => format!("{accident:?}"),
        }
    }
}

/// Each fault as often as its weight says, and each accident once.
fn deck() -> Vec<Round> {
    let faults = WEIGHTS.into_iter().flat_map(|(weight, fault)| (0..weight).map(move |_| fault));
    faults.map(Round::Fault).chain(Accident::ALL.map(Round::Accident)).collect()
}

fn named(names: &str) -> Vec<Round> {
    if names == "accidents" {
        return Accident::ALL.map(Round::Accident).into();
    }
    let find = |name: &str| {
        let found = deck().into_iter().find(|round| round.name() == name);
        found.unwrap_or_else(|| panic!("{name} is none of {:?}", missed(&BTreeSet::new())))
    };
    names.split(',').map(find).collect()
}

fn missed(played: &BTreeSet<String>) -> BTreeSet<String> {
    deck().into_iter().map(Round::name).filter(|name| !played.contains(name)).collect()
}

/// Chooses the members that a fault hits: usually a minority, and half of the time led by the
/// leader.
async fn victims(cluster: &Cluster, random: &mut Rng) -> Vec<usize> {
    let leader = cluster.leader().await;
    let size = cluster.members.len();
    let max = if random.chance(200) { size } else { size / 2 };
    let mut members = others(cluster, leader);
    members.sort_by_cached_key(|_| random.u64(..));
    members.insert(if random.chance(500) { 0 } else { size - 1 }, leader);
    members.truncate(1 + usize::try_from(random.u64(..max as u64)).unwrap());
    members
}

/// Starts members and waits until they listen to their peers, so that the time allowed for an election is not spent on
/// starting several debug builds at once.
fn launch(cluster: &mut Cluster, members: &[usize]) {
    members.iter().for_each(|member| cluster.launch(*member));
    for member in members {
        let process = cluster.members[*member].process.as_mut().unwrap();
        process
            .wait_line("the peer port", |line| line.contains("serving peer traffic").then_some(()));
    }
}

async fn play(fault: Fault, cluster: &mut Cluster, random: &mut Rng) {
    let victims = victims(cluster, random).await;
    let rest: Vec<usize> = (0..cluster.members.len()).filter(|m| !victims.contains(m)).collect();
    // Long faults last more than twice the health checker's grace period.
    let length =
        if random.chance(250) { 7_000 + random.u64(..3_000) } else { 200 + random.u64(..3_000) };
    eprintln!("{fault:?} of {victims:?} for {length} ms; member {} leads", cluster.leader().await);
    match fault {
        Fault::Kill => {
            victims.iter().for_each(|member| cluster.kill(*member));
            hold_for(length).await;
            launch(cluster, &victims);
        }
        Fault::Stop => {
            cluster.stop(victims[0]);
            hold_for(length).await;
            launch(cluster, &victims[..1]);
        }
        Fault::Pause => {
            victims.iter().for_each(|member| cluster.pause(*member));
            hold_for(length).await;
            victims.iter().for_each(|member| cluster.resume(*member));
        }
        Fault::Reset => {
            let length = Duration::from_millis(length / 4);
            let resets = victims.iter().map(|member| cluster.network().reset(*member, length));
            futures::future::join_all(resets).await;
        }
        Fault::SlowDisk => {
            let rules = cluster.members[victims[0]].home().join("rules");
            std::fs::write(&rules, format!("sync .wal slow {}", 50 + random.u64(..1_500))).unwrap();
            hold_for(length).await;
            std::fs::remove_file(rules).unwrap();
        }
        Fault::MoveLeader => {
            let leader = cluster.leader().await;
            let target = cluster.id(victims[0]).await;
            // The transfer may be refused; the checkers judge what follows either way.
            let moved = move_leader(&cluster.client(leader), target).await;
            eprintln!("the leader responds {moved:?}");
        }
        Fault::Replace => {
            let id = cluster.id(victims[0]).await;
            cluster.kill(victims[0]);
            hold_for(length).await;
            replace_in_place(cluster, victims[0], id).await;
        }
        Fault::RemoveAndAdd => {
            remove_and_add(cluster, victims[0], async || hold_for(length).await).await
        }
        Fault::Partition | Fault::OneWayCuts | Fault::BadNetwork => {
            disturb(fault, cluster, &victims, &rest, random);
            hold_for(length).await;
            cluster.network().heal();
        }
    }
}

fn disturb(fault: Fault, cluster: &Cluster, victims: &[usize], rest: &[usize], random: &mut Rng) {
    let network = cluster.network();
    match fault {
        Fault::Partition if rest.is_empty() => network.shape(Path { cut: true, ..Path::default() }),
        Fault::Partition => network.part(victims, rest),
        Fault::OneWayCuts => {
            let is_outbound = random.chance(500);
            for &victim in victims {
                for other in others(cluster, victim).into_iter().filter(|_| random.chance(750)) {
                    let (from, to) = if is_outbound { (victim, other) } else { (other, victim) };
                    eprintln!("cut from {from} to {to}");
                    network.cut(from, to);
                }
            }
        }
        _ => {
            let delay = Duration::from_millis(random.u64(..100));
            network.shape(Path { delay, jitter: delay, loss: random.u64(..30), ..Path::default() });
        }
    }
}

/// Deletes the keys of past rounds, which begin with the round's number, and their history.
async fn clean_up(cluster: &Cluster) {
    let mut kv = cluster.client(cluster.leader().await).kv();
    let request = DeleteRangeRequest {
        key: "0".into(),
        range_end: end("9"),
        ..DeleteRangeRequest::default()
    };
    let revision = rpc(kv.delete_range(request)).await.unwrap().header.unwrap().revision;
    rpc(kv.compact(CompactionRequest { revision, physical: false })).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long: .ci/run faults"]
async fn random_faults_break_no_guarantee() {
    let seconds = number("ETCD_SOAK_SECONDS").unwrap_or(DEFAULT_SECONDS);
    let mut chosen = std::env::var("ETCD_SOAK_FAULTS").ok().map(|names| named(&names).into_iter());
    let members = usize::try_from(number("ETCD_SOAK_MEMBERS").unwrap_or(3)).unwrap();
    let mut trial = Trial::checked(Plan::production().members(members).flags(&FLAGS)).await;
    trial.pace = PACE;
    let founding = trial.cluster.members[0].bootstrap[..2].to_vec();
    let began = Instant::now();
    let mut shuffled = Vec::new();
    let mut next = |random: &mut Rng| match &mut chosen {
        Some(chosen) => chosen.next(),
        None if began.elapsed().as_secs() >= seconds => None,
        // One accident would outlast the short soak.
        None if seconds <= DEFAULT_SECONDS => Some(Round::Fault(random.weighted(&WEIGHTS))),
        None => {
            if shuffled.is_empty() {
                shuffled = deck();
                random.shuffle(&mut shuffled);
            }
            shuffled.pop()
        }
    };
    let mut kinds = BTreeSet::new();
    let mut accidents = 0;
    while let Some(round) = next(&mut trial.random) {
        match round {
            Round::Fault(fault) => {
                trial
                    .run_fault(&round.name(), async |cluster, _, random| {
                        play(fault, cluster, random).await
                    })
                    .await;
            }
            Round::Accident(accident) => {
                Box::pin(accident.play(&mut trial, &founding)).await;
                accidents += 1;
            }
        }
        kinds.insert(round.name());
        clean_up(&trial.cluster).await;
    }
    let faults = trial.played - accidents;
    let minutes = began.elapsed().as_secs() / 60;
    trial.finish().await;
    eprintln!("EVIDENCE: {faults} faults and {accidents} failure scenarios in {minutes} minutes");
    let missed = Vec::from_iter(missed(&kinds)).join(", ");
    if !missed.is_empty() {
        assert!(chosen.is_some() || seconds < COMPLETE_SECONDS, "never played: {missed}");
        eprintln!("NOT CHECKED: a short soak did not play {missed}");
    }
}

#[test]
fn a_kind_that_was_not_played_is_found() {
    let mut played: BTreeSet<String> = named("accidents").into_iter().map(Round::name).collect();
    assert_eq!(missed(&played).len(), WEIGHTS.len());
    played.extend(WEIGHTS.map(|(_, fault)| Round::Fault(fault).name()));
    assert!(missed(&played).is_empty());
    played.remove("Wipe");
    assert_eq!(Vec::from_iter(missed(&played)), ["Wipe"]);
}
