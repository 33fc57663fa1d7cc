//! Compares the server-side Lock and Election services with etcd.

use std::future::Future;

use bytes::Bytes;
use etcd::proto::etcdserverpb::{
    DeleteRangeRequest, LeaseLeasesRequest, LeaseRevokeRequest, RangeRequest,
};
use etcd::proto::v3electionpb::election_client::ElectionClient;
use etcd::proto::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest, ResignRequest,
};
use etcd::proto::v3lockpb::lock_client::LockClient;
use etcd::proto::v3lockpb::{LockRequest, UnlockRequest};
use tonic::Streaming;
use tonic::transport::Channel;

use crate::compat::side_by_side;
use crate::support::cluster::requests::prefix;
use crate::support::session::{Session, mask, put_request};
use crate::support::wait::{comes_true, within};

side_by_side!(locks, play_locks);
side_by_side!(waiting_for_a_lock, play_waiting);
side_by_side!(elections, play_elections);
side_by_side!(campaigns, play_campaigns);
side_by_side!(observers, play_observers);

async fn revoke(session: &mut Session, id: i64) {
    session.lease.lease_revoke(LeaseRevokeRequest { id }).await.unwrap();
}

fn lock_of(name: &str, lease: i64) -> LockRequest {
    LockRequest { name: name.to_owned().into(), lease }
}

async fn lock(session: &mut Session, name: &str, lease: i64) -> Option<Bytes> {
    let request = lock_of(name, lease);
    let result = LockClient::new(session.channel()).lock(request.clone()).await;
    session.keep(request, result).map(|held| held.key)
}

async fn unlock(session: &mut Session, key: impl Into<Bytes>) {
    let request = UnlockRequest { key: key.into() };
    let result = LockClient::new(session.channel()).unlock(request.clone()).await;
    session.keep(request, result);
}

async fn keys(session: &mut Session, name: &str) {
    let request = prefix(&format!("{name}/"));
    let result = session.kv.range(request).await;
    session.keep(format!("keys of {name}"), result);
}

/// Waits until `key` exists, or until it is gone.
async fn wait_for_key(session: &Session, key: &str, there: bool) {
    let kv = session.kv.clone();
    let what = format!("{key} is there: {there}");
    comes_true(&what, async || {
        let request = RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() };
        let result = kv.clone().range(request).await.unwrap().into_inner();
        (result.kvs.is_empty() != there).then_some(())
    })
    .await;
}

/// Polls a call that must block until its queue key exists.
async fn begin<T>(session: &Session, call: impl Future<Output = T> + Unpin, key: &str) {
    tokio::select! {
        _ = call => panic!("{key} did not wait"),
        () = wait_for_key(session, key, true) => {}
    }
}

async fn play_locks(session: &mut Session) {
    for lease in [100, 101, -3] {
        session.grant([lease]).await;
    }
    for (name, lease) in [("n", 100), ("n", 100), ("", 101), ("negative", -3), ("n", 999)] {
        lock(session, name, lease).await;
    }
    keys(session, "n").await;
    for key in ["n/64", "n/64", "nothing", ""] {
        unlock(session, key).await;
    }
    lock(session, "n", 101).await;
    revoke(session, 101).await;
    keys(session, "n").await;

    // Without a lease in the request, the server grants one for a minute.
    let request = lock_of("own", 0);
    let held = LockClient::new(session.channel()).lock(request).await.unwrap().into_inner();
    let digits = held.key.strip_prefix(b"own/").map(|digits| String::from_utf8_lossy(digits));
    let lease = i64::from_str_radix(&digits.unwrap(), 16).unwrap();
    let leases = session.lease.lease_leases(LeaseLeasesRequest {}).await.unwrap().into_inner();
    session
        .note(format!("its lease is there: {}", leases.leases.iter().any(|one| one.id == lease)));
}

async fn play_waiting(session: &mut Session) {
    for lease in 1..=4 {
        session.grant([lease]).await;
    }
    let mut client = LockClient::new(session.channel());
    lock(session, "n", 1).await;
    let mut others = [client.clone(), client.clone()];
    let [second, third] = &mut others;
    let mut second = Box::pin(second.lock(lock_of("n", 2)));
    begin(session, &mut second, "n/2").await;
    let mut third = Box::pin(third.lock(lock_of("n", 3)));
    begin(session, &mut third, "n/3").await;

    // A cancelled waiter's key is deleted.
    let mut fourth = Box::pin(client.lock(lock_of("n", 4)));
    begin(session, &mut fourth, "n/4").await;
    drop(fourth);
    wait_for_key(session, "n/4", false).await;
    keys(session, "n").await;

    unlock(session, "n/1").await;
    let result = within("the second lock", second).await;
    session.keep("second", result);
    // A waiter whose lease is revoked does not get the lock.
    revoke(session, 3).await;
    unlock(session, "n/2").await;
    let result = within("the end of the third", third).await;
    session.keep("third", result);
    keys(session, "n").await;
}

