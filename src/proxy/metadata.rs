//! What a client says about itself, and what of it goes on to the cluster.

use http::header::{
    ACCEPT_ENCODING, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, HOST, TE, TRANSFER_ENCODING,
};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::api::grpc::{needs_leader, token};

/// Metadata about one connection or one encoding, which are others towards the cluster.
const OWN: [&str; 3] = ["grpc-encoding", "grpc-accept-encoding", "keep-alive"];

/// Whom a call is made for, as far as its answer depends on that.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Caller {
    /// The token it shows.
    pub(super) token: Option<HeaderValue>,
    /// Whether it is answered only while there is a leader.
    pub(super) needs_leader: bool,
}

impl Caller {
    pub(super) fn of(headers: &HeaderMap) -> Self {
        Self { token: token(headers), needs_leader: needs_leader(headers) }
    }

    /// The metadata of a call that the proxy makes for it.
    pub(super) fn metadata(&self) -> HeaderMap {
        let mut headers = plain();
        headers.extend(self.token.clone().map(|token| (HeaderName::from_static("token"), token)));
        if self.needs_leader {
            headers.insert("hasleader", HeaderValue::from_static("true"));
        }
        headers
    }
}

/// What every call says.
fn plain() -> HeaderMap {
    let mut headers = HeaderMap::with_capacity(4);
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert(TE, HeaderValue::from_static("trailers"));
    headers
}

/// What of a client's metadata goes on: all of it that is not about its connection.
pub(super) fn forwarded_metadata(mut headers: HeaderMap) -> HeaderMap {
    for name in [HOST, CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING, ACCEPT_ENCODING] {
        headers.remove(name);
    }
    for name in OWN {
        headers.remove(name);
    }
    headers.extend(plain());
    headers
}
