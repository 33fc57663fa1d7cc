//! The spans of a traced call, with the names, attributes and events of etcd 3.7.
//!
//! Each call has a server span. KV and lease requests have a child span for the operation, and
//! streams have one for each watcher or renewal. Keys are recorded, values never.

use std::time::SystemTime;

use bytes::Bytes;
use http::request::Parts;
use opentelemetry::propagation::{Extractor, TextMapPropagator};
use opentelemetry::trace::{
    Span as _, SpanBuilder, SpanKind, Status, TraceContextExt, Tracer as _,
};
use opentelemetry::{Context, KeyValue};
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{SdkTracer, Span};
use parking_lot::Mutex;
use prost::Message;
use tonic::Code;

use super::services::read_only_txn::is_read_only;
use crate::Tracer;
use etcd_base::types::method::Method;
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
    RangeRequest, TxnRequest, WatchCreateRequest,
};

/// Client-supplied strings are cut to this length, which bounds the memory of a queued span.
const MAX_ATTRIBUTE_BYTES: usize = 1024;
/// Longer trace context headers are ignored. W3C Trace Context requires 512 bytes of `tracestate`.
const MAX_HEADER_BYTES: usize = 512;

/// The open spans of a sampled call.
pub(super) struct CallTrace {
    tracer: SdkTracer,
    /// The OpenTelemetry context that holds the call's server span.
    context: Context,
    operation: Mutex<Option<Span>>,
}

impl CallTrace {
    /// Starts the server span of a call, below the caller's `traceparent`. `None` if it is not sampled.
    #[cold]
    pub(super) fn start(tracer: &Tracer, method: Method, head: &Parts) -> Option<Self> {
        // W3C baggage headers are ignored.
        let parent =
            TraceContextPropagator::new().extract_with_context(&Context::new(), &Headers(head));
        let name = format!("{}/{}", method.service(), method.name());
        let builder = SpanBuilder::from_name(name.clone()).with_kind(SpanKind::Server);
        let mut span = tracer.0.build_with_context(builder, &parent);
        if !span.is_recording() {
            return None;
        }
        span.set_attribute(KeyValue::new("rpc.system.name", "grpc"));
        span.set_attribute(KeyValue::new("rpc.method", name));
        if let Some(host) = head.uri.host() {
            span.set_attribute(text("server.address", host.trim_matches(['[', ']']).as_bytes()));
        }
        if let Some(port) = head.uri.port_u16() {
            span.set_attribute(KeyValue::new("server.port", i64::from(port)));
        }
        let context = parent.with_span(span);
        Some(Self { tracer: tracer.0.clone(), context, operation: Mutex::new(None) })
    }

    /// Starts the operation's span, if etcd has one for the method. The message is decoded a second
    /// time for it, which keeps tracing out of the handlers.
    #[cold]
    pub(super) fn start_operation(&self, method: Method, message: &Bytes) {
        let operation = operation(method, message.clone());
        *self.operation.lock() = operation.map(|(name, attributes)| self.child(name, attributes));
    }

    /// Starts the span of a watcher's creation, which ends when it is dropped.
    #[cold]
    pub(super) fn watch(&self, request: &WatchCreateRequest) -> Span {
        let attributes = vec![
            text("key", &request.key),
            text("range_end", &request.range_end),
            KeyValue::new("start_rev", request.start_revision),
            KeyValue::new("progress_notify", request.progress_notify),
            KeyValue::new("prev_kv", request.prev_kv),
            KeyValue::new("fragment", request.fragment),
        ];
        self.child("watch", attributes)
    }

    /// Emits the tracing span of a lease renewal, from `began` until now.
    pub(super) fn lease_renewed(&self, id: i64, began: SystemTime) {
        let builder = SpanBuilder::from_name("lease_renew").with_start_time(began);
        let builder = builder.with_attributes([KeyValue::new("id", id)]);
        self.tracer.build_with_context(builder, &self.context).end();
    }

    /// Adds an event to the operation's span, or to the server span if there is none.
    #[cold]
    pub(super) fn event(&self, name: &'static str) {
        match &mut *self.operation.lock() {
            Some(span) => span.add_event(name, Vec::new()),
            None => self.context.span().add_event(name, Vec::new()),
        }
    }

    pub(super) fn finish(&self, code: Code) {
        drop(self.operation.lock().take());
        let span = self.context.span();
        span.set_attribute(KeyValue::new("rpc.response.status_code", code_name(code)));
        // OpenTelemetry's conventions for gRPC count only these codes as errors of the server.
        if matches!(
            code,
            Code::Unknown
                | Code::DeadlineExceeded
                | Code::Unimplemented
                | Code::Internal
                | Code::Unavailable
                | Code::DataLoss
        ) {
            span.set_status(Status::error(code.description()));
        }
        span.end();
    }

