//! gRPC's length-prefixed messages: a compressed flag, a four-byte length, the message.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::BoxError;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::Body;
use prost::Message;
use tonic::Status;

use super::decoded_size::decoded_size;
use super::encoding::{Encoding, MAX_RATIO, STEP, gunzip};
use crate::errors;
use crate::stall::StallTimer;
use etcd_base::types::method::Method;
use etcd_net::transport::{Account, Purpose, Reservation, Reserver};

/// Messages up to this size are covered by the memory charge of their call.
const COVERED: usize = 1024;

const PREFIX: usize = 5;

/// How long a client may stall inside a message, or before it ends a single-message request.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Reads messages from a request body. After a message's prefix it reads no further until there is
/// memory for the message, so that flow control makes the client wait.
pub struct Frames<B> {
    body: B,
    /// The unconsumed part of the body's last chunk.
    chunk: Bytes,
    /// The prefix of the next message, of which `prefix_len` bytes have arrived.
    prefix: [u8; PREFIX],
    prefix_len: usize,
    /// What has arrived of the message; `None` until its memory is reserved.
    message: Option<Vec<u8>>,
    limit: usize,
    encoding: Encoding,
    ended: bool,
    stall: StallTimer,
    /// Set while a message with reserved memory waits for more of its bytes.
    too_slow: Option<BoxFuture<'static, ()>>,
    memory: Reserver,
    is_prepaid: bool,
    /// The memory of the message being received, or of the last one returned.
    reserved: Option<Reservation>,
    decoded: Option<Reservation>,
    /// The message of a single-message request, held until the body has ended.
    only: Option<Bytes>,
    /// The result of a long decompression, held while the task yields to other calls.
    decompressed: Option<Result<Bytes, Status>>,
}

impl<B> Frames<B> {
    pub fn new(body: B, limit: usize, account: Account) -> Self {
        Self {
            body,
            chunk: Bytes::new(),
            prefix: [0; PREFIX],
            prefix_len: 0,
            message: None,
            limit,
            encoding: Encoding::Identity,
            ended: false,
            stall: StallTimer::new(STALL_TIMEOUT),
            too_slow: None,
            memory: Reserver::new(account),
            is_prepaid: false,
            reserved: None,
            decoded: None,
            only: None,
            decompressed: None,
        }
    }

    /// Accepts compressed messages. The size limit then also applies after decompression.
    pub fn with_encoding(self, encoding: Encoding) -> Self {
        Self { encoding, ..self }
    }

    /// Sets whether the source of the body has accounted for the memory of its messages.
    pub(crate) fn prepaid(self, is_prepaid: bool) -> Self {
        Self { is_prepaid, ..self }
    }

    /// Releases the memory of the last message, and returns its amount.
    pub(crate) fn release(&mut self) -> usize {
        self.reserved.take().map_or(0, |reserved| reserved.bytes())
    }

    /// Waits for the memory that the current message takes when decoded.
    pub async fn reserve_decoded(
        &mut self,
        method: Method,
        message: &[u8],
        max_ops: usize,
    ) -> Result<(), Status> {
        let bytes = decoded_size(method, message, max_ops)?;
        let max = self.memory.account.max_reservation(Purpose::Decoded);
        if bytes > max {
            return Err(errors::response_exceeds_memory(max, &self.memory.account));
        }
        if bytes > COVERED {
            self.decoded = Some(self.memory.account.reserve(Purpose::Decoded, bytes).await);
        }
        Ok(())
    }

    /// Consumes the chunk up to the end of a message; `None` if the message needs another chunk.
    fn poll_message(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        let count = self.chunk.len().min(PREFIX - self.prefix_len);
        self.chunk.copy_to_slice(&mut self.prefix[self.prefix_len..][..count]);
        self.prefix_len += count;
        if self.prefix_len < PREFIX {
            return Poll::Ready(Ok(None));
        }
        let length = length_of(self.prefix, self.limit, self.encoding)?;
        if self.only.is_some() {
            return Poll::Ready(Err(errors::one_message_too_many()));
        }
        let ratio = if self.is_compressed() { MAX_RATIO } else { 0 };
        let needed = length + length.saturating_mul(ratio).min(self.limit);
        if self.message.is_none() && needed > COVERED && !self.is_prepaid {
            self.reserved = Some(ready!(self.memory.poll(context, Purpose::Request, needed)));
        }
        let message = self.message.get_or_insert_with(|| Vec::with_capacity(length));
        let count = self.chunk.len().min(length - message.len());
        message.extend_from_slice(&self.chunk[..count]);
        self.chunk.advance(count);
        self.memory.account.count_received(count);
        if message.len() < length {
            return Poll::Ready(Ok(None));
        }
        self.prefix_len = 0;
        self.too_slow = None;
        Poll::Ready(Ok(self.message.take().map(Bytes::from)))
    }

