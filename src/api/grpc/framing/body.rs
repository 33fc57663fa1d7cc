//! Response bodies.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Bytes, BytesMut};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Response};
use hyper::body::{Body as HttpBody, Frame};
use prost::Message;
use tonic::Status;

use super::frame;
use super::outbound::Outbound;
use crate::errors;
use etcd_net::transport::{Charge, Reservation, charged};

/// The largest chunk handed to h2 at once, so that streams interleave and little is buffered for a
/// client that does not read.
pub(crate) const CHUNK_BYTES: usize = 64 << 10;

/// The body of a gRPC or HTTP response.
#[derive(Default)]
pub enum Body {
    #[default]
    Empty,
    /// One encoded message, followed by OK trailers.
    Message(Small),
    /// One encoded message with reserved memory and the charge of its call, followed by OK trailers.
    Reserved {
        response: Box<Outbound>,
        _call: Charge,
    },
    /// Only the OK trailers remain to be sent.
    Trailers,
    Stream(Pin<Box<dyn HttpBody<Data = Bytes, Error = std::convert::Infallible> + Send>>),
    /// An HTTP response, with the memory charged to the connection for its request.
    Http(axum::body::Body, Option<Charge>),
}

/// A length-prefixed gRPC response that counts against its connection's memory limit.
pub struct Small {
    bytes: Bytes,
    charge: Charge,
}

/// An encoded response message.
pub enum Encoded {
    Small(Bytes),
    /// The response to a write that was applied at this revision.
    Applied(Bytes, i64),
    Reserved(Box<Outbound>),
}

impl Encoded {
    pub(crate) fn reserved(response: Bytes, memory: Reservation) -> Self {
        Self::Reserved(Box::new(Outbound::new(response, memory)))
    }

    /// Calls `read` with the start of the response, which includes its header.
    pub(crate) fn with_head<T>(&self, read: impl FnOnce(&[u8]) -> T) -> T {
        match self {
            Self::Small(bytes) | Self::Applied(bytes, _) => read(bytes),
            Self::Reserved(response) => read(response.head()),
        }
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Small(bytes) | Self::Applied(bytes, _) => bytes.len(),
            Self::Reserved(response) => response.bytes(),
        }
    }

    /// Builds the body, which takes over the call's memory charge. Fails if the connection's memory
    /// limit leaves no room for the response.
    pub fn into_body(self, charge: Charge) -> Result<Body, Status> {
        match self {
            Self::Small(bytes) => Small::charged(bytes, charge).map(Body::Message),
            Self::Applied(bytes, revision) => Small::charged(bytes, charge)
                .map(Body::Message)
                .map_err(|error| errors::applied_without_response(revision, &error)),
            Self::Reserved(response) => Ok(Body::Reserved { response, _call: charge }),
        }
    }
}

impl Small {
    fn charged(bytes: Bytes, mut charge: Charge) -> Result<Self, Status> {
        charge.resize(charge.bytes().max(bytes.len())).map_err(errors::memory_full)?;
        Ok(Self { bytes, charge })
    }

    /// The next chunk of a small response, and whether it is the last.
    fn next(&mut self) -> (Bytes, bool) {
        let chunk = self.bytes.split_to(self.bytes.len().min(CHUNK_BYTES));
        let last = self.bytes.is_empty();
        let length = if last { usize::MAX } else { chunk.len() };
        (charged(chunk, self.charge.split(length)), last)
    }
}

impl HttpBody for Body {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let (chunk, last) = match &mut *self {
            Self::Empty => return Poll::Ready(None),
            Self::Message(small) => small.next(),
            Self::Reserved { response, .. } => match response.next() {
                Some(chunk) => (chunk, false),
                None => {
                    *self = Self::Trailers;
                    return self.poll_frame(context);
                }
            },
            Self::Trailers => {
                *self = Self::Empty;
                return Poll::Ready(Some(Ok(Frame::trailers(success()))));
            }
            Self::Stream(stream) => {
                return stream.as_mut().poll_frame(context).map_err(|never| match never {});
            }
            Self::Http(body, charge) => {
                let polled = Pin::new(body).poll_frame(context);
                return polled.map_ok(|frame| frame.map_data(|data| charged(data, charge.take())));
            }
        };
        if last {
            *self = Self::Trailers;
        }
        Poll::Ready(Some(Ok(Frame::data(chunk))))
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Empty => true,
            Self::Message(_) | Self::Reserved { .. } | Self::Trailers | Self::Stream(_) => false,
            Self::Http(body, _) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> hyper::body::SizeHint {
        match self {
            Self::Http(body, _) => body.size_hint(),
            // No `Content-Length`: it would imply that no trailers follow.
            _ => hyper::body::SizeHint::default(),
        }
    }
}

/// The result of a unary handler: a protobuf message, or one that is already encoded.
pub(crate) trait IntoEncoded {
    fn encode(self) -> Result<Encoded, Status>;
}

impl<M: Message> IntoEncoded for M {
    fn encode(self) -> Result<Encoded, Status> {
        let mut out = BytesMut::new();
        frame::write(&self, &mut out)?;
        Ok(Encoded::Small(out.freeze()))
    }
}

impl IntoEncoded for Encoded {
    fn encode(self) -> Result<Encoded, Status> {
        Ok(self)
    }
}

fn success() -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
    trailers
}

pub fn trailers(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(2);
    // `add_header` fails only on a message that is no valid header value; a code must be sent
    // anyway.
    if status.add_header(&mut trailers).is_err() {
        trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("2"));
    }
    trailers
}

pub fn respond(body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

/// A Trailers-Only response that carries an error.
pub fn refuse(status: &Status) -> Response<Body> {
    let mut response = respond(Body::Empty);
    response.headers_mut().extend(trailers(status));
    response
}
