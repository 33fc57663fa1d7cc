//! Locks and elections under load, and where ours guarantees more than etcd.

use etcd::proto::etcdserverpb::{DeleteRangeRequest, LeaseRevokeRequest};
use etcd::proto::v3electionpb::election_client::ElectionClient;
use etcd::proto::v3electionpb::{CampaignRequest, LeaderRequest};
use etcd::proto::v3lockpb::lock_client::LockClient;
use etcd::proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest};
use tokio::task::JoinSet;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use crate::support::cluster::requests::prefix;
use crate::support::server::{Kind, Server};
use crate::support::session::{Session, put_request};
use crate::support::wait::{comes_true, eventually, within};

async fn lock(channel: Channel, lease: i64) -> Result<Response<LockResponse>, Status> {
    LockClient::new(channel).lock(LockRequest { name: "n".into(), lease }).await
}

/// Keys of a queue, oldest first.
async fn keys(session: &Session, name: &str) -> Vec<String> {
    let request = prefix(&format!("{name}/"));
    let mut kvs = session.kv.clone().range(request).await.unwrap().into_inner().kvs;
    kvs.sort_by_key(|kv| kv.create_revision);
    kvs.iter().map(|kv| String::from_utf8_lossy(&kv.key).into_owned()).collect()
}

async fn wait_for_keys(session: &Session, name: &str, count: usize) {
    let what = format!("{count} keys of {name}");
    comes_true(&what, async || (keys(session, name).await.len() == count).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_whose_lease_ends_gets_an_error() {
    let server = Server::start(&Kind::Ours);
    let mut session = Session::connect(&server.url()).await;
    session.grant(1..=3).await;
    lock(session.channel(), 1).await.unwrap();
    let mut waiters = JoinSet::new();
    waiters.spawn(lock(session.channel(), 2));
    wait_for_keys(&session, "n", 2).await;
    let mut elections = ElectionClient::new(session.channel());
    let campaign = |lease| CampaignRequest { name: "e".into(), lease, value: "v".into() };
    elections.campaign(campaign(1)).await.unwrap();
    let mut second = Box::pin(elections.campaign(campaign(2)));
    tokio::select! {
        early = &mut second => panic!("{early:?}"),
        () = wait_for_keys(&session, "e", 2) => {}
    }
    session.lease.lease_revoke(LeaseRevokeRequest { id: 2 }).await.unwrap();
    let error = within("the end of the waiter", waiters.join_next()).await.unwrap().unwrap();
    let error = error.unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::Unknown, "mutex: session is expired"));
    let error = within("the end of the campaign", second).await.unwrap_err();
    assert_eq!((error.code(), error.message()), (Code::Unknown, "election: not leader"));
    assert_eq!(keys(&session, "n").await, ["n/1"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn observers_hear_of_every_leader() {
    const LEADERS: usize = 60;
    let server = Server::start(&Kind::Ours);
    let mut session = Session::connect(&server.url()).await;
    // The key names descend, so that only the create revision decides who leads next.
    let names: Vec<String> = (0..LEADERS).rev().map(|number| format!("e/{number:02}")).collect();
    for name in &names {
        session.kv.put(put_request(name, name)).await.unwrap();
    }
    let mut client = ElectionClient::new(session.channel());
    let request = LeaderRequest { name: "e".into() };
    let mut heard = client.observe(request).await.unwrap().into_inner();
    let mut observed = Vec::new();
    let next = within("the first leader", heard.message()).await.unwrap().unwrap();
    observed.push(next.kv.unwrap().value);
    for name in &names {
        let key = name.clone().into();
        let request = DeleteRangeRequest { key, ..DeleteRangeRequest::default() };
        session.kv.delete_range(request).await.unwrap();
    }
    session.kv.put(put_request("e/last", "last")).await.unwrap();
    while observed.last().is_some_and(|last| last != "last") {
        let next = within("a leader", heard.message()).await.unwrap().unwrap();
        observed.push(next.kv.unwrap().value);
    }
    let expected: Vec<&str> = names.iter().map(String::as_str).chain(["last"]).collect();
    assert_eq!(observed, expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_crowd_gets_the_lock_one_after_the_other() {
    const CROWD: i64 = 100;
    let server = Server::start(&Kind::Ours);
    let mut session = Session::connect(&server.url()).await;
    session.grant(1..=CROWD).await;
    let mut waiters = JoinSet::new();
    for lease in 1..=CROWD {
        waiters.spawn(lock(session.channel(), lease));
    }
    wait_for_keys(&session, "n", waiters.len()).await;
    let mut client = LockClient::new(session.channel());
    for expected in keys(&session, "n").await {
        let held = within("the next lock", waiters.join_next()).await.unwrap().unwrap().unwrap();
        let key = held.into_inner().key;
        assert_eq!(key, expected);
        client.unlock(UnlockRequest { key }).await.unwrap();
    }
}

/// A client retries a Lock call that timed out: cleaning up the old call must not delete the new
/// call's key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_lock_call_keeps_its_new_key() {
    let server = Server::start(&Kind::Ours);
    let mut session = Session::connect(&server.url()).await;
    session.grant(1..=2).await;
    lock(session.channel(), 1).await.unwrap();
    for _ in 0..20 {
        let mut call = Box::pin(lock(session.channel(), 2));
        tokio::select! {
            early = &mut call => panic!("{early:?}"),
            () = wait_for_keys(&session, "n", 2) => {}
        }
    }
    let mut last = Box::pin(lock(session.channel(), 2));
    tokio::select! {
        early = &mut last => panic!("{early:?}"),
        () = wait_for_keys(&session, "n", 2) => {}
    }
    LockClient::new(session.channel()).unlock(UnlockRequest { key: "n/1".into() }).await.unwrap();
    assert_eq!(within("the lock", last).await.unwrap().into_inner().key, "n/2");
    assert_eq!(keys(&session, "n").await, ["n/2"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_stops_sends_its_waiters_away() {
    let mut server = Server::start(&Kind::Ours);
    let mut session = Session::connect(&server.url()).await;
    session.grant(1..=2).await;
    lock(session.channel(), 1).await.unwrap();
    let mut waiters = JoinSet::new();
    waiters.spawn(lock(session.channel(), 2));
    wait_for_keys(&session, "n", 2).await;
    server.process.signal("TERM");
    let error = within("the end of the waiter", waiters.join_next()).await.unwrap().unwrap();
    assert_eq!(error.unwrap_err().code(), Code::Unavailable);
    assert!(eventually("the end", || server.process.has_ended().then_some(true)));
    server.restart();
    let session = Session::connect(&server.url()).await;
    assert_eq!(keys(&session, "n").await, ["n/1"]);
}

/// The value exceeds the bytes read during apply, so the response needs a deferred read.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_campaign_finds_a_key_with_a_large_value() {
    let server = Server::start_with(&Kind::Ours, "http", &["--max-request-bytes=6000000"]);
    let mut session = Session::connect(&server.url()).await;
    session.grant([1]).await;
    let mut client = ElectionClient::new(session.channel());
    let mut leaders = Vec::new();
    for value in [vec![0; 5 << 20], vec![1]] {
        let request = CampaignRequest { name: "e".into(), lease: 1, value: value.into() };
        leaders.push(
            within("a campaign", client.campaign(request)).await.unwrap().into_inner().leader,
        );
    }
    assert_eq!(leaders[0], leaders[1]);
}
