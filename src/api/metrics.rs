//! gRPC metrics, under the names that etcd and go-grpc-prometheus use.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::RwLock;
use tonic::Code;

use super::errors::code_label;
use etcd_base::telemetry::metrics::{
    Histogram, IntCounter, IntCounterVec, Registry, Timed, buckets,
};
use etcd_base::types::method::{Kind, Method};
use etcd_proto::etcdserverpb::WatchResponse;

const CODES: [Code; 17] = [
    Code::Ok,
    Code::Cancelled,
    Code::Unknown,
    Code::InvalidArgument,
    Code::DeadlineExceeded,
    Code::NotFound,
    Code::AlreadyExists,
    Code::PermissionDenied,
    Code::ResourceExhausted,
    Code::FailedPrecondition,
    Code::Aborted,
    Code::OutOfRange,
    Code::Unimplemented,
    Code::Internal,
    Code::Unavailable,
    Code::DataLoss,
    Code::Unauthenticated,
];

/// How many client versions get their own label value. Clients choose the value, so it needs a
/// limit.
const VERSIONS: usize = 64;
/// Max length of a client version; longer ones get the metric label `unknown`.
const VERSION_BYTES: usize = 32;

/// The counters of one method, created at start so that a request needs no label lookup.
pub(super) struct PerMethod {
    pub(super) started: IntCounter,
    received: IntCounter,
    pub(super) sent: IntCounter,
    handled: [IntCounter; CODES.len()],
    /// The method's latency histogram; present only with `--metrics=extensive`.
    pub(super) seconds: Option<Histogram>,
}

impl PerMethod {
    pub(super) fn handled(&self, code: Code) {
        if let Some(counter) = self.handled.get(code as usize) {
            counter.inc();
        }
    }
}

/// The kinds of requests that are served without a Raft proposal.
#[derive(Clone, Copy, Debug)]
pub(super) enum Read {
    Range,
    Txn,
}

/// The histograms of etcd's watch send loop. Here they measure how long it takes to produce a watch response;
/// sending is asynchronous.
pub(super) struct WatchSend {
    events: Histogram,
    per_event: Histogram,
    control: Histogram,
    progress: Histogram,
}

impl WatchSend {
    fn new(registry: &Registry) -> Self {
        let histogram = |name, help| registry.histogram(name, help, buckets::doubling(0.001, 14));
        Self {
            events: histogram(
                "etcd_debugging_server_watch_send_loop_watch_stream_duration_seconds",
                "Time to produce a watch response with events, in seconds.",
            ),
            per_event: histogram(
                "etcd_debugging_server_watch_send_loop_watch_stream_duration_per_event_seconds",
                "Time per event to produce a watch response, in seconds.",
            ),
            control: histogram(
                "etcd_debugging_server_watch_send_loop_control_stream_duration_seconds",
                "Time to produce the response to a created or cancelled watcher, in seconds.",
            ),
            progress: histogram(
                "etcd_debugging_server_watch_send_loop_progress_duration_seconds",
                "Time to produce a progress notification, in seconds.",
            ),
        }
    }

    pub(super) fn observe(&self, response: &WatchResponse, events: usize, elapsed: Duration) {
        let seconds = elapsed.as_secs_f64();
        if events > 0 {
            self.events.observe(seconds);
            self.per_event.observe(seconds / events as f64);
        } else if response.created || response.canceled {
            self.control.observe(seconds);
        } else {
            self.progress.observe(seconds);
        }
    }
}

pub(super) struct Metrics {
    methods: Vec<PerMethod>,
    received_bytes: IntCounter,
    pub(super) sent_bytes: IntCounter,
    pub(super) slow_applies: IntCounter,
    pub(super) watch_send: WatchSend,
    reads: Timed<2>,
    requests: IntCounterVec,
    /// Request counters by client version: one for unary calls, one for streams.
    versions: RwLock<HashMap<String, [IntCounter; 2]>>,
}

