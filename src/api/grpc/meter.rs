//! The counters of one call, and the warning if it was slow.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use tonic::Code;

use super::Shared;
use super::audit::Audited;
use super::slow_log::Ended;
use crate::api::metrics::Read;
use crate::types::method::{Kind, Method};

/// Counts one call; a call that is dropped unfinished was cancelled by its client.
pub(super) struct Meter {
    shared: Arc<Shared>,
    pub(super) method: Method,
    audited: Option<Audited>,
    began: Option<Instant>,
    /// What a unary call asked, for the log if it takes long; shares its memory with the request itself.
    pub(super) message: Option<Bytes>,
    /// Bytes of its request and of its answer.
    pub(super) request: usize,
    answer: usize,
    finished: bool,
}

impl Meter {
    pub(super) fn start(shared: Arc<Shared>, method: Method, audited: Option<Audited>) -> Self {
        let counters = shared.metrics.of(method);
        if let Some(counters) = counters {
            counters.started.inc();
        }
        // A watch or a keep-alive stream is not slow because it lives long.
        let timed = method.kind() == Kind::Unary
            || counters.is_some_and(|counters| counters.seconds.is_some());
        let began = timed.then(|| shared.clock.now());
        Self {
            shared,
            method,
            audited,
            began,
            message: None,
            request: 0,
            answer: 0,
            finished: false,
        }
    }

    pub(super) fn received(&self, bytes: usize) {
        self.shared.metrics.received(self.method, bytes);
    }

    pub(super) fn sent(&mut self, bytes: usize) {
        self.answer = bytes;
        if let Some(counters) = self.shared.metrics.of(self.method) {
            counters.sent.inc();
        }
        self.shared.metrics.sent_bytes.inc_by(bytes as u64);
    }

    pub(super) fn finish(&mut self, code: Code) {
        if std::mem::replace(&mut self.finished, true) {
            return;
        }
        if let Some(audited) = &self.audited {
            audited.tell(code);
        }
        let Some(counters) = self.shared.metrics.of(self.method) else { return };
        counters.handled(code);
        let Some(took) = self.began.map(|began| self.shared.clock.now() - began) else { return };
        if let Some(seconds) = &counters.seconds {
            seconds.observe(took.as_secs_f64());
        }
        if self.method == Method::Range {
            self.shared.metrics.read(Read::Range, code == Code::Ok, took);
        }
        if self.method.kind() != Kind::Unary || self.method.waits_for_others() {
            return;
        }
        let Self { method, request, answer, .. } = *self;
        let ended = Ended { method, message: self.message.as_ref(), request, answer, code, took };
        let limits = &self.shared.backend.limits;
        if ended.is_slow(limits) && ended.tell(limits) {
            self.shared.metrics.slow_applies.inc();
        }
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.finish(Code::Cancelled);
    }
}
