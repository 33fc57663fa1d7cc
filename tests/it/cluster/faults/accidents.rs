//! Accidents of the search of short lives, each followed by the repair that the manual gives.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use etcd::proto::etcdserverpb::RangeRequest;

use super::lost_data::lose_data;
use super::replacement::{add_again, replace_in_place};
use super::{AROUND, Trial, hold_for, others};
use crate::cluster::checkers::Leases;
use crate::cluster::linearizability::Workload;
use crate::durability::damage::flip_all;
use crate::support::cluster::requests::{get, put, range, try_get};
use crate::support::cluster::{Cluster, address};
use crate::support::files::copy_dir;
use crate::support::hardened;
use crate::support::process::Process;
use crate::support::random::RngExt;
use crate::support::server::Kind;
use crate::support::wait::{comes_true, eventually};

const FORCE: &str = "--force-new-cluster";
/// Milliseconds for which a restored member runs beside the others: several election timeouts.
const APART: u64 = 4_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Accident {
    Wipe,
    OldCopy,
    Damage,
    Clone,
    RestoreOne,
    RestoreAll,
    Force,
    ForgottenForce,
}

impl Accident {
    pub(super) const ALL: [Self; 8] = [
        Self::Wipe,
        Self::OldCopy,
        Self::Damage,
        Self::Clone,
        Self::RestoreOne,
        Self::RestoreAll,
        Self::Force,
        Self::ForgottenForce,
    ];

    /// `founding` has the `--initial-cluster` and the token with which the cluster began.
    pub(super) async fn play(self, trial: &mut Trial, founding: &[String]) {
        // This takes acknowledged writes back by design, so the checkers begin anew after it.
        if self == Self::RestoreAll {
            trial.leases.take().unwrap().finish(&trial.cluster).await;
            restore_all(&mut trial.cluster, founding).await;
            trial.leases = Some(Leases::start(&trial.cluster).await);
        }
        trial
            .run_fault(&format!("{self:?}"), async |cluster, workload, random| {
                let leader = cluster.leader().await;
                let any = random.pick(&cluster.running());
                let follower = random.pick(&others(cluster, leader));
                eprintln!("{self:?}; member {leader} leads");
                match self {
                    Self::Wipe => start_with_lost_data(cluster, workload, false).await,
                    Self::OldCopy => start_with_lost_data(cluster, workload, true).await,
                    Self::Damage => damage_log(cluster, any).await,
                    Self::Clone => start_clone(cluster, follower).await,
                    Self::RestoreOne => restore_one(cluster, any, founding).await,
                    Self::RestoreAll => {}
                    Self::Force => force(cluster, workload, leader).await,
                    Self::ForgottenForce => force_beside_quorum(cluster, workload, follower).await,
                }
            })
            .await;
    }
}

fn fails_with(process: &mut Process, words: &str) {
    let status = process.wait_end();
    let output = process.output().join("\n");
    assert!(status.code() == Some(1) && output.contains(words), "{status}, no {words}: {output}");
}

/// Waits until a member has logged `words`, or has exited.
fn logs_or_exits(cluster: &mut Cluster, member: usize, words: &str) {
    let member = &mut cluster.members[member];
    eventually(words, || {
        let has_logged = member.output().iter().any(|line| line.contains(words));
        (has_logged || member.has_ended()).then_some(())
    });
}

async fn kill_and_replace(cluster: &mut Cluster, member: usize, id: u64) {
    if cluster.members[member].has_ended() {
        cluster.members[member].wait_end();
    } else {
        cluster.kill(member);
    }
    replace_in_place(cluster, member, id).await;
}

async fn start_with_lost_data(cluster: &mut Cluster, workload: &Workload, keeps_copy: bool) {
    let term = cluster.term().await;
    let ids = cluster.running().into_iter().map(|member| cluster.id(member));
    let ids = futures::future::join_all(ids).await;
    let victim = lose_data(cluster, workload, keeps_copy).await;
    cluster.launch(victim);
    let member = &mut cluster.members[victim];
    let serves = comes_true("the member to exit or serve", async || {
        let serves = try_get(&member.client, "x").await.is_ok();
        (serves || member.has_ended()).then_some(serves)
    })
    .await;
    if serves {
        // A new leader takes a copy for a member that lags.
        assert!(keeps_copy && cluster.term().await > term, "m{victim} serves with lost data");
    } else {
        fails_with(member.process.as_mut().unwrap(), "`etcd rejoin` on its machine to replace");
    }
    kill_and_replace(cluster, victim, ids[victim]).await;
}

async fn damage_log(cluster: &mut Cluster, victim: usize) {
    let id = cluster.id(victim).await;
    cluster.stop(victim);
    flip_all(&cluster.members[victim].data(), ".wal");
    // The scrub finds what the start does not read.
    cluster.launch_with(victim, &["--scrub-interval=200ms"]);
    logs_or_exits(cluster, victim, "found damage in the store");
    if cluster.members[victim].has_ended() {
        fails_with(cluster.members[victim].process.as_mut().unwrap(), "damage");
    }
    kill_and_replace(cluster, victim, id).await;
}

