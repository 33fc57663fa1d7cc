//! Finds the client connection that takes far more of the server's time than all others together.
//!
//! A connection's requests run in its task, where they find it with [`FairShare::current`]. Nothing
//! is refused on this account: the verdict only decides who waits for whom.
//!
//! To pause such a connection would cost it much throughput, and gain the others little latency.

use std::fmt;
use std::future::{Future, poll_fn};
use std::num::NonZero;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::ready;
use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::yield_now;

/// How often a busy connection is compared with the others.
const PERIOD: Duration = Duration::from_millis(50);
/// A connection that is busy for less than one in so many parts of a period is in nobody's way.
const MIN_BUSY: u32 = 20;
/// A connection's score rises in each period in which it takes twice the time of all others, and
/// falls in each other period. It dominates from this score on, so one odd period changes nothing.
const DOMINANT_SCORE: u32 = 3;
const MAX_SCORE: u32 = DOMINANT_SCORE + 1;
/// Each call of another connection earns this much credit, which time uses up. Others are active
/// above [`ACTIVE_CREDIT`]: with more than five calls a second, and for a second afterwards. So
/// watchers, pings and health checks cost a busy connection nothing.
const CALL_CREDIT: Duration = Duration::from_millis(200);
const ACTIVE_CREDIT: Duration = Duration::from_secs(1);
const MAX_CREDIT: Duration = Duration::from_secs(2);

/// The blocking jobs that a flooding connection may run at a time: half of the cores.
static MAX_JOBS: LazyLock<usize> =
    LazyLock::new(|| (std::thread::available_parallelism().map_or(1, NonZero::get) / 2).max(1));

tokio::task_local! {
    static CURRENT: Arc<FairShare>;
}

/// The time that a server has spent on all its client connections; clones share it.
#[derive(Clone)]
pub struct ClientTime {
    totals: Arc<Totals>,
    on_flood: Arc<dyn Fn(Duration) + Send + Sync>,
}

#[derive(Debug, Default)]
struct Totals {
    nanos: AtomicU64,
    calls: AtomicU64,
}

impl Totals {
    fn add(&self, spent: Spent) {
        self.nanos.fetch_add(spent.nanos, Ordering::Relaxed);
        if spent.calls > 0 {
            self.calls.fetch_add(spent.calls, Ordering::Relaxed);
        }
    }

