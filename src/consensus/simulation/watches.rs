//! Watchers that move from member to member, and the compactions that may overtake them.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::check::{Event, FIRST_REVISION};
use super::client::{Clients, TIMEOUT};
use super::member::Running;
use super::run::LEADER;
use etcd_base::tasks::{Stage, Supervisor};
use etcd_proto::etcdserverpb::{CompactionRequest, WatchCreateRequest};
use etcd_proto::internal::request::Op;
use etcd_state::{Passwords, baseline_request};
use etcd_watch::StreamOptions;

pub(super) const COUNTERS: [&str; 4] = ["watched", "overtaken", "compactions", "baselines"];
const OPTIONS: StreamOptions =
    StreamOptions { fragment_bytes: 1 << 20, progress_interval: Duration::from_millis(50) };

/// The events that a watcher has received, and the revisions that it was told they cover.
#[derive(Clone, Debug)]
struct Received {
    from: i64,
    next: i64,
    events: Vec<Event>,
}

impl Received {
    fn starting_at(from: i64) -> Mutex<Self> {
        Mutex::new(Self { from, next: from, events: Vec::new() })
    }
}

pub(super) struct Watches {
    clients: Arc<Clients>,
    /// The watcher that resumes where it has stopped. No compaction overtakes it.
    resuming: Mutex<Received>,
    /// Watchers that began at a random revision.
    others: Mutex<Vec<Received>>,
}

impl Watches {
    pub(super) fn start(clients: &Arc<Clients>, owner: &Supervisor) -> Arc<Self> {
        let watches = Arc::new(Self {
            clients: Arc::clone(clients),
            resuming: Received::starting_at(FIRST_REVISION),
            others: Mutex::default(),
        });
        owner.spawn("watcher", Stage::Serving, Arc::clone(&watches).resume());
        owner.spawn("watcher", Stage::Serving, Arc::clone(&watches).begin_anywhere());
        // The other runs compare every event with the stored history.
        if clients.world.chance(500) {
            owner.spawn("compactor", Stage::Serving, Arc::clone(&watches).compact());
        }
        watches
    }

    async fn resume(self: Arc<Self>) {
        let world = &self.clients.world;
        loop {
            sleep(world.millis(1, 100)).await;
            let Some(member) = self.clients.member() else { continue };
            if world.is_broken("watches") {
                self.resuming.lock().next += 1;
            }
            self.watch(&member, &self.resuming).await;
        }
    }

    async fn begin_anywhere(self: Arc<Self>) {
        let world = &self.clients.world;
        while !self.clients.stop.load(Ordering::Relaxed) {
            sleep(world.millis(20, 200)).await;
            let Some(member) = self.clients.member() else { continue };
            let newest = usize::try_from(member.reader.revision()).unwrap();
            let received = Received::starting_at(FIRST_REVISION + world.below(newest + 5) as i64);
            self.watch(&member, &received).await;
            self.others.lock().push(received.into_inner());
        }
    }

    /// Watches the clients' keys for a while.
    async fn watch(&self, member: &Running, received: &Mutex<Received>) {
        let world = &self.clients.world;
        let mut stream = member.hub.stream(OPTIONS);
        stream.create(&WatchCreateRequest {
            key: "key".into(),
            range_end: "kez".into(),
            start_revision: received.lock().next,
            progress_notify: true,
            ..WatchCreateRequest::default()
        });
        let reading = async {
            while let Some(response) = stream.next().await {
                let mut received = received.lock();
                if response.canceled {
                    if response.compact_revision <= received.next {
                        world.fail(format!("a watcher at {} got {response:?}", received.next));
                    }
                    return world.count("overtaken", 1);
                }
                let events: Vec<Event> = response.events.iter().map(Event::of).collect();
                world.count("watched", events.len());
                let progress = response.header.filter(|_| !response.created).map(|it| it.revision);
                if let Some(covered) = events.last().map(|it| it.revision).or(progress) {
                    received.next = received.next.max(covered + 1);
                }
                received.events.extend(events);
            }
        };
        tokio::select! {
            biased;
            () = member.death() => {}
            _ = timeout(world.millis(50, 500), reading) => {}
        }
    }

    /// It also requests baselines, which members then read at different stages of a compaction.
    async fn compact(self: Arc<Self>) {
        let world = &self.clients.world;
        while !self.clients.stop.load(Ordering::Relaxed) {
            let revision = self.resuming.lock().next - 2 - world.below(10) as i64;
            let (counter, op) = if world.chance(750) {
                ("compactions", Op::Compaction(CompactionRequest { revision, physical: false }))
            } else {
                ("baselines", baseline_request(Passwords::Compared))
            };
            if let Some(member) = self.clients.member().filter(|_| revision >= FIRST_REVISION)
                && let Ok(Ok(outcome)) = timeout(TIMEOUT, member.node.proposer().propose(op)).await
            {
                world.count(counter, usize::from(outcome.result.is_ok()));
            }
            sleep(world.millis(100, 600)).await;
        }
    }

    /// The events up to `compacted`, which no store has any more.
    pub(super) fn up_to(&self, compacted: i64) -> Vec<Event> {
        self.resuming.lock().events.iter().filter(|it| it.revision <= compacted).cloned().collect()
    }

    /// Checks that each watcher has received the events of `history` once and in order.
    pub(super) async fn check(&self, history: &[Event]) -> Result<(), String> {
        let last = history.last().map_or(0, |event| event.revision);
        let caught_up = async {
            while self.resuming.lock().next <= last {
                sleep(OPTIONS.progress_interval).await;
            }
        };
        timeout(LEADER, caught_up).await.map_err(|_| format!("a watcher does not reach {last}"))?;
        let resuming = self.resuming.lock().clone();
        for Received { from, next, events } in self.others.lock().iter().chain([&resuming]) {
            let expected = history.iter().filter(|it| (*from..*next).contains(&it.revision));
            if !expected.eq(events.iter().filter(|it| it.revision <= last)) {
                return Err(format!(
                    "wrong events from {from} to {next}:\n{events:?}\n{history:?}"
                ));
            }
        }
        Ok(())
    }
}
