//! Converts a gRPC response body to JSON.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame};
use tokio::sync::OwnedSemaphorePermit;
use tonic::{Code, Status};

use super::error::last_line;
use super::request_stream::RequestError;
use super::schema::Method;
use super::writer::Writer;
use crate::errors;
use crate::grpc::Body;
use etcd_net::transport::{Account, DisconnectGuard, charged};

/// A text of up to this size is covered by the memory charge of its call.
const COVERED: usize = 4 << 10;
/// The bytes of protobuf that are converted between two looks at the connection's memory.
const STEP: usize = 2 << 10;

/// A gRPC response as a JSON body. Each chunk is converted once the client has taken the previous
/// one.
pub(super) struct JsonBody {
    source: Body,
    writer: Writer,
    is_stream: bool,
    account: Account,
    request_error: RequestError,
    /// The rest of a chunk whose text would have exceeded the connection's memory.
    unconverted: Option<Bytes>,
    /// Response bytes that are converted to JSON but not yet sent.
    ready: Bytes,
    /// The final gRPC status.
    end: Option<Status>,
    _permit: OwnedSemaphorePermit,
    _disconnect: Option<DisconnectGuard>,
}

impl JsonBody {
    /// Wraps a gRPC response body as JSON. `request_error` is the cause to report if the client's
    /// JSON ended the call. The body holds `permit` and `disconnect` until it is dropped.
    pub(super) fn new(
        source: Body,
        method: &'static Method,
        account: Account,
        request_error: RequestError,
        permit: OwnedSemaphorePermit,
        disconnect: Option<DisconnectGuard>,
    ) -> Self {
        let writer = Writer::new(method);
        let is_stream = method.gives_many;
        Self {
            source,
            writer,
            is_stream,
            account,
            request_error,
            unconverted: None,
            ready: Bytes::new(),
            end: None,
            _permit: permit,
            _disconnect: disconnect,
        }
    }

    /// Waits for the first output or the end of the call, which decides the HTTP status. Fails if
    /// the call failed before any output.
    pub(super) async fn begin(&mut self) -> Result<(), Status> {
        while self.ready.is_empty() && self.end.is_none() {
            std::future::poll_fn(|context| self.poll_more(context)).await;
        }
        match self.end.take() {
            Some(status) if status.code() != Code::Ok => Err(status),
            end => {
                self.end = end;
                Ok(())
            }
        }
    }

    /// The complete body of a unary response that fitted into one chunk.
    pub(super) fn whole(&mut self) -> Option<Bytes> {
        (!self.is_stream && self.writer.is_between()).then(|| std::mem::take(&mut self.ready))
    }

    /// The text keeps the memory of `chunk` reserved, and only what it adds is charged.
    /// Without memory for that, the rest of the chunk waits until the client has taken this text.
    fn convert(&mut self, chunk: Bytes) -> Result<(), Status> {
        let mut text = Vec::new();
        let mut charges = Vec::new();
        let mut covered = chunk.len().max(COVERED);
        let mut converted = 0;
        for step in chunk.chunks(STEP) {
            self.writer.write(step, &mut text).map_err(|error| errors::internal(&error))?;
            converted += step.len();
            if text.len() > covered {
                let Ok(charge) = self.account.charge(text.len() - covered) else { break };
                charges.push(charge);
                covered = text.len();
            }
        }
        self.unconverted = (converted < chunk.len()).then(|| chunk.slice(converted..));
        self.ready = charged(text.into(), (chunk, charges));
        Ok(())
    }

    fn poll_more(&mut self, context: &mut Context<'_>) -> Poll<()> {
        // Even an empty text holds memory, for which the source may wait.
        self.ready = Bytes::new();
        let frame = match self.unconverted.take() {
            Some(rest) => Some(Ok(Frame::data(rest))),
            None => ready!(Pin::new(&mut self.source).poll_frame(context)),
        };
        let end = match frame {
            None => Some(Status::ok("")),
            Some(Err(error)) => Some(errors::internal(&error)),
            Some(Ok(frame)) => match frame.into_data() {
                Ok(chunk) => self.convert(chunk).err(),
                Err(frame) => frame.trailers_ref().and_then(Status::from_header_map),
            },
        };
        if let Some(end) = end {
            let is_good = end.code() == Code::Ok;
            self.end = Some(self.request_error.get().cloned().filter(|_| !is_good).unwrap_or(end));
        }
        Poll::Ready(())
    }
}

impl HttpBody for JsonBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        while self.ready.is_empty() {
            match self.end.take() {
                None => ready!(self.poll_more(context)),
                Some(end) if end.code() == Code::Ok => {
                    self.end = Some(end);
                    return Poll::Ready(None);
                }
                Some(end) if self.is_stream && self.writer.is_between() => {
                    self.ready = last_line(&end).into();
                    self.end = Some(Status::ok(""));
                }
                // Abort the connection, so that truncated JSON cannot pass for a response.
                Some(end) => return Poll::Ready(Some(Err(end))),
            }
        }
        // One JSON line per body frame, as in etcd: some clients decode each HTTP chunk alone.
        let line = self.ready.iter().position(|byte| *byte == b'\n');
        let length = line.map_or(self.ready.len(), |end| end + 1);
        Poll::Ready(Some(Ok(Frame::data(self.ready.split_to(length)))))
    }
}
