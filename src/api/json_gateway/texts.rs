//! What a client sends: JSON texts one behind the other, each of which becomes a gRPC message.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use hyper::body::{Body as HttpBody, Frame};
use tokio::time::{Sleep, sleep, timeout};
use tonic::Status;

use super::request;
use super::schema::Method;
use crate::api::status;
use crate::transport::{Account, Charge};

/// How long a client whose request is refused may go on sending it.
const LINGER: Duration = Duration::from_secs(1);
/// How much more it may send.
const LINGER_BYTES: usize = 16 << 20;
/// Flag and length before each gRPC message.
const PREFIX: usize = 5;

/// Reads what a refused client still sends: were the connection closed before that, the system would drop the
/// answer. A client that sends for longer may lose it.
pub(super) async fn drain(mut body: Body) {
    let mut left = LINGER_BYTES;
    let rest = async {
        while let Some(Ok(frame)) =
            std::future::poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await
        {
            left = left.saturating_sub(frame.data_ref().map_or(0, Bytes::len));
            if left == 0 {
                return;
            }
        }
    };
    let _ = timeout(LINGER, rest).await;
}

/// What ended the stream of requests, for the answer.
pub(super) type Fault = Arc<OnceLock<Status>>;

/// The texts of a body as the body of a gRPC request.
pub(super) struct Texts {
    body: Body,
    method: &'static Method,
    limit: usize,
    patience: Duration,
    buffer: BytesMut,
    scan: Scan,
    /// When the text that has begun must have ended. Between two texts a stream may be silent for ever.
    deadline: Option<Pin<Box<Sleep>>>,
    ended: bool,
    charge: Charge,
    fault: Fault,
}

impl Texts {
    /// Texts of at most `limit` bytes, each of which may take `patience` to arrive.
    ///
    /// # Errors
    /// When the connection holds too much already.
    pub(super) fn new(
        body: Body,
        method: &'static Method,
        limit: usize,
        patience: Duration,
        account: &Account,
    ) -> Result<Self, Status> {
        let charge = account.charge(0).map_err(status::memory_full)?;
        let (buffer, scan) = (BytesMut::new(), Scan::default());
        Ok(Self {
            body,
            method,
            limit,
            patience,
            buffer,
            scan,
            deadline: None,
            ended: false,
            charge,
            fault: Fault::default(),
        })
    }

    /// Where the reason will be if the stream of requests ends with an error.
    pub(super) fn fault(&self) -> Fault {
        Fault::clone(&self.fault)
    }

    /// The one message of a method that takes no more. As with etcd, what follows the first text is read and
    /// not looked at.
    ///
    /// # Errors
    /// If the body is too large, does not end in time, or is not that message.
    pub(super) async fn only(mut self) -> Result<Bytes, Status> {
        let patience = self.patience;
        let whole = async {
            while !self.ended {
                std::future::poll_fn(|context| self.poll_more(context)).await?;
            }
            Ok::<(), Status>(())
        };
        let read = timeout(patience, whole).await;
        if let Err(status) = read.unwrap_or_else(|_| Err(status::request_never_ends(patience))) {
            drain(self.body).await;
            return Err(status);
        }
        self.message(self.buffer.len())
    }

