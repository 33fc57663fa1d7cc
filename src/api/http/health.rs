//! `/health`: one verdict with a reason, for load balancers and `etcdctl endpoint health`.

use std::sync::Arc;

use axum::Router;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{Method, StatusCode};
use axum::response::Response;
use axum::routing::any;
use serde_json::json;

use super::respond;
use crate::Backend;
use etcd_base::telemetry::metrics::IntCounter;
use etcd_proto::etcdserverpb::AlarmType;

#[derive(Clone)]
pub(super) struct Health {
    backend: Arc<Backend>,
    good: IntCounter,
    bad: IntCounter,
}

/// The query parameters of a request, in which a name may repeat.
pub(super) type Pairs = Result<Query<Vec<(String, String)>>, QueryRejection>;

impl Health {
    pub(super) fn new(backend: Arc<Backend>) -> Self {
        let registry = &backend.registry;
        let good =
            registry.counter("etcd_server_health_success", "Successful responses of /health.");
        let bad = registry.counter("etcd_server_health_failures", "Failed responses of /health.");
        Self { backend, good, bad }
    }

    pub(super) fn router(self) -> Router {
        Router::new().route("/health", any(serve)).with_state(self)
    }

    /// Checks alarms, damage, the leader, a read and a commit, in this order. The first failure is
    /// the reason. A slow disk only explains a failure: it may be as slow on all members.
    async fn verdict(&self, excluded: &[&str], serializable: bool) -> Result<(), String> {
        for alarm in self.backend.alarms() {
            let name = alarm.as_str_name();
            if excluded.contains(&name) {
                tracing::debug!(alarm = name, "/health excluded alarm");
                continue;
            }
            tracing::warn!(alarm = name, "serving /health false due to an alarm");
            let known = matches!(alarm, AlarmType::Nospace | AlarmType::Corrupt);
            return Err(format!("ALARM {}", if known { name } else { "UNKNOWN" }));
        }
        if !serializable && let Some(error) = self.backend.damage() {
            tracing::warn!("serving /health false; the store is damaged");
            return Err(format!("STORE DAMAGED: {error}"));
        }
        if !serializable && self.backend.node.status().leader.is_none() {
            tracing::warn!("serving /health false; no leader");
            return Err(String::from("RAFT NO LEADER"));
        }
        let served = self.read_and_commit(serializable).await;
        served.map_err(|reason| match self.backend.disk.slow().filter(|_| !serializable) {
            Some(took) => format!(
                "DISK SLOW: a sync of the log took {took:.1?}, longer than the election timeout"
            ),
            None => reason,
        })
    }

    async fn read_and_commit(&self, serializable: bool) -> Result<(), String> {
        self.backend.read(!serializable).await.map_err(|error| {
            tracing::warn!(error, "serving /health false; Range fails");
            format!("RANGE ERROR:{error}")
        })?;
        if serializable {
            return Ok(());
        }
        self.backend.commit().await.map_err(|error| format!("RAFT NO COMMIT: {error}"))
    }
}

async fn serve(State(health): State<Health>, method: Method, query: Pairs) -> Response {
    if method != Method::GET {
        tracing::warn!("status-code" = 405, "/health error");
        return respond::method_not_allowed();
    }
    let pairs = query.map(|Query(pairs)| pairs).unwrap_or_default();
    let serializable = pairs.iter().find(|(name, _)| name == "serializable");
    let serializable = serializable.is_some_and(|(_, value)| value == "true");
    let verdict = health.verdict(&excluded(&pairs), serializable).await;
    let reason = verdict.as_ref().err().map_or("", String::as_str);
    let health_word = if verdict.is_ok() { "true" } else { "false" };
    let body = json!({ "health": health_word, "reason": reason }).to_string();
    if verdict.is_ok() {
        health.good.inc();
        tracing::debug!("status-code" = 200, "/health OK");
        respond::bare_text(body)
    } else {
        health.bad.inc();
        tracing::warn!(output = body, "status-code" = 503, "/health error");
        respond::text(StatusCode::SERVICE_UNAVAILABLE, body + "\n")
    }
}

/// The names of the health checks to skip, from the `exclude` query parameters.
pub(super) fn excluded(pairs: &[(String, String)]) -> Vec<&str> {
    let named = pairs.iter().filter(|(name, value)| name == "exclude" && !value.is_empty());
    named.map(|(_, value)| value.as_str()).collect()
}
