//! Learns what a collector has rejected of an export. The exporter returns success then, and tells
//! OTLP's `partial_success` only to its log.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::field::{Field, Visit};
use tracing::metadata::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

const EVENT: &str = "TonicTracesClient.PartialSuccess";

#[derive(Default)]
pub(super) struct PartialSuccess {
    pub(super) rejected_spans: u64,
    /// Without rejected spans, a warning.
    pub(super) message: String,
}

impl Visit for PartialSuccess {
    fn record_i64(&mut self, field: &Field, value: i64) {
        if field.name() == "rejected_spans" {
            self.rejected_spans = value.try_into().unwrap_or_default();
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "error_message" {
            value.clone_into(&mut self.message);
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn fmt::Debug) {}
}

/// Takes the place of the log during an export, and keeps only that event.
#[derive(Clone, Default)]
pub(super) struct Listener(Arc<Mutex<Option<PartialSuccess>>>);

impl Listener {
    pub(super) fn take(&self) -> Option<PartialSuccess> {
        self.0.lock().take()
    }
}

impl Subscriber for Listener {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.name() == EVENT
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::WARN)
    }

    fn event(&self, event: &Event<'_>) {
        event.record(self.0.lock().insert(PartialSuccess::default()));
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