    /// Waits for the error of a message that has stalled, or that arrives too slowly.
    fn poll_timeout(&mut self, context: &mut Context<'_>) -> Poll<Status> {
        if self.message.is_some() && self.reserved.is_some() {
            let watch = || self.memory.account.clone().until_sending_too_slowly().boxed();
            if self.too_slow.get_or_insert_with(watch).poll_unpin(context).is_ready() {
                self.too_slow = None;
                return Poll::Ready(errors::request_too_slow());
            }
        }
        self.stall.poll(context)
    }

    fn is_compressed(&self) -> bool {
        self.prefix[0] == 1
    }

    /// Decompresses a message. A small input can cause much work, so it then yields to the
    /// connection's other calls.
    fn decompress(
        &mut self,
        context: &Context<'_>,
        compressed: &[u8],
    ) -> Poll<Result<Bytes, Status>> {
        let message = gunzip(compressed, self.limit).map(Bytes::from);
        let size = message.as_ref().map_or(self.limit, Bytes::len);
        if let Some(reserved) = &mut self.reserved {
            reserved.shrink(size);
        }
        if size <= STEP {
            return Poll::Ready(message);
        }
        self.decompressed = Some(message);
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl<B: Body<Data = Bytes> + Unpin> Frames<B>
where
    BoxError: From<B::Error>,
{
    /// The next message, or `None` at the end of the body. It is copied out of the connection's
    /// buffer, so that a retained key does not keep that buffer alive.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        if let Some(message) = self.decompressed.take() {
            return Poll::Ready(Some(message));
        }
        if self.message.is_none() && self.only.is_none() {
            // Free the memory of the previous message now: the client may never send another.
            self.reserved = None;
        }
        loop {
            let message = match self.poll_message(context)? {
                Poll::Pending if self.has_failed() => None,
                message => ready!(message),
            };
            match message {
                Some(message) if self.is_compressed() => {
                    return self.decompress(context, &message).map(Some);
                }
                Some(message) => return Poll::Ready(Some(Ok(message))),
                // Even an empty chunk keeps its buffer alive.
                None => self.chunk = Bytes::new(),
            }
            if self.ended {
                let is_cut = std::mem::take(&mut self.prefix_len) > 0;
                return Poll::Ready(is_cut.then(|| Err(errors::truncated())));
            }
            let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) else {
                if self.prefix_len == 0 {
                    return Poll::Pending;
                }
                return self.poll_timeout(context).map(|status| Some(Err(status)));
            };
            self.stall.reset();
            match frame {
                // gRPC requests have no trailers; ignore them.
                Some(Ok(frame)) => self.chunk = frame.into_data().unwrap_or_default(),
                Some(Err(error)) => {
                    self.ended = true;
                    self.prefix_len = 0;
                    return Poll::Ready(Some(Err(errors::of_body(&*BoxError::from(error)))));
                }
                None => self.ended = true,
            }
        }
    }

    /// Whether the body has no data left and yet has not ended, so that an error comes next.
    fn has_failed(&self) -> bool {
        self.body.size_hint().exact() == Some(0) && !self.body.is_end_stream()
    }

    #[cfg(any(test, feature = "testing"))]
    pub(crate) async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        std::future::poll_fn(|context| self.poll_next(context)).await
    }

    /// The message of a single-message request. It also waits for END_STREAM: an earlier response
    /// would reset the stream, and h2 counts a client's frames on reset streams as errors, of which
    /// it tolerates only so many per connection.
    pub fn poll_only(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, Status>> {
        loop {
            let Poll::Ready(next) = self.poll_next(context)? else {
                if self.memory.is_waiting() {
                    return Poll::Pending;
                }
                return self.stall.poll(context).map(Err);
            };
            if next.is_none() {
                return Poll::Ready(self.only.take().ok_or_else(errors::truncated));
            }
            self.only = next;
        }
    }

    pub async fn only(&mut self) -> Result<Bytes, Status> {
        std::future::poll_fn(|context| self.poll_only(context)).await
    }
}

