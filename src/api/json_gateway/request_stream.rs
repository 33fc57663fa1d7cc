//! Converts a request body of concatenated JSON texts to gRPC messages.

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
use crate::errors;
use etcd_net::transport::{Account, Charge, Purpose, Reservation};

/// How long the body of a rejected request is drained.
const LINGER: Duration = Duration::from_secs(1);
/// The most bytes of a rejected request's body that are read and discarded.
const LINGER_BYTES: usize = 16 << 20;
/// The size of gRPC's message prefix: the compressed flag and the length.
const PREFIX: usize = 5;

/// Drains the body of a rejected request. Closing a socket with unread data sends a TCP reset,
/// which can discard the response.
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

/// The error that ended a request stream, shared with the response body.
pub(super) type RequestError = Arc<OnceLock<Status>>;

/// A JSON request body, readable as the body of a gRPC request.
pub(super) struct RequestStream {
    body: Body,
    method: &'static Method,
    limit: usize,
    read_timeout: Duration,
    buffer: BytesMut,
    scan: Scan,
    /// The deadline of a partly received JSON text. Between two texts a stream may idle without
    /// limit.
    deadline: Option<Pin<Box<Sleep>>>,
    ended: bool,
    /// The memory for a body of known length, and for what arrives beyond that.
    reserved: Option<Reservation>,
    charge: Charge,
    request_error: RequestError,
}

impl RequestStream {
    /// Each JSON text may have up to `limit` bytes and take up to `read_timeout` to arrive.
    pub(super) fn new(
        body: Body,
        method: &'static Method,
        limit: usize,
        read_timeout: Duration,
        account: &Account,
    ) -> Result<Self, Status> {
        let charge = account.charge(0).map_err(errors::memory_full)?;
        let buffer = BytesMut::new();
        let scan = Scan::default();
        Ok(Self {
            body,
            method,
            limit,
            read_timeout,
            buffer,
            scan,
            deadline: None,
            ended: false,
            reserved: None,
            charge,
            request_error: RequestError::default(),
        })
    }

    pub(super) fn request_error(&self) -> RequestError {
        RequestError::clone(&self.request_error)
    }

    /// Waits for the memory of a body whose `Content-Length` is `length`. Returns whether it had to.
    pub(super) async fn reserve(&mut self, account: &Account, length: usize) -> bool {
        if length > self.limit {
            return false;
        }
        self.reserved = account.try_reserve(Purpose::Request, length).ok();
        let waits = self.reserved.is_none();
        if waits {
            self.reserved = Some(account.reserve(Purpose::Request, length).await);
        }
        waits
    }

    /// The message of a single-message request. As in etcd, input after the first JSON text is read
    /// and ignored. The second value accounts for the message's memory.
    pub(super) async fn only(mut self) -> Result<(Bytes, (Option<Reservation>, Charge)), Status> {
        let read_timeout = self.read_timeout;
        let whole = async {
            while !self.ended {
                std::future::poll_fn(|context| self.poll_more(context)).await?;
            }
            Ok::<(), Status>(())
        };
        let read = timeout(read_timeout, whole).await;
        if let Err(status) = read.unwrap_or_else(|_| Err(errors::request_never_ends(read_timeout)))
        {
            drain(self.body).await;
            return Err(status);
        }
        Ok((self.message(self.buffer.len())?, (self.reserved, self.charge)))
    }

    fn poll_more(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        match ready!(Pin::new(&mut self.body).poll_frame(context)) {
            None => self.ended = true,
            Some(Err(error)) => return Poll::Ready(Err(errors::of_body(&error))),
            Some(Ok(frame)) => {
                if let Ok(data) = frame.into_data() {
                    let length = self.buffer.len() + data.len();
                    if length > self.limit {
                        return Poll::Ready(Err(errors::json_too_large(self.limit)));
                    }
                    let reserved = self.reserved.as_ref().map_or(0, Reservation::bytes);
                    self.charge
                        .resize(length.saturating_sub(reserved))
                        .map_err(errors::memory_full)?;
                    self.buffer.extend_from_slice(&data);
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Converts the first `length` buffered bytes to a length-prefixed gRPC message.
    fn message(&mut self, length: usize) -> Result<Bytes, Status> {
        let mut out = vec![0; PREFIX];
        request::decode(self.method.input, &self.buffer[..length], &mut out)
            .map_err(|error| errors::invalid_json(&error))?;
        let size = u32::try_from(out.len() - PREFIX).map_err(|error| errors::internal(&error))?;
        (&mut out[1..PREFIX]).put_u32(size);
        self.buffer.advance(length);
        Ok(out.into())
    }

    fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        loop {
            if let Some(length) = self.scan.end(&self.buffer) {
                self.scan = Scan::default();
                self.deadline = None;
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
        let deadline = self.deadline.get_or_insert_with(|| Box::pin(sleep(self.read_timeout)));
        deadline.as_mut().poll(context).map(|()| errors::request_never_ends(self.read_timeout))
    }
}

impl HttpBody for RequestStream {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let next = ready!(self.poll_message(context));
        if let Some(Err(status)) = &next {
            let _ = self.request_error.set(status.clone());
        }
        Poll::Ready(next.map(|message| message.map(Frame::data)))
    }
}

/// Finds the end of a JSON text that arrives in chunks.
#[derive(Default)]
struct Scan {
    seen: usize,
    depth: usize,
    in_string: bool,
    is_escaped: bool,
}

impl Scan {
    /// The length of the first JSON text, once its closing bracket has arrived. Input that does not
    /// start with a bracket ends at once, and then fails to decode.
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
    use crate::json_gateway::paths;
    use etcd_net::transport::Memory;

    fn stalling(path: &str, begun: &'static str, account: &Account) -> RequestStream {
        let begun = stream::iter([Ok::<_, std::io::Error>(Bytes::from(begun))]);
        let body = Body::from_stream(begun.chain(stream::pending()));
        let method = paths::method(path).unwrap();
        RequestStream::new(body, method, 100, Duration::from_millis(1), account).unwrap()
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
