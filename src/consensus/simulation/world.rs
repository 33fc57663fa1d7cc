//! The state shared by all parts of a simulation: random generator, event trace and first failure.

use std::collections::BTreeMap;
use std::fmt::{self, Write};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use xxhash_rust::xxh3::Xxh3;

pub(super) struct World {
    state: Mutex<State>,
    began: Instant,
    /// Whether to print every event (`SIMULATION_TRACE`).
    loud: bool,
    failure: watch::Sender<Option<String>>,
    /// The name of a bug injected on purpose, to check that the simulation detects it.
    broken: Option<String>,
}

struct State {
    random: fastrand::Rng,
    events: u64,
    hash: Xxh3,
    line: String,
    counts: BTreeMap<&'static str, usize>,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let random = fastrand::Rng::with_seed(seed);
        let state = State {
            random,
            events: 0,
            hash: Xxh3::new(),
            line: String::new(),
            counts: BTreeMap::new(),
        };
        let loud = std::env::var_os("SIMULATION_TRACE").is_some();
        let failure = watch::Sender::new(None);
        let broken = std::env::var("SIMULATION_BREAK").ok();
        Self { state: Mutex::new(state), began: Instant::now(), loud, failure, broken }
    }

    pub(super) fn now(&self) -> Duration {
        self.began.elapsed()
    }

    /// A random number below `limit`, which must not be zero.
    pub(super) fn below(&self, limit: usize) -> usize {
        self.state.lock().random.usize(..limit)
    }

    /// True with a probability of `times` in a thousand.
    pub(super) fn chance(&self, times: usize) -> bool {
        self.below(1000) < times
    }

    /// A random duration from `from` to `to` milliseconds.
    pub(super) fn millis(&self, from: usize, to: usize) -> Duration {
        Duration::from_millis((from + self.below(to - from + 1)) as u64)
    }

    pub(super) fn pick<T: Copy>(&self, all: &[T]) -> T {
        all[self.below(all.len())]
    }

    /// Flips a bit before the zeros with which a file is preallocated.
    pub(super) fn flip_a_bit(&self, bytes: &mut [u8]) {
        if let Some(last) = bytes.iter().rposition(|byte| *byte != 0) {
            bytes[self.below(last + 1)] ^= 1 << self.below(8);
        }
    }

    /// Whether a bug is injected: the WAL acknowledges before it has written (`early-acks`), reads
    /// skip the quorum (`reads`), an abandoned Lock deletes the key of a later call (`cleanups`), a
    /// renewal does not reach the lessor (`renewals`), or a watcher resumes too late (`watches`).
    pub(super) fn is_broken(&self, what: &str) -> bool {
        self.broken.as_deref() == Some(what)
    }

    /// Adds an event to the trace and its hash.
    pub(super) fn note(&self, what: fmt::Arguments<'_>) {
        let now = self.now().as_millis();
        let mut state = self.state.lock();
        let State { events, hash, line, .. } = &mut *state;
        *events += 1;
        line.clear();
        writeln!(line, "{now} {what}").unwrap();
        hash.update(line.as_bytes());
        if self.loud {
            eprint!("{line}");
        }
    }

    /// Fails the simulation; only the first failure is reported.
    pub(super) fn fail(&self, what: String) {
        self.note(format_args!("FAILURE: {what}"));
        self.failure.send_if_modified(|failure| {
            let first = failure.is_none();
            failure.get_or_insert(what);
            first
        });
    }

    /// Waits until the simulation fails, and returns the reason.
    pub(super) async fn failed(&self) -> String {
        let mut failure = self.failure.subscribe();
        let failed = failure.wait_for(Option::is_some).await;
        failed.unwrap().clone().unwrap()
    }

    /// Adds to a coverage counter that appears in the seed's summary.
    pub(super) fn count(&self, what: &'static str, times: usize) {
        *self.state.lock().counts.entry(what).or_default() += times;
    }

    pub(super) fn counts(&self) -> BTreeMap<&'static str, usize> {
        self.state.lock().counts.clone()
    }

    /// The number of traced events and their hash.
    pub(super) fn summary(&self) -> (u64, u64) {
        let state = self.state.lock();
        (state.events, state.hash.digest())
    }
}