    fn get(&self) -> Spent {
        Spent {
            nanos: self.nanos.load(Ordering::Relaxed),
            calls: self.calls.load(Ordering::Relaxed),
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Spent {
    nanos: u64,
    calls: u64,
}

impl fmt::Debug for ClientTime {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ClientTime").field("totals", &self.totals).finish_non_exhaustive()
    }
}

impl ClientTime {
    /// `on_flood` gets the length of each period in which a connection has flooded.
    pub fn new(on_flood: impl Fn(Duration) + Send + Sync + 'static) -> Self {
        Self { totals: Arc::default(), on_flood: Arc::new(on_flood) }
    }

    /// Runs the task of a connection and accounts for its time. While it floods, the worker runs
    /// its other tasks and polls all sockets before each of the connection's turns.
    pub async fn run<F: Future>(&self, mut connection: Pin<&mut F>) -> F::Output {
        let share = Arc::new(FairShare::new(self.clone(), Instant::now()));
        // In this set, a yield ends only when tokio ends it, whatever else wakes the task.
        let mut yielding = FuturesUnordered::new();
        let turns = poll_fn(|context| {
            if share.floods() {
                if yielding.is_empty() {
                    yielding.push(yield_now());
                }
                ready!(yielding.poll_next_unpin(context));
            }
            let began = Instant::now();
            let polled = connection.as_mut().poll(context);
            share.spend(began, Instant::now());
            polled
        });
        CURRENT.scope(Arc::clone(&share), turns).await
    }
}

/// One connection's use of the server's time.
#[derive(Debug)]
pub struct FairShare {
    all: ClientTime,
    period: Mutex<Period>,
    /// The calls that are not in the period yet.
    new_calls: AtomicU64,
    dominates: AtomicBool,
    floods: AtomicBool,
    jobs: Arc<Semaphore>,
}

#[derive(Debug)]
struct Period {
    began: Instant,
    /// The totals of all connections when the period began.
    all_before: Spent,
    own: Spent,
    score: u32,
    /// See [`CALL_CREDIT`].
    others_credit: Duration,
}

impl FairShare {
    fn new(all: ClientTime, now: Instant) -> Self {
        let all_before = all.totals.get();
        let own = Spent::default();
        let period =
            Period { began: now, all_before, own, score: 0, others_credit: Duration::ZERO };
        Self {
            all,
            period: Mutex::new(period),
            new_calls: AtomicU64::new(0),
            dominates: AtomicBool::new(false),
            floods: AtomicBool::new(false),
            jobs: Arc::new(Semaphore::new(*MAX_JOBS)),
        }
    }

    /// The client connection whose task is running, if any.
    pub fn current() -> Option<Arc<Self>> {
        CURRENT.try_with(Arc::clone).ok()
    }

    /// Whether the running task is that of a client connection that [floods](Self::floods).
    pub fn current_floods() -> bool {
        CURRENT.try_with(|share| share.floods()).unwrap_or(false)
    }

    /// Counts a call of the client connection whose task is running, if any.
    pub fn count_call() {
        let _ = CURRENT.try_with(|share| share.new_calls.fetch_add(1, Ordering::Relaxed));
    }

    /// Whether the connection is busy, and takes twice the time of all others. Its work goes last.
    pub fn dominates(&self) -> bool {
        self.dominates.load(Ordering::Relaxed)
    }

    /// Whether the connection dominates while others are active. Its work is cut into small parts,
    /// which costs it throughput.
    pub fn floods(&self) -> bool {
        self.floods.load(Ordering::Relaxed)
    }

    /// Waits until the connection may start a job on another thread; at once unless it floods.
    pub async fn job(self: Arc<Self>) -> Job {
        let permit =
            if self.floods() { Arc::clone(&self.jobs).acquire_owned().await.ok() } else { None };
        Job { share: self, _permit: permit }
    }

    fn spend(&self, began: Instant, now: Instant) {
        let took = now.saturating_duration_since(began).as_nanos();
        let nanos = u64::try_from(took).unwrap_or(u64::MAX);
        let calls = self.new_calls.swap(0, Ordering::Relaxed);
        let mut period = self.period.lock();
        self.all.totals.add(Spent { nanos, calls });
        period.own.nanos = period.own.nanos.saturating_add(nanos);
        period.own.calls += calls;
        let length = now.saturating_duration_since(period.began);
        if length >= PERIOD {
            period.end(self.all.totals.get(), now);
            let dominates = period.score >= DOMINANT_SCORE;
            let others_active = period.others_credit > ACTIVE_CREDIT;
            self.dominates.store(dominates, Ordering::Relaxed);
            self.floods.store(dominates && others_active, Ordering::Relaxed);
            if self.floods() {
                (self.all.on_flood)(length);
            }
        }
    }

    /// A connection with a fixed verdict.
    #[cfg(any(test, feature = "testing"))]
    pub fn fixed(dominates: bool, floods: bool) -> Arc<Self> {
        let share = Self::new(ClientTime::new(drop), Instant::now());
        share.set(dominates, floods);
        Arc::new(share)
    }

    #[cfg(any(test, feature = "testing"))]
    pub fn set(&self, dominates: bool, floods: bool) {
        self.dominates.store(dominates, Ordering::Relaxed);
        self.floods.store(floods, Ordering::Relaxed);
    }

    /// Runs `task` as if it were that of this connection.
    #[cfg(any(test, feature = "testing"))]
    pub async fn scope<F: Future>(self: Arc<Self>, task: F) -> F::Output {
        CURRENT.scope(self, task).await
    }
}

impl Period {
    /// Scores the period and begins the next. `all` has the totals of all connections.
    fn end(&mut self, all: Spent, now: Instant) {
        let length = now.saturating_duration_since(self.began);
        let own = self.own;
        let before = self.all_before;
        let others = all.nanos.wrapping_sub(before.nanos).saturating_sub(own.nanos);
        if Duration::from_nanos(own.nanos) >= length / MIN_BUSY && own.nanos / 2 >= others {
            self.score = (self.score + 1).min(MAX_SCORE);
        } else {
            // A period ends with work, so after a pause it stands for many.
            let periods = u32::try_from(length.as_nanos() / PERIOD.as_nanos()).unwrap_or(u32::MAX);
            self.score = self.score.saturating_sub(periods);
        }
        let calls = all.calls.wrapping_sub(before.calls).saturating_sub(own.calls);
        let earned = CALL_CREDIT.saturating_mul(u32::try_from(calls).unwrap_or(u32::MAX));
        self.others_credit = (self.others_credit + earned).saturating_sub(length).min(MAX_CREDIT);
        self.began = now;
        self.all_before = all;
        self.own = Spent::default();
    }
}

/// A connection's turn to have work done on another thread.
pub struct Job {
    share: Arc<FairShare>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Job {
    /// Runs `work` on this thread, and charges its time to the connection.
    pub fn run<T>(self, work: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let done = work();
        self.share.spend(began, Instant::now());
        done
    }
}

#[cfg(test)]
mod tests;
