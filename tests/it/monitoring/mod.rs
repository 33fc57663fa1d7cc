//! Tests of alerts, metrics, log lines and traces.

mod alerts;
mod log_lines;
mod metrics;
mod tracing;
