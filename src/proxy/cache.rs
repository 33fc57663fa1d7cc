//! Answers to serializable ranges, kept for clients that ask the same again.
//!
//! A client gets only answers that the cluster gave to the same token. A write through the proxy removes the answers to
//! all ranges that it touches, and those under way are not kept, so the client that wrote reads what it wrote. Other
//! clients may write elsewhere: an answer is served for [`FRESH`], and then one call asks the cluster for all that
//! wait, unless `refresh.rs` has done so ahead. While no member answers, an old answer is served.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::HeaderValue;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::telemetry::metrics::{IntCounter, IntGauge, Registry};
use crate::types::clock::Clock;
use crate::types::range::KeyRange;

/// How long an answer is given without asking.
pub(super) const FRESH: Duration = Duration::from_secs(1);
/// What is kept at most, in answers and in bytes of them and their requests.
const MAX_ENTRIES: usize = 4_096;
const MAX_BYTES: usize = 64 << 20;
/// Answers above this are not kept.
pub(super) const MAX_ANSWER_BYTES: usize = 1 << 20;
/// A request and its answer above this are not asked for ahead, together with others.
const MAX_REFRESHED_BYTES: usize = 8 << 10;

/// A request as it came, and the token it came with.
pub(super) type CacheKey = (Option<HeaderValue>, Bytes);

/// Shared by all calls.
pub(super) struct Cache {
    state: Mutex<State>,
    clock: Clock,
    hits: IntCounter,
    misses: IntCounter,
    keys: IntGauge,
}

#[derive(Default)]
struct State {
    answers: HashMap<CacheKey, Entry>,
    /// Those for one key, by it.
    single: BTreeMap<Bytes, Vec<CacheKey>>,
    /// Those for several.
    spans: HashMap<CacheKey, KeyRange>,
    /// In the order they came, to let the oldest go.
    order: BTreeMap<u64, CacheKey>,
    bytes: usize,
    next: u64,
}

struct Entry {
    /// Tells it from an earlier one of the same request.
    number: u64,
    range: KeyRange,
    answer: Option<(Bytes, Instant)>,
    /// Where the call that asks the cluster sends the answer to those that wait.
    fetch: Option<watch::Receiver<Option<Bytes>>>,
    /// Whether the answer was given from here since it was last due.
    is_used: bool,
}

/// An answer to ask for again.
pub(super) struct Due {
    pub(super) cache_key: CacheKey,
    number: u64,
    /// When the answer came that is to be replaced.
    answered: Instant,
    asked: Instant,
}

/// What a call does about its range.
pub(super) enum Lookup {
    /// Returns this answer.
    Hit(Bytes),
    /// Waits for the call that asks the cluster. If that gives up, it looks again.
    Wait(watch::Receiver<Option<Bytes>>),
    /// Asks the cluster, for other calls as well.
    Miss(Fetch),
}

/// The task to get an answer from the cluster, for all calls that wait for it.
pub(super) struct Fetch {
    cache: Arc<Cache>,
    cache_key: CacheKey,
    number: u64,
    sender: watch::Sender<Option<Bytes>>,
}

