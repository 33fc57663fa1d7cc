//! `--experimental-enable-grpc-logging`: logs one line per request and one per response.

use std::task::{Poll, ready};
use std::time::Instant;

use bytes::Bytes;
use http::{HeaderMap, Response};
use hyper::body::Frame;
use tonic::{Code, Status};

use super::response::{body_from_fn, next_frame};
use etcd_api::errors::code_label;
use etcd_api::grpc::{Body, content};
use etcd_base::types::method::Method;

/// Logs a request; values and what may hold secrets are left out.
pub(super) fn log_request(method: Method, message: &Bytes) {
    tracing::info!(
        method = name(method),
        size = message.len(),
        content = content(method, message),
        "gRPC request"
    );
}

fn name(method: Method) -> String {
    format!("/{}/{}", method.service(), method.name())
}

pub(super) struct CallLog {
    method: Method,
    begun: Instant,
    size: usize,
    is_finished: bool,
}

impl CallLog {
    pub(super) fn begin(method: Method) -> Self {
        Self { method, begun: Instant::now(), size: 0, is_finished: false }
    }

    /// Wraps a response so that it is logged when its last frame has been sent.
    pub(super) fn follow(mut self, response: Response<Body>) -> Response<Body> {
        if response.headers().contains_key(Status::GRPC_STATUS) {
            self.finish(code(response.headers()));
            return response;
        }
        response.map(|mut body| {
            body_from_fn(move |context| {
                let frame = ready!(next_frame(&mut body, context));
                self.size += frame.as_ref().and_then(Frame::data_ref).map_or(0, Bytes::len);
                if let Some(trailers) = frame.as_ref().and_then(Frame::trailers_ref) {
                    self.finish(code(trailers));
                }
                Poll::Ready(frame)
            })
        })
    }

    fn finish(&mut self, code: Code) {
        if !std::mem::replace(&mut self.is_finished, true) {
            let took = self.begun.elapsed();
            tracing::info!(
                method = name(self.method),
                code = code_label(code),
                size = self.size,
                ?took,
                "gRPC response"
            );
        }
    }
}

impl Drop for CallLog {
    fn drop(&mut self) {
        // Unless the call was logged already, the client cancelled it before the response ended.
        self.finish(Code::Cancelled);
    }
}

fn code(headers: &HeaderMap) -> Code {
    Status::from_header_map(headers).map_or(Code::Unknown, |status| status.code())
}
