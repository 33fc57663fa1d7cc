//! Makes each line of a JSON stream one chunk of HTTP/1.1: etcd3gw and other clients decode chunk by chunk.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::Body;
use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame};

use etcd_net::transport::{Account, Charge, charged};

/// A response body with one line per frame. A line is split only if it exceeds the connection's
/// memory limit.
pub(super) struct WholeLines {
    body: Body,
    account: Account,
    /// The bytes of the last frame of `body` that are not yet split into lines.
    unread: Bytes,
    /// An incomplete line, with the memory charge for its capacity.
    begun: Option<(Vec<u8>, Charge)>,
}

impl WholeLines {
    pub(super) fn new(body: Body, account: Account) -> Self {
        Self { body, account, unread: Bytes::new(), begun: None }
    }

    /// Consumes the response body up to the next newline; returns a chunk if one is ready to send.
    fn advance(&mut self) -> Option<Bytes> {
        let end = self.unread.iter().position(|byte| *byte == b'\n');
        let length = end.map_or(self.unread.len(), |end| end + 1);
        let is_whole = end.is_some() && self.begun.is_none();
        if is_whole || self.append(length).is_none() {
            return self.take_begun().or_else(|| Some(self.unread.split_to(length)));
        }
        end.and_then(|_| self.take_begun())
    }

    /// Appends unread bytes to the incomplete line; `None` if the connection's memory limit forbids
    /// it.
    fn append(&mut self, length: usize) -> Option<()> {
        let needed = self.begun.as_ref().map_or(0, |(line, _)| line.len()) + length;
        let capacity = needed.checked_next_power_of_two()?;
        let (line, charge) = match &mut self.begun {
            Some(begun) => begun,
            none => none.insert((Vec::new(), self.account.charge(capacity).ok()?)),
        };
        charge.resize(capacity).ok()?;
        line.reserve_exact(capacity - line.len());
        line.extend_from_slice(&self.unread.split_to(length));
        Some(())
    }

    fn take_begun(&mut self) -> Option<Bytes> {
        self.begun.take().map(|(line, charge)| charged(line.into(), charge))
    }
}

impl HttpBody for WholeLines {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        loop {
            if self.unread.is_empty() {
                // Drop the consumed chunk: even when empty it keeps its frame's memory charged.
                self.unread = Bytes::new();
                let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(context)?) else {
                    self.body = Body::empty();
                    return Poll::Ready(self.take_begun().map(|rest| Ok(Frame::data(rest))));
                };
                // Trailers are dropped: a JSON stream reports its error in a last line.
                self.unread = frame.into_data().unwrap_or_default();
            } else if let Some(chunk) = self.advance() {
                return Poll::Ready(Some(Ok(Frame::data(chunk))));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    async fn chunks(frames: &'static [&'static str], max_bytes: usize) -> Vec<Bytes> {
        let account = Account::with_room(max_bytes);
        let frames = futures::stream::iter(frames.iter().map(|text| std::io::Result::Ok(*text)));
        let mut body = WholeLines::new(Body::from_stream(frames), account.clone());
        let mut chunks = Vec::new();
        while let Some(frame) = body.frame().await {
            chunks.push(Bytes::copy_from_slice(&frame.unwrap().into_data().unwrap()));
        }
        assert_eq!(account.held(), 0);
        chunks
    }

    #[tokio::test]
    async fn frames_become_lines_and_nothing_is_lost() {
        let chunks = chunks(&["a\nb\nc", "", "cc", "c\nd\n", "e"], 100).await;
        assert_eq!(chunks, ["a\n", "b\n", "cccc\n", "d\n", "e"]);
    }

    #[tokio::test]
    async fn a_line_that_does_not_fit_is_cut() {
        let chunks = chunks(&["aa", "aa", "aaaaaa", "a\n", "b", "b\n"], 4).await;
        assert_eq!(chunks, ["aaaa", "aaaaaa", "a\n", "bb\n"]);
    }
}
