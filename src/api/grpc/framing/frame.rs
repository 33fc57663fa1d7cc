//! gRPC's length-prefixed messages: a compressed flag, a four-byte length, the message.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use hyper::body::Body;
use prost::Message;
use tonic::Status;

use super::decoded_size::decoded_size;
use super::encoding::{Encoding, STEP, gunzip};
use crate::api::errors;
use crate::api::stall::StallTimer;
use crate::transport::{Account, Charge};
use crate::types::method::Method;

/// Messages up to this size are covered by the memory charge of their call.
const COVERED: usize = 1024;

const PREFIX: usize = 5;

/// How long a client may stall inside a message, or before it ends a single-message request.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Reads messages from a request body.
pub(crate) struct Frames<B> {
    body: B,
    buffer: BytesMut,
    /// Whether the buffer's allocation has held an earlier message.
    is_reused: bool,
    limit: usize,
    encoding: Encoding,
    ended: bool,
    stall: StallTimer,
    account: Account,
    /// The memory charge for the message being received, or for the last one returned.
    charge: Option<Charge>,
    /// The message of a single-message request, held until the body has ended.
    only: Option<(Bytes, Option<Charge>)>,
    /// The result of a long decompression, held while the task yields to other calls.
    decompressed: Option<Result<Bytes, Status>>,
}

impl<B: Body<Data = Bytes> + Unpin> Frames<B> {
    pub(crate) fn new(body: B, limit: usize, account: Account) -> Self {
        Self {
            body,
            buffer: BytesMut::new(),
            is_reused: false,
            limit,
            encoding: Encoding::Identity,
            ended: false,
            stall: StallTimer::new(STALL_TIMEOUT),
            account,
            charge: None,
            only: None,
            decompressed: None,
        }
    }

    /// Accepts compressed messages. The size limit then also applies after decompression.
    pub(crate) fn with_encoding(self, encoding: Encoding) -> Self {
        Self { encoding, ..self }
    }

    /// Charges `bytes` for the current request message to the connection's memory account.
    pub(crate) fn charge(&mut self, bytes: usize) -> Result<(), Status> {
        let result = match &mut self.charge {
            Some(charge) => charge.resize(bytes),
            None if bytes <= COVERED => Ok(()),
            None => self.account.charge(bytes).map(|charge| self.charge = Some(charge)),
        };
        result.map_err(errors::memory_full)
    }

    /// Charges the connection for the decoded size of the current message. It must be called before
    /// decoding.
    pub(crate) fn charge_decoded(
        &mut self,
        method: Method,
        message: &[u8],
        max_ops: usize,
    ) -> Result<(), Status> {
        match decoded_size(method, message, max_ops)? {
            0 => Ok(()),
            weight => self.charge(message.len() + weight),
        }
    }

    /// The next message, or `None` at the end of the body. It is copied out of the connection's
    /// buffer, so that a retained key does not keep that buffer alive.
    pub(crate) fn poll_next(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Status>>> {
        if let Some(message) = self.decompressed.take() {
            return Poll::Ready(Some(message));
        }
        if self.buffer.is_empty() {
            // Free the memory of the previous request message now, because the client may never
            // send another.
            self.charge = None;
            (self.buffer, self.is_reused) = (BytesMut::new(), false);
        }
        loop {
            if let Some(length) = self.length()? {
                self.charge(length)?;
                let is_compressed = self.buffer.first() == Some(&1);
                if let Some(message) = self.take_message(length) {
                    if is_compressed {
                        return self.decompress(context, &message).map(Some);
                    }
                    return Poll::Ready(Some(Ok(message)));
                }
                self.buffer.reserve(PREFIX + length - self.buffer.len());
            }
            if self.ended {
                let whole = self.buffer.is_empty();
                self.buffer.clear();
                return Poll::Ready((!whole).then(|| Err(errors::truncated())));
            }
            let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) else {
                if self.buffer.is_empty() {
                    return Poll::Pending;
                }
                return self.stall.poll(context).map(|status| Some(Err(status)));
            };
            self.stall.reset();
            match frame {
                Some(Ok(frame)) => {
                    // gRPC requests have no trailers; ignore them.
                    let Ok(data) = frame.into_data() else { continue };
                    if let Some(message) = self.whole(&data)? {
                        return Poll::Ready(Some(Ok(message)));
                    }
                    if self.buffer.is_empty()
                        && let Some(length) = length_of(&data, self.limit, self.encoding)?
                    {
                        self.charge(length)?;
                        self.buffer.reserve(data.len().max(PREFIX + length));
                    }
                    self.buffer.extend_from_slice(&data);
                }
                Some(Err(_)) => {
                    self.ended = true;
                    self.buffer.clear();
                    return Poll::Ready(Some(Err(errors::canceled())));
                }
                None => self.ended = true,
            }
        }
    }

    /// Removes the first message from the buffer, if all its `length` bytes are there. A message
    /// that the buffer was allocated for takes the buffer along; any other is copied.
    fn take_message(&mut self, length: usize) -> Option<Bytes> {
        let end = PREFIX + length;
        let message = self.buffer.get(PREFIX..end)?;
        if !self.is_reused && self.buffer.capacity() == end {
            return Some(std::mem::take(&mut self.buffer).freeze().split_off(PREFIX));
        }
        let message = Bytes::copy_from_slice(message);
        self.buffer.advance(end);
        self.is_reused = true;
        Some(message)
    }

