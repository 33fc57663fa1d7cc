//! Cache of responses to serializable range requests.
//!
//! Entries are keyed by auth token, so a client only gets responses that the cluster gave to the
//! same token. A write through the proxy evicts every range it touches, including fetches in
//! flight, so a client reads its own writes. Writes that bypass the proxy show after [`FRESH`]:
//! then one call fetches on behalf of all waiting calls, unless `refresh.rs` has refreshed the
//! entry ahead of time. While no member responds, stale responses are served.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::HeaderValue;
use parking_lot::Mutex;
use tokio::sync::watch;

use etcd_base::memory::shares;
use etcd_base::telemetry::metrics::{IntCounter, IntGauge, Registry};
use etcd_base::types::range::KeyRange;

/// How long a cached response is served without contacting the cluster.
pub(super) const FRESH: Duration = Duration::from_secs(1);
const MAX_ENTRIES: usize = 4_096;
/// Larger responses are not cached.
pub(super) const MAX_RESPONSE_BYTES: usize = 1 << 20;
/// Entries whose request plus response is larger are left out of the batched background refresh.
const MAX_REFRESHED_BYTES: usize = 8 << 10;

/// The client's auth token and its encoded range request.
pub(super) type CacheKey = (Option<HeaderValue>, Bytes);

pub(super) struct Cache {
    state: Mutex<State>,
    hits: IntCounter,
    misses: IntCounter,
    keys: IntGauge,
}

#[derive(Default)]
struct State {
    entries: HashMap<CacheKey, Entry>,
    /// Index of the single-key entries by etcd key, for invalidation.
    single: BTreeMap<Bytes, Vec<CacheKey>>,
    /// The cache entries whose request covers a key range instead of a single key.
    spans: HashMap<CacheKey, KeyRange>,
    /// The cache entries in insertion order, for eviction.
    order: BTreeMap<u64, CacheKey>,
    bytes: usize,
    next: u64,
}

struct Entry {
    /// Distinguishes this entry from an evicted one with the same cache key.
    number: u64,
    range: KeyRange,
    response: Option<(Bytes, Instant)>,
    /// While a fetch is in flight, the channel on which waiting calls receive its response.
    fetch: Option<watch::Receiver<Option<Bytes>>>,
    /// Whether the entry had a cache hit since its last background refresh.
    is_used: bool,
}

/// A cache entry that is due for a background refresh.
pub(super) struct Due {
    pub(super) cache_key: CacheKey,
    number: u64,
    /// When the cached response that this refresh replaces was fetched.
    fetched_at: Instant,
    requested_at: Instant,
}

pub(super) enum Lookup {
    Hit(Bytes),
    /// Another call is fetching this uncached response. If it gives up, repeat the cache lookup.
    Wait(watch::Receiver<Option<Bytes>>),
    /// A cache miss: the caller must fetch the response, also on behalf of later calls.
    Miss(Fetch),
}

