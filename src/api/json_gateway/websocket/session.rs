//! Relays messages between an open WebSocket and a gateway call.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use axum::body::Body;
use bytes::{Buf, Bytes};
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt, StreamExt};
use hyper::body::Body as _;
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc::{self, Sender};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::frame::{CloseFrame, Frame};
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Error, Message, Utf8Bytes};

use super::charged_stream::{ChargedStream, Held};
use etcd_base::tasks::Stop;
use etcd_net::transport::{Account, Charge, Duplex, Refusal};

/// How long a WebSocket may stay open without a first request: as long as an idle HTTP connection.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(11 * 60);
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The read buffer, which every open WebSocket keeps allocated.
const READ_BYTES: usize = 4 << 10;
const AWAY: CloseFrame = closing(CloseCode::Away, "the server stops");
const FULL: CloseFrame = closing(CloseCode::Again, "the connection exceeds its memory limit");

type Socket = WebSocketStream<ChargedStream<Box<dyn Duplex>>>;

/// The limits of one WebSocket.
pub(super) struct Session {
    /// The connection's memory account, charged for incoming messages.
    pub(super) account: Account,
    /// The max size of an incoming WebSocket message, in bytes.
    pub(super) limit: usize,
    /// Whether the method is client-streaming.
    pub(super) takes_many: bool,
    /// How long an open WebSocket may wait for the client's first message.
    pub(super) idle_timeout: Duration,
}

impl Session {
    /// Relays requests and responses until either side ends or the server stops.
    pub(super) async fn run<A>(self, stream: Box<dyn Duplex>, stop: Stop, call: A)
    where
        A: AsyncFnOnce(Body) -> Body,
    {
        let Ok((stream, held)) = ChargedStream::of(stream, &self.account) else { return };
        let limit = Some(self.limit);
        let config = WebSocketConfig::default().read_buffer_size(READ_BYTES);
        let config = config.max_message_size(limit).max_frame_size(limit);
        let socket = WebSocketStream::from_raw_socket(stream, Role::Server, Some(config)).await;
        let (mut sink, mut source) = socket.split();
        let (give, take) = mpsc::channel(1);
        let body = Body::from_stream(ReceiverStream::new(take));
        let end = tokio::select! {
            end = self.receive(&mut source, give, held) => end,
            end = async { send_lines(&mut sink, call(body).await).await } => end,
            () = stop.stopped() => AWAY,
        };
        // A shutdown may end the response first; the close code must be `Away` in that case too.
        let end = if stop.is_stopped() { AWAY } else { end };
        let _ = timeout(CLOSE_TIMEOUT, close(sink, source, end)).await;
    }

    /// Feeds the client's messages into the request body.
    async fn receive(
        &self,
        source: &mut SplitStream<Socket>,
        give: Sender<Result<Bytes, Infallible>>,
        held: Held,
    ) -> CloseFrame {
        // tungstenite's read buffer keeps the size of the largest message.
        let mut buffer: Option<Charge> = None;
        let mut give = Some(give);
        let mut read_timeout = self.idle_timeout;
        loop {
            let Ok(next) = timeout(read_timeout, source.next()).await else {
                return closing(CloseCode::Policy, "no request arrived in time");
            };
            let text: Bytes = match next {
                Some(Ok(Message::Text(text))) => text.into(),
                Some(Ok(Message::Binary(bytes))) => bytes,
                Some(Ok(Message::Ping(bytes) | Message::Pong(bytes))) => {
                    held.release(bytes.len());
                    continue;
                }
                Some(Ok(Message::Close(_) | Message::Frame(_))) | None => {
                    return closing(CloseCode::Normal, "");
                }
                Some(Err(error)) => return self.close_for(&error),
            };
            read_timeout = Duration::MAX;
            let length = text.len();
            if let Some(taker) = &give {
                let is_over = taker.send(Ok(text)).await.is_err() || !self.takes_many;
                // The request channel has capacity again once the WebSocket message is consumed;
                // until then the message counts against the connection's memory limit.
                let is_over = is_over || taker.reserve().await.is_err();
                give = give.filter(|_| !is_over);
            }
            held.release_all();
            if length > buffer.as_ref().map_or(READ_BYTES, Charge::bytes) {
                let Ok(charge) = self.account.charge(length) else { return FULL };
                buffer = Some(charge);
            }
        }
    }

