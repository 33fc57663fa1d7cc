use std::pin::pin;

use futures::FutureExt;

use super::*;

/// Connections of one server, in a time of their own.
struct Server {
    shares: Vec<FairShare>,
    now: Instant,
    /// The calls in each turn of a connection.
    calls: u64,
}

impl Server {
    fn new(connections: usize) -> Self {
        let all = ClientTime::new(drop);
        let now = Instant::now();
        let shares = (0..connections).map(|_| FairShare::new(all.clone(), now)).collect();
        Self { shares, now, calls: 1 }
    }

    /// Lets periods pass in which each connection is busy for so many percent of the time.
    fn pass(&mut self, periods: u32, percents: &[u32]) {
        for _ in 0..periods * 10 {
            self.now += PERIOD / 10;
            let busy = self.shares.iter().zip(percents).filter(|(_, percent)| **percent > 0);
            for (share, percent) in busy {
                share.new_calls.store(self.calls, Ordering::Relaxed);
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
    server.pass(3, &[90, 1]);
    server.pass(10, &[90, 0]);
    assert_eq!(server.verdict(0), (true, true), "the other may send again");
    server.pass(12, &[90, 0]);
    assert_eq!(server.verdict(0), (true, false));
}

#[test]
fn a_watcher_and_rare_calls_hold_nobody_back() {
    let mut server = Server::new(2);
    server.calls = 0;
    server.pass(10, &[90, 20]);
    for _ in 0..10 {
        server.shares[1].new_calls.store(4, Ordering::Relaxed);
        server.shares[1].spend(server.now, server.now);
        for _ in 0..20 {
            server.pass(1, &[90, 20]);
            assert_eq!(server.verdict(0), (true, false));
        }
    }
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
        share.period.lock().began += Duration::from_secs(3600);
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
