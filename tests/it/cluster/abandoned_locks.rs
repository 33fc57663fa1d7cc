//! The cleanup of a Lock or Campaign call abandoned at one member must not affect a later grant at
//! another.

use std::pin::pin;
use std::time::Duration;

use etcd::client::Client;
use etcd::proto::mvccpb::KeyValue;
use etcd::proto::v3electionpb::{CampaignRequest, LeaderKey, ProclaimRequest, ResignRequest};
use etcd::proto::v3lockpb::{LockRequest, UnlockRequest};
use futures::future::select_all;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Status;

use crate::support::cluster::requests::{grant, prefix, range, rpc, try_put};
use crate::support::cluster::{Cluster, Plan};
use crate::support::session;
use crate::support::wait::{comes_true, within};

/// How long a client waits before it abandons a call that cannot succeed.
const GIVE_UP: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug)]
enum Recipe {
    Lock,
    Election,
}

const RECIPES: [(Recipe, &str); 2] = [(Recipe::Lock, "lock"), (Recipe::Election, "election")];

async fn acquire(client: Client, recipe: Recipe, name: &str, lease: i64) -> Result<(), Status> {
    match recipe {
        Recipe::Lock => {
            let request = LockRequest { name: name.to_owned().into(), lease };
            rpc(client.lock().lock(request)).await.map(drop)
        }
        Recipe::Election => campaign(&client, name, lease, "first").await.map(drop),
    }
}

async fn campaign(
    client: &Client,
    name: &str,
    lease: i64,
    value: &'static str,
) -> Result<LeaderKey, Status> {
    let request = CampaignRequest { name: name.to_owned().into(), lease, value: value.into() };
    Ok(rpc(client.election().campaign(request)).await?.leader.unwrap())
}

async fn proclaim(client: &Client, leader: &LeaderKey, value: &'static str) -> Result<(), Status> {
    let request = ProclaimRequest { leader: Some(leader.clone()), value: value.into() };
    rpc(client.election().proclaim(request)).await.map(drop)
}

async fn unlock(client: &Client, name: &str, lease: i64) -> Result<(), Status> {
    let key = format!("{name}/{lease:x}").into();
    rpc(client.lock().unlock(UnlockRequest { key })).await.map(drop)
}

/// The keys below a prefix, oldest first.
async fn keys(client: &Client, below: &str) -> Vec<KeyValue> {
    let mut kvs = range(client, prefix(below)).await.kvs;
    kvs.sort_by_key(|kv| kv.create_revision);
    kvs
}

async fn wait_for_queue(client: &Client, name: &str, leases: &[i64]) {
    comes_true(&format!("the queue of {name} to be {leases:?}"), async || {
        let queue = keys(client, &format!("{name}/")).await;
        queue.iter().map(|kv| &kv.lease).eq(leases).then_some(())
    })
    .await;
}

/// Waits until what a member proposed so far is applied. Several writes, since a cleanup may follow a proposal.
async fn flush(client: &Client) {
    for _ in 0..3 {
        comes_true("a write", async || {
            try_put(client, session::put_request("flush", "")).await.ok()
        })
        .await;
    }
}

/// Three members; `a` and `b` are the clients of the followers.
struct Scene {
    cluster: Cluster,
    leader: usize,
    a: Client,
    b: Client,
    leases: [i64; 2],
}

impl Scene {
    async fn start() -> Self {
        let cluster = Cluster::start(Plan::production()).await;
        let leader = cluster.leader().await;
        let [a, b] = [1, 2].map(|next| cluster.client((leader + next) % 3));
        let leases = [grant(&a, 600).await, grant(&a, 600).await];
        Self { cluster, leader, a, b, leases }
    }

    /// Partitions A from its peers; what it sends arrives only after [`Self::heal`].
    async fn partition_a(&self) {
        flush(&self.a).await;
        let [leader, a, b] = [0, 1, 2].map(|next| (self.leader + next) % 3);
        self.cluster.network().part(&[a], &[leader, b]);
    }

    fn metric_of_a(&self, name: &str) -> f64 {
        self.cluster.metric((self.leader + 1) % 3, name).unwrap()
    }

    async fn heal(&self) {
        self.cluster.network().heal();
        flush(&self.a).await;
    }

    fn pending_at_a(&self) -> f64 {
        self.metric_of_a("etcd_server_proposals_pending")
    }

    /// Abandons a call some time after A has made its `proposals`; `false` if it ends before that.
    async fn try_abandon(&self, call: impl Future, proposals: f64) -> bool {
        let mut call = pin!(call);
        let proposed = async || (self.pending_at_a() >= proposals).then_some(());
        tokio::select! {
            _ = &mut call => false,
            () = comes_true("A to propose", proposed) => timeout(GIVE_UP, call).await.is_err(),
        }
    }

    async fn abandon(&self, call: impl Future) {
        assert!(self.try_abandon(call, 1.0).await, "a call ended without a quorum");
    }

    /// Abandons a Lock and a Campaign at A; `false` if one of them ends before that.
    async fn try_abandon_at_a(&self) -> bool {
        let mut calls = Vec::new();
        for (recipe, name) in RECIPES {
            calls.push(Box::pin(acquire(self.a.clone(), recipe, name, self.leases[0])));
        }
        self.try_abandon(select_all(calls), RECIPES.len() as f64).await
    }

    async fn abandon_at_a(&self) {
        assert!(self.try_abandon_at_a().await, "a call ended without a quorum");
    }

