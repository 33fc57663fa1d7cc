//! `/metrics`: the text a Prometheus server scrapes.

use std::io::Write;

use axum::extract::State;
use axum::http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::Response;
use flate2::Compression;
use flate2::write::GzEncoder;

use super::respond;
use etcd_base::telemetry::metrics::{self, IntCounter, IntGauge, Registry};

/// The `/metrics` handler's own `promhttp_` metrics.
#[derive(Clone)]
pub(super) struct Scrapes {
    registry: Registry,
    in_flight: IntGauge,
    succeeded: IntCounter,
}

impl Scrapes {
    pub(super) fn new(registry: &Registry) -> Self {
        let succeeded = registry.counter_vec(
            "promhttp_metric_handler_requests_total",
            "Total number of scrapes by HTTP status code.",
            &["code"],
        );
        // `/metrics` never responds with 500 or 503, but dashboards expect their series.
        let [ok, ..] = ["200", "500", "503"].map(|code| succeeded.with_label_values(&[code]));
        Self {
            registry: registry.clone(),
            in_flight: registry.gauge(
                "promhttp_metric_handler_requests_in_flight",
                "Current number of scrapes being served.",
            ),
            succeeded: ok,
        }
    }

    fn render(&self) -> String {
        self.in_flight.inc();
        let text = self.registry.render();
        self.in_flight.dec();
        self.succeeded.inc();
        text
    }
}

/// Renders all metrics, with gzip if the client accepts it.
pub(super) async fn metrics(State(scrapes): State<Scrapes>, headers: HeaderMap) -> Response {
    let text = scrapes.render();
    let kind = (CONTENT_TYPE, HeaderValue::from_static(metrics::CONTENT_TYPE));
    if takes_gzip(&headers)
        && let Ok(compressed) = gzip(text.as_bytes())
    {
        let encoding = (CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        return respond::with(StatusCode::OK, [kind, encoding], compressed);
    }
    respond::with(StatusCode::OK, [kind], text)
}

fn takes_gzip(headers: &HeaderMap) -> bool {
    let values = headers.get_all(ACCEPT_ENCODING).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|item| {
        let (coding, weight) = item.split_once(';').unwrap_or((item, ""));
        let refused = weight.trim().strip_prefix("q=").is_some_and(|q| q.parse() == Ok(0.0));
        coding.trim() == "gzip" && !refused
    })
}

fn gzip(text: &[u8]) -> std::io::Result<Vec<u8>> {
    // Scrapes are frequent, and the fastest level achieves most of the compression.
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(text)?;
    encoder.finish()
}
