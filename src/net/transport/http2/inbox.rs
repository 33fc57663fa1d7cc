//! Buffers the DATA frames of a request until its call reads them.
//!
//! h2 keeps a few hundred bytes and a whole read buffer alive for each unread frame, and closes a
//! connection that has too many small ones, such as a burst of lease renewals. So the connection's
//! task takes every frame out of h2 at once, joins the small ones, and reserves memory for the bytes.
//! The stream's flow-control window still opens only as the call reads.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use h2::{Reason, RecvStream};
use parking_lot::Mutex;

use crate::transport::{Account, BoxError, Full, Purpose, Reservation, charged};

/// A whole body of up to this size is covered by the memory charge of its call.
const COVERED: usize = 1024;
/// Smaller frames are joined into chunks of about this size.
const MIN_CHUNK: usize = 8 << 10;

/// The body of an HTTP/2 request. Its trailers are not read.
#[derive(Debug)]
pub struct Inbox(Content);

#[derive(Debug)]
enum Content {
    /// A small body that arrived together with its headers.
    Whole(Bytes),
    Arriving(Arc<Mutex<Queue>>),
}

#[derive(Debug)]
struct Queue {
    /// `None` once the body has ended or failed.
    stream: Option<RecvStream>,
    error: Option<BoxError>,
    chunks: VecDeque<Bytes>,
    /// The small frames that follow `chunks`.
    tail: Vec<u8>,
    /// The size of the last chunk that was read. Its window opens with the next read, so that a call
    /// that waits for memory holds no more than one window.
    taken: usize,
    account: Account,
    reserved: Option<Reservation>,
    reader: Waker,
    filler: Waker,
}

/// Moves frames from h2 into an [`Inbox`], until the body ends or is dropped.
pub(super) struct Filler(Weak<Mutex<Queue>>);

impl Inbox {
    /// The connection's task must poll the filler, if there is one, whenever h2 has read frames.
    pub(super) fn new(mut stream: RecvStream, account: &Account) -> (Self, Option<Filler>) {
        let first = match stream.poll_data(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Some(Ok(data))) => data,
            // h2 reports an end or an error again at the next poll.
            _ => Bytes::new(),
        };
        if first.len() <= COVERED && stream.is_end_stream() {
            let _ = stream.flow_control().release_capacity(first.len());
            return (Self(Content::Whole(first)), None);
        }
        let mut queue = Queue {
            stream: Some(stream),
            error: None,
            chunks: VecDeque::new(),
            tail: Vec::new(),
            taken: 0,
            account: account.clone(),
            reserved: None,
            reader: Waker::noop().clone(),
            filler: Waker::noop().clone(),
        };
        queue.push(first);
        let queue = Arc::new(Mutex::new(queue));
        let filler = Filler(Arc::downgrade(&queue));
        (Self(Content::Arriving(queue)), Some(filler))
    }

    /// The next chunk, whose memory stays reserved until it is dropped. The error is a
    /// [`Full`] if the client has sent more than can be buffered.
    pub(in crate::transport) fn poll_data(
        &mut self,
        context: &Context<'_>,
    ) -> Poll<Option<Result<Bytes, BoxError>>> {
        match &mut self.0 {
            Content::Whole(data) if data.is_empty() => Poll::Ready(None),
            Content::Whole(data) => Poll::Ready(Some(Ok(std::mem::take(data)))),
            Content::Arriving(queue) => queue.lock().poll_data(context),
        }
    }

    /// Whether the body was discarded for lack of memory, so that only the error is left to read.
    pub(in crate::transport) fn is_refused(&self) -> bool {
        let Content::Arriving(queue) = &self.0 else { return false };
        queue.lock().error.as_ref().is_some_and(|error| error.is::<Full>())
    }

    pub(in crate::transport) fn is_end_stream(&self) -> bool {
        matches!(&self.0, Content::Whole(data) if data.is_empty())
    }
}

impl Queue {
    fn fill(&mut self, context: &mut Context<'_>) {
        let mut has_news = false;
        while let Some(Poll::Ready(data)) = self.stream.as_mut().map(|it| it.poll_data(context)) {
            has_news = true;
            match data {
                Some(Ok(data)) => self.push(data),
                Some(Err(error)) => self.end(Some(error.into())),
                None => self.end(None),
            }
        }
        if has_news {
            self.reader.wake_by_ref();
        }
    }

    fn push(&mut self, data: Bytes) {
        match (self.account.try_reserve(Purpose::Unread, data.len()), &mut self.reserved) {
            (Ok(more), Some(reserved)) => reserved.merge(more),
            (Ok(first), none) => *none = Some(first),
            (Err(full), _) => {
                (self.chunks, self.tail, self.reserved) = Default::default();
                return self.end(Some(full.into()));
            }
        }
        if data.len() >= MIN_CHUNK || self.tail.len() >= MIN_CHUNK {
            let tail = self.take_tail();
            self.chunks.extend(tail);
        }
        if data.len() >= MIN_CHUNK {
            self.chunks.push_back(data);
        } else {
            self.tail.extend_from_slice(&data);
        }
    }

    fn take_tail(&mut self) -> Option<Bytes> {
        (!self.tail.is_empty()).then(|| std::mem::take(&mut self.tail).into_boxed_slice().into())
    }

    fn end(&mut self, error: Option<BoxError>) {
        if let Some(mut stream) = self.stream.take() {
            let window = stream.flow_control();
            let _ = window.release_capacity(window.used_capacity());
            self.error = error;
        }
    }

    fn open_window(&mut self, bytes: usize) {
        if let Some(stream) = &mut self.stream {
            // `release_capacity` fails only when given more than was received.
            let _ = stream.flow_control().release_capacity(bytes);
        }
    }

    fn poll_data(&mut self, context: &Context<'_>) -> Poll<Option<Result<Bytes, BoxError>>> {
        // Also a reader that then waits for memory must learn of a refusal.
        self.reader.clone_from(context.waker());
        let taken = std::mem::take(&mut self.taken);
        if taken > 0 {
            self.open_window(taken);
        }
        if let Some(chunk) = self.chunks.pop_front().or_else(|| self.take_tail()) {
            self.taken = chunk.len();
            let reserved = self.reserved.as_mut().map(|all| all.split(chunk.len()));
            return Poll::Ready(Some(Ok(charged(chunk, reserved))));
        }
        if self.stream.is_none() {
            return Poll::Ready(self.error.take().map(Err));
        }
        Poll::Pending
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        if self.stream.is_some() {
            self.end(None);
            self.filler.wake_by_ref();
        }
    }
}

impl Future for Filler {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let Some(queue) = self.0.upgrade() else { return Poll::Ready(()) };
        let mut queue = queue.lock();
        queue.filler.clone_from(context.waker());
        queue.fill(context);
        if queue.stream.is_some() { Poll::Pending } else { Poll::Ready(()) }
    }
}

impl Drop for Filler {
    /// Fails an unfinished body, whose reader may outlive the connection in another task.
    fn drop(&mut self) {
        let Some(queue) = self.0.upgrade() else { return };
        let mut queue = queue.lock();
        queue.fill(&mut Context::from_waker(Waker::noop()));
        if queue.stream.is_some() {
            queue.end(Some(h2::Error::from(Reason::CANCEL).into()));
            queue.reader.wake_by_ref();
        }
    }
}
