//! The metrics of etcd's v2 store. Monitoring templates such as Zabbix's expect them on every member.

use etcd_base::telemetry::metrics::{IntCounter, IntCounterVec, IntGauge, Registry};

const READS: [&str; 2] = ["get", "getRecursive"];
const WRITES: [&str; 6] =
    ["set", "delete", "update", "create", "compareAndSwap", "compareAndDelete"];

pub(super) struct Metrics {
    reads: IntCounterVec,
    writes: IntCounterVec,
    watch_requests: IntCounter,
    watchers: IntGauge,
}

impl Metrics {
    /// Registers every series, so that each has a rate before its first request.
    pub(super) fn register(registry: &Registry) -> Self {
        let by_action = |name, help, actions: &[&str]| {
            let counters = registry.counter_vec(name, help, &["action"]);
            for action in actions {
                counters.with_label_values(&[*action]);
            }
            counters
        };
        Self {
            reads: by_action(
                "etcd_debugging_store_reads_total",
                "The total number of v2 API reads on this member.",
                &READS,
            ),
            writes: by_action(
                "etcd_debugging_store_writes_total",
                "The total number of v2 API writes on this member.",
                &WRITES,
            ),
            watch_requests: registry.counter(
                "etcd_debugging_store_watch_requests_total",
                "The total number of v2 API watches started.",
            ),
            watchers: registry
                .gauge("etcd_debugging_store_watchers", "Open watches of API version 2."),
        }
    }

    /// Counts a request, whose operation is named as in `/v2/stats/store`.
    pub(super) fn count(&self, operation: &str, is_recursive: bool) {
        let (counters, action) = match operation {
            "gets" if is_recursive => (&self.reads, "getRecursive"),
            "gets" => (&self.reads, "get"),
            "sets" => (&self.writes, "set"),
            other => (&self.writes, other),
        };
        counters.with_label_values(&[action]).inc();
    }

    pub(super) fn count_watcher(&self) -> CountedWatcher {
        self.watch_requests.inc();
        self.watchers.inc();
        CountedWatcher(self.watchers.clone())
    }

    pub(super) fn watchers(&self) -> u64 {
        self.watchers.get().cast_unsigned()
    }
}

/// Counts as an open watch until it is dropped.
pub(super) struct CountedWatcher(IntGauge);

impl Drop for CountedWatcher {
    fn drop(&mut self) {
        self.0.dec();
    }
}
