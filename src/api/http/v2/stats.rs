//! `/v2/stats`: this member, its followers, and counts of v2 requests.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::State;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use axum::routing::get;
use parking_lot::Mutex;
use serde_json::{Map, json};

use super::event::moment;
use super::form::Form;
use super::metrics::Metrics;
use super::store::Store;
use crate::http::respond;
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::clock::unix_time;
use etcd_base::types::go_formats;
use etcd_consensus::PeerStatistics;

/// The name prefixes of the counters in `/v2/stats/store`.
const OPERATIONS: [&str; 7] =
    ["gets", "sets", "delete", "update", "create", "compareAndSwap", "compareAndDelete"];

pub(super) struct Stats {
    started: Duration,
    /// Request counts by operation and success.
    requests: Mutex<BTreeMap<(&'static str, bool), u64>>,
    pub(super) metrics: Metrics,
}

impl Stats {
    pub(super) fn new(registry: &Registry) -> Self {
        Self {
            started: unix_time(),
            requests: Mutex::default(),
            metrics: Metrics::register(registry),
        }
    }

    pub(super) fn count(&self, method: &Method, form: &Form, succeeded: bool) {
        let compares = form.prev_value.is_some() || form.prev_index.is_some();
        let operation = match (method, form.prev_exist) {
            (&Method::DELETE, _) if compares => "compareAndDelete",
            (&Method::DELETE, _) => "delete",
            (&Method::PUT, _) if compares => "compareAndSwap",
            (&Method::PUT, None) => "sets",
            (&Method::PUT, Some(true)) => "update",
            (&Method::PUT | &Method::POST, _) => "create",
            _ => "gets",
        };
        self.metrics.count(operation, form.recursive);
        *self.requests.lock().entry((operation, succeeded)).or_default() += 1;
    }
}

pub(super) fn router() -> Router<Store> {
    Router::new()
        .route("/v2/stats/self", get(member))
        .route("/v2/stats/leader", get(leader))
        .route("/v2/stats/store", get(requests))
}

async fn member(State(Store { backend, stats, .. }): State<Store>) -> Response {
    let leadership = *backend.node.leadership().borrow();
    let raft = backend.node.statistics();
    let own = backend.members().into_iter().find(|member| member.id == backend.member.0);
    let uptime = leadership.since.map_or(Duration::ZERO, |since| Instant::now() - since);
    let time = |unix: Duration| moment(unix.as_nanos() as u64);
    respond::json_line(&json!({
        "name": own.unwrap_or_default().name,
        "id": backend.member.to_string(),
        "state": if leadership.is_leader { "StateLeader" } else { "StateFollower" },
        "startTime": time(stats.started),
        "leaderInfo": {
            "leader": leadership.leader.map(|id| id.to_string()).unwrap_or_default(),
            "uptime": go_formats::duration(uptime),
            "startTime": time(unix_time().saturating_sub(uptime)),
        },
        "recvAppendRequestCnt": raft.appends_received,
        "sendAppendRequestCnt": raft.peers.values().map(|peer| peer.appends_sent).sum::<u64>(),
    }))
}

async fn leader(State(Store { backend, .. }): State<Store>) -> Response {
    if !backend.node.status().is_leader {
        let mut response = respond::json_line(&json!({ "message": "not current leader" }));
        *response.status_mut() = StatusCode::FORBIDDEN;
        return response;
    }
    let mut followers = Map::new();
    let peers = backend.node.statistics().peers;
    for (id, _) in backend.node.replicated() {
        let PeerStatistics { appends_sent, failures, latency } =
            peers.get(&id).copied().unwrap_or_default();
        let follower = json!({
            "latency": {
                "current": latency.current,
                "average": latency.average,
                "standardDeviation": latency.deviation(),
                "minimum": latency.minimum,
                "maximum": latency.maximum,
            },
            "counts": { "fail": failures, "success": appends_sent },
        });
        followers.insert(id.to_string(), follower);
    }
    respond::json_line(&json!({ "leader": backend.member.to_string(), "followers": followers }))
}

async fn requests(State(Store { backend, stats, .. }): State<Store>) -> Response {
    let mut counters = BTreeMap::from([
        ("watchers".to_owned(), stats.metrics.watchers()),
        // This counts every lease that the member has expired, including those of v3.
        ("expireCount".to_owned(), backend.lessor.expired()),
    ]);
    let requests = stats.requests.lock();
    for operation in OPERATIONS {
        for (outcome, succeeded) in [("Success", true), ("Fail", false)] {
            let count = requests.get(&(operation, succeeded)).copied().unwrap_or_default();
            counters.insert(format!("{operation}{outcome}"), count);
        }
    }
    respond::json_line(&counters)
}
