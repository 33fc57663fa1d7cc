//! Checks that no lease expires while it is renewed or before its TTL, and that each expires soon
//! after.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use etcd::client::Client;
use etcd::proto::etcdserverpb::request_op::Request;
use etcd::proto::etcdserverpb::response_op::Response;
use etcd::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest, PutRequest, RequestOp, TxnRequest,
};
use futures::{StreamExt, stream};
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::Status;

use crate::support::cluster::Cluster;
use crate::support::cluster::requests::{get, one, put_op, rpc};
use crate::support::cluster::retrying::RetryingClient;
use crate::support::session::put_request;
use crate::support::wait::{LIMIT, comes_true, within};

/// The number of renewed leases; with one peer round trip each, a pass would take twice their TTL.
const RENEWED: usize = 600;
const RENEWED_TTL: i64 = 15;
const RENEW_INTERVAL: Duration = Duration::from_secs(3);
/// A stream that is silent for so long is opened again at the next member.
const STREAM_TIMEOUT: Duration = Duration::from_secs(1);
const ABANDONED_TTL: i64 = 2;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a lease may outlive its TTL while writes commit in one term. A new leader adds an election timeout.
const GRACE: Duration = Duration::from_secs(4);

/// The result of a transaction that writes and also reads the key of a lease.
#[derive(Clone, Copy, Debug)]
enum Poll {
    Present { term: u64, sent: Duration, received: Duration },
    Gone { received: Duration },
    Failed,
}

/// The life of a lease that was renewed once and then abandoned.
#[derive(Debug)]
struct Lapse {
    ttl: Duration,
    /// When the last acknowledged grant or renewal was sent.
    renewed: Duration,
    /// Whether a renewal timed out, which may still arrive.
    is_renewal_pending: bool,
    polls: Vec<Poll>,
}

fn check_lapse(lapse: &Lapse) -> Result<(), String> {
    let max = lapse.ttl * (1 + u32::from(lapse.is_renewal_pending)) + GRACE;
    let mut steady: Option<(u64, Duration)> = None;
    for poll in &lapse.polls {
        match *poll {
            Poll::Gone { received } if received < lapse.renewed + lapse.ttl => {
                return Err(format!("a lease ended early: {lapse:?}"));
            }
            Poll::Present { term, sent, received } => {
                let since = steady.filter(|(old, _)| *old == term).map_or(received, |(_, at)| at);
                if sent > since + max {
                    return Err(format!("a lease outlived its TTL: {lapse:?}"));
                }
                steady = Some((term, since));
            }
            Poll::Gone { .. } | Poll::Failed => steady = None,
        }
    }
    Ok(())
}

fn check_renewed(renewed: &[i64], alive: &[i64]) -> Result<(), String> {
    match renewed.iter().filter(|id| !alive.contains(id)).count() {
        0 => Ok(()),
        lost => Err(format!("{lost} of {} leases ended while they were renewed", renewed.len())),
    }
}

struct Shared {
    began: Instant,
    stop: AtomicBool,
    renew_now: Notify,
    /// When the last complete pass of renewals began, and the leases that it found alive.
    last_pass: Mutex<(Duration, Vec<i64>)>,
    /// Histories of abandoned leases that have not been checked yet.
    lapses: Mutex<Vec<Lapse>>,
}

/// Running clients of leases. They outlast single faults, since a TTL does.
pub(crate) struct Leases {
    shared: Arc<Shared>,
    renewed: Vec<i64>,
    checked: usize,
    _renewer: JoinSet<()>,
    abandoners: JoinSet<()>,
}

