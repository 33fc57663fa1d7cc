//! Measures how long a steady stream of puts stalls while other work runs.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use fastrand::Rng;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::Error;
use crate::client::calls::PUT;
use crate::client::keys;
use crate::client::wire::Wire;

const IN_FLIGHT: u64 = 16;
/// Number of keys that the puts overwrite.
const KEYS: u64 = 1_000;
/// Failed puts after which the measurement is aborted.
const MAX_FAILED: u64 = 10_000;

/// The result of [`during`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stalls {
    /// How long the other work took.
    pub(crate) took: Duration,
    /// The longest time without an acknowledgement.
    pub(crate) gap: Duration,
    /// The longest that one put took.
    pub(crate) wait: Duration,
    pub(crate) failed: u64,
}

/// Sends puts until `work` has finished.
pub(crate) async fn during<W>(wires: &[Wire], work: W) -> Result<Stalls, Error>
where
    W: Future<Output = Result<(), Error>>,
{
    let acks = Arc::new(Acknowledgements::new());
    let mut tasks = JoinSet::new();
    for (number, wire) in (0..IN_FLIGHT).zip(wires.iter().cycle()) {
        tasks.spawn(beat(wire.clone(), number, Arc::clone(&acks)));
    }
    let start = Instant::now();
    work.await?;
    let took = start.elapsed();
    acks.ended.store(true, Ordering::Relaxed);
    while let Some(task) = tasks.join_next().await {
        task??;
    }
    let gap = acks.last.lock().1;
    let wait = *acks.longest.lock();
    Ok(Stalls { took, gap, wait, failed: acks.failed.load(Ordering::Relaxed) })
}

struct Acknowledgements {
    /// The last acknowledgement, and the longest gap before one.
    last: Mutex<(Instant, Duration)>,
    /// The longest time from a put to its acknowledgement.
    longest: Mutex<Duration>,
    failed: AtomicU64,
    ended: AtomicBool,
}

impl Acknowledgements {
    fn new() -> Self {
        Self {
            last: Mutex::new((Instant::now(), Duration::ZERO)),
            longest: Mutex::default(),
            failed: AtomicU64::new(0),
            ended: AtomicBool::new(false),
        }
    }

    fn acknowledged(&self, sent_at: Instant) {
        let now = Instant::now();
        let mut longest = self.longest.lock();
        *longest = longest.max(now.saturating_duration_since(sent_at));
        drop(longest);
        let mut last = self.last.lock();
        last.1 = last.1.max(now.saturating_duration_since(last.0));
        last.0 = now;
    }
}

async fn beat(wire: Wire, number: u64, acks: Arc<Acknowledgements>) -> Result<(), Error> {
    let mut rng = Rng::with_seed(number + 1);
    while !acks.ended.load(Ordering::Relaxed) {
        let number = rng.u64(..KEYS);
        let sent_at = Instant::now();
        match wire.call(PUT, &keys::put(number, &mut rng)).await {
            Ok(_) => acks.acknowledged(sent_at),
            Err(error) => {
                if acks.failed.fetch_add(1, Ordering::Relaxed) > MAX_FAILED {
                    return Err(error);
                }
            }
        }
    }
    Ok(())
}
