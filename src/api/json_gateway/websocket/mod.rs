//! WebSockets (RFC 6455), which let browsers stream requests, as for a watch.
//!
//! A WebSocket stands for one POST to its path: the client's messages form the request body, and
//! each line of the response is a message.

mod charged_stream;
mod session;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{
    AUTHORIZATION, CONNECTION, COOKIE, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY,
    SEC_WEBSOCKET_PROTOCOL, SEC_WEBSOCKET_VERSION, UPGRADE,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method as Verb, StatusCode};
use axum::response::Response;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use tonic::Status;

use super::schema::Method;
use super::{Gateway, JSON_BYTES, error};
use crate::errors;
use crate::grpc::Via;
use crate::http::respond;
use etcd_base::types::hash::sha1;
use etcd_net::transport::{Departure, Memory, Takeover};
use session::{IDLE_TIMEOUT, Session};

/// The GUID that is appended to the client's key (RFC 6455, section 1.3).
const SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const KEY_BYTES: usize = 16;
/// The subprotocol that carries an auth token, since browsers cannot set other headers on a
/// WebSocket.
const BEARER: &str = "Bearer";
/// The cookie that may carry a WebSocket client's auth token.
const COOKIE_NAME: &str = "token=";

pub(super) fn is_wanted(headers: &HeaderMap) -> bool {
    let lists = |name: HeaderName, wanted: &str| {
        let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
        values
            .flat_map(|value| value.split(','))
            .any(|item| item.trim().eq_ignore_ascii_case(wanted))
    };
    lists(CONNECTION, "upgrade") && lists(UPGRADE, "websocket")
}

/// Performs the opening handshake and upgrades the connection (RFC 6455, section 4.2).
pub(super) fn accept(
    gateway: &Gateway,
    method: &'static Method,
    request: &mut Request,
) -> Result<Response, Status> {
    let key = key(request)?;
    let mut call = http::Request::new(());
    *call.headers_mut() = request.headers().clone();
    *call.extensions_mut() = request.extensions().clone();
    // A WebSocket client's disconnect is detected by reading frames, not by the HTTP layer.
    call.extensions_mut().remove::<Departure>();
    let Some(takeover) = call.extensions_mut().remove::<Takeover>() else {
        return Err(errors::no_websocket("use HTTP/1.1"));
    };
    let headers = call.headers_mut();
    let protocol = headers.get(SEC_WEBSOCKET_PROTOCOL).and_then(|value| value.to_str().ok());
    let shows_token = protocol.is_some_and(|protocol| protocol.starts_with(BEARER));
    if let Some(token) = token(headers) {
        headers.insert(AUTHORIZATION, token);
    }

    let extensions = call.extensions();
    let session = Session {
        account: extensions.get().cloned().unwrap_or_else(|| Memory::default().account()),
        limit: gateway.backend.max_message_bytes().saturating_mul(JSON_BYTES),
        takes_many: method.takes_many,
        idle_timeout: IDLE_TIMEOUT,
    };
    let gateway = gateway.clone();
    takeover.plan(request, move |stream, stop| {
        session.run(stream, stop, async move |body: Body| {
            let result = gateway.call(method, call.map(|()| body), Via("websocket")).await;
            result.unwrap_or_else(|status| error::refuse(&status)).into_body()
        })
    });

    let accepted =
        HeaderValue::from_str(&accepted(&key)).map_err(|error| errors::internal(&error))?;
    let headers = [
        (UPGRADE, HeaderValue::from_static("websocket")),
        (CONNECTION, HeaderValue::from_static("Upgrade")),
        (SEC_WEBSOCKET_ACCEPT, accepted),
    ];
    let mut response = respond::with(StatusCode::SWITCHING_PROTOCOLS, headers, Body::empty());
    if shows_token {
        let protocol = HeaderValue::from_static(BEARER);
        response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, protocol);
    }
    Ok(response)
}

/// Validates the handshake request and returns its `Sec-WebSocket-Key`.
fn key(request: &Request) -> Result<String, Status> {
    let header = |name| request.headers().get(name).and_then(|value| value.to_str().ok());
    if request.method() != Verb::GET {
        return Err(errors::no_websocket("begin with GET"));
    }
    if header(SEC_WEBSOCKET_VERSION) != Some("13") {
        return Err(errors::no_websocket("have the header Sec-WebSocket-Version: 13"));
    }
    let key = header(SEC_WEBSOCKET_KEY).unwrap_or_default();
    if STANDARD.decode(key).is_ok_and(|bytes| bytes.len() == KEY_BYTES) {
        return Ok(key.to_owned());
    }
    Err(errors::no_websocket("have a Sec-WebSocket-Key header of 16 base64-encoded bytes"))
}

/// Computes `Sec-WebSocket-Accept`.
fn accepted(key: &str) -> String {
    STANDARD.encode(sha1([key, SUFFIX].concat().as_bytes()))
}

/// The auth token from the cookie or the subprotocol.
fn token(headers: &HeaderMap) -> Option<HeaderValue> {
    let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
    let cookie = cookies
        .flat_map(|cookies| cookies.split(';'))
        .find_map(|cookie| cookie.trim().strip_prefix(COOKIE_NAME));
    let protocols = headers.get(SEC_WEBSOCKET_PROTOCOL).and_then(|value| value.to_str().ok());
    let protocol =
        protocols.and_then(|protocols| protocols.strip_prefix(BEARER)?.strip_prefix(','));
    HeaderValue::from_str(cookie.or(protocol)?.trim()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_accept_key_follows_rfc_6455() {
        assert_eq!(accepted("dGhlIHNhbXBsZSBub25jZQ=="), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }

    #[test]
    fn tokens_come_as_a_sub_protocol_or_a_cookie() {
        for (name, value, shown) in [
            (SEC_WEBSOCKET_PROTOCOL, "Bearer, abc.1", Some("abc.1")),
            (SEC_WEBSOCKET_PROTOCOL, "Bearer", None),
            (SEC_WEBSOCKET_PROTOCOL, "chat", None),
            (COOKIE, "theme=dark; token=abc.1", Some("abc.1")),
            (COOKIE, "mytoken=abc.1", None),
        ] {
            let headers = HeaderMap::from_iter([(name, HeaderValue::from_static(value))]);
            assert_eq!(token(&headers), shown.map(HeaderValue::from_static), "{value}");
        }
    }
}