    fn close_for(&self, error: &Error) -> CloseFrame {
        match error {
            Error::Capacity(_) => {
                let reason = format!("a message must be at most {} bytes", self.limit);
                Refusal::RequestSize.report(&reason);
                CloseFrame { code: CloseCode::Size, reason: reason.into() }
            }
            Error::Utf8(_) => closing(CloseCode::Invalid, "the text is not valid UTF-8"),
            Error::Protocol(violation) => {
                CloseFrame { code: CloseCode::Protocol, reason: violation.to_string().into() }
            }
            _ => FULL,
        }
    }
}

const fn closing(code: CloseCode, reason: &'static str) -> CloseFrame {
    CloseFrame { code, reason: Utf8Bytes::from_static(reason) }
}

/// Sends each line of the response as a text message, fragmented if it spans several chunks.
async fn send_lines(sink: &mut SplitSink<Socket, Message>, mut body: Body) -> CloseFrame {
    let mut kind = Data::Text;
    loop {
        let next = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await;
        let mut chunk = match next {
            None => break,
            Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
            Some(Err(_)) => return closing(CloseCode::Error, "the response was cut off"),
        };
        // The clone keeps the chunk counted against the memory limit until it has been flushed.
        let _held = chunk.clone();
        while !chunk.is_empty() {
            let line = chunk.iter().position(|byte| *byte == b'\n');
            let part = chunk.split_to(line.unwrap_or(chunk.len()));
            chunk.advance(line.map_or(0, |_| 1));
            let is_last = line.is_some() || body.is_end_stream();
            let frame = Frame::message(part, OpCode::Data(kind), is_last);
            if sink.feed(Message::Frame(frame)).await.is_err() {
                return closing(CloseCode::Normal, "");
            }
            kind = if is_last { Data::Text } else { Data::Continue };
        }
        if sink.flush().await.is_err() {
            return closing(CloseCode::Normal, "");
        }
    }
    if kind == Data::Continue {
        let last = Frame::message(Bytes::new(), OpCode::Data(kind), true);
        let _ = sink.send(Message::Frame(last)).await;
    }
    closing(CloseCode::Normal, "")
}

/// Sends the close frame and drains the socket: unread data would cause a TCP reset that discards
/// the frame.
async fn close(mut sink: SplitSink<Socket, Message>, source: SplitStream<Socket>, end: CloseFrame) {
    // If the client closed first, this send fails and the flush echoes its close frame.
    let _ = sink.send(Message::Close(Some(end))).await;
    let _ = sink.flush().await;
    if let Ok(socket) = sink.reunite(source) {
        let mut stream = socket.into_inner().into_inner();
        let _ = stream.shutdown().await;
        let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_net::transport::Memory;

    #[tokio::test]
    async fn an_idle_websocket_is_closed() {
        let (near, far) = tokio::io::duplex(1 << 10);
        let session = Session {
            account: Memory::default().account(),
            limit: 100,
            takes_many: true,
            idle_timeout: Duration::from_millis(1),
        };
        let call = async |_: Body| std::future::pending::<Body>().await;
        let page = async {
            let mut page = WebSocketStream::from_raw_socket(far, Role::Client, None).await;
            page.next().await.unwrap().unwrap()
        };
        let (received, ()) = tokio::join!(page, session.run(Box::new(near), Stop::new(), call));
        let reason = closing(CloseCode::Policy, "no request arrived in time");
        assert_eq!(received, Message::Close(Some(reason)));
    }

    #[tokio::test]
    async fn a_message_is_charged_until_it_is_taken() {
        const BYTES: usize = 50;
        let (near, far) = tokio::io::duplex(1 << 10);
        let account = Memory::default().account();
        let session = Session {
            account: account.clone(),
            limit: 100,
            takes_many: true,
            idle_timeout: IDLE_TIMEOUT,
        };
        let call = async |mut body: Body| {
            while account.held() < BYTES {
                tokio::task::yield_now().await;
            }
            let taken = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await;
            assert_eq!(taken.unwrap().unwrap().into_data().unwrap().len(), BYTES);
            while account.held() > 0 {
                tokio::task::yield_now().await;
            }
            Body::empty()
        };
        let page = async {
            let mut page = WebSocketStream::from_raw_socket(far, Role::Client, None).await;
            page.send(Message::text("x".repeat(BYTES))).await.unwrap();
            page.next().await.unwrap().unwrap()
        };
        let (received, ()) = tokio::join!(page, session.run(Box::new(near), Stop::new(), call));
        assert_eq!(received, Message::Close(Some(closing(CloseCode::Normal, ""))));
    }
}
