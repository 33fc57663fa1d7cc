//! Records the metrics of one call, and logs it if it was slow.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use tonic::{Code, Status};

use super::Shared;
use super::audit::Auditor;
use super::record::CallRecord;
use super::slow_log::FinishedCall;
use super::spans::CallTrace;
use crate::metrics::Read;
use etcd_base::types::method::{Kind, Method};
use etcd_proto::load::Traffic;

/// A stream keeps a request of up to this size, so that its responses count for the request's key.
const MAX_KEPT_REQUEST_BYTES: usize = 1024;

/// Measures one call. Dropped unfinished, it counts the call as cancelled by the client.
pub(super) struct Meter {
    shared: Arc<Shared>,
    pub(super) method: Method,
    record: Option<Arc<CallRecord>>,
    /// Records the requests and the end of a stream in the audit log.
    pub(super) auditor: Option<Box<Auditor>>,
    began: Option<Instant>,
    /// The only request of a call, for the slow-request log and the count of its keys. That of a
    /// unary call shares memory with the decoded request.
    pub(super) message: Option<Bytes>,
    /// The sizes of the request and of the response, in bytes.
    pub(super) request: usize,
    response: usize,
    /// Bytes sent since [`Self::count_sent`].
    uncounted: usize,
    finished: bool,
}

impl Meter {
    pub(super) fn start(
        shared: Arc<Shared>,
        method: Method,
        record: Option<Arc<CallRecord>>,
    ) -> Self {
        let counters = shared.metrics.of(method);
        if let Some(counters) = counters {
            counters.started.inc();
        }
        // Streams are timed only for `--metrics=extensive`: a long-lived watch is not a slow
        // request.
        let timed = method.kind() == Kind::Unary
            || counters.is_some_and(|counters| counters.seconds.is_some());
        let began = timed.then(Instant::now);
        Self {
            shared,
            method,
            record,
            auditor: None,
            began,
            message: None,
            request: 0,
            response: 0,
            uncounted: 0,
            finished: false,
        }
    }

    pub(super) fn trace(&self) -> Option<&CallTrace> {
        self.record.as_ref()?.trace.as_ref()
    }

    pub(super) fn received(&self, bytes: usize) {
        self.shared.metrics.received(self.method, bytes);
    }

    /// Takes the only request of a call. A unary call is counted when it ends, a stream now.
    pub(super) fn keep(&mut self, message: &Bytes) {
        if self.method.kind() == Kind::Unary {
            self.message = Some(message.clone());
        } else if let Some(record) = &self.record {
            let received_bytes = message.len() as u64;
            let traffic = Traffic { requests: 1, received_bytes, ..Traffic::default() };
            record.count(&self.shared.backend, traffic, Some(message));
            let is_small = message.len() <= MAX_KEPT_REQUEST_BYTES;
            self.message = is_small.then(|| Bytes::copy_from_slice(message));
        }
    }

    pub(super) fn sent(&mut self, bytes: usize) {
        self.response = bytes;
        if let Some(counters) = self.shared.metrics.of(self.method) {
            counters.sent.inc();
        }
        self.sent_more(bytes);
    }

    /// Counts further bytes of a message that is counted already.
    pub(super) fn sent_more(&mut self, bytes: usize) {
        self.uncounted += bytes;
        self.shared.metrics.sent_bytes.inc_by(bytes as u64);
    }

    /// Adds what a stream has sent to the member's activity, once for all messages of a chunk.
    pub(super) fn count_sent(&mut self) {
        let sent_bytes = std::mem::take(&mut self.uncounted) as u64;
        if let Some(record) = self.record.as_ref().filter(|_| sent_bytes > 0) {
            let traffic = Traffic { sent_bytes, ..Traffic::default() };
            record.count(&self.shared.backend, traffic, self.message.as_deref());
        }
    }

    /// Counts a unary call, or a stream that has ended before its first request.
    fn count_call(&self, record: &CallRecord, code: Code) {
        let backend = &self.shared.backend;
        let received_bytes = self.request as u64;
        let sent_bytes = self.uncounted as u64;
        let traffic = Traffic { requests: 1, received_bytes, sent_bytes, limited: 0 };
        record.count(backend, traffic, self.message.as_deref());
        if self.method == Method::LeaseGrant && code == Code::Ok {
            backend.activity.count_lease_grant();
        }
    }

    /// Leaves a wait for a rate limit out of the call's duration: it is no sign of a slow server.
    pub(super) fn restart_timer(&mut self) {
        self.began = self.began.map(|_| Instant::now());
    }

    pub(super) fn end_stream(&mut self, status: &Status) {
        if let Some(auditor) = self.auditor.take() {
            auditor.end_stream(status);
        }
        self.finish(status.code());
    }

    pub(super) fn finish(&mut self, code: Code) {
        if std::mem::replace(&mut self.finished, true) {
            return;
        }
        if let Some(record) = &self.record {
            record.finish(code);
            if !record.has_counted_request() {
                self.count_call(record, code);
            }
        }
        let Some(counters) = self.shared.metrics.of(self.method) else { return };
        counters.handled(code);
        let Some(took) = self.began.map(|began| Instant::now() - began) else { return };
        if let Some(seconds) = &counters.seconds {
            seconds.observe(took.as_secs_f64());
        }
        if self.method == Method::Range {
            self.shared.metrics.read(Read::Range, code == Code::Ok, took);
        }
        if self.method.kind() != Kind::Unary || self.method.waits_for_others() {
            return;
        }
        let Self { method, request, response, .. } = *self;
        let ended =
            FinishedCall { method, message: self.message.as_ref(), request, response, code, took };
        let settings = &self.shared.backend.settings;
        if ended.is_slow(settings) && ended.log(settings) {
            self.shared.metrics.slow_applies.inc();
        }
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.finish(Code::Cancelled);
    }
}