/// The duty to fetch one response from the cluster for all calls that wait for it.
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
            hits: registry.counter(
                "etcd_grpc_proxy_cache_hits_total",
                "Serializable ranges that were served from the cache.",
            ),
            misses: registry.counter(
                "etcd_grpc_proxy_cache_misses_total",
                "Serializable ranges that were sent to the cluster.",
            ),
            keys: registry.gauge("etcd_grpc_proxy_cache_keys_total", "Responses in the cache."),
        })
    }

    /// The cached response, if it is younger than [`FRESH`].
    pub(super) fn fresh(&self, cache_key: &CacheKey) -> Option<Bytes> {
        let mut state = self.state.lock();
        let entry = state.entries.get_mut(cache_key)?;
        let (response, at) = entry.response.as_ref()?;
        let response = (Instant::now() - *at < FRESH).then(|| response.clone())?;
        // An unconditional store would invalidate this cache line on the other CPUs at every hit.
        if !entry.is_used {
            entry.is_used = true;
        }
        drop(state);
        self.hits.inc();
        Some(response)
    }

    /// The cached response, however stale.
    pub(super) fn last(&self, cache_key: &CacheKey) -> Option<Bytes> {
        let state = self.state.lock();
        Some(state.entries.get(cache_key)?.response.as_ref()?.0.clone())
    }

    /// Looks up a request for `range`, and on a miss registers the caller as the one who fetches
    /// it.
    pub(super) fn look_up(self: &Arc<Self>, cache_key: &CacheKey, range: KeyRange) -> Lookup {
        if let Some(response) = self.fresh(cache_key) {
            return Lookup::Hit(response);
        }
        let mut state = self.state.lock();
        let in_flight = state.entries.get(cache_key).and_then(|entry| entry.fetch.clone());
        // The channel is closed if the client that started the fetch has cancelled its call.
        if let Some(in_flight) = in_flight.filter(|fetch| fetch.has_changed().is_ok()) {
            self.hits.inc();
            return Lookup::Wait(in_flight);
        }
        self.misses.inc();
        let (sender, receiver) = watch::channel(None);
        let number = state.begin_fetch(cache_key, range, receiver);
        self.keys.set(i64::try_from(state.entries.len()).unwrap_or(i64::MAX));
        Lookup::Miss(Fetch {
            cache: Arc::clone(self),
            cache_key: cache_key.clone(),
            number,
            sender,
        })
    }

    /// The cache entries to refresh: small single-key ones that are at least `age` old and had a
    /// hit since their last refresh.
    pub(super) fn take_due(&self, age: Duration) -> Vec<Due> {
        let requested_at = Instant::now();
        let due = |(cache_key, entry): (&CacheKey, &mut Entry)| {
            let (response, fetched_at) = entry.response.as_ref()?;
            let is_due = requested_at - *fetched_at >= age
                && matches!(entry.range, KeyRange::Single(_))
                && cache_key.1.len() + response.len() <= MAX_REFRESHED_BYTES
                && std::mem::take(&mut entry.is_used);
            let number = entry.number;
            let fetched_at = *fetched_at;
            is_due.then(|| Due { cache_key: cache_key.clone(), number, fetched_at, requested_at })
        };
        self.state.lock().entries.iter_mut().filter_map(due).collect()
    }

    /// Stores a refreshed response, unless the key was written or fetched by a call in the
    /// meantime.
    pub(super) fn refresh(&self, due: &Due, response: Bytes) {
        let mut state = self.state.lock();
        let is_untouched = |entry: &Entry| {
            entry.fetch.is_none()
                && entry.response.as_ref().is_some_and(|(_, at)| *at == due.fetched_at)
        };
        if state.entries.get(&due.cache_key).is_some_and(is_untouched) {
            state.keep(&due.cache_key, due.number, response, due.requested_at);
        }
    }

    /// Evicts all entries that overlap a written key range.
    pub(super) fn forget(&self, range: &KeyRange) {
        let mut state = self.state.lock();
        if state.entries.is_empty() {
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
        self.keys.set(i64::try_from(state.entries.len()).unwrap_or(i64::MAX));
    }

    /// Evicts everything, after a request that may have changed any key or permission.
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
    fn begin_fetch(
        &mut self,
        cache_key: &CacheKey,
        range: KeyRange,
        receiver: watch::Receiver<Option<Bytes>>,
    ) -> u64 {
        if let Some(entry) = self.entries.get_mut(cache_key) {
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
        let entry = Entry { number, range, response: None, fetch: Some(receiver), is_used: false };
        self.entries.insert(cache_key.clone(), entry);
        self.evict();
        number
    }

    /// Caches a response, unless the cache entry with this `number` has been evicted meanwhile.
    fn keep(&mut self, cache_key: &CacheKey, number: u64, response: Bytes, at: Instant) {
        let entry = self.entries.get_mut(cache_key).filter(|entry| entry.number == number);
        let Some(entry) = entry else { return };
        entry.fetch = None;
        self.bytes += response.len();
        self.bytes -= entry.response.replace((response, at)).map_or(0, |(before, _)| before.len());
        self.evict();
    }

    fn evict(&mut self) {
        while self.entries.len() > MAX_ENTRIES || self.bytes > shares().proxy_cache {
            let Some((_, cache_key)) = self.order.pop_first() else { return };
            self.remove(&cache_key);
        }
    }

    fn remove(&mut self, cache_key: &CacheKey) {
        let Some(entry) = self.entries.remove(cache_key) else { return };
        self.order.remove(&entry.number);
        self.bytes -= cache_key.1.len() + entry.response.map_or(0, |(response, _)| response.len());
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
    /// Sends the response to all waiting calls, and caches it unless it is too large or its range
    /// was written meanwhile.
    pub(super) fn complete(self, response: &Bytes) {
        if response.len() > MAX_RESPONSE_BYTES {
            self.forget();
            self.sender.send_replace(Some(response.clone()));
            return;
        }
        // Copy the response: the received `Bytes` would pin a whole read buffer of the connection.
        let copy = Bytes::copy_from_slice(response);
        let now = Instant::now();
        self.cache.state.lock().keep(&self.cache_key, self.number, copy, now);
        self.sender.send_replace(Some(response.clone()));
    }

    /// Sends the stale cached response to all calls that wait for it, because no member responds.
    pub(super) fn serve_stale(self, last: &Bytes) {
        self.sender.send_replace(Some(last.clone()));
    }

    /// Evicts the stale response, because the cluster now refuses the request.
    pub(super) fn refused(self) {
        self.forget();
    }

    fn forget(&self) {
        let mut state = self.cache.state.lock();
        if state.entries.get(&self.cache_key).is_some_and(|entry| entry.number == self.number) {
            state.remove(&self.cache_key);
        }
        self.cache.keys.set(i64::try_from(state.entries.len()).unwrap_or(i64::MAX));
    }
}

#[cfg(test)]
mod tests;
