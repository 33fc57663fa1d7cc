//! The gRPC metadata that etcd's clients send.

use http::{HeaderMap, HeaderName, HeaderValue};

use super::deadline::Deadline;

// A `&str` header name would be validated and lowercased on every lookup.
static HAS_LEADER: HeaderName = HeaderName::from_static("hasleader");
static TOKEN: HeaderName = HeaderName::from_static("token");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CallOptions {
    pub(super) deadline: Deadline,
    /// Set by `hasleader`: the call fails while no leader is known.
    pub(super) needs_leader: bool,
    /// The call is for a snapshot without keys.
    pub(super) omits_keys: bool,
}

/// Whether the call has `hasleader: true`, as set by `WithRequireLeader` of etcd's Go client.
pub fn needs_leader(headers: &HeaderMap) -> bool {
    headers.get(&HAS_LEADER).is_some_and(|value| value == "true")
}

/// The auth token of a call, from `token` or `authorization`.
pub fn token(headers: &HeaderMap) -> Option<HeaderValue> {
    headers.get(&TOKEN).or_else(|| headers.get(http::header::AUTHORIZATION)).cloned()
}