impl Cache {
    pub(super) fn new(registry: &Registry) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::default(),
            clock: Clock,
            hits: registry.counter(
                "etcd_grpc_proxy_cache_hits_total",
                "Serializable ranges that were answered without asking the cluster.",
            ),
            misses: registry.counter(
                "etcd_grpc_proxy_cache_misses_total",
                "Serializable ranges that the cluster was asked for.",
            ),
            keys: registry.gauge("etcd_grpc_proxy_cache_keys_total", "Answers that are kept."),
        })
    }

    /// The answer to a request that came before, if it is fresh.
    pub(super) fn fresh(&self, cache_key: &CacheKey) -> Option<Bytes> {
        let mut state = self.state.lock();
        let entry = state.answers.get_mut(cache_key)?;
        let (answer, at) = entry.answer.as_ref()?;
        let answer = (self.clock.now() - *at < FRESH).then(|| answer.clone())?;
        // A write would take the entry out of the other processors' caches at every get.
        if !entry.is_used {
            entry.is_used = true;
        }
        drop(state);
        self.hits.inc();
        Some(answer)
    }

    /// The last answer to a request, however old.
    pub(super) fn last(&self, cache_key: &CacheKey) -> Option<Bytes> {
        let state = self.state.lock();
        Some(state.answers.get(cache_key)?.answer.as_ref()?.0.clone())
    }

    /// How to come to the answer of a request for `range`.
    pub(super) fn look_up(self: &Arc<Self>, cache_key: &CacheKey, range: KeyRange) -> Lookup {
        if let Some(answer) = self.fresh(cache_key) {
            return Lookup::Hit(answer);
        }
        let mut state = self.state.lock();
        let under_way = state.answers.get(cache_key).and_then(|entry| entry.fetch.clone());
        // Its sender is gone if the client that asked gave up.
        if let Some(under_way) = under_way.filter(|fetch| fetch.has_changed().is_ok()) {
            self.hits.inc();
            return Lookup::Wait(under_way);
        }
        self.misses.inc();
        let (sender, receiver) = watch::channel(None);
        let number = state.ask(cache_key, range, receiver);
        self.keys.set(i64::try_from(state.answers.len()).unwrap_or(i64::MAX));
        Lookup::Miss(Fetch {
            cache: Arc::clone(self),
            cache_key: cache_key.clone(),
            number,
            sender,
        })
    }

    /// The small answers for one key that have reached `age` and were used since they were last due.
    pub(super) fn take_due(&self, age: Duration) -> Vec<Due> {
        let asked = self.clock.now();
        let due = |(cache_key, entry): (&CacheKey, &mut Entry)| {
            let (answer, answered) = entry.answer.as_ref()?;
            let is_due = asked - *answered >= age
                && matches!(entry.range, KeyRange::Single(_))
                && cache_key.1.len() + answer.len() <= MAX_REFRESHED_BYTES
                && std::mem::take(&mut entry.is_used);
            let (number, answered) = (entry.number, *answered);
            is_due.then(|| Due { cache_key: cache_key.clone(), number, answered, asked })
        };
        self.state.lock().answers.iter_mut().filter_map(due).collect()
    }

    /// Replaces an answer, unless its key was written or a call has asked for it meanwhile.
    pub(super) fn refresh(&self, due: &Due, answer: Bytes) {
        let mut state = self.state.lock();
        let is_untouched = |entry: &Entry| {
            entry.fetch.is_none()
                && entry.answer.as_ref().is_some_and(|(_, at)| *at == due.answered)
        };
        if state.answers.get(&due.cache_key).is_some_and(is_untouched) {
            state.keep(&due.cache_key, due.number, answer, due.asked);
        }
    }

    /// Forgets what a write touches.
    pub(super) fn forget(&self, range: &KeyRange) {
        let mut state = self.state.lock();
        if state.answers.is_empty() {
            return;
        }
        let mut touched: Vec<CacheKey> = match range {
            KeyRange::Single(key) => state.single.get(key).into_iter().flatten().cloned().collect(),
            KeyRange::Between(start, end) if start < end => state
                .single
                .range(start.clone()..end.clone())
                .flat_map(|(_, all)| all)
                .cloned()
                .collect(),
            KeyRange::Between(..) => Vec::new(),
            KeyRange::From(start) => {
                let bounds = (Bound::Included(start.clone()), Bound::Unbounded);
                state.single.range(bounds).flat_map(|(_, all)| all).cloned().collect()
            }
        };
        let spans = state.spans.iter().filter(|(_, span)| overlap(span, range));
        touched.extend(spans.map(|(cache_key, _)| cache_key.clone()));
        touched.iter().for_each(|cache_key| state.remove(cache_key));
        self.keys.set(i64::try_from(state.answers.len()).unwrap_or(i64::MAX));
    }

    /// Forgets everything: what was done may have changed any key, or who may read it.
    pub(super) fn forget_all(&self) {
        let mut state = self.state.lock();
        *state = State { next: state.next, ..State::default() };
        drop(state);
        self.keys.set(0);
    }
}

