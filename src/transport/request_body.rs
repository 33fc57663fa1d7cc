//! A request body of either HTTP/1.1 (hyper) or HTTP/2 (h2).

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use h2::RecvStream;
use hyper::body::{Body, Frame, Incoming, SizeHint};

use super::BoxError;

/// The body of an incoming request. HTTP/2 trailers are not read.
#[derive(Debug)]
pub enum RequestBody {
    Http1(Incoming),
    /// An HTTP/2 body; each read returns as many bytes of flow-control window to the client.
    Http2(RecvStream),
}

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        match self.get_mut() {
            Self::Http1(body) => Pin::new(body).poll_frame(context).map_err(Into::into),
            Self::Http2(stream) => {
                let Some(data) = ready!(stream.poll_data(context)?) else {
                    return Poll::Ready(None);
                };
                // `release_capacity` fails only when given more than was read.
                let _ = stream.flow_control().release_capacity(data.len());
                Poll::Ready(Some(Ok(Frame::data(data))))
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Http1(body) => body.is_end_stream(),
            Self::Http2(stream) => stream.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Http1(body) => body.size_hint(),
            Self::Http2(_) => SizeHint::default(),
        }
    }
}