    /// Reads the next bytes of the body.
    fn poll_more(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        match ready!(Pin::new(&mut self.body).poll_frame(context)) {
            None => self.ended = true,
            Some(Err(_)) => return Poll::Ready(Err(status::canceled())),
            Some(Ok(frame)) => {
                if let Ok(data) = frame.into_data() {
                    let length = self.buffer.len() + data.len();
                    if length > self.limit {
                        return Poll::Ready(Err(status::json_too_large(self.limit)));
                    }
                    self.charge.resize(length).map_err(status::memory_full)?;
                    self.buffer.extend_from_slice(&data);
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    /// The first `length` bytes as a message with its prefix.
    fn message(&mut self, length: usize) -> Result<Bytes, Status> {
        let mut out = vec![0; PREFIX];
        request::decode(self.method.input, &self.buffer[..length], &mut out)
            .map_err(|error| status::invalid_json(&error))?;
        let size = u32::try_from(out.len() - PREFIX).map_err(|error| status::internal(&error))?;
        (&mut out[1..PREFIX]).put_u32(size);
        self.buffer.advance(length);
        Ok(out.into())
    }

    fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        loop {
            if let Some(length) = self.scan.end(&self.buffer) {
                (self.scan, self.deadline) = (Scan::default(), None);
                return Poll::Ready(Some(self.message(length)));
            }
            if self.ended {
                let is_rest = !self.buffer.trim_ascii().is_empty();
                return Poll::Ready(is_rest.then(|| self.message(self.buffer.len())));
            }
            if self.poll_more(context)?.is_pending() {
                return self.poll_deadline(context).map(|late| Some(Err(late)));
            }
        }
    }

    fn poll_deadline(&mut self, context: &mut Context<'_>) -> Poll<Status> {
        if self.scan.depth == 0 {
            return Poll::Pending;
        }
        let deadline = self.deadline.get_or_insert_with(|| Box::pin(sleep(self.patience)));
        deadline.as_mut().poll(context).map(|()| status::request_never_ends(self.patience))
    }
}

impl HttpBody for Texts {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let next = ready!(self.poll_message(context));
        if let Some(Err(status)) = &next {
            let _ = self.fault.set(status.clone());
        }
        Poll::Ready(next.map(|message| message.map(Frame::data)))
    }
}

/// Looks for the end of a text that comes in pieces.
#[derive(Default)]
struct Scan {
    seen: usize,
    depth: usize,
    in_string: bool,
    is_escaped: bool,
}

impl Scan {
    /// How long the first text is, once its last bracket is there. What does not begin with one is no request
    /// and ends at once.
    fn end(&mut self, bytes: &[u8]) -> Option<usize> {
        for byte in &bytes[self.seen..] {
            self.seen += 1;
            if self.in_string {
                self.in_string = self.is_escaped || *byte != b'"';
                self.is_escaped = !self.is_escaped && *byte == b'\\';
                continue;
            }
            match byte {
                b'"' if self.depth > 0 => self.in_string = true,
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' if self.depth > 1 => self.depth -= 1,
                b'}' | b']' => return Some(self.seen),
                _ if self.depth > 0 || byte.is_ascii_whitespace() => {}
                _ => return Some(bytes.len()),
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt, stream};
    use http_body_util::BodyExt;
    use tonic::Code;

    use super::*;
    use crate::api::json_gateway::paths;
    use crate::transport::Memory;

    fn stalling(path: &str, begun: &'static str, account: &Account) -> Texts {
        let begun = stream::iter([Ok::<_, std::io::Error>(Bytes::from(begun))]);
        let body = Body::from_stream(begun.chain(stream::pending()));
        let method = paths::method(path).unwrap();
        Texts::new(body, method, 100, Duration::from_millis(1), account).unwrap()
    }

    #[tokio::test]
    async fn a_stream_may_be_silent_between_two_texts_but_not_within_one() {
        let account = Memory::default().account();
        let mut within = stalling("/v3/watch", "{} {", &account);
        within.frame().await.unwrap().unwrap();
        assert_eq!(within.frame().await.unwrap().unwrap_err().code(), Code::DeadlineExceeded);
        let mut between = stalling("/v3/watch", "{} ", &account);
        between.frame().await.unwrap().unwrap();
        assert!(futures::poll!(between.frame()).is_pending() && between.deadline.is_none());
    }

    #[tokio::test]
    async fn a_request_that_stalls_is_given_up() {
        let account = Memory::default().account();
        let refusal = stalling("/v3/kv/put", "{\"key\":", &account).only().await.unwrap_err();
        assert_eq!(refusal.code(), Code::DeadlineExceeded);
        assert_eq!(account.held(), 0);
    }

    #[test]
    fn texts_end_with_their_last_bracket_however_they_come() {
        for (bytes, length) in [
            (r#"{"a":"}\"}\\"}{"b""#, Some(14)),
            (" \n{\"a\":[{}]} ", Some(12)),
            ("{\"a\":{}", None),
            ("  ", None),
            ("bad", Some(3)),
            ("}", Some(1)),
        ] {
            assert_eq!(Scan::default().end(bytes.as_bytes()), length, "{bytes}");
            let mut scan = Scan::default();
            let found = (1..=bytes.len()).find_map(|some| scan.end(&bytes.as_bytes()[..some]));
            assert_eq!(found, length.map(|length| if bytes == "bad" { 1 } else { length }));
        }
    }
}
