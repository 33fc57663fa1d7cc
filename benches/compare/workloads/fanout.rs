//! Workload: many watchers of the same keys. Measures delivery latency and events per second.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use etcd::proto::etcdserverpb::WatchCreateRequest;
use etcd::proto::mvccpb::Event;
use fastrand::Rng;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::Error;
use crate::client::calls::PUT;
use crate::client::keys;
use crate::client::measure::{Client, measure};
use crate::client::watching::Watching;
use crate::client::wire::Wire;
use crate::figures::Sample;
use crate::identity::Identity;
use crate::options::Scale;
use crate::server::Server;
use crate::workloads::Concurrency;

const PER_STREAM: usize = 10;

/// Each writer puts a key and waits until every watcher has received the event. One operation is
/// one delivered event; latency runs from the put's acknowledgement to its last delivery.
pub(crate) async fn run(
    Concurrency { in_flight: writers, connections }: Concurrency,
    server: &Server,
    identity: &Identity,
    scale: &Scale,
) -> Result<Sample, Error> {
    let wires = server.connect(identity, connections).await?;
    let deliveries: Arc<[Delivery]> = (0..writers).map(|_| Delivery::default()).collect();
    let mut watchers = JoinSet::new();
    for (_, wire) in (0..scale.fan_out / PER_STREAM).zip(wires.iter().cycle()) {
        let everything = keys::between(0, u64::MAX / 8);
        let create = WatchCreateRequest {
            key: everything.key,
            range_end: everything.range_end,
            ..WatchCreateRequest::default()
        };
        let watching = Watching::open(wire, vec![create; PER_STREAM]).await?;
        watchers.spawn(listen(watching, Arc::clone(&deliveries)));
    }
    let count = scale.fan_out / PER_STREAM * PER_STREAM;
    let clients = (0..writers).zip(wires.iter().cycle()).map(|(number, wire)| Writer {
        wire: wire.clone(),
        rng: Rng::with_seed(number as u64 + 1),
        number,
        deliveries: Arc::clone(&deliveries),
        count,
    });
    measure(server, scale, clients.collect(), count).await
}

/// Counts the watchers that have not received a writer's latest event yet.
#[derive(Default)]
struct Delivery {
    missing: AtomicUsize,
    complete: Notify,
}

async fn listen(mut watching: Watching, deliveries: Arc<[Delivery]>) {
    // The watch stream fails when the server is stopped, which ends the task.
    while let Ok(events) = watching.next().await {
        for event in events {
            let Some(delivery) = writer_of(&event).and_then(|number| deliveries.get(number)) else {
                continue;
            };
            if delivery.missing.fetch_sub(1, Ordering::AcqRel) == 1 {
                delivery.complete.notify_one();
            }
        }
    }
}

/// The number of the writer, which is stored in the first four bytes of the value.
fn writer_of(event: &Event) -> Option<usize> {
    let value = &event.kv.as_ref()?.value;
    Some(u32::from_le_bytes(value.get(..4)?.try_into().ok()?) as usize)
}

struct Writer {
    wire: Wire,
    rng: Rng,
    number: usize,
    deliveries: Arc<[Delivery]>,
    count: usize,
}

impl Client for Writer {
    async fn step(&mut self) -> Result<Option<Duration>, Error> {
        let delivery = self.deliveries.get(self.number).ok_or("a writer without a post")?;
        delivery.missing.store(self.count, Ordering::Release);
        let mut put = keys::put(self.number as u64, &mut self.rng);
        let mut value = put.value.to_vec();
        value.splice(..4, u32::try_from(self.number)?.to_le_bytes());
        put.value = Bytes::from(value);
        // Watchers may receive the event before the writer receives its response.
        let acknowledged = async {
            self.wire.call(PUT, &put).await?;
            Ok::<Instant, Error>(Instant::now())
        };
        let complete = async {
            delivery.complete.notified().await;
            Instant::now()
        };
        let (acknowledged, complete) = tokio::join!(acknowledged, complete);
        Ok(Some(complete.saturating_duration_since(acknowledged?)))
    }
}
