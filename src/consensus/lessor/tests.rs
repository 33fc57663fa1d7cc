//! Tests of the lessor on a single in-process member.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join_all;
use tempfile::TempDir;

use super::deadlines::MAX_STEP;
use super::gathering::MAX_GATHERED;
use super::{Lessor, LessorParts, TimeLeft};
use crate::Settings;
use crate::testing::Running;
use etcd_base::types::ids::LeaseId;
use etcd_proto::etcdserverpb::alarm_request::AlarmAction;
use etcd_proto::etcdserverpb::{
    AlarmRequest, AlarmType, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest,
};
use etcd_proto::internal::request::Op;
use etcd_state::lease::{Lease, LeaseEvent};

fn lessor(running: &Running) -> Lessor {
    Lessor::start(LessorParts {
        reader: running.reader.clone(),
        proposer: running.node.proposer(),
        linear: running.node.linear(),
        node: running.node.clone(),
        election: Duration::from_millis(100),
        checkpoint: false,
        audit: None,
        supervisor: running.supervisor.clone(),
        registry: running.registry.clone(),
    })
}

async fn propose(running: &Running, op: Op) {
    let outcome = running.node.proposer().propose(op).await.unwrap();
    assert!(outcome.result.is_ok(), "{outcome:?}");
}

async fn grant(running: &Running, id: i64, ttl: i64) {
    propose(running, Op::LeaseGrant(LeaseGrantRequest { id, ttl })).await;
}

/// Waits until the revision reaches `revision`.
async fn reached(running: &Running, revision: i64) {
    let mut published = running.reader.events().revisions();
    let wait = published.wait_for(|now| *now >= revision);
    tokio::time::timeout(Duration::from_secs(20), wait).await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_that_is_not_renewed_ends_and_takes_its_keys_along() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    let lessor = lessor(&running);
    grant(&running, 7, 2).await;
    grant(&running, 8, 100).await;
    for key in ["a", "b"] {
        let put = PutRequest { key: key.into(), lease: 7, ..Default::default() };
        propose(&running, Op::Put(put)).await;
    }
    assert_eq!(lessor.list(), [LeaseId(7), LeaseId(8)]);
    assert_eq!(lessor.renew(&[LeaseId(7), LeaseId(9), LeaseId(8)]).await, Ok(vec![2, 0, 100]));
    let left = lessor.remaining(LeaseId(8)).await.unwrap().unwrap();
    assert!(left.granted == 100 && left.seconds >= 98, "{left:?}");
    // Expiry deletes both keys of the lease in one revision, the one after the two puts.
    reached(&running, 4).await;
    let all = RangeRequest { key: "a".into(), range_end: Bytes::from("z"), ..Default::default() };
    assert_eq!(running.reader.range(&all).unwrap().count, 0);
    assert_eq!(running.reader.revision(), 4);
    assert_eq!(lessor.renew(&[LeaseId(7)]).await, Ok(vec![0]));
    assert_eq!(lessor.remaining(LeaseId(7)).await, Ok(None));
    assert_eq!(lessor.list(), [LeaseId(8)]);
    running.stop().await;
}

/// More leases than one grant fence covers. The lessor starts last, so that all get one deadline.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_that_end_together_get_a_revision_each() {
    const LEASES: i64 = 3_500;
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    let with_key = async |id: i64, ttl: i64| {
        grant(&running, id, ttl).await;
        let put = PutRequest { key: format!("k{id}").into(), lease: id, ..Default::default() };
        propose(&running, Op::Put(put)).await;
    };
    join_all((1..=LEASES).map(|id| with_key(id, 1))).await;
    with_key(LEASES + 1, 600).await;
    let before = running.reader.revision();
    let lessor = lessor(&running);
    reached(&running, before + LEASES).await;
    assert_eq!(lessor.list(), [LeaseId(LEASES + 1)]);
    let all = RangeRequest { key: "a".into(), range_end: Bytes::from("z"), ..Default::default() };
    assert_eq!(running.reader.range(&all).unwrap().count, 1);
    assert_eq!(running.reader.revision(), before + LEASES);
    running.stop().await;
}

