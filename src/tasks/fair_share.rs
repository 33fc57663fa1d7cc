//! Finds the client connection that takes far more of the server's time than all others together.
//!
//! A connection's requests run in its task, where they find it with [`FairShare::current`]. Nothing
//! is refused on this account: the verdict only decides who waits for whom.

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
/// How long other connections count as active after their last work.
const ACTIVE: Duration = Duration::from_secs(1);

/// The blocking jobs that a flooding connection may run at a time: half of the cores.
static MAX_JOBS: LazyLock<usize> =
    LazyLock::new(|| (std::thread::available_parallelism().map_or(1, NonZero::get) / 2).max(1));

tokio::task_local! {
    static CURRENT: Arc<FairShare>;
}

/// The time that a server has spent on all its client connections; clones share it.
#[derive(Clone)]
pub struct ClientTime {
    nanos: Arc<AtomicU64>,
    on_flood: Arc<dyn Fn(Duration) + Send + Sync>,
}

impl fmt::Debug for ClientTime {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ClientTime").field("nanos", &self.nanos).finish_non_exhaustive()
    }
}

impl ClientTime {
    /// `on_flood` gets the length of each period in which a connection has flooded.
    pub(crate) fn new(on_flood: impl Fn(Duration) + Send + Sync + 'static) -> Self {
        Self { nanos: Arc::default(), on_flood: Arc::new(on_flood) }
    }