/// Validates the prefix of a message, and returns the length that it announces.
fn length_of(prefix: [u8; PREFIX], limit: usize, encoding: Encoding) -> Result<usize, Status> {
    let [flag, length @ ..] = prefix;
    match (flag, encoding) {
        (0, _) | (1, Encoding::Gzip) => {}
        (1, Encoding::Identity) => return Err(errors::unexpected_compression()),
        (other, _) => return Err(errors::unknown_payload_format(other)),
    }
    let length = u32::from_be_bytes(length) as usize;
    if length > limit {
        return Err(errors::message_too_large(length, limit));
    }
    Ok(length)
}

/// Appends a message with its prefix. Fails above 4 GiB.
pub(crate) fn write(message: &impl Message, out: &mut BytesMut) -> Result<(), Status> {
    begin(message.encoded_len(), out)?;
    append(message, out)
}

/// Appends the prefix of a message of `length` bytes and reserves room for it. Fails above 4 GiB.
pub(crate) fn begin(length: usize, out: &mut BytesMut) -> Result<(), Status> {
    let prefix =
        u32::try_from(length).map_err(|_| errors::response_too_large(u32::MAX as usize))?;
    out.reserve(PREFIX + length);
    out.put_u8(0);
    out.put_u32(prefix);
    Ok(())
}