impl Leases {
    pub(crate) async fn start(cluster: &Cluster) -> Self {
        let (stop, renew_now, last_pass, lapses) = Default::default();
        let shared = Arc::new(Shared { began: Instant::now(), stop, renew_now, last_pass, lapses });
        let mut client = cluster.retrying_client(cluster.follower().await).with_timeout(LIMIT);
        // Grant one lease first, so that all clones of the client share its login.
        let mut renewed = vec![client.grant(RENEWED_TTL).await];
        let clients = stream::repeat(client.clone()).take(RENEWED - 1);
        let grants = clients.map(async |mut client| client.grant(RENEWED_TTL).await);
        renewed.extend(grants.buffer_unordered(RENEWED / 2).collect::<Vec<_>>().await);
        let mut renewer = JoinSet::new();
        let mut abandoners = JoinSet::new();
        let client = client.with_timeout(STREAM_TIMEOUT);
        renewer.spawn(keep_renewing(client, renewed.clone(), Arc::clone(&shared)));
        abandoners.spawn(keep_abandoning(cluster.retrying_client(0), Arc::clone(&shared)));
        Self { shared, renewed, checked: 0, _renewer: renewer, abandoners }
    }

    /// Checks the lease histories so far, once the cluster serves again; panics on a violation.
    pub(crate) async fn verify(&mut self, cluster: &Cluster) {
        let since = self.shared.began.elapsed();
        self.shared.renew_now.notify_one();
        let alive = comes_true("every lease to be renewed", async || {
            let (began, alive) = &*self.shared.last_pass.lock().unwrap();
            (*began >= since || !alive.is_empty() && alive.len() < RENEWED).then(|| alive.clone())
        })
        .await;
        check_renewed(&self.renewed, &alive).unwrap_or_else(|violation| panic!("{violation}"));
        // A renewal might be acknowledged for a lease that is gone. The read brings the member's list up to date.
        let client = cluster.client(cluster.leader().await);
        get(&client, "x").await;
        let listed = rpc(client.lease().lease_leases(LeaseLeasesRequest {})).await.unwrap();
        let listed: Vec<i64> = listed.leases.iter().map(|lease| lease.id).collect();
        check_renewed(&self.renewed, &listed).unwrap_or_else(|violation| panic!("{violation}"));
        for lapse in std::mem::take(&mut *self.shared.lapses.lock().unwrap()) {
            check_lapse(&lapse).unwrap_or_else(|violation| panic!("{violation}"));
            self.checked += 1;
        }
        if let Some(ended) = self.abandoners.try_join_next() {
            ended.unwrap();
        }
    }

    /// Waits for the last abandoned lease to end, and checks once more.
    pub(crate) async fn finish(mut self, cluster: &Cluster) {
        self.shared.stop.store(true, Ordering::Relaxed);
        within("the last lease to end", std::mem::take(&mut self.abandoners).join_all()).await;
        self.verify(cluster).await;
        assert!(self.checked > 0, "no lease was seen to end");
    }
}

async fn keep_renewing(mut client: RetryingClient, leases: Vec<i64>, shared: Arc<Shared>) {
    loop {
        let member = client.member();
        let Err(status) = renew_on_one_stream(&mut client, &leases, &shared).await;
        client.failed(&status);
        client.switch_to(member + 1);
        sleep(POLL_INTERVAL / 5).await;
    }
}

async fn renew_on_one_stream(
    client: &mut RetryingClient,
    leases: &[i64],
    shared: &Shared,
) -> Result<std::convert::Infallible, Status> {
    let (requests, receiver) = mpsc::unbounded_channel();
    let send_all = || {
        let began = shared.began.elapsed();
        // When the stream has ended, the next read says why.
        let _ended = leases.iter().try_for_each(|&id| requests.send(LeaseKeepAliveRequest { id }));
        began
    };
    let mut began = send_all();
    let requests = UnboundedReceiverStream::new(receiver);
    let open = |client: Client| async move { client.lease().lease_keep_alive(requests).await };
    let mut responses = client.attempt(open).await?;
    loop {
        let mut alive = Vec::new();
        for _ in leases {
            let next = timeout(STREAM_TIMEOUT, responses.message()).await;
            let next = next.map_err(|_| Status::deadline_exceeded("the stream is silent"))??;
            let response = next.ok_or_else(|| Status::unavailable("the stream ended"))?;
            alive.extend((response.ttl > 0).then_some(response.id));
        }
        *shared.last_pass.lock().unwrap() = (began, alive);
        let _due = timeout(RENEW_INTERVAL, shared.renew_now.notified()).await;
        began = send_all();
    }
}

