//! Accepts HTTP/2 requests with any `:authority`, as etcd does.
//!
//! gRPC clients put their target into `:authority`, even a socket path, a list or a whole URL. h2
//! resets such streams with PROTOCOL_ERROR before our code runs, and has no option to allow them.
//! So this wrapper sits between the socket and h2, buffers each header block until it is complete,
//! and overwrites an invalid `:authority` in place.

use std::ops::Range;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use super::frames::{CONTINUATION, HEADERS, Head, PREFACE};
use crate::transport::socket::forward::forward_writes;

mod block;
mod huffman;

const HEAD: usize = 9;
const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;
const PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;
/// Limits of a header block that is inspected; h2 itself refuses larger ones.
const MAX_HEADER_BLOCK: usize = 65 << 10;
const MAX_HEADER_FRAMES: usize = 8;
/// Bytes to read from the socket at a time while an HTTP/2 header block is incomplete.
const READ: usize = 8 << 10;

/// A client's HTTP/2 byte stream in which every `:authority` is one that h2 accepts.
pub(crate) struct AnyAuthority<S> {
    inner: S,
    heads: Heads,
    /// Buffered input, of which the first `free` bytes are ready for h2.
    held: BytesMut,
    free: usize,
}

impl<S> AnyAuthority<S> {
    pub(crate) fn of(inner: S) -> Self {
        Self { inner, heads: Heads::default(), held: BytesMut::new(), free: 0 }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for AnyAuthority<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<std::io::Result<()>> {
        let this = &mut *self;
        while this.free == 0 {
            if this.held.is_empty() {
                let before = buffer.filled().len();
                ready!(Pin::new(&mut this.inner).poll_read(context, buffer))?;
                let bytes = buffer.filled_mut().get_mut(before..).unwrap_or_default();
                let free = this.heads.read(bytes);
                this.held.extend_from_slice(bytes.get(free..).unwrap_or_default());
                buffer.set_filled(before + free);
                if free > 0 || this.held.is_empty() {
                    return Poll::Ready(Ok(()));
                }
            }
            this.held.reserve(READ);
            let count = ready!(pin!(this.inner.read_buf(&mut this.held)).poll(context))?;
            // At EOF the header block can never be completed, so pass it on as it is.
            this.free = if count == 0 { this.held.len() } else { this.heads.read(&mut this.held) };
        }
        let count = this.free.min(buffer.remaining());
        buffer.put_slice(this.held.get(..count).unwrap_or_default());
        this.held.advance(count);
        this.free -= count;
        if this.held.is_empty() {
            // Free the buffer, since the connection may live for months.
            this.held = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for AnyAuthority<S> {
    forward_writes!();
}

/// Finds the header blocks in a client's byte stream.
pub(crate) struct Heads {
    /// Bytes left of the HTTP/2 connection preface, or of a frame that is passed on uninspected.
    skip: usize,
}

impl Default for Heads {
    fn default() -> Self {
        Self { skip: PREFACE }
    }
}

/// How much of a header block (HEADERS and CONTINUATION frames) is in the buffer.
enum Request {
    Whole(usize),
    Begun,
    /// The header block is too long or interrupted by another frame; h2 will refuse it.
    Refused,
}

impl Heads {
    /// Repairs the complete header blocks in `bytes` and returns how many bytes are ready for h2.
    /// The caller must pass the rest again, with more input appended.
    pub(crate) fn read(&mut self, bytes: &mut [u8]) -> usize {
        let mut at = 0;
        loop {
            let skipped = self.skip.min(bytes.len() - at);
            self.skip -= skipped;
            at += skipped;
            let Some((head, length)) = frame(bytes, at) else { return at };
            if head.kind == HEADERS {
                let rest = bytes.get_mut(at..).unwrap_or_default();
                match request(rest) {
                    Request::Whole(end) => {
                        repair(rest.get_mut(..end).unwrap_or_default());
                        at += end;
                        continue;
                    }
                    Request::Begun => return at,
                    Request::Refused => {}
                }
            }
            self.skip = HEAD + length;
        }
    }
}

/// The frame header at offset `at` and its payload length; `None` if the header is incomplete.
fn frame(bytes: &[u8], at: usize) -> Option<(Head, usize)> {
    bytes.get(at..)?.first_chunk().map(Head::read)
}

fn request(bytes: &[u8]) -> Request {
    let mut end = 0;
    for number in 0..MAX_HEADER_FRAMES {
        let Some((head, length)) = frame(bytes, end) else { return Request::Begun };
        end += HEAD + length;
        if end > MAX_HEADER_BLOCK || (number > 0 && head.kind != CONTINUATION) {
            return Request::Refused;
        }
        if end > bytes.len() {
            return Request::Begun;
        }
        if head.flags & END_HEADERS != 0 {
            return Request::Whole(end);
        }
    }
    Request::Refused
}

/// Repairs `:authority` in the frames of one header block.
fn repair(bytes: &mut [u8]) {
    let Some((head, length)) = frame(bytes, 0) else { return };
    let Some(first) = fields(bytes, head, length) else { return };
    if head.flags & END_HEADERS != 0 {
        block::repair(bytes.get_mut(first).unwrap_or_default());
        return;
    }
    let mut parts = vec![first];
    let mut end = HEAD + length;
    while let Some((_, length)) = frame(bytes, end) {
        parts.push(end + HEAD..end + HEAD + length);
        end += HEAD + length;
    }
    let part = |part: &Range<usize>| bytes.get(part.clone()).unwrap_or_default();
    let mut whole = parts.iter().map(part).collect::<Vec<_>>().concat();
    block::repair(&mut whole);
    let mut rest = &*whole;
    for part in parts {
        let (repaired, others) = rest.split_at(part.len().min(rest.len()));
        bytes.get_mut(part).unwrap_or_default().copy_from_slice(repaired);
        rest = others;
    }
}

/// The range of the field block fragment in a HEADERS frame (RFC 9113, section 6.2).
fn fields(bytes: &[u8], head: Head, length: usize) -> Option<Range<usize>> {
    let mut begin = HEAD;
    let mut end = HEAD + length;
    if head.flags & PADDED != 0 {
        end = end.checked_sub(usize::from(*bytes.get(begin)?))?;
        begin += 1;
    }
    if head.flags & PRIORITY != 0 {
        begin += PRIORITY_BYTES;
    }
    (begin <= end).then_some(begin..end)
}

#[cfg(test)]
mod tests;
