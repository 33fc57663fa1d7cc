use futures::FutureExt;
use tokio::sync::oneshot::Receiver;

use super::*;
use crate::propose::flood_window::MIN_WINDOW;
use crate::propose::waiters::{Budget, ProposeResult};
use etcd_proto::etcdserverpb::LeaseRevokeRequest;
use etcd_proto::internal::request::Op;

const HOUR: Duration = Duration::from_secs(3600);

/// A queue of numbered requests.
struct Numbered {
    queue: Queue,
    responses: Vec<Receiver<ProposeResult>>,
    /// When requests begin. In the future, so that none is overdue however slowly a test runs.
    since: Instant,
}

impl Numbered {
    fn new() -> Self {
        Self { queue: Queue::default(), responses: Vec::new(), since: Instant::now() + HOUR }
    }

    fn push(&mut self, from: &Arc<FairShare>, numbers: impl IntoIterator<Item = usize>) {
        for number in numbers {
            let op = Op::LeaseRevoke(LeaseRevokeRequest { id: number as i64 });
            let request = Request { op: Some(op), ..Request::default() };
            let permit = Budget::default().try_admit(1).unwrap();
            let (waiter, response) = Waiter::new(self.since, permit, None);
            self.responses.push(response);
            self.queue.push(Queued { request, size: 1, waiter }, Some(Arc::clone(from)));
        }
    }

    fn take_queued(&self) -> (Vec<Queued>, Option<WindowShare>) {
        self.queue.window.reset();
        self.queue.take_batch(None, &FencedIds::default())
    }

    fn take(&self) -> (Vec<usize>, Option<WindowShare>) {
        let number = |queued: &Queued| match &queued.request.op {
            Some(Op::LeaseRevoke(revoke)) => revoke.id as usize,
            other => panic!("{other:?}"),
        };
        let (batch, share) = self.take_queued();
        (batch.iter().map(number).collect(), share)
    }

    fn drain(&self) -> Vec<usize> {
        let next = || Some(self.take().0).filter(|batch| !batch.is_empty());
        std::iter::from_fn(next).flatten().collect()
    }
}

fn modest() -> Arc<FairShare> {
    FairShare::fixed(false, false)
}

#[test]
fn equal_connections_are_served_in_order_of_arrival() {
    let mut queue = Numbered::new();
    let connections = [modest(), modest(), modest()];
    (0..600).for_each(|number| queue.push(&connections[number % 3], [number]));
    assert_eq!(queue.take().0, Vec::from_iter(0..MAX_BATCH_REQUESTS));
    assert_eq!(queue.drain(), Vec::from_iter(MAX_BATCH_REQUESTS..600));
}

#[test]
fn a_lone_busy_connection_gets_full_batches_and_a_newcomer_goes_first() {
    let mut queue = Numbered::new();
    queue.push(&FairShare::fixed(true, false), 0..1000);
    let (batch, share) = queue.take();
    assert_eq!((batch.len(), share.is_none()), (MAX_BATCH_REQUESTS, true));
    queue.push(&modest(), [5000]);
    let (batch, _) = queue.take();
    assert_eq!((batch.len(), batch[0], batch[1]), (MAX_BATCH_REQUESTS, 5000, MAX_BATCH_REQUESTS));
}

#[test]
fn a_flood_waits_until_its_batch_is_applied_while_others_pass() {
    let mut queue = Numbered::new();
    queue.push(&FairShare::fixed(true, true), 0..1000);
    assert_eq!(queue.take().0, Vec::from_iter(0..MAX_BATCH_REQUESTS), "nobody else writes");
    queue.push(&modest(), [4000]);
    let (batch, in_flight) = queue.take();
    let next = MAX_BATCH_REQUESTS + MIN_WINDOW;
    assert_eq!(batch, Vec::from_iter([4000].into_iter().chain(MAX_BATCH_REQUESTS..next)));
    assert!(queue.take().0.is_empty());
    queue.push(&modest(), [5000]);
    assert_eq!(queue.take().0, [5000]);
    assert!(queue.queue.filled().now_or_never().is_some());
    assert!(queue.queue.filled().now_or_never().is_none());
    drop(in_flight);
    assert!(queue.queue.filled().now_or_never().is_some(), "the batcher is woken");
    assert_eq!(queue.drain(), Vec::from_iter(next..1000));
}

#[test]
fn a_connection_keeps_its_order_whatever_the_verdicts() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut queue = Numbered::new();
    let connections = [modest(), modest(), modest()];
    let mut taken = Vec::new();
    let mut sent = [0; 3];
    for _ in 0..5000 {
        let from = random.usize(..3);
        match random.u8(..100) {
            0..5 => {
                let dominates = random.bool();
                connections[from].set(dominates, dominates && random.bool());
            }
            5..7 => taken.extend(queue.take().0),
            7 => queue.queue.give_back(queue.take_queued().0.into_iter()),
            _ => {
                queue.push(&connections[from], [3 * sent[from] + from]);
                sent[from] += 1;
            }
        }
    }
    taken.extend(queue.drain());
    for (from, count) in sent.into_iter().enumerate() {
        let own = taken.iter().filter(|number| *number % 3 == from).map(|number| number / 3);
        assert_eq!(Vec::from_iter(own), Vec::from_iter(0..count));
    }
}

#[test]
fn an_overdue_flood_is_neither_held_back_nor_starved() {
    let mut queue = Numbered::new();
    queue.push(&modest(), [5000]);
    assert_eq!(queue.take().0, [5000]);
    queue.since = Instant::now().checked_sub(2 * MAX_DELAY).unwrap();
    queue.push(&FairShare::fixed(true, true), 0..300);
    assert_eq!(queue.take().0.len(), MAX_BATCH_REQUESTS);
    queue.push(&modest(), 1000..1000 + MAX_BATCH_REQUESTS);
    assert_eq!(queue.take().0[0], 1000);
    queue.push(&modest(), 2000..3000);
    assert_eq!(queue.take().0[0], MAX_BATCH_REQUESTS);
}

#[test]
fn the_requests_of_a_flood_time_out_and_fail_at_a_stop() {
    let mut queue = Numbered::new();
    let flood = FairShare::fixed(true, true);
    queue.push(&flood, [0]);
    queue.since += HOUR;
    queue.push(&flood, [1]);
    assert_eq!(queue.queue.expire(queue.since), 1);
    assert!(!queue.queue.is_empty());
    queue.queue.close();
    let errors = queue.responses.iter_mut().map(|response| response.try_recv().unwrap().err());
    assert_eq!(Vec::from_iter(errors), [Some(ProposeError::Deadline), Some(ProposeError::Stopped)]);
}
