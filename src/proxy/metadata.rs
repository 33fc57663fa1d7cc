//! The gRPC metadata that the proxy reads from a client and forwards to the cluster.

use http::header::{
    ACCEPT_ENCODING, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HOST, TE, TRANSFER_ENCODING,
};
use http::{HeaderMap, HeaderName, HeaderValue};

use etcd_api::grpc::{needs_leader, token};

/// Metadata that applies only to the client's connection and its compression.
const HOP_BY_HOP: [&str; 3] = ["grpc-encoding", "grpc-accept-encoding", "keep-alive"];

/// The parts of a client's metadata on which the cluster's response depends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Caller {
    /// The client's auth token.
    pub(super) token: Option<HeaderValue>,
    /// Whether the client sent `hasleader`, so that its call fails while the cluster has no leader.
    pub(super) needs_leader: bool,
}

impl Caller {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        Self { token: token(headers), needs_leader: needs_leader(headers) }
    }

    /// The metadata for a call that the proxy makes on behalf of this client.
    pub(super) fn metadata(&self) -> HeaderMap {
        let mut headers = grpc_headers();
        headers.extend(self.token.clone().map(|token| (HeaderName::from_static("token"), token)));
        if self.needs_leader {
            headers.insert("hasleader", HeaderValue::from_static("true"));
        }
        headers
    }
}

/// The headers that every gRPC request needs.
fn grpc_headers() -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(4);
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert(TE, HeaderValue::from_static("trailers"));
    headers
}

/// A client's metadata without the hop-by-hop headers.
pub(super) fn forwarded_metadata(mut headers: HeaderMap) -> HeaderMap {
    for name in [HOST, CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING, ACCEPT_ENCODING] {
        headers.remove(name);
    }
    for name in HOP_BY_HOP {
        headers.remove(name);
    }
    headers.extend(grpc_headers());
    headers
}
