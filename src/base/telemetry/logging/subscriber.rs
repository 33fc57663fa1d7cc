//! The `tracing` subscriber that turns events into log lines.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use tracing::metadata::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Event, Metadata};

use super::Format;
use super::line::{Content, caller, render};
use super::queue::{Line, Queue};
use super::sample::Sampler;
use super::severity::Severity;
use crate::types::clock::unix_time;

/// Whether `root`, the first part of a `tracing` target, is one of this project's crates.
fn is_ours(root: &str) -> bool {
    matches!(root, "etcd" | "etcdctl" | "etcdutl") || root.starts_with("etcd_")
}

/// Filters, renders and queues log events.
pub(super) struct Emitter {
    level: Arc<AtomicU8>,
    format: Format,
    queue: Arc<Queue>,
    sampler: Sampler,
}

impl Emitter {
    pub(super) fn new(level: Arc<AtomicU8>, format: Format, queue: Arc<Queue>) -> Self {
        Self { level, format, queue, sampler: Sampler::new() }
    }

    pub(super) fn wants(&self, severity: Severity, target: &str) -> bool {
        let level = Severity::from_u8(self.level.load(Ordering::Relaxed));
        let root = target.split("::").next();
        let ours = root.is_some_and(is_ours);
        // openraft warns during every normal start, and its `raft` module logs an error for each
        // pending call at an orderly stop. Real failures also reach our code as errors.
        let is_noise = severity < Severity::Error || target.split("::").nth(1) == Some("raft");
        if root == Some("openraft") && is_noise && level > Severity::Debug {
            return false;
        }
        // Never filter `tracing` errors: higher severities are logged as errors with a field.
        let least = if ours { level } else { level.for_libraries() };
        severity >= least.min(Severity::Error)
    }

    pub(super) fn emit(
        &self,
        severity: Severity,
        file: Option<&str>,
        line: Option<u32>,
        content: &Content,
    ) {
        let severity = content.severity.unwrap_or(severity).max(severity);
        if severity < Severity::from_u8(self.level.load(Ordering::Relaxed)) {
            return;
        }
        let now = unix_time();
        if !self.sampler.passes(severity as u8, &content.message, now) {
            return;
        }
        let caller = caller(file, line);
        let package = caller.split_once('/').map_or("", |(dir, _)| dir);
        let text = render(self.format, severity, now, &caller, content);
        self.queue.push(Line { severity, package: String::from(package), text });
    }
}

/// Receives the events of `tracing` and ignores its spans.
pub(super) struct Subscriber {
    pub(super) emitter: Arc<Emitter>,
}

impl tracing::Subscriber for Subscriber {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        // `tracing` caches the answer per call site, so a disabled log line costs one atomic load.
        if self.enabled(metadata) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let severity = Severity::of(*metadata.level());
        metadata.is_event() && self.emitter.wants(severity, metadata.target())
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(match Severity::from_u8(self.emitter.level.load(Ordering::Relaxed)) {
            // `TRACE` events of dependencies are never logged.
            Severity::Debug => LevelFilter::DEBUG,
            Severity::Info => LevelFilter::INFO,
            Severity::Warn => LevelFilter::WARN,
            _ => LevelFilter::ERROR,
        })
    }

    fn event(&self, event: &Event<'_>) {
        let metadata = event.metadata();
        let mut content = Content::default();
        event.record(&mut content);
        let severity = Severity::of(*metadata.level());
        self.emitter.emit(severity, metadata.file(), metadata.line(), &content);
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
