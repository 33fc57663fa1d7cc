//! Compares lease grants, attachments, renewals, revocations and expiry with etcd.

use std::time::{Duration, Instant};

use etcd::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, PutRequest, RangeRequest,
};

use crate::compat::watch::create;
use crate::compat::{side_by_side, void_after};
use crate::support::session::{Session, opening, put_request};
use crate::support::wait::within;

/// The TTL to which both servers raise a shorter one.
const MIN_TTL: Duration = Duration::from_secs(2);

side_by_side!(lease_life, play_life);
side_by_side!(lease_expiry, play_expiry);

async fn grant(session: &mut Session, id: i64, ttl: i64) {
    let request = LeaseGrantRequest { id, ttl };
    let result = session.lease.lease_grant(request).await;
    session.keep(request, result);
}

async fn revoke(session: &mut Session, id: i64) {
    let request = LeaseRevokeRequest { id };
    let result = session.lease.lease_revoke(request).await;
    session.keep(request, result);
}

async fn time_to_live(session: &mut Session, id: i64) {
    let request = LeaseTimeToLiveRequest { id, keys: true };
    let mut result = session.lease.lease_time_to_live(request).await;
    if let Ok(response) = &mut result {
        let response = response.get_mut();
        // A second may pass between the grant and this request, and the order of keys is
        // unspecified.
        response.ttl = if response.ttl >= response.granted_ttl - 2 && response.ttl > 0 {
            1
        } else {
            response.ttl
        };
        response.keys.sort();
    }
    session.keep(request, result);
}

async fn attach(session: &mut Session, key: &str, lease: i64) {
    let request = PutRequest { lease, ..put_request(key, "v") };
    let result = session.kv.put(request.clone()).await;
    session.keep(request, result);
}

async fn everything(session: &mut Session) {
    let request =
        RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() };
    let result = session.kv.range(request.clone()).await;
    session.keep(request, result);
}

async fn play_life(session: &mut Session) {
    let begun = Instant::now();
    for (id, ttl) in
        [(7, 100), (7, 100), (8, 0), (9, -5), (-3, 60), (10, 9_000_000_000), (11, 9_000_000_001)]
    {
        grant(session, id, ttl).await;
    }
    let result = session.lease.lease_grant(LeaseGrantRequest { id: 0, ttl: 500 }).await;
    let chosen = result.unwrap().into_inner();
    session.note(format!("chosen id positive: {}, ttl {}", chosen.id > 0, chosen.ttl));
    for (key, lease) in [("b", 7), ("a", 7), ("c", -3), ("a", -3), ("d", 7), ("d", 0), ("e", 404)] {
        attach(session, key, lease).await;
    }
    for id in [7, 8, -3, 404, 0] {
        time_to_live(session, id).await;
    }
    // In its last second, a lease reports a TTL of zero.
    void_after(session, begun, MIN_TTL / 2);
    let (requests, receiver) = tokio::sync::mpsc::channel(8);
    for id in [7, 404, -3, 0] {
        requests.send(LeaseKeepAliveRequest { id }).await.unwrap();
    }
    let stream = tokio_stream::wrappers::ReceiverStream::new(receiver);
    let mut responses = session.lease.lease_keep_alive(stream).await.unwrap().into_inner();
    for _ in 0..4 {
        let result = within("a keep-alive response", responses.message()).await.unwrap().unwrap();
        session.keep("keep alive", Ok(tonic::Response::new(result)));
    }
    revoke(session, 404).await;
    revoke(session, -3).await;
    everything(session).await;
    revoke(session, 8).await;
    revoke(session, 7).await;
    everything(session).await;
    let result = session.lease.lease_leases(LeaseLeasesRequest {}).await;
    let mut left: Vec<i64> = result.unwrap().into_inner().leases.iter().map(|l| l.id).collect();
    left.retain(|id| *id != chosen.id);
    session.note(format!("leases left: {left:?}"));
    void_after(session, begun, MIN_TTL);
}

async fn play_expiry(session: &mut Session) {
    let mut watch = session.watch();
    watch.send(opening(create("k", "\0"))).await;
    let created = watch.next().await;
    session.keep("created", Ok(tonic::Response::new(created)));
    let begun = Instant::now();
    grant(session, 5, 1).await;
    attach(session, "kb", 5).await;
    attach(session, "ka", 5).await;
    if begun.elapsed() > MIN_TTL {
        // The events may never come.
        return void_after(session, begun, MIN_TTL);
    }
    for _ in 0..3 {
        let response = watch.next().await;
        session.keep("event", Ok(tonic::Response::new(response)));
    }
    everything(session).await;
    time_to_live(session, 5).await;
    grant(session, 5, 60).await;
}