    async fn acquire_at_b(&self) {
        for (recipe, name) in RECIPES {
            comes_true("a grant", async || {
                let call = acquire(self.b.clone(), recipe, name, self.leases[0]);
                timeout(4 * GIVE_UP, call).await.ok()?.ok()
            })
            .await;
        }
    }

    async fn the_second_lease_waits_for_the_first(&self) {
        for (recipe, name) in RECIPES {
            let mut second = Box::pin(acquire(self.b.clone(), recipe, name, self.leases[1]));
            tokio::select! {
                early = &mut second => panic!("{recipe:?} has two holders: {early:?}"),
                () = wait_for_queue(&self.b, name, &self.leases) => {}
            }
            unlock(&self.b, name, self.leases[0]).await.unwrap();
            second.await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_abandoned_while_the_leader_is_stopped_leaves_one_holder() {
    // If this process stalls until the election, the calls succeed before they are abandoned.
    let mut scene = comes_true("calls that are abandoned before the election", async || {
        let mut scene = Scene::start().await;
        flush(&scene.a).await;
        scene.cluster.pause(scene.leader);
        (scene.try_abandon_at_a().await && scene.pending_at_a() > 0.0).then_some(scene)
    })
    .await;
    scene.acquire_at_b().await;
    comes_true("A's proposals to reach the next leader", async || {
        (scene.pending_at_a() == 0.0).then_some(())
    })
    .await;
    scene.cluster.resume(scene.leader);
    flush(&scene.cluster.client(scene.leader)).await;
    flush(&scene.a).await;
    scene.the_second_lease_waits_for_the_first().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_whose_proposals_time_out_leaves_one_holder() {
    let scene = Scene::start().await;
    scene.partition_a().await;
    let failed = || scene.metric_of_a("etcd_server_proposals_failed_total");
    let failed_before = failed();
    scene.abandon_at_a().await;
    scene.acquire_at_b().await;
    // This includes any cleanup that was proposed when the client gave up.
    comes_true("all of A's proposals to time out", async || {
        (failed() > failed_before && scene.pending_at_a() == 0.0).then_some(())
    })
    .await;
    scene.heal().await;
    scene.the_second_lease_waits_for_the_first().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_abandoned_at_a_partitioned_member_leaves_one_holder() {
    let scene = Scene::start().await;
    scene.partition_a().await;
    scene.abandon_at_a().await;
    scene.acquire_at_b().await;
    scene.heal().await;
    scene.the_second_lease_waits_for_the_first().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_cleanup_deletes_only_keys_that_no_later_call_took_over() {
    let scene = Scene::start().await;
    let b = &scene.b;
    let [holder, waiter] = scene.leases;
    let mut abandoned = JoinSet::new();
    let mut retried = JoinSet::new();
    for name in ["granted", "waiting", "left"] {
        acquire(b.clone(), Recipe::Lock, name, holder).await.unwrap();
        abandoned.spawn(acquire(scene.a.clone(), Recipe::Lock, name, waiter));
        wait_for_queue(b, name, &[holder, waiter]).await;
    }
    scene.partition_a().await;
    abandoned.shutdown().await;
    retried.spawn(acquire(b.clone(), Recipe::Lock, "waiting", waiter));
    for name in ["granted", "left"] {
        unlock(b, name, holder).await.unwrap();
    }
    acquire(b.clone(), Recipe::Lock, "granted", waiter).await.unwrap();
    flush(b).await;
    scene.heal().await;

    // The abandoned waiter had reached the front of this queue before its cleanup arrived.
    wait_for_queue(b, "left", &[]).await;
    assert_eq!(keys(b, "granted/").await.len(), 1, "the holder has lost its key");
    assert_eq!(keys(b, "waiting/").await.len(), 2, "the waiter has lost its key");
    unlock(b, "waiting", holder).await.unwrap();
    within("the retried call", retried.join_next()).await.unwrap().unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_abandoned_before_its_key_is_written_does_not_block_the_queue() {
    let scene = Scene::start().await;
    scene.partition_a().await;
    scene.abandon_at_a().await;
    scene.heal().await;
    for (recipe, name) in RECIPES {
        acquire(scene.b.clone(), recipe, name, scene.leases[1]).await.unwrap();
    }
}

/// The calls that are delayed, by the name of their lock or election. One test each would start five clusters.
const DELAYED: [&str; 5] = ["x/unlock", "x/relock", "x/resign", "x/proclaim", "x/campaign"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_delayed_unlock_resign_proclaim_or_campaign_leaves_a_later_grant_alone() {
    let scene = Scene::start().await;
    let a = &scene.a;
    let b = &scene.b;
    let lease = scene.leases[0];
    let mut harmed = Vec::new();
    for name in DELAYED {
        let leader = campaign(b, name, lease, "first").await.unwrap();
        scene.partition_a().await;
        match name {
            "x/resign" => {
                let request = ResignRequest { leader: Some(leader) };
                scene.abandon(a.election().resign(request)).await;
            }
            "x/proclaim" => scene.abandon(proclaim(a, &leader, "stale")).await,
            "x/campaign" => scene.abandon(campaign(a, name, lease, "stale")).await,
            _ => scene.abandon(unlock(a, name, lease)).await,
        }
        if name == "x/unlock" {
            unlock(b, name, lease).await.unwrap();
        }
        campaign(b, name, lease, "first").await.unwrap();
        let granted = keys(b, name).await;
        scene.heal().await;
        if keys(b, name).await != granted {
            harmed.push(name);
        }
    }
    assert_eq!(harmed, [""; 0]);
}