fn overlap(one: &KeyRange, other: &KeyRange) -> bool {
    let begins_within = |one: &KeyRange, other: &KeyRange| other.contains(one.start());
    begins_within(one, other) || begins_within(other, one)
}

impl State {
    fn ask(
        &mut self,
        cache_key: &CacheKey,
        range: KeyRange,
        receiver: watch::Receiver<Option<Bytes>>,
    ) -> u64 {
        if let Some(entry) = self.answers.get_mut(cache_key) {
            entry.fetch = Some(receiver);
            return entry.number;
        }
        self.next += 1;
        let number = self.next;
        match &range {
            KeyRange::Single(key) => {
                self.single.entry(key.clone()).or_default().push(cache_key.clone());
            }
            span => {
                self.spans.insert(cache_key.clone(), span.clone());
            }
        }
        self.bytes += cache_key.1.len();
        self.order.insert(number, cache_key.clone());
        let entry = Entry { number, range, answer: None, fetch: Some(receiver), is_used: false };
        self.answers.insert(cache_key.clone(), entry);
        self.make_room();
        number
    }

    /// Gives the entry of this number its answer, if it is still there.
    fn keep(&mut self, cache_key: &CacheKey, number: u64, answer: Bytes, at: Instant) {
        let entry = self.answers.get_mut(cache_key).filter(|entry| entry.number == number);
        let Some(entry) = entry else { return };
        entry.fetch = None;
        self.bytes += answer.len();
        self.bytes -= entry.answer.replace((answer, at)).map_or(0, |(before, _)| before.len());
        self.make_room();
    }

    fn make_room(&mut self) {
        while self.answers.len() > MAX_ENTRIES || self.bytes > MAX_BYTES {
            let Some((_, cache_key)) = self.order.pop_first() else { return };
            self.remove(&cache_key);
        }
    }

    fn remove(&mut self, cache_key: &CacheKey) {
        let Some(entry) = self.answers.remove(cache_key) else { return };
        self.order.remove(&entry.number);
        self.bytes -= cache_key.1.len() + entry.answer.map_or(0, |(answer, _)| answer.len());
        match &entry.range {
            KeyRange::Single(key) => {
                if let Some(all) = self.single.get_mut(key) {
                    all.retain(|other| other != cache_key);
                    if all.is_empty() {
                        self.single.remove(key);
                    }
                }
            }
            _ => {
                self.spans.remove(cache_key);
            }
        }
    }
}

impl Fetch {
    /// Sends an answer to all calls that wait, and keeps it unless it is large or its range was written.
    pub(super) fn answer(self, answer: &Bytes) {
        if answer.len() > MAX_ANSWER_BYTES {
            self.forget();
            self.sender.send_replace(Some(answer.clone()));
            return;
        }
        // A copy: as it came, it holds on to a whole buffer of the connection.
        let (kept, now) = (Bytes::copy_from_slice(answer), self.cache.clock.now());
        self.cache.state.lock().keep(&self.cache_key, self.number, kept, now);
        self.sender.send_replace(Some(answer.clone()));
    }

    /// No member answers, so all calls that wait get the last answer.
    pub(super) fn unanswered(self, last: &Bytes) {
        self.sender.send_replace(Some(last.clone()));
    }

    /// The cluster refuses the request, so the last answer to it is not given any more.
    pub(super) fn refused(self) {
        self.forget();
    }

    fn forget(&self) {
        let mut state = self.cache.state.lock();
        if state.answers.get(&self.cache_key).is_some_and(|entry| entry.number == self.number) {
            state.remove(&self.cache_key);
        }
        self.cache.keys.set(i64::try_from(state.answers.len()).unwrap_or(i64::MAX));
    }
}

#[cfg(test)]
mod tests;