/// Appends a protobuf message, or a part of one, without gRPC's length prefix.
pub(crate) fn append(message: &impl Message, out: &mut BytesMut) -> Result<(), Status> {
    message.encode(out).map_err(|error| errors::internal(&error))
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use http_body_util::StreamBody;
    use hyper::body::Frame;

    use super::*;
    use etcd_net::transport::Memory;
    use etcd_proto::etcdserverpb::PutRequest;

    fn account() -> Account {
        Memory::default().account()
    }

    /// A timer that has run out, and so fails whatever is waiting for it.
    async fn elapsed_timer() -> StallTimer {
        let mut timer = StallTimer::new(Duration::ZERO);
        std::future::poll_fn(|context| timer.poll(context)).await;
        timer
    }

    fn put(bytes: usize) -> PutRequest {
        PutRequest { key: "k".into(), value: vec![7; bytes].into(), ..Default::default() }
    }

    fn written(sizes: &[usize]) -> Bytes {
        let mut out = BytesMut::new();
        sizes.iter().for_each(|size| write(&put(*size), &mut out).unwrap());
        out.freeze()
    }

    async fn read(bytes: Bytes, chunk: usize, limit: usize) -> Vec<Result<usize, Status>> {
        let chunks: Vec<_> = bytes
            .chunks(chunk)
            .map(|chunk| Ok::<_, std::io::Error>(Frame::data(Bytes::copy_from_slice(chunk))))
            .collect();
        let mut frames = Frames::new(StreamBody::new(stream::iter(chunks)), limit, account());
        let mut read = Vec::new();
        while let Some(message) = frames.next().await {
            let failed = message.is_err();
            read.push(message.map(|bytes| PutRequest::decode(bytes).unwrap().value.len()));
            if failed {
                break;
            }
        }
        read
    }

    #[tokio::test]
    async fn messages_are_found_however_the_body_is_cut() {
        for chunk in [1, 3, 5, 6, 100, 10_000] {
            let sizes: Vec<_> = read(written(&[0, 10, 1_000]), chunk, 2_000)
                .await
                .into_iter()
                .map(Result::unwrap)
                .collect();
            assert_eq!(sizes, [0, 10, 1_000], "chunks of {chunk}");
        }
    }

    #[tokio::test]
    async fn a_message_waits_for_memory_and_that_is_no_stall() {
        let account = account();
        let all = account.reserve(Purpose::Request, usize::MAX).await;
        let mut frames =
            Frames::new(http_body_util::Full::new(written(&[1 << 20])), 2 << 20, account);
        assert!(frames.only().now_or_never().is_none() && frames.memory.is_waiting());
        frames.stall = elapsed_timer().await;
        assert!(frames.only().now_or_never().is_none());
        drop(all);
        assert_eq!(PutRequest::decode(frames.only().await.unwrap()).unwrap(), put(1 << 20));
    }

    #[tokio::test]
    async fn a_single_message_is_taken_only_once_the_body_has_ended() {
        let (chunks, body) = futures::channel::mpsc::unbounded();
        let mut frames = Frames::new(StreamBody::new(body), 1_000, account());
        let mut taken = Box::pin(frames.only());
        let first = Ok::<_, std::io::Error>(Frame::data(written(&[10])));
        chunks.unbounded_send(first).unwrap();
        assert!(futures::poll!(&mut taken).is_pending(), "returned before the end");
        drop(chunks);
        assert!(taken.await.is_ok());
        let body = stream::iter([Ok::<_, std::io::Error>(Frame::data(written(&[1, 2])))]);
        let refused = Frames::new(StreamBody::new(body), 1_000, account()).only().await;
        assert_eq!(refused.unwrap_err().code(), tonic::Code::Internal);
    }

    #[tokio::test]
    async fn a_message_is_charged_from_its_prefix_until_the_next_is_polled() {
        let account = account();
        let (chunks, body) = futures::channel::mpsc::unbounded();
        let mut frames = Frames::new(StreamBody::new(body), 20_000, account.clone());
        let send = |bytes: Bytes| {
            chunks.unbounded_send(Ok::<_, std::io::Error>(Frame::data(bytes))).unwrap();
        };
        let bytes = written(&[10_000, 10]);
        send(bytes.slice(..PREFIX));
        assert!(futures::poll!(Box::pin(frames.next())).is_pending());
        assert!(account.reserved(Purpose::Request) >= 10_000);
        send(bytes.slice(PREFIX..));
        assert!(
            frames.next().await.unwrap().is_ok() && account.reserved(Purpose::Request) >= 10_000
        );
        assert!(frames.next().await.unwrap().is_ok() && account.reserved(Purpose::Request) < 100);
        assert!(futures::poll!(Box::pin(frames.next())).is_pending());
        assert!(frames.message.is_none(), "kept for a message that may never come");
        drop(frames);
        assert_eq!(account.reserved(Purpose::Request), 0);
    }

    #[tokio::test]
    async fn a_body_that_stalls_is_given_up() {
        let body = StreamBody::new(stream::pending::<std::io::Result<Frame<Bytes>>>());
        let mut frames = Frames::new(body, 1_000, account());
        frames.stall = StallTimer::new(Duration::from_millis(1));
        assert_eq!(frames.only().await.unwrap_err().code(), tonic::Code::DeadlineExceeded);
    }

    #[tokio::test]
    async fn a_stream_may_be_silent_between_messages_but_not_within_one() {
        let (chunks, body) = futures::channel::mpsc::unbounded();
        let mut frames = Frames::new(StreamBody::new(body), 1_000, account());
        let send = |bytes| chunks.unbounded_send(std::io::Result::Ok(Frame::data(bytes))).unwrap();
        send(written(&[10]));
        assert!(frames.next().await.unwrap().is_ok());
        frames.stall = elapsed_timer().await;
        assert!(frames.next().now_or_never().is_none());
        send(written(&[10]).slice(..8));
        assert_eq!(frames.next().await.unwrap().unwrap_err().code(), tonic::Code::DeadlineExceeded);
    }

    #[tokio::test]
    async fn a_compressed_message_is_charged_by_its_decompressed_size() {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        std::io::Write::write_all(&mut encoder, &[7; 100_000]).unwrap();
        let compressed = encoder.finish().unwrap();
        let length = u32::try_from(compressed.len()).unwrap().to_be_bytes();
        let bytes = Bytes::from([&[1][..], &length, &compressed].concat());
        for (limit, expected) in [(1 << 20, Ok(100_000)), (50_000, Err(8))] {
            let account = account();
            let body = http_body_util::Full::new(bytes.clone());
            let mut frames =
                Frames::new(body, limit, account.clone()).with_encoding(Encoding::Gzip);
            let held = frames.only().await.map(|_| account.reserved(Purpose::Request));
            assert_eq!(held.map_err(|status| status.code() as i32), expected);
        }
    }

    #[tokio::test]
    async fn broken_bodies_are_named() {
        let last = |read: Vec<Result<usize, Status>>| read.last().unwrap().clone().unwrap_err();
        let large = last(read(written(&[5, 100]), 7, 50).await);
        assert_eq!(large.message(), "grpc: received message larger than max (105 vs. 50)");
        let cut = last(read(written(&[100]).slice(..50), 100, 200).await);
        assert_eq!(cut.message(), "unexpected EOF");
        let mut squeezed = written(&[1]).to_vec();
        squeezed[0] = 1;
        let squeezed = last(read(squeezed.into(), 100, 200).await);
        assert_eq!(squeezed.code(), tonic::Code::Internal);
    }
}
