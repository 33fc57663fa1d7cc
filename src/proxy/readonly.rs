//! `--proxy=readonly`: rejects every request that could change something.

use axum::body::{Body, to_bytes};
use axum::response::Response;
use bytes::Bytes;
use http::{Request, StatusCode};
use prost::Message;
use tonic::Status;

use super::kv;
use etcd_api::http::respond;
use etcd_api::json_gateway::{self, refuse};
use etcd_base::types::method::{Changes, Method};
use etcd_proto::etcdserverpb::alarm_request::AlarmAction;
use etcd_proto::etcdserverpb::{AlarmRequest, TxnRequest};

/// Whether a call could change anything.
pub(super) fn changes(method: Method, message: &Bytes) -> bool {
    match method {
        Method::Txn => {
            TxnRequest::decode(message.clone()).map_or(true, |txn| !kv::written_by(txn).is_empty())
        }
        Method::Alarm => AlarmRequest::decode(message.clone())
            .map_or(true, |request| request.action != AlarmAction::Get as i32),
        _ => method.changes() != Changes::Nothing,
    }
}

/// Returns a read-only HTTP request unchanged, and the error response for any other.
pub(super) async fn admit(
    request: Request<Body>,
    max_bytes: usize,
) -> Result<Request<Body>, Response> {
    if matches!(*request.method(), http::Method::GET | http::Method::HEAD) {
        return Ok(request);
    }
    let Some(method) = json_gateway::rpc(request.uri().path()) else {
        // etcd's v2 proxy rejects writes in read-only mode with the same status.
        return Err(respond::text(StatusCode::NOT_IMPLEMENTED, Body::empty()));
    };
    if !matches!(method, Method::Txn | Method::Alarm) {
        let is_change = changes(method, &Bytes::new());
        return if is_change { Err(refuse(&refusal())) } else { Ok(request) };
    }
    let (head, body) = request.into_parts();
    let Ok(text) = to_bytes(body, max_bytes).await else {
        let reason = format!("the request body is incomplete or larger than {max_bytes} bytes");
        return Err(refuse(&Status::invalid_argument(reason)));
    };
    match json_gateway::message(head.uri.path(), &text).map(Bytes::from) {
        Ok(message) if changes(method, &message) => Err(refuse(&refusal())),
        Ok(_) => Ok(Request::from_parts(head, Body::from(text))),
        Err(status) => Err(refuse(&status)),
    }
}

/// The error for a write in read-only mode.
pub(super) fn refusal() -> Status {
    Status::permission_denied(
        "this proxy is for reading only (--proxy=readonly): write through another endpoint",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_proto::etcdserverpb::request_op::Request;
    use etcd_proto::etcdserverpb::{PutRequest, RangeRequest, RequestOp};

    #[test]
    fn a_transaction_may_read() {
        let txn = |request| {
            let operation = RequestOp { request: Some(request) };
            TxnRequest { failure: vec![operation], ..TxnRequest::default() }
        };
        let reads = txn(Request::RequestRange(RangeRequest::default()));
        let writes = txn(Request::RequestPut(PutRequest::default()));
        let inner = txn(Request::RequestTxn(writes.clone()));
        for (request, is_change) in [(reads, false), (writes, true), (inner, true)] {
            assert_eq!(changes(Method::Txn, &request.encode_to_vec().into()), is_change);
        }
        assert!(changes(Method::Txn, &Bytes::from_static(b"?")));
        assert!(changes(Method::Put, &Bytes::new()) && !changes(Method::Alarm, &Bytes::new()));
    }
}
