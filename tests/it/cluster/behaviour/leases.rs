//! Leases, granted, renewed and watched through every member.

use std::time::{Duration, Instant};

use bytes::Bytes;
use etcd::client::Client;
use etcd::proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseRevokeRequest};

use super::leadership::hand_over;
use super::watches::{from, open};
use crate::support::cluster::Cluster;
use crate::support::cluster::requests::{get, grant, put_held, rpc, time_to_live};
use crate::support::wait::{comes_true, within};

const ROUNDS: usize = 30;
const LONG: i64 = 300;
const SHORT: i64 = 2;
/// How late a lease may expire on a loaded machine: expiry is checked every half second and must
/// commit.
const LATE: Duration = Duration::from_secs(8);

fn seconds(count: i64) -> Duration {
    Duration::from_secs(u64::try_from(count).unwrap())
}

/// Renews a lease and returns its TTL.
pub(super) async fn keep_alive(client: &Client, id: i64) -> i64 {
    let request = tokio_stream::once(LeaseKeepAliveRequest { id });
    let mut responses = rpc(client.lease().lease_keep_alive(request)).await.unwrap();
    within("a renewal", responses.message()).await.unwrap().unwrap().ttl
}

/// Every member can renew, query and revoke a lease that was granted through another.
pub(super) async fn every_member_serves_every_lease(cluster: &Cluster) {
    for (node, member) in cluster.members.iter().enumerate() {
        let key = format!("lease/{node}");
        let lease = grant(&member.client, LONG).await;
        put_held(&member.client, &key, lease).await;
        for other in &cluster.members {
            assert_eq!(keep_alive(&other.client, lease).await, LONG, "through {}", other.name);
            let left = time_to_live(&other.client, lease).await;
            assert_eq!((left.granted_ttl, left.keys), (LONG, vec![key.clone().into()]));
            assert!((LONG - 5..=LONG).contains(&left.ttl), "{} left", left.ttl);
            comes_true("a member to list the lease", async || {
                let leases = other.client.lease().lease_leases(LeaseLeasesRequest {}).await;
                let leases = leases.unwrap().into_inner().leases;
                leases.iter().any(|held| held.id == lease).then_some(())
            })
            .await;
        }
        let last = &cluster.members[cluster.members.len() - 1 - node].client;
        rpc(last.lease().lease_revoke(LeaseRevokeRequest { id: lease })).await.unwrap();
        for other in &cluster.members {
            assert_eq!(get(&other.client, &key).await, None, "at {}", other.name);
            assert_eq!(time_to_live(&other.client, lease).await.ttl, -1);
            assert_eq!(keep_alive(&other.client, lease).await, 0, "through {}", other.name);
        }
    }
}

/// A key attached through one member is listed with the lease by the next member at once.
pub(super) async fn every_member_lists_all_keys_of_a_lease(cluster: &Cluster) {
    let members = &cluster.members;
    let lease = grant(&members[0].client, LONG).await;
    let mut keys: Vec<Bytes> = Vec::new();
    for round in 0..ROUNDS {
        let key = format!("held/{round:02}");
        put_held(&members[round % members.len()].client, &key, lease).await;
        keys.push(key.into());
        let next = &members[(round + 1) % members.len()];
        assert_eq!(time_to_live(&next.client, lease).await.keys, keys, "at {}", next.name);
    }
    rpc(members[0].client.lease().lease_revoke(LeaseRevokeRequest { id: lease })).await.unwrap();
}

/// A lease expires no earlier than its TTL, and soon after it.
pub(super) async fn a_lease_ends_on_time_and_takes_its_keys_along(cluster: &Cluster) {
    let last = &cluster.members.last().unwrap().client;
    let mut watch = open(last, from("brief", 0)).await;
    let requested = Instant::now();
    let lease = grant(last, SHORT).await;
    put_held(last, "brief/a", lease).await;
    put_held(last, "brief/b", lease).await;
    let granted = Instant::now();
    let mut deleted = 0;
    while deleted == 0 {
        let response = watch.next().await;
        deleted = response.events.iter().filter(|event| event.r#type == 1).count();
    }
    assert_eq!(deleted, 2, "both keys at one revision");
    assert!(requested.elapsed() >= seconds(SHORT), "ended after {:?}", requested.elapsed());
    assert!(granted.elapsed() <= seconds(SHORT) + LATE, "ended after {:?}", granted.elapsed());
    for member in &cluster.members {
        assert_eq!(time_to_live(&member.client, lease).await.ttl, -1, "at {}", member.name);
    }
}

/// After a leader change, leases restart their TTL and still expire.
pub(super) async fn a_lease_outlives_its_leader_and_still_ends(cluster: &Cluster) {
    let client = &cluster.members[0].client;
    let mut watch = open(client, from("moved", 0)).await;
    let requested = Instant::now();
    let long = grant(client, LONG).await;
    let short = grant(client, SHORT).await;
    put_held(client, "moved", short).await;
    let moved = hand_over(cluster).await;
    let elected = Instant::now();
    for member in &cluster.members {
        let left = time_to_live(&member.client, long).await;
        let past = i64::try_from(requested.elapsed().as_secs()).unwrap();
        // The new leader adds an election timeout, for clients that could not renew meanwhile.
        assert!((LONG - past - 1..=LONG + 2).contains(&left.ttl), "{} left", left.ttl);
        assert_eq!(left.granted_ttl, LONG);
    }
    while watch.next().await.events[0].r#type == 0 {}
    assert!(requested.elapsed() >= seconds(SHORT), "ended after {:?}", requested.elapsed());
    let longest = seconds(SHORT) + cluster.election_timeout() + LATE;
    assert!(elected.elapsed() <= longest, "ended after {:?}, moved: {moved}", elected.elapsed());
    rpc(client.lease().lease_revoke(LeaseRevokeRequest { id: long })).await.unwrap();
}
