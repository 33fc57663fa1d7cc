//! What the server answers with, as JSON.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame};
use tokio::sync::OwnedSemaphorePermit;
use tonic::{Code, Status};

use super::error::last_line;
use super::schema::Method;
use super::texts::Fault;
use super::writer::Writer;
use crate::api::grpc::{Body, charged};
use crate::api::status;
use crate::transport::{Account, DisconnectGuard};

/// The messages of a gRPC answer as JSON, each piece made when the client has taken the last.
pub(super) struct Answer {
    source: Body,
    writer: Writer,
    is_stream: bool,
    account: Account,
    fault: Fault,
    /// What is written and not sent.
    ready: Bytes,
    /// How it ended.
    end: Option<Status>,
    _held: (OwnedSemaphorePermit, Option<DisconnectGuard>),
}

impl Answer {
    /// Of this method, with the reason for its end if the client's requests are at fault, with its place, and with
    /// what lets it end when the client leaves.
    pub(super) fn new(
        source: Body,
        method: &'static Method,
        account: Account,
        fault: Fault,
        held: (OwnedSemaphorePermit, Option<DisconnectGuard>),
    ) -> Self {
        let (writer, is_stream) = (Writer::new(method), method.gives_many);
        Self {
            source,
            writer,
            is_stream,
            account,
            fault,
            ready: Bytes::new(),
            end: None,
            _held: held,
        }
    }

    /// Waits until there is something to send or it has ended: only then is the status known that the
    /// answer begins with.
    ///
    /// # Errors
    /// If it ended with an error before anything was to be sent.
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

    /// The whole answer, if it is one message and that is there.
    pub(super) fn whole(&mut self) -> Option<Bytes> {
        (!self.is_stream && self.writer.is_between()).then(|| std::mem::take(&mut self.ready))
    }

    fn poll_more(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let end = match ready!(Pin::new(&mut self.source).poll_frame(context)) {
            None => Some(Status::ok("")),
            Some(Err(error)) => Some(status::internal(&error)),
            Some(Ok(frame)) => match frame.into_data() {
                Ok(piece) => {
                    let mut text = Vec::new();
                    let written = self.writer.write(&piece, &mut text);
                    self.ready = text.into();
                    written.err().map(|error| status::internal(&error))
                }
                Err(frame) => frame.trailers_ref().and_then(Status::from_header_map),
            },
        };
        if let Some(end) = end {
            let is_good = end.code() == Code::Ok;
            self.end = Some(self.fault.get().cloned().filter(|_| !is_good).unwrap_or(end));
        }
        Poll::Ready(())
    }
}

impl HttpBody for Answer {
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
                // Half an object must not pass for an answer: the connection ends.
                Some(end) => return Poll::Ready(Some(Err(end))),
            }
        }
        // Line by line, as etcd: there are clients that take each piece for a message.
        let line = self.ready.iter().position(|byte| *byte == b'\n');
        let length = line.map_or(self.ready.len(), |end| end + 1);
        let charge = ready!(self.account.poll_charge(context, length));
        let piece = self.ready.split_to(length);
        Poll::Ready(Some(Ok(Frame::data(charged(piece, charge)))))
    }
}