fn campaign_of(name: &str, lease: i64, value: &str) -> CampaignRequest {
    CampaignRequest { name: name.to_owned().into(), lease, value: value.to_owned().into() }
}

async fn campaign(session: &mut Session, name: &str, lease: i64, value: &str) -> Option<LeaderKey> {
    let request = campaign_of(name, lease, value);
    let result = ElectionClient::new(session.channel()).campaign(request.clone()).await;
    session.keep(request, result)?.leader
}

async fn leader(session: &mut Session, name: &str) {
    let request = LeaderRequest { name: name.to_owned().into() };
    let result = ElectionClient::new(session.channel()).leader(request.clone()).await;
    session.keep(request, result);
}

async fn proclaim(session: &mut Session, leader: Option<LeaderKey>, value: &str) {
    let request = ProclaimRequest { leader, value: value.to_owned().into() };
    let result = ElectionClient::new(session.channel()).proclaim(request.clone()).await;
    session.keep(request, result);
}

async fn resign(session: &mut Session, leader: Option<LeaderKey>) {
    let request = ResignRequest { leader };
    let result = ElectionClient::new(session.channel()).resign(request.clone()).await;
    session.keep(request, result);
}

async fn play_elections(session: &mut Session) {
    session.grant([100]).await;
    leader(session, "e").await;
    let mut led = None;
    for value in ["first", "first", "second"] {
        led = campaign(session, "e", 100, value).await;
    }
    campaign(session, "e", 999, "").await;
    leader(session, "e").await;
    proclaim(session, led.clone(), "third").await;
    leader(session, "e").await;
    let wrong = led.clone().map(|led| LeaderKey { rev: led.rev + 1, ..led });
    for leader in [None, Some(LeaderKey::default()), wrong.clone()] {
        proclaim(session, leader, "other").await;
    }
    for leader in [None, Some(LeaderKey::default()), wrong, led.clone(), led.clone()] {
        resign(session, leader).await;
    }
    leader(session, "e").await;
    proclaim(session, led, "late").await;
}

async fn play_campaigns(session: &mut Session) {
    for lease in 1..=3 {
        session.grant([lease]).await;
    }
    let mut client = ElectionClient::new(session.channel());
    campaign(session, "e", 1, "first").await;
    let mut other = client.clone();
    let mut second = Box::pin(other.campaign(campaign_of("e", 2, "second")));
    begin(session, &mut second, "e/2").await;
    let mut third = Box::pin(client.campaign(campaign_of("e", 3, "third")));
    begin(session, &mut third, "e/3").await;
    drop(third);
    wait_for_key(session, "e/3", false).await;
    leader(session, "e").await;
    // Delete the leader's key directly, as an operator would.
    let request = DeleteRangeRequest { key: "e/1".into(), ..DeleteRangeRequest::default() };
    session.kv.delete_range(request).await.unwrap();
    let result = within("the next leader", second).await;
    session.keep("second", result);
    leader(session, "e").await;
}

async fn record_leader(session: &mut Session, leaders: &mut Streaming<LeaderResponse>) {
    let result = within("a leader", leaders.message()).await.unwrap();
    session.note(mask(&format!("{result:?}")));
}

async fn observe(client: &ElectionClient<Channel>, name: &str) -> Streaming<LeaderResponse> {
    let request = LeaderRequest { name: name.to_owned().into() };
    let mut client = client.clone();
    within("an observer", client.observe(request)).await.unwrap().into_inner()
}

async fn play_observers(session: &mut Session) {
    for lease in 1..=2 {
        session.grant([lease]).await;
    }
    let client = ElectionClient::new(session.channel());
    let led = campaign(session, "e", 1, "first").await;
    let mut leaders = observe(&client, "e").await;
    record_leader(session, &mut leaders).await;
    proclaim(session, led.clone(), "second").await;
    record_leader(session, &mut leaders).await;
    // Keys outside the election's prefix, and one queued behind the leader.
    for key in ["e", "e0", "e/other"] {
        session.kv.put(put_request(key, "x")).await.unwrap();
    }
    proclaim(session, led.clone(), "third").await;
    record_leader(session, &mut leaders).await;
    resign(session, led).await;
    record_leader(session, &mut leaders).await;
    let request = DeleteRangeRequest { key: "e/other".into(), ..DeleteRangeRequest::default() };
    session.kv.delete_range(request).await.unwrap();
    campaign(session, "e", 2, "last").await;
    record_leader(session, &mut leaders).await;
}