    fn child(&self, name: &'static str, attributes: Vec<KeyValue>) -> Span {
        let builder = SpanBuilder::from_name(name).with_attributes(attributes);
        self.tracer.build_with_context(builder, &self.context)
    }
}

struct Headers<'a>(&'a Parts);

impl Extractor for Headers<'_> {
    fn get(&self, name: &str) -> Option<&str> {
        self.0.headers.get(name).filter(|value| value.len() <= MAX_HEADER_BYTES)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.headers.keys().map(http::HeaderName::as_str).collect()
    }
}

/// The name and the attributes of the span that etcd's `v3_server.go` starts for a request.
fn operation(method: Method, message: Bytes) -> Option<(&'static str, Vec<KeyValue>)> {
    Some(match method {
        Method::Range | Method::RangeStream => {
            let range = RangeRequest::decode(message).ok()?;
            let mut attributes = vec![
                text("range_begin", &range.key),
                text("range_end", &range.range_end),
                KeyValue::new("rev", range.revision),
                KeyValue::new("limit", range.limit),
                KeyValue::new("count_only", range.count_only),
            ];
            if method == Method::RangeStream {
                return Some(("range_streaming", attributes));
            }
            attributes.push(KeyValue::new("keys_only", range.keys_only));
            ("range", attributes)
        }
        Method::Put => ("put", vec![text("key", &PutRequest::decode(message).ok()?.key)]),
        Method::DeleteRange => {
            let DeleteRangeRequest { key, range_end, .. } = Message::decode(message).ok()?;
            ("delete_range", vec![text("range_begin", &key), text("range_end", &range_end)])
        }
        Method::Txn => ("txn", txn_attributes(&Message::decode(message).ok()?)),
        Method::Compact => {
            let CompactionRequest { revision, physical } = Message::decode(message).ok()?;
            (
                "compact",
                vec![KeyValue::new("is_physical", physical), KeyValue::new("rev", revision)],
            )
        }
        Method::LeaseGrant => {
            let LeaseGrantRequest { id, ttl } = Message::decode(message).ok()?;
            ("lease_grant", vec![KeyValue::new("id", id), KeyValue::new("ttl", ttl)])
        }
        Method::LeaseRevoke => {
            let LeaseRevokeRequest { id } = Message::decode(message).ok()?;
            ("lease_revoke", vec![KeyValue::new("id", id)])
        }
        _ => return None,
    })
}

fn txn_attributes(txn: &TxnRequest) -> Vec<KeyValue> {
    let compare_key = txn.compare.iter().map(|compare| &*compare.key).find(|key| !key.is_empty());
    let mut success = txn.success.iter().filter_map(|op| op.request.as_ref()).map(|op| match op {
        Request::RequestPut(put) => ("put", &*put.key, Some(put.lease)),
        Request::RequestRange(range) => ("range", &*range.key, None),
        Request::RequestDeleteRange(delete) => ("delete_range", &*delete.key, None),
        Request::RequestTxn(_) => ("txn", &[][..], None),
    });
    let key = success.clone().map(|(_, key, _)| key).find(|key| !key.is_empty());
    let lease = success.clone().find_map(|(.., lease)| lease);
    let length = |name, length| KeyValue::new(name, i64::try_from(length).unwrap_or(i64::MAX));
    vec![
        text("compare_first_key", compare_key.unwrap_or_default()),
        text("success_first_key", key.unwrap_or_default()),
        KeyValue::new("success_first_type", success.next().map_or("", |(kind, ..)| kind)),
        KeyValue::new("success_first_lease", lease.unwrap_or(-1)),
        length("compare_len", txn.compare.len()),
        length("success_len", txn.success.len()),
        length("failure_len", txn.failure.len()),
        KeyValue::new("read_only", is_read_only(txn)),
    ]
}

/// A string attribute from client bytes. OTLP requires UTF-8, so other bytes are replaced.
fn text(name: &'static str, bytes: &[u8]) -> KeyValue {
    let bytes = bytes.get(..MAX_ATTRIBUTE_BYTES).unwrap_or(bytes);
    KeyValue::new(name, String::from_utf8_lossy(bytes).into_owned())
}

/// A status code as gRPC's specification spells it, such as `OUT_OF_RANGE`.
fn code_name(code: Code) -> String {
    let mut name = String::new();
    for letter in format!("{code:?}").chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_uppercase());
    }
    name
}
