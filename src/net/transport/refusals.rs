//! Counts and logs the requests that a limit refuses and the connections that the server closes.
//!
//! A connection's requests run in its task, so a limit anywhere on their path can name the client.

use std::error::Error;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use prometheus::IntCounter;

use super::identity::Identity;
use etcd_base::telemetry::metrics::{IntCounterVec, Registry};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;

/// The minimum time between two log lines with the same reason.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

tokio::task_local! {
    static CURRENT: Reporter;
}

/// Declares an enum whose variants each have a metric label and a remedy.
macro_rules! reasons {
    ($(#[$doc:meta])* $name:ident { $($variant:ident $label:literal $remedy:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name { $($variant,)* }

        impl $name {
            const ALL: &[(&str, &str)] = &[$(($label, $remedy),)*];
        }
    };
}

reasons! {
    /// Why a request was refused.
    Refusal {
        Alarms "alarms" "disarm alarms that no longer apply",
        Http2 "http2" "configure the client to send smaller headers and to obey --max-concurrent-streams",
        JsonRequests "json_requests" "raise --max-concurrent-streams",
        Logins "logins" "configure clients to reuse their tokens or log in by certificate",
        Memory "memory" "close the watchers and calls that are not needed, or raise --memory-limit or the container's limit",
        Overload "overload" "find the busiest client with etcdctl top, and check the disk",
        PrefixQuota "prefix_quota" "delete keys, or raise the quota with etcdctl limit set",
        RateLimit "rate_limit" "slow the client down, or raise its limit with etcdctl limit set",
        RequestSize "request_size" "send smaller requests, or raise --max-request-bytes",
        ResponseSize "response_size" "read fewer keys at a time, and enable fragmentation on watches",
        SlowReader "slow_reader" "check the client and its network, or paginate reads",
        SlowRequest "slow_request" "check the client and its network",
        Space "space" "free disk space, compact, or raise --quota-backend-bytes; then disarm the alarm",
        Tools "tools" "run fewer etcdctl top, etcdctl du and etcdctl ls commands at the same time",
        TxnOps "txn_ops" "split the transaction, or raise --max-txn-ops",
        Users "users" "delete unused users, roles and permissions",
    }
}

reasons! {
    /// Why the server closed a connection.
    Closure {
        Connections "connections" "raise the limit of open files (LimitNOFILE), or add members",
        Handshake "handshake" "check the client's CPU and network, unless the client only probes the port",
        Idle "idle" "configure the client to close idle connections sooner",
        Keepalive "keepalive" "check the client and its network, or raise --grpc-keepalive-timeout",
        Memory "memory" "close the connections and watchers that are not needed, or raise --memory-limit or the container's limit",
        Pings "pings" "configure the client to ping less often, or lower --grpc-keepalive-min-time",
        Protocol "protocol" "check the client's HTTP library and the size of its headers",
        RapidReset "rapid_reset" "change the client so that it cancels fewer requests right after sending them",
        SlowReader "slow_reader" "check the client and its network, or paginate reads",
    }
}

impl Refusal {
    /// Reports a refusal of the client whose connection's task is running, if any.
    pub fn report(self, limit: &dyn Display) {
        let _ = CURRENT.try_with(|reporter| {
            reporter.report(&reporter.counters.refused[self as usize], "request refused", limit);
        });
    }
}

impl Closure {
    /// The reason, if `error` says that h2 or hyper has closed a connection on its own.
    pub(super) fn of(error: &(dyn Error + 'static)) -> Option<Self> {
        if let Some(error) = error.downcast_ref::<h2::Error>() {
            return error.is_library().then_some(Self::Protocol);
        }
        let error = error.downcast_ref::<hyper::Error>()?;
        if error.is_timeout() {
            Some(Self::Idle)
        } else {
            error.is_parse().then_some(Self::Protocol)
        }
    }

    /// Reports that the connection whose task is running is being closed.
    pub(crate) fn report(self, limit: &dyn Display) {
        let _ = CURRENT.try_with(|reporter| reporter.closed(self, limit));
    }
}

struct Reason {
    label: &'static str,
    remedy: &'static str,
    count: IntCounter,
    log: RateLimitedLog,
}

/// The counter and the log limit of every reason.
pub(super) struct Counters {
    refused: Vec<Reason>,
    closed: Vec<Reason>,
}

impl Counters {
    pub(super) fn new(registry: &Registry) -> Arc<Self> {
        let reasons = |counters: IntCounterVec, all: &[(&'static str, &'static str)]| {
            let reason = |&(label, remedy)| Reason {
                label,
                remedy,
                count: counters.with_label_values(&[label]),
                log: RateLimitedLog::once_in(LOG_INTERVAL),
            };
            all.iter().map(reason).collect()
        };
        let refused = registry.counter_vec(
            "etcd_rs_client_refusals_total",
            "The total number of requests that a limit refused, by reason.",
            &["reason"],
        );
        let closed = registry.counter_vec(
            "etcd_rs_network_connections_closed_total",
            "The total number of connections that the server closed because of a limit, by reason.",
            &["reason"],
        );
        let refused = reasons(refused, Refusal::ALL);
        let closed = reasons(closed, Closure::ALL);
        Arc::new(Self { refused, closed })
    }
}

/// Reports on behalf of one connection.
pub(super) struct Reporter {
    pub(super) counters: Arc<Counters>,
    pub(super) listener: &'static str,
    pub(super) client: Identity,
}

impl Reporter {
    /// Attributes all that is reported while `connection` runs to this client.
    pub(super) fn scope<F: Future>(self, connection: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, connection)
    }

    pub(super) fn closed(&self, closure: Closure, limit: &dyn Display) {
        self.report(&self.counters.closed[closure as usize], "connection closed", limit);
    }

    fn report(&self, reason: &Reason, action: &str, limit: &dyn Display) {
        reason.count.inc();
        reason.log.log(|hidden| {
            tracing::warn!(
                "remote-addr" = &*self.client.remote,
                certificate = self.client.certificate_name(),
                listener = self.listener,
                reason = reason.label,
                remedy = reason.remedy,
                hidden,
                "{action}: {limit}"
            );
        });
    }
}
