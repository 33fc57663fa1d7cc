//! `/livez` and `/readyz`: named checks, together or one by one, for Kubernetes probes.

use std::fmt::Write;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, Query, State};
use axum::http::{Method, StatusCode, Uri};
use axum::response::Response;
use axum::routing::any;

use super::health::{Pairs, excluded};
use super::respond;
use crate::{Backend, Health};
use etcd_base::telemetry::metrics::{IntCounterVec, IntGaugeVec};
use etcd_proto::etcdserverpb::AlarmType;

/// The checks of `/readyz` that etcd lacks. They are listed only while they fail, so that the usual
/// output stays etcd's.
const DISK_SPACE: &str = "disk_space";
const STORE_DAMAGE: &str = "store_damage";
const SERVING: &str = "serving";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

impl Check {
    fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// `/livez`: the process works, with or without a quorum.
    Live,
    /// `/readyz`: the member should receive traffic.
    Ready,
}

impl Kind {
    fn name(self) -> &'static str {
        match self {
            Self::Live => "livez",
            Self::Ready => "readyz",
        }
    }

    fn checks(self) -> &'static [Check] {
        match self {
            Self::Live => &[Check::SerializableRead],
            Self::Ready => &[
                Check::DataCorruption,
                Check::SerializableRead,
                Check::LinearizableRead,
                Check::NonLearner,
            ],
        }
    }
}

#[derive(Clone)]
pub(super) struct Checks {
    backend: Arc<Backend>,
    last: IntGaugeVec,
    count: IntCounterVec,
}

impl Checks {
    pub(super) fn new(backend: Arc<Backend>) -> Self {
        let registry = &backend.registry;
        let last = registry.gauge_vec(
            "etcd_server_healthcheck",
            "The latest result of each /livez and /readyz check: 1 if the check passed, 0 if it \
             failed.",
            &["name", "type"],
        );
        let count = registry.counter_vec(
            "etcd_server_healthchecks_total",
            "Results of the checks of /livez and /readyz, by check and status.",
            &["name", "status", "type"],
        );
        Self { backend, last, count }
    }

    /// Updates the corruption check's gauge on a scrape, so that its alert works without probes.
    pub(super) fn refresh_gauges(&self) {
        let check = Check::DataCorruption;
        let good = !self.backend.alarms().contains(&AlarmType::Corrupt);
        let labels = [check.name(), Kind::Ready.name()];
        self.last.with_label_values(&labels).set(i64::from(good));
    }

    pub(super) fn router(self) -> Router {
        let mut router = Router::new();
        for kind in [Kind::Live, Kind::Ready] {
            let all = move |State(checks): State<Self>, method: Method, uri: Uri, query: Pairs| async move {
                checks.serve(kind, None, &method, &uri, query).await
            };
            let one = move |State(checks): State<Self>,
                            method: Method,
                            uri: Uri,
                            Path(name): Path<String>| async move {
                checks.serve(kind, Some(name), &method, &uri, Ok(Query(Vec::new()))).await
            };
            let root = format!("/{}", kind.name());
            router = router.route(&root, any(all)).route(&format!("{root}/{{check}}"), any(one));
        }
        router.with_state(self)
    }

    /// Runs the health check named by `only`, or else all checks of `kind` that are not excluded.
    async fn serve(
        &self,
        kind: Kind,
        only: Option<String>,
        method: &Method,
        uri: &Uri,
        query: Pairs,
    ) -> Response {
        let known = |name: &str| kind.checks().iter().copied().find(|c| c.name() == name);
        let only = match only.as_deref().map(known) {
            Some(None) => return respond::not_found(),
            Some(check) => check,
            None => None,
        };
        let path = uri.path();
        if method != Method::GET {
            tracing::warn!(path, "status-code" = 405, "Health request error");
            return respond::method_not_allowed();
        }
        let pairs = query.map(|Query(pairs)| pairs).unwrap_or_default();
        let excluded = excluded(&pairs);
        let exists = |name: &str| {
            known(name).is_some() || [DISK_SPACE, STORE_DAMAGE, SERVING].contains(&name)
        };
        let missing: Vec<_> = excluded.iter().filter(|name| !exists(name)).collect();
        if !missing.is_empty() {
            tracing::warn!("missing-health-checks" = ?missing, "some health checks cannot be excluded");
        }
        let verbose = uri.query().is_some_and(|query| {
            query.split('&').any(|pair| pair.split('=').next() == Some("verbose"))
        });
        let chosen = |check: &Check| {
            only.map_or_else(|| !excluded.contains(&check.name()), |only| only == *check)
        };
        let checks: Vec<Check> = kind.checks().iter().copied().filter(chosen).collect();
        let (mut lines, mut good) = self.run(kind, &checks).await;
        if kind == Kind::Ready && only.is_none() {
            let is_pod = self.backend.pod_urls.is_some();
            // A full member leads only while no other has space. Reads and deletions must reach one.
            let is_last = is_pod && self.backend.node.status().is_leader;
            let is_full = self.backend.lacks_disk_space() && !is_last;
            let full = is_full.then_some("writes are refused until space is freed");
            let is_closed = is_pod && *self.backend.health.borrow() == Health::NotServing;
            let closed = is_closed.then_some("this pod is starting or stopping; see its log");
            let damage = self.backend.damage();
            for (name, failure) in [(DISK_SPACE, full), (STORE_DAMAGE, damage), (SERVING, closed)] {
                if let Some(reason) = failure.filter(|_| !excluded.contains(&name)) {
                    let _ = writeln!(lines, "[-]{name} failed: {reason}");
                    good = false;
                }
            }
            // Rejected certificate files do not fail the check: the previous ones stay in use.
            for error in self.backend.refused_files() {
                let _ = writeln!(
                    lines,
                    "[!]certificate files refused; the member keeps using the last valid files: \
                     {error}"
                );
            }
        }
        if !good {
            tracing::error!(path, reason = lines, "status-code" = 503, "Health check error");
            return respond::text(StatusCode::SERVICE_UNAVAILABLE, lines + "\n");
        }
        respond::text(StatusCode::OK, if verbose { lines + "ok\n" } else { String::from("ok\n") })
    }

    /// Runs `checks`. Returns one line for each, and whether all passed.
    async fn run(&self, kind: Kind, checks: &[Check]) -> (String, bool) {
        let mut lines = String::new();
        let mut good = true;
        for check in checks {
            let name = check.name();
            let result = self.result(*check).await;
            let _ = match &result {
                Ok(()) => writeln!(lines, "[+]{name} ok"),
                Err(reason) => writeln!(lines, "[-]{name} failed: {reason}"),
            };
            let status = if result.is_ok() { "success" } else { "error" };
            let kind = kind.name();
            let value = i64::from(result.is_ok());
            self.last.with_label_values(&[name, kind]).set(value);
            self.count.with_label_values(&[name, status, kind]).inc();
            good &= result.is_ok();
        }
        (lines, good)
    }

    async fn result(&self, check: Check) -> Result<(), String> {
        match check {
            Check::DataCorruption if self.backend.alarms().contains(&AlarmType::Corrupt) => {
                Err(String::from("alarm activated: CORRUPT"))
            }
            Check::DataCorruption => Ok(()),
            Check::SerializableRead => self.backend.read(false).await,
            // The only health check that needs a quorum; probes exclude it to test one member.
            Check::LinearizableRead => {
                self.backend.read(true).await?;
                self.backend.commit().await
            }
            Check::NonLearner if self.backend.node.status().is_learner => {
                Err(String::from("not supported for learner"))
            }
            Check::NonLearner => Ok(()),
        }
    }
}