/// Starts a copy of a member at other addresses, beside the original. The repair is to delete it.
async fn start_clone(cluster: &mut Cluster, original: usize) {
    let home = tempfile::tempdir().unwrap();
    let data = home.path().join("data");
    cluster.stop(original);
    copy_dir(&cluster.members[original].data(), &data);
    cluster.restart(original).await;
    let client = address::reserve();
    let peer = address::reserve();
    let flags = [
        format!("--data-dir={}", data.display()),
        format!("--listen-client-urls=https://{client}"),
        format!("--advertise-client-urls=https://{client}"),
        format!("--listen-peer-urls=https://{peer}"),
        format!("--initial-advertise-peer-urls=https://{peer}"),
        format!("--listen-metrics-urls=http://{}", address::reserve()),
    ];
    let mut command = Command::new(Kind::Ours.program("etcd"));
    command.env_clear().envs(hardened::environment(home.path())).current_dir(home.path());
    // Without root, the network cannot identify a hardened process.
    let mut kept = cluster.members[original].arguments(&["--harden-process=false"]);
    kept.retain(|old| {
        let name = old.to_str().unwrap().split('=').next();
        flags.iter().all(|new| new.split('=').next() != name)
    });
    command.args(kept).args(flags);
    let mut clone = Process::start(&mut command);
    cluster.network().runs_as(cluster.members.len(), clone.pid());
    fails_with(&mut clone, "runs in another process too");
}

fn save(cluster: &Cluster, member: usize, dir: &Path) -> PathBuf {
    let file = dir.join("snapshot");
    cluster.etcdctl(member, &["snapshot", "save", file.to_str().unwrap()]);
    file
}

/// Replaces the data of a member that is down by a snapshot, under the cluster's first IDs.
fn restore(cluster: &mut Cluster, member: usize, file: &Path, founding: &[String]) {
    let member = &mut cluster.members[member];
    member.bootstrap = founding.to_vec();
    fs::remove_dir_all(member.data()).unwrap();
    let mut command = Command::new(Kind::Ours.program("etcdutl"));
    command.env_clear().args(["snapshot", "restore"]).arg(file).args(founding);
    command.args(["--name", &member.name, "--initial-advertise-peer-urls", &member.peer_url()]);
    let restored = command.arg("--data-dir").arg(member.data()).output().unwrap();
    assert!(restored.status.success(), "{restored:?}");
}

async fn restore_one(cluster: &mut Cluster, victim: usize, founding: &[String]) {
    let id = cluster.id(victim).await;
    let dir = tempfile::tempdir().unwrap();
    let file = save(cluster, victim, dir.path());
    cluster.kill(victim);
    restore(cluster, victim, &file, founding);
    cluster.launch(victim);
    let process = cluster.members[victim].process.as_mut().unwrap();
    process.wait_line("the peer port", |line| line.contains("serving peer traffic").then_some(()));
    hold_for(APART).await;
    let read = try_get(&cluster.client(victim), "x").await;
    assert!(read.is_err(), "m{victim} serves from another history");
    kill_and_replace(cluster, victim, id).await;
}

/// Loses all disks, and checks that a restore brings back exactly the keys of the snapshot.
async fn restore_all(cluster: &mut Cluster, founding: &[String]) {
    let all = cluster.running();
    let leader = cluster.leader().await;
    let client = cluster.client(leader);
    let everything = RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        revision: put(&client, "restored", "saved").await,
        ..RangeRequest::default()
    };
    let saved = range(&client, everything.clone()).await.kvs;
    let dir = tempfile::tempdir().unwrap();
    let file = save(cluster, leader, dir.path());
    put(&client, "restored", "later").await;
    all.iter().for_each(|member| cluster.kill(*member));
    for &member in &all {
        restore(cluster, member, &file, founding);
        cluster.launch(member);
    }
    for member in all {
        cluster.wait_ready(member).await;
        let client = cluster.client(member);
        assert_eq!(range(&client, everything.clone()).await.kvs, saved, "m{member}");
        assert_eq!(get(&client, "restored").await.as_deref(), Some("saved"), "m{member}");
    }
}

/// Loses the quorum, forces the survivor, and adds the others again. The survivor is the leader, so
/// no acknowledged write may be lost.
async fn force(cluster: &mut Cluster, workload: &Workload, leader: usize) {
    let lost = others(cluster, leader);
    lost.iter().for_each(|member| cluster.kill(*member));
    cluster.stop(leader);
    cluster.launch_with(leader, &[FORCE]);
    cluster.wait_ready(leader).await;
    assert_eq!(cluster.list(leader).await.len(), 1);
    workload.progress(AROUND).await;
    for &member in &lost {
        cluster.launch(member);
        let status = cluster.members[member].wait_end();
        assert_eq!(status.code(), Some(0), "{}", cluster.members[member].output().join("\n"));
    }
    for member in lost {
        add_again(cluster, member, leader).await;
    }
}

/// A member must ignore the flag while a majority serves without it.
async fn force_beside_quorum(cluster: &mut Cluster, workload: &Workload, victim: usize) {
    cluster.kill(victim);
    workload.progress(AROUND).await;
    cluster.launch_with(victim, &[FORCE]);
    cluster.wait_ready(victim).await;
    assert_eq!(cluster.list(victim).await.len(), cluster.members.len());
}
