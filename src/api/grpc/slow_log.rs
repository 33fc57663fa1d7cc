//! etcd's log lines about slow unary calls: `request stats` and, for reads, `apply request took too
//! long`.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tonic::Code;

use super::services::read_only_txn::is_read_only;
use crate::errors::code_label;
use etcd_base::types::method::Method;
use etcd_config as config;
use etcd_proto::etcdserverpb::{RangeRequest, TxnRequest};
use etcd_proto::internal::request::Op;
use etcd_state::RequestText;

pub(super) struct FinishedCall<'a> {
    pub(super) method: Method,
    /// The request; `None` if it was rejected before decoding.
    pub(super) message: Option<&'a Bytes>,
    /// The sizes of the request and of the response, in bytes.
    pub(super) request: usize,
    pub(super) response: usize,
    pub(super) code: Code,
    pub(super) took: Duration,
}

impl FinishedCall<'_> {
    pub(super) fn is_slow(&self, settings: &config::Member) -> bool {
        self.took > settings.warning_apply_duration.min(settings.warning_unary_request_duration)
    }

    /// Logs the call. Returns whether it was a read slower than `--warning-apply-duration`.
    pub(super) fn log(&self, settings: &config::Member) -> bool {
        if self.took > settings.warning_unary_request_duration {
            tracing::warn!(
                "time spent" = ?self.took,
                "response type" = format!("/{}/{}", self.method.service(), self.method.name()),
                "request size" = self.request,
                "response size" = self.response,
                "request content" = self.content(),
                code = code_label(self.code),
                "request stats"
            );
        }
        let read = self.read().filter(|_| self.took > settings.warning_apply_duration);
        if let Some((prefix, request)) = &read {
            tracing::warn!(
                took = ?self.took,
                "expected-duration" = ?settings.warning_apply_duration,
                prefix,
                request,
                response = format!("size:{}", self.response),
                code = code_label(self.code),
                "apply request took too long"
            );
        }
        read.is_some()
    }

    /// The log prefix and the text of a read request. Slow writes are logged by the apply loop.
    fn read(&self) -> Option<(&'static str, String)> {
        let message = self.message?.clone();
        match self.method {
            Method::Range => {
                let request = RangeRequest::decode(message).ok()?;
                Some(("read-only range ", RequestText::of_range(&request)))
            }
            Method::Txn => {
                let request = TxnRequest::decode(message).ok()?;
                is_read_only(&request).then(|| ("read-only txn ", RequestText::of_txn(&request)))
            }
            _ => None,
        }
    }

    fn content(&self) -> String {
        self.message.map(|message| content(self.method, message)).unwrap_or_default()
    }
}

/// A KV request as text. Other requests give an empty text, as they may contain passwords.
pub fn content(method: Method, message: &Bytes) -> String {
    let message = message.clone();
    let op = match method {
        Method::Range => {
            let request = RangeRequest::decode(message);
            return request.map(|request| RequestText::of_range(&request)).unwrap_or_default();
        }
        Method::Put => Message::decode(message).map(Op::Put),
        Method::DeleteRange => Message::decode(message).map(Op::DeleteRange),
        Method::Txn => Message::decode(message).map(Op::Txn),
        Method::Compact => Message::decode(message).map(Op::Compaction),
        _ => return String::new(),
    };
    op.map(|op| RequestText::all([&op])).unwrap_or_default()
}