impl Metrics {
    pub(super) fn new(registry: &Registry, extensive: bool) -> Self {
        let labels = ["grpc_type", "grpc_service", "grpc_method"];
        let with_code = ["grpc_type", "grpc_service", "grpc_method", "grpc_code"];
        let per_method = |name, help| registry.counter_vec(name, help, &labels);
        let started =
            per_method("grpc_server_started_total", "Total number of RPCs started on the server.");
        let received = per_method(
            "grpc_server_msg_received_total",
            "Total number of RPC stream messages received on the server.",
        );
        let sent = per_method(
            "grpc_server_msg_sent_total",
            "Total number of gRPC stream messages sent by the server.",
        );
        let handled = registry.counter_vec(
            "grpc_server_handled_total",
            "Total number of RPCs completed on the server, regardless of success or failure.",
            &with_code,
        );
        let seconds = extensive.then(|| {
            registry.histogram_vec(
                "grpc_server_handling_seconds",
                "Histogram of response latency (seconds) of gRPC handled by the server.",
                buckets::grpc(),
                &labels,
            )
        });
        let method = |method: &Method| {
            let [kind, service, name] = [method.kind().label(), method.service(), method.name()];
            let values = [kind, service, name];
            PerMethod {
                started: started.with_label_values(&values),
                received: received.with_label_values(&values),
                sent: sent.with_label_values(&values),
                handled: CODES.map(|code| {
                    handled.with_label_values(&[kind, service, name, code_label(code)])
                }),
                seconds: seconds.as_ref().map(|all| all.with_label_values(&values)),
            }
        };
        Self {
            methods: Method::ALL.iter().map(method).collect(),
            received_bytes: registry.counter(
                "etcd_network_client_grpc_received_bytes_total",
                "The total number of bytes received from grpc clients.",
            ),
            sent_bytes: registry.counter(
                "etcd_network_client_grpc_sent_bytes_total",
                "The total number of bytes sent to grpc clients.",
            ),
            slow_applies: registry.slow_applies(),
            watch_send: WatchSend::new(registry),
            reads: Timed::new(registry.request_durations()),
            requests: registry.counter_vec(
                "etcd_server_client_requests_total",
                "The total number of client requests per client version.",
                &["type", "client_api_version"],
            ),
            versions: RwLock::default(),
        }
    }

    pub(super) fn of(&self, method: Method) -> Option<&PerMethod> {
        self.methods.get(method as usize)
    }

    pub(super) fn read(&self, read: Read, success: bool, took: Duration) {
        let name = match read {
            Read::Range => "Range",
            Read::Txn => "ReadonlyTxn",
        };
        self.reads.observe(read as usize, &[name], success, took);
    }

    pub(super) fn received(&self, method: Method, bytes: usize) {
        if let Some(counters) = self.of(method) {
            counters.received.inc();
        }
        self.received_bytes.inc_by(bytes as u64);
    }

    /// Counts a request under the `client-api-version` that its client sent.
    pub(super) fn request(&self, kind: Kind, version: Option<&str>) {
        let version = version.unwrap_or("unknown");
        let index = usize::from(kind != Kind::Unary);
        if let Some(counter) = self.versions.read().get(version).and_then(|both| both.get(index)) {
            counter.inc();
            return;
        }
        let mut versions = self.versions.write();
        let known = versions.contains_key(version)
            || (versions.len() < VERSIONS && version.len() <= VERSION_BYTES);
        let version = if known { version } else { "unknown" };
        let both = versions.entry(version.to_owned()).or_insert_with(|| {
            ["unary", "stream"].map(|kind| self.requests.with_label_values(&[kind, version]))
        });
        if let Some(counter) = both.get(index) {
            counter.inc();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn methods_are_there_from_the_start_and_versions_are_bounded() {
        let registry = Registry::new();
        let metrics = Metrics::new(&registry, false);
        metrics.of(Method::Put).unwrap().handled(Code::ResourceExhausted);
        for version in 0..200 {
            metrics.request(Kind::Unary, Some(&version.to_string()));
        }
        metrics.request(Kind::BidiStream, None);
        metrics.request(Kind::Unary, Some(&"9".repeat(60_000)));
        let text = registry.render();
        let line = "grpc_server_handled_total{grpc_code=\"ResourceExhausted\",\
                    grpc_method=\"Put\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} 1";
        assert!(text.contains(line), "{text}");
        assert!(text.contains("{grpc_code=\"OK\",grpc_method=\"Watch\""));
        assert!(!text.contains(&"9".repeat(100)));
        assert!(text.matches("etcd_server_client_requests_total{").count() <= 2 * VERSIONS + 4);
    }
}