    /// Runs the task of a connection and accounts for its time. While it floods, the worker runs
    /// its other tasks and polls all sockets before each of the connection's turns.
    pub(crate) async fn run<F: Future>(&self, mut connection: Pin<&mut F>) -> F::Output {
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
pub(crate) struct FairShare {
    all: ClientTime,
    period: Mutex<Period>,
    dominates: AtomicBool,
    floods: AtomicBool,
    jobs: Arc<Semaphore>,
}

#[derive(Debug)]
struct Period {
    began: Instant,
    /// The time of all connections when the period began, in nanoseconds.
    all_before: u64,
    own: u64,
    score: u32,
    /// The end of the last period in which another connection did some work.
    others_active: Option<Instant>,
}

impl FairShare {
    fn new(all: ClientTime, now: Instant) -> Self {
        let all_before = all.nanos.load(Ordering::Relaxed);
        let period = Period { began: now, all_before, own: 0, score: 0, others_active: None };
        Self {
            all,
            period: Mutex::new(period),
            dominates: AtomicBool::new(false),
            floods: AtomicBool::new(false),
            jobs: Arc::new(Semaphore::new(*MAX_JOBS)),
        }
    }

    /// The client connection whose task is running, if any.
    pub(crate) fn current() -> Option<Arc<Self>> {
        CURRENT.try_with(Arc::clone).ok()
    }

    /// Whether the running task is that of a client connection that [floods](Self::floods).
    pub(crate) fn current_floods() -> bool {
        CURRENT.try_with(|share| share.floods()).unwrap_or(false)
    }

    /// Whether the connection is busy, and takes twice the time of all others. Its work goes last.
    pub(crate) fn dominates(&self) -> bool {
        self.dominates.load(Ordering::Relaxed)
    }

    /// Whether the connection dominates while others are active. Its work is cut into small parts,
    /// which costs it throughput.
    pub(crate) fn floods(&self) -> bool {
        self.floods.load(Ordering::Relaxed)
    }

    /// Waits until the connection may start a job on another thread; at once unless it floods.
    pub(crate) async fn job(self: Arc<Self>) -> Job {
        let permit =
            if self.floods() { Arc::clone(&self.jobs).acquire_owned().await.ok() } else { None };
        Job { share: self, _permit: permit }
    }

    fn spend(&self, began: Instant, now: Instant) {
        let took = now.saturating_duration_since(began).as_nanos();
        let took = u64::try_from(took).unwrap_or(u64::MAX);
        let mut period = self.period.lock();
        let all = self.all.nanos.fetch_add(took, Ordering::Relaxed).wrapping_add(took);
        period.own = period.own.saturating_add(took);
        let length = now.saturating_duration_since(period.began);
        if length >= PERIOD {
            period.end(all, now);
            let dominates = period.score >= DOMINANT_SCORE;
            let others_active = period.others_active.is_some_and(|last| now < last + ACTIVE);
            self.dominates.store(dominates, Ordering::Relaxed);
            self.floods.store(dominates && others_active, Ordering::Relaxed);
            if self.floods() {
                (self.all.on_flood)(length);
            }
        }
    }

    /// A connection with a fixed verdict.
    #[cfg(test)]
    pub(crate) fn fixed(dominates: bool, floods: bool) -> Arc<Self> {
        let share = Self::new(ClientTime::new(drop), Instant::now());
        share.set(dominates, floods);
        Arc::new(share)
    }

    #[cfg(test)]
    pub(crate) fn set(&self, dominates: bool, floods: bool) {
        self.dominates.store(dominates, Ordering::Relaxed);
        self.floods.store(floods, Ordering::Relaxed);
    }

    /// Runs `task` as if it were that of this connection.
    #[cfg(test)]
    pub(crate) async fn scope<F: Future>(self: Arc<Self>, task: F) -> F::Output {
        CURRENT.scope(self, task).await
    }
}

impl Period {
    /// Scores the period and begins the next. `all` is the time of all connections so far.
    fn end(&mut self, all: u64, now: Instant) {
        let length = now.saturating_duration_since(self.began);
        let others = all.wrapping_sub(self.all_before).saturating_sub(self.own);
        if Duration::from_nanos(self.own) >= length / MIN_BUSY && self.own / 2 >= others {
            self.score = (self.score + 1).min(MAX_SCORE);
        } else {
            // A period ends with work, so after a pause it stands for many.
            let periods = u32::try_from(length.as_nanos() / PERIOD.as_nanos()).unwrap_or(u32::MAX);
            self.score = self.score.saturating_sub(periods);
        }
        if others > 0 {
            self.others_active = Some(now);
        }
        (self.began, self.all_before, self.own) = (now, all, 0);
    }
}

/// A connection's turn to have work done on another thread.
pub(crate) struct Job {
    share: Arc<FairShare>,
    _permit: Option<OwnedSemaphorePermit>,
}

impl Job {
    /// Runs `work` on this thread, and charges its time to the connection.
    pub(crate) fn run<T>(self, work: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let done = work();
        self.share.spend(began, Instant::now());
        done
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt;

    use super::*;

    /// Connections of one server, in a time of their own.
    struct Server {
        shares: Vec<FairShare>,
        now: Instant,
    }

    impl Server {
        fn new(connections: usize) -> Self {
            let (all, now) = (ClientTime::new(drop), Instant::now());
            let shares = (0..connections).map(|_| FairShare::new(all.clone(), now)).collect();
            Self { shares, now }
        }

        /// Lets periods pass in which each connection is busy for so many percent of the time.
        fn pass(&mut self, periods: u32, percents: &[u32]) {
            for _ in 0..periods * 10 {
                self.now += PERIOD / 10;
                let busy = self.shares.iter().zip(percents).filter(|(_, percent)| **percent > 0);
                for (share, percent) in busy {
                    share.spend(self.now - PERIOD / 1000 * *percent, self.now);
                }
            }
        }

        fn verdict(&self, connection: usize) -> (bool, bool) {
            (self.shares[connection].dominates(), self.shares[connection].floods())
        }
    }

    #[test]
    fn a_busy_connection_floods_only_while_another_is_active() {
        let mut server = Server::new(2);
        server.pass(10, &[90, 0]);
        assert_eq!(server.verdict(0), (true, false));
        server.pass(1, &[90, 1]);
        assert_eq!((server.verdict(0), server.verdict(1)), ((true, true), (false, false)));
        server.pass(10, &[90, 0]);
        assert_eq!(server.verdict(0), (true, true), "the other may send again");
        server.pass(12, &[90, 0]);
        assert_eq!(server.verdict(0), (true, false));
    }

    #[test]
    fn equal_and_light_connections_never_dominate() {
        for percents in [&[60, 40][..], &[25; 8], &[4, 1]] {
            let mut server = Server::new(percents.len());
            for _ in 0..20 {
                server.pass(1, percents);
                assert!(!server.shares.iter().any(FairShare::dominates), "{percents:?}");
            }
        }
    }

    #[test]
    fn one_odd_period_changes_nothing_and_a_pause_ends_the_flood() {
        let mut server = Server::new(2);
        server.pass(2, &[90, 1]);
        assert_eq!(server.verdict(0), (false, false), "a burst");
        server.pass(10, &[90, 1]);
        server.pass(1, &[50, 50]);
        assert_eq!(server.verdict(0), (true, true));
        server.pass(10, &[90, 1]);
        server.pass(100, &[0, 1]);
        server.pass(1, &[1, 1]);
        assert_eq!(server.verdict(0), (false, false));
    }

    #[test]
    fn only_a_flood_waits_for_its_jobs() {
        let share = FairShare::fixed(true, false);
        let start = || Arc::clone(&share).job().now_or_never();
        let unlimited: Option<Vec<Job>> = (0..=*MAX_JOBS).map(|_| start()).collect();
        assert!(unlimited.is_some());
        share.set(true, true);
        let mut running: Vec<Job> = std::iter::from_fn(start).collect();
        assert_eq!(running.len(), *MAX_JOBS);
        assert_eq!(running.pop().unwrap().run(|| 7), 7);
        assert!(start().is_some());
    }

    #[tokio::test]
    async fn a_flood_lets_other_tasks_run_however_often_it_is_woken() {
        let turns = AtomicU64::new(0);
        let connection = pin!(poll_fn(|context| {
            let share = FairShare::current().unwrap();
            // A period that never ends keeps the verdict.
            share.period.lock().began += 3600 * ACTIVE;
            share.set(true, true);
            turns.fetch_add(1, Ordering::Relaxed);
            context.waker().wake_by_ref();
            std::task::Poll::<()>::Pending
        }));
        let time = ClientTime::new(drop);
        let mut running = pin!(time.run(connection));
        for expected in 1..4 {
            for _ in 0..5 {
                assert!(futures::poll!(&mut running).is_pending());
            }
            assert_eq!(turns.load(Ordering::Relaxed), expected);
            yield_now().await;
        }
        assert!(FairShare::current().is_none() && !FairShare::current_floods());
    }
}
