//! Log lines about slow unary calls, in etcd's words: a read by itself, and any call as a whole.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tonic::Code;

use super::read_only_txn::is_read_only;
use crate::api::backend::Limits;
use crate::api::status::code_label;
use crate::proto::etcdserverpb::{RangeRequest, TxnRequest};
use crate::proto::internal::request::Op;
use crate::state::Shown;
use crate::types::method::Method;

/// A call that is over.
pub(super) struct Ended<'a> {
    pub(super) method: Method,
    /// What the client sent, unless it was refused before it was decoded.
    pub(super) message: Option<&'a Bytes>,
    /// Bytes of the request and of the answer.
    pub(super) request: usize,
    pub(super) answer: usize,
    pub(super) code: Code,
    pub(super) took: Duration,
}

impl Ended<'_> {
    /// Whether there may be anything to log.
    pub(super) fn is_slow(&self, limits: &Limits) -> bool {
        self.took > limits.slow_apply.min(limits.slow_request)
    }

    /// Logs it. Returns whether it was a read that took too long.
    pub(super) fn tell(&self, limits: &Limits) -> bool {
        if self.took > limits.slow_request {
            tracing::warn!(
                "time spent" = ?self.took,
                "response type" = format!("/{}/{}", self.method.service(), self.method.name()),
                "request size" = self.request,
                "response size" = self.answer,
                "request content" = self.content(),
                code = code_label(self.code),
                "request stats"
            );
        }
        let read = self.read().filter(|_| self.took > limits.slow_apply);
        if let Some((prefix, request)) = &read {
            tracing::warn!(
                took = ?self.took,
                "expected-duration" = ?limits.slow_apply,
                prefix,
                request,
                response = format!("size:{}", self.answer),
                code = code_label(self.code),
                "apply request took too long"
            );
        }
        read.is_some()
    }

    /// What a read asked for. Slow writes are logged where they are applied.
    fn read(&self) -> Option<(&'static str, String)> {
        let message = self.message?.clone();
        match self.method {
            Method::Range => {
                let request = RangeRequest::decode(message).ok()?;
                Some(("read-only range ", Shown::of_range(&request)))
            }
            Method::Txn => {
                let request = TxnRequest::decode(message).ok()?;
                is_read_only(&request).then(|| ("read-only txn ", Shown::of_txn(&request)))
            }
            _ => None,
        }
    }

    /// What a request to keys asked for.
    fn content(&self) -> String {
        self.message.map(|message| content(self.method, message)).unwrap_or_default()
    }
}

/// A request to keys as text; others are none, or may hold secrets.
pub(crate) fn content(method: Method, message: &Bytes) -> String {
    let message = message.clone();
    let op = match method {
        Method::Range => {
            let request = RangeRequest::decode(message);
            return request.map(|request| Shown::of_range(&request)).unwrap_or_default();
        }
        Method::Put => Message::decode(message).map(Op::Put),
        Method::DeleteRange => Message::decode(message).map(Op::DeleteRange),
        Method::Txn => Message::decode(message).map(Op::Txn),
        Method::Compact => Message::decode(message).map(Op::Compaction),
        _ => return String::new(),
    };
    op.map(|op| Shown::all([&op])).unwrap_or_default()
}