/// The batches may be stale: they are chosen before the log drains, and a term may end meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_spares_renewed_leases_and_is_bound_to_its_term() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    join_all((1..=4).map(|id| grant(&running, id, 600))).await;
    let lessor = lessor(&running);
    let term = running.node.status().term;
    let pass_400_seconds = || {
        lessor.inner.with_deadlines(|deadlines| {
            let now = Instant::now();
            (1..=200).for_each(|step| _ = deadlines.advance(now + MAX_STEP * step));
        });
    };
    pass_400_seconds();
    assert_eq!(lessor.renew(&[LeaseId(1), LeaseId(3)]).await, Ok(vec![600, 600]));
    pass_400_seconds();
    let batches = || vec![vec![LeaseId(1)], vec![LeaseId(2), LeaseId(3)], vec![LeaseId(4)]];
    assert!(lessor.inner.expire(batches(), term + 1).await.is_err());
    assert!(lessor.inner.expire(batches(), term).await.is_ok());
    assert_eq!(lessor.list(), [LeaseId(1), LeaseId(3)]);
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lessor_that_missed_events_reloads_the_leases() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    let lessor = lessor(&running);
    let (sender, mut events) = tokio::sync::broadcast::channel(2);
    let lost = Lease { id: LeaseId(7), ttl: 600, remaining: 0 };
    lessor.inner.with_deadlines(|deadlines| deadlines.track(lost, 1));
    // The channel overflows after the first event was received, and drops the revocation of lease 7.
    let revoked = |id| LeaseEvent::Revoked { id: LeaseId(id) };
    for id in 7..10 {
        sender.send(revoked(id)).unwrap();
    }
    lessor.inner.receive(Some(revoked(6)), &mut events);
    assert_eq!(lessor.inner.with_deadlines(|deadlines| deadlines.deadline(lost.id)), None);
    assert!(events.is_empty());
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewal_of_an_ended_lease_is_answered_once_it_is_revoked() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    let lessor = lessor(&running);
    grant(&running, 7, 2).await;
    loop {
        let left = lessor.remaining(LeaseId(7)).await.unwrap();
        if left == Some(TimeLeft { seconds: 0, granted: 2 }) || left.is_none() {
            break;
        }
        tokio::task::yield_now().await;
    }
    // In its last second the lease may still be renewed; revoke it then, until a renewal returns 0.
    while lessor.renew(&[LeaseId(7)]).await.unwrap() != [0] {
        reached(&running, 1).await;
        propose(&running, Op::LeaseRevoke(LeaseRevokeRequest { id: 7 })).await;
    }
    assert!(running.reader.lease(LeaseId(7)).is_none());
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_survive_a_restart_with_their_full_time() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    grant(&running, 7, 50).await;
    running.stop().await;
    let running = Running::start(dir.path(), Settings::default()).await;
    let lessor = lessor(&running);
    let left = lessor.remaining(LeaseId(7)).await;
    assert!(matches!(left, Ok(Some(TimeLeft { granted: 50, seconds: 48.. }))), "{left:?}");
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fenced_grant_waits_while_other_requests_pass() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    grant(&running, 7, 100).await;
    let proposer = running.node.proposer();
    let term = running.node.status().term;
    let fence = proposer.fence_grants(term, vec![LeaseId(7)]).await.unwrap();
    let mut again = Box::pin(grant(&running, 7, 50));
    assert!(futures::poll!(&mut again).is_pending());
    grant(&running, 8, 100).await;
    propose(&running, Op::LeaseRevoke(LeaseRevokeRequest { id: 7 })).await;
    assert!(running.reader.lease(LeaseId(7)).is_none());
    drop(fence);
    again.await;
    assert_eq!(running.reader.lease(LeaseId(7)).unwrap().ttl, 50);
    running.stop().await;
}

/// One thread, so that all callers are there before the shared renewal begins.
#[tokio::test]
async fn callers_that_share_a_renewal_get_their_own_ttls() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    let lessor = lessor(&running);
    grant(&running, 7, 700).await;
    grant(&running, 8, 800).await;
    let gather = |ids: &[i64]| lessor.gather(&ids.iter().copied().map(LeaseId).collect::<Vec<_>>());
    let first = gather(&[7, 9]);
    let cancelled = gather(&[7]);
    let last = gather(&[8]);
    drop(cancelled);
    assert!(gather(&[7; MAX_GATHERED - 3]).is_none());
    let filling = gather(&[7; MAX_GATHERED - 4]);
    assert_eq!(first.unwrap().await.unwrap(), Ok(vec![700, 0]));
    assert_eq!(last.unwrap().await.unwrap(), Ok(vec![800]));
    assert_eq!(filling.unwrap().await.unwrap(), Ok(vec![700; MAX_GATHERED - 4]));
    assert_eq!(gather(&[8]).unwrap().await.unwrap(), Ok(vec![800]));
    running.stop().await;
}

#[tokio::test]
async fn a_lease_that_cannot_be_revoked_holds_up_no_other_caller() {
    let dir = TempDir::new().unwrap();
    let running = Running::start(dir.path(), Settings::default()).await;
    grant(&running, 7, 1).await;
    grant(&running, 8, 800).await;
    let action = AlarmAction::Activate as i32;
    let alarm = AlarmType::Corrupt as i32;
    propose(&running, Op::Alarm(AlarmRequest { action, member_id: 1, alarm })).await;
    let lessor = lessor(&running);
    let has_expired = || lessor.inner.with_deadlines(|all| all.begin_revoke(LeaseId(7)));
    while !has_expired() {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let mut expired = lessor.gather(&[LeaseId(7)]).unwrap();
    let other = tokio::time::timeout(Duration::from_secs(20), lessor.renew_shared(&[LeaseId(8)]));
    assert_eq!(other.await.unwrap(), Ok(vec![800]));
    assert!(expired.try_recv().is_err(), "its response waits for the revocation");
    running.stop().await;
}
