//! JSON errors. The gateways of etcd 3.5 and 3.6 use different field names; both sets are sent.

use axum::http::header::{CONTENT_TYPE, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use serde::Serialize;
use tonic::{Code, Status};

use crate::http::respond;

#[derive(Serialize)]
struct Refusal<'a> {
    error: &'a str,
    code: i32,
    message: &'a str,
}

#[derive(Serialize)]
struct Ended<'a> {
    error: End<'a>,
}

#[derive(Serialize)]
struct End<'a> {
    grpc_code: i32,
    http_code: u16,
    message: &'a str,
    http_status: &'a str,
    code: i32,
}

/// The HTTP response for a gRPC error.
pub fn refuse(status: &Status) -> Response {
    refuse_with(http_status(status.code()), status)
}

/// Like [`refuse`], with an HTTP status that no gRPC code maps to.
pub(super) fn refuse_with(http: StatusCode, status: &Status) -> Response {
    let code = status.code() as i32;
    let message = status.message();
    // Serializing a struct of strings and numbers cannot fail.
    let body =
        serde_json::to_string(&Refusal { error: message, code, message }).unwrap_or_default();
    let kind = HeaderValue::from_static("application/json");
    let mut response = respond::with(http, [(CONTENT_TYPE, kind)], body);
    if http == StatusCode::UNAUTHORIZED
        && let Ok(reason) = HeaderValue::from_str(message)
    {
        response.headers_mut().insert(WWW_AUTHENTICATE, reason);
    }
    response
}

/// The last line of a stream that ends with an error.
pub(super) fn last_line(status: &Status) -> Vec<u8> {
    let http = http_status(status.code());
    let code = status.code() as i32;
    let error = End {
        grpc_code: code,
        http_code: http.as_u16(),
        message: status.message(),
        http_status: http.canonical_reason().unwrap_or_default(),
        code,
    };
    let mut line = serde_json::to_vec(&Ended { error }).unwrap_or_default();
    line.push(b'\n');
    line
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::Ok => StatusCode::OK,
        Code::Cancelled => StatusCode::REQUEST_TIMEOUT,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => {
            StatusCode::BAD_REQUEST
        }
        Code::DeadlineExceeded => StatusCode::GATEWAY_TIMEOUT,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::AlreadyExists | Code::Aborted => StatusCode::CONFLICT,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::Unknown | Code::Internal | Code::DataLoss => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