async fn keep_abandoning(mut client: RetryingClient, shared: Arc<Shared>) {
    while !shared.stop.load(Ordering::Relaxed) {
        let lapse = abandon(&mut client, shared.began).await;
        shared.lapses.lock().unwrap().push(lapse);
        client.switch_to(client.member() + 1);
    }
}

/// Grants a lease with a key, renews it halfway, and polls the key until it is gone or overdue.
async fn abandon(client: &mut RetryingClient, began: Instant) -> Lapse {
    let renewed = began.elapsed();
    let request = LeaseGrantRequest { ttl: ABANDONED_TTL, id: 0 };
    let grant = |client: Client| async move { client.lease().lease_grant(request).await };
    let granted = client.call(grant).await.unwrap();
    let id = granted.id;
    let ttl = Duration::from_secs(granted.ttl.unsigned_abs());
    let mut lapse = Lapse { ttl, renewed, is_renewal_pending: false, polls: Vec::new() };
    let key = format!("abandoned/{id:x}");
    let request = &PutRequest { lease: id, ..put_request(&key, "") };
    let attach = |client: Client| async move { client.kv().put(request.clone()).await };
    if let Err(status) = client.call(attach).await {
        assert_eq!(status.code(), tonic::Code::NotFound, "{status}");
    }
    sleep(ttl / 3).await;
    let sent = began.elapsed();
    let renew = |client: Client| async move {
        let requests = stream::iter([LeaseKeepAliveRequest { id }]);
        let mut responses = client.lease().lease_keep_alive(requests).await?.into_inner();
        responses.message().await.map(tonic::Response::new)
    };
    match client.attempt(renew).await {
        Ok(Some(response)) if response.ttl > 0 => lapse.renewed = sent,
        Ok(Some(_)) => lapse.polls.push(Poll::Gone { received: began.elapsed() }),
        Ok(None) | Err(_) => lapse.is_renewal_pending = true,
    }
    loop {
        let poll = poll(client, &key, began).await;
        lapse.polls.push(poll);
        if matches!(poll, Poll::Gone { .. }) || check_lapse(&lapse).is_err() {
            return lapse;
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn poll(client: &mut RetryingClient, key: &str, began: Instant) -> Poll {
    let read = RequestOp { request: Some(Request::RequestRange(one(key))) };
    let request = TxnRequest { success: vec![read, put_op("polled", "")], ..TxnRequest::default() };
    let sent = began.elapsed();
    let result = client.attempt(|client| async move { client.kv().txn(request).await }).await;
    let (Ok(response), received) = (result, began.elapsed()) else { return Poll::Failed };
    match &response.responses[0].response {
        Some(Response::ResponseRange(range)) if range.kvs.is_empty() => Poll::Gone { received },
        _ => Poll::Present { term: response.header.unwrap().raft_term, sent, received },
    }
}

#[test]
fn leases_that_end_early_late_or_while_renewed_are_found() {
    let at = Duration::from_secs;
    let present = |term, second| Poll::Present { term, sent: at(second), received: at(second) };
    let gone = |second| Poll::Gone { received: at(second) };
    let check = |polls: &[Poll]| {
        let polls = polls.to_vec();
        check_lapse(&Lapse { ttl: at(2), renewed: at(10), is_renewal_pending: false, polls })
    };
    assert_eq!(check(&[present(1, 11), gone(13)]), Ok(()));
    assert_eq!(check(&[present(1, 11), present(2, 20), Poll::Failed, present(2, 30)]), Ok(()));
    assert!(check(&[gone(11)]).unwrap_err().contains("early"));
    assert!(
        check(&[present(1, 11), present(1, 15), present(1, 20)]).unwrap_err().contains("outlived")
    );
    assert_eq!(check_renewed(&[1, 2], &[3, 2, 1]), Ok(()));
    assert!(check_renewed(&[1, 2], &[1, 3]).is_err());
}
