//! The request body of a gRPC call. It is one type, so that each method is compiled once.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::BoxError;
use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};

use super::Frames;
use etcd_net::transport::{Account, RequestBody};

/// Where the request messages of a call come from.
pub(crate) enum CallBody {
    /// A client's connection, read without an allocation or a virtual call.
    Connection(RequestBody),
    /// This process, such as the JSON gateway, which accounts for the messages' memory itself.
    Local(axum::body::Body),
}

impl CallBody {
    pub(super) fn into_frames(self, limit: usize, account: Account) -> Frames<Self> {
        let is_local = matches!(self, Self::Local(_));
        Frames::new(self, limit, account).prepaid(is_local)
    }
}

impl Body for CallBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        match self.get_mut() {
            Self::Connection(body) => Pin::new(body).poll_frame(context),
            Self::Local(body) => Pin::new(body).poll_frame(context).map_err(Into::into),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Connection(body) => body.size_hint(),
            Self::Local(body) => body.size_hint(),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Connection(body) => body.is_end_stream(),
            Self::Local(body) => body.is_end_stream(),
        }
    }
}