    /// Decompresses a message. A small input can cause much work, so it then yields to the
    /// connection's other calls.
    fn decompress(
        &mut self,
        context: &Context<'_>,
        compressed: &[u8],
    ) -> Poll<Result<Bytes, Status>> {
        let mut size = 0;
        let message = gunzip(compressed, self.limit, |bytes| {
            size = bytes;
            self.charge(compressed.len() + bytes)
        });
        let message = message.and_then(|message| self.charge(size).map(|()| message.into()));
        if size <= STEP {
            return Poll::Ready(message);
        }
        self.decompressed = Some(message);
        context.waker().wake_by_ref();
        Poll::Pending
    }

    #[cfg(any(test, fuzzing))]
    pub(crate) async fn next(&mut self) -> Option<Result<Bytes, Status>> {
        std::future::poll_fn(|context| self.poll_next(context)).await
    }

    /// The message of a single-message request. It also waits for END_STREAM: an earlier response
    /// would reset the stream, and h2 counts a client's frames on reset streams as errors, of which
    /// it tolerates only so many per connection.
    pub(crate) fn poll_only(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, Status>> {
        loop {
            let Poll::Ready(next) = self.poll_next(context)? else {
                return self.stall.poll(context).map(Err);
            };
            match (next, self.only.take()) {
                (Some(message), None) => self.only = Some((message, self.charge.take())),
                (None, Some((message, charge))) => {
                    self.charge = charge;
                    return Poll::Ready(Ok(message));
                }
                (None, None) => return Poll::Ready(Err(errors::truncated())),
                (Some(_), Some(_)) => return Poll::Ready(Err(errors::one_message_too_many())),
            }
        }
    }

    pub(crate) async fn only(&mut self) -> Result<Bytes, Status> {
        std::future::poll_fn(|context| self.poll_only(context)).await
    }

    /// Fast path with one copy less, for when `data` is exactly one uncompressed gRPC message.
    fn whole(&mut self, data: &Bytes) -> Result<Option<Bytes>, Status> {
        if !self.buffer.is_empty() || data.first() != Some(&0) {
            return Ok(None);
        }
        let length = length_of(data, self.limit, self.encoding)?;
        let Some(message) = data.get(PREFIX..).filter(|rest| length == Some(rest.len())) else {
            return Ok(None);
        };
        self.charge(message.len())?;
        Ok(Some(Bytes::copy_from_slice(message)))
    }

    fn length(&self) -> Result<Option<usize>, Status> {
        length_of(&self.buffer, self.limit, self.encoding)
    }
}

/// The length of the message at the start of `bytes`; `None` while its prefix is incomplete.
fn length_of(bytes: &[u8], limit: usize, encoding: Encoding) -> Result<Option<usize>, Status> {
    let Some(([flag], rest)) = bytes.split_first_chunk() else { return Ok(None) };
    let Some(length) = rest.first_chunk() else { return Ok(None) };
    match (flag, encoding) {
        (0, _) | (1, Encoding::Gzip) => {}
        (1, Encoding::Identity) => return Err(errors::unexpected_compression()),
        (other, _) => return Err(errors::unknown_payload_format(*other)),
    }
    let length = u32::from_be_bytes(*length) as usize;
    if length > limit {
        return Err(errors::message_too_large(length, limit));
    }
    Ok(Some(length))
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
    use crate::proto::etcdserverpb::PutRequest;
    use crate::transport::Memory;

    fn account() -> Account {
        Memory::default().account()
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
    async fn a_message_takes_the_buffer_along_only_if_it_fills_it() {
        let bytes = written(&[10_000, 10]);
        let first = written(&[10_000]).len();
        for (end, is_moved) in [(first, true), (bytes.len(), false)] {
            let (chunks, body) = futures::channel::mpsc::unbounded();
            let mut frames = Frames::new(StreamBody::new(body), 20_000, account());
            let send = |bytes| chunks.unbounded_send(std::io::Result::Ok(Frame::data(bytes)));
            send(bytes.slice(..100)).unwrap();
            assert!(futures::poll!(Box::pin(frames.next())).is_pending());
            let buffered = frames.buffer[PREFIX..].as_ptr();
            send(bytes.slice(100..end)).unwrap();
            let message = frames.next().await.unwrap().unwrap();
            assert_eq!(message, bytes.slice(PREFIX..first));
            assert_eq!(message.as_ptr() == buffered, is_moved);
        }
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
        assert!(account.held() >= 10_000);
        send(bytes.slice(PREFIX..));
        assert!(frames.next().await.unwrap().is_ok() && account.held() >= 10_000);
        assert!(frames.next().await.unwrap().is_ok() && account.held() < 100);
        assert!(futures::poll!(Box::pin(frames.next())).is_pending());
        assert_eq!(frames.buffer.capacity(), 0, "kept for a message that may never come");
        drop(frames);
        assert_eq!(account.held(), 0);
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
        frames.stall = StallTimer::new(Duration::from_millis(1));
        let send = |bytes| chunks.unbounded_send(std::io::Result::Ok(Frame::data(bytes))).unwrap();
        send(written(&[10]));
        assert!(frames.next().await.unwrap().is_ok());
        assert!(tokio::time::timeout(Duration::from_millis(20), frames.next()).await.is_err());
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
        for (connection, expected) in [(200_000, Ok(100_000)), (50_000, Err(8))] {
            let limits = crate::transport::MemoryLimits { connection, ..Default::default() };
            let account = Memory::new(limits).account();
            let body = http_body_util::Full::new(bytes.clone());
            let mut frames =
                Frames::new(body, 1 << 20, account.clone()).with_encoding(Encoding::Gzip);
            let held = frames.only().await.map(|_| account.held());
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
