//! The load generator of the `check` commands: concurrent puts, with their latencies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::task::JoinSet;

use crate::commands::check::latencies::Latencies;
use crate::commands::check::listen_to_stops;
use crate::progress::Progress;
use crate::session::Session;
use etcd_base::tasks::Signal;
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_net::client::Client;
use etcd_proto::etcdserverpb::PutRequest;

/// Interval between updates of the progress line.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

pub(crate) struct Workload {
    pub(crate) prefix: String,
    pub(crate) key: usize,
    pub(crate) value: usize,
    pub(crate) clients: usize,
    pub(crate) pairs: u64,
    /// Writes per second; `None` for as fast as possible.
    pub(crate) rate: Option<u64>,
}

#[derive(Default)]
pub(crate) struct Outcome {
    pub(crate) latencies: Latencies,
    pub(crate) errors: BTreeMap<String, u64>,
    pub(crate) took: Duration,
    /// The signal that stopped the run early, if any.
    pub(crate) stopped: Option<Signal>,
}

impl Workload {
    /// Runs the workload with one connection per client. A first signal stops it once the puts in
    /// flight have finished; a second signal stops it at once.
    pub(crate) async fn write(&self, session: &Session) -> Result<Outcome, Failure> {
        let failed = |text: String| Failure::new(ExitKind::Error, text);
        let mut signals = listen_to_stops()?;
        let begun = Instant::now();
        let next = Arc::new(AtomicU64::new(0));
        let done = Arc::new(AtomicU64::new(0));
        let mut writers = JoinSet::new();
        for _ in 0..self.clients {
            let client = session.new_connection()?;
            let next = Arc::clone(&next);
            let done = Arc::clone(&done);
            writers.spawn(self.writer(client, next, done, begun).run());
        }
        let mut outcome = Outcome::default();
        let mut progress = Progress::new();
        let mut tick = tokio::time::interval(PROGRESS_INTERVAL);
        loop {
            tokio::select! {
                one = writers.join_next() => match one {
                    Some(Ok(part)) => outcome.take(part),
                    Some(Err(error)) => return Err(failed(format!("a writer ended early: {error}"))),
                    None => break,
                },
                signal = signals.next() => {
                    if outcome.stopped.is_some() {
                        break;
                    }
                    outcome.stopped = Some(signal);
                    next.store(self.pairs, Ordering::Relaxed);
                }
                _ = tick.tick() => {
                    let done = done.load(Ordering::Relaxed);
                    let pairs = self.pairs;
                    let percent = (done * 100).checked_div(pairs).unwrap_or(100);
                    progress.update(|| format!("{done} / {pairs} writes ({percent} %)"));
                }
            }
        }
        outcome.took = Instant::now().duration_since(begun);
        Ok(outcome)
    }

    fn writer(
        &self,
        client: Client,
        next: Arc<AtomicU64>,
        done: Arc<AtomicU64>,
        begun: Instant,
    ) -> Writer {
        Writer {
            client,
            next,
            done,
            begun,
            pairs: self.pairs,
            pause: self.rate.map(|rate| Duration::from_secs(1).div_f64(rate as f64)),
            key: format!("{}{}", self.prefix, "k".repeat(self.key)),
            key_bytes: self.key,
            value: Bytes::from(vec![b'v'; self.value]),
        }
    }
}

impl Outcome {
    fn take(&mut self, Tally { latencies, errors }: Tally) {
        self.latencies.merge(latencies);
        for (error, count) in errors {
            *self.errors.entry(error).or_default() += count;
        }
    }
}

/// What one [`Writer`] has measured.
struct Tally {
    /// Of the puts that succeeded.
    latencies: Latencies,
    /// The number of failed puts for each error message.
    errors: BTreeMap<String, u64>,
}

/// One client of the load generator. All take the number of their next put from a shared counter.
struct Writer {
    client: Client,
    next: Arc<AtomicU64>,
    done: Arc<AtomicU64>,
    begun: Instant,
    pairs: u64,
    /// Interval between two puts, over all writers.
    pause: Option<Duration>,
    /// A key template of full length. Its last bytes, at most `key_bytes`, are replaced by the
    /// put's number.
    key: String,
    key_bytes: usize,
    value: Bytes,
}

impl Writer {
    async fn run(self) -> Tally {
        let mut latencies = Latencies::default();
        let mut errors = BTreeMap::new();
        let mut kv = self.client.kv();
        loop {
            let number = self.next.fetch_add(1, Ordering::Relaxed);
            if number >= self.pairs {
                return Tally { latencies, errors };
            }
            if let Some(pause) = self.pause {
                let due = self.begun + pause.mul_f64(number as f64);
                tokio::time::sleep_until(due.into()).await;
            }
            let begun = Instant::now();
            match kv.put(self.request(number)).await {
                Ok(_) => latencies.record(Instant::now().duration_since(begun)),
                Err(status) => *errors.entry(describe(&status)).or_default() += 1,
            }
            self.done.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn request(&self, number: u64) -> PutRequest {
        let digits = format!("{number:020}");
        let prefix_len = self.key.len().saturating_sub(self.key_bytes.min(digits.len()));
        let key = format!("{}{digits}", self.key.get(..prefix_len).unwrap_or_default());
        PutRequest { key: key.into(), value: self.value.clone(), ..PutRequest::default() }
    }
}
