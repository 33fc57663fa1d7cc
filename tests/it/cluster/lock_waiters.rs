//! Locks and elections through several members.

use etcd::proto::etcdserverpb::RangeRequest;
use etcd::proto::v3electionpb::{CampaignRequest, LeaderRequest};
use etcd::proto::v3lockpb::{LockRequest, UnlockRequest};
use tokio::task::JoinSet;

use crate::support::cluster::requests::{grant, rpc, rpc_briefly};
use crate::support::cluster::{Cluster, Plan};
use crate::support::wait::{comes_true, within};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_and_election_waiters_at_a_follower_survive_a_leader_change() {
    let mut cluster = Cluster::start(Plan::of(3)).await;
    let leader = cluster.leader().await;
    let [one, other] = [1, 2].map(|next| cluster.members[(leader + next) % 3].client.clone());
    let held = grant(&one, 600).await;
    let wanted = grant(&other, 600).await;
    let lock = |lease| LockRequest { name: "n".into(), lease };
    let key = rpc(one.lock().lock(lock(held))).await.unwrap().key;
    let campaign = CampaignRequest { name: "e".into(), lease: wanted, value: "v".into() };
    rpc(other.election().campaign(campaign)).await.unwrap();
    let mut observed = other.election();
    let request = LeaderRequest { name: "e".into() };
    let mut observed = rpc(observed.observe(request)).await.unwrap();

    let mut waiting = JoinSet::new();
    let mut waiter = other.lock();
    waiting.spawn(async move { waiter.lock(lock(wanted)).await });
    comes_true("a second key", async || {
        let key = "n/".into();
        let range_end = "n0".into();
        let request = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
        let there = rpc(one.kv().range(request)).await.unwrap();
        (there.count == 2).then_some(())
    })
    .await;
    cluster.kill(leader);
    comes_true("the end of the first lock", async || {
        rpc_briefly(one.lock().unlock(UnlockRequest { key: key.clone() })).await.ok()
    })
    .await;
    let got = within("the second lock", waiting.join_next()).await.unwrap().unwrap().unwrap();
    assert_eq!(got.into_inner().key, format!("n/{wanted:x}"));
    let leader = within("who leads", observed.message()).await.unwrap().unwrap();
    assert_eq!(leader.kv.unwrap().value, "v");
}
