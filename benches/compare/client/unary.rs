//! A minimal client for unary gRPC calls that writes HTTP/2 frames by hand (RFC 9113).
//!
//! The h2 crate, which [`Wire`] uses, costs as much per request as our server does, so load
//! generated with it would measure the client. This client sends the same HPACK-indexed headers and
//! does not decode response headers: a failed call is one without a message. A response must fit
//! into [`STREAM_WINDOW`], and the server must not limit concurrent streams.

use std::collections::{HashMap, VecDeque};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};

use crate::Error;
use crate::client::calls::Call;
use crate::client::wire::{CONNECTION_WINDOW, STREAM_WINDOW, Target, Wire, framed, split_message};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The initial flow-control window and maximum frame size (RFC 9113, section 6.5.2).
const FIRST_WINDOW: u32 = 65_535;
const MAX_FRAME_SIZE: usize = 16_384;
const FRAME_HEAD: usize = 9;

// Frame types, frame flags and a setting's identifier (RFC 9113, section 6).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
const END_STREAM: u8 = 1;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const INITIAL_WINDOW_SIZE: [u8; 2] = [0, 4];

// HPACK (RFC 7541): a static table entry, the prefix of a literal that is added to the dynamic
// table, and references to the five newest dynamic entries.
const METHOD_POST: u8 = 0x83;
const NEW_FIELD: u8 = 0x40;
const SAME_FIELDS: [u8; 6] = [METHOD_POST, 0xc2, 0xc1, 0xc0, 0xbf, 0xbe];

#[derive(Clone)]
pub(crate) struct Unary(mpsc::UnboundedSender<Request>);

struct Request {
    path: &'static str,
    message: Bytes,
    reply: oneshot::Sender<BytesMut>,
}

impl Unary {
    /// Opens one new connection to the server of each of `wires`.
    pub(crate) async fn beside(wires: &[Wire]) -> Result<Vec<Self>, Error> {
        let mut connections = Vec::new();
        for Wire { target, .. } in wires {
            let socket = target.dial().await?;
            let (sender, requests) = mpsc::unbounded_channel();
            #[expect(clippy::disallowed_methods, reason = "a benchmark has no supervisor")]
            drop(tokio::task::spawn(Connection::new(target.clone()).run(socket, requests)));
            connections.push(Self(sender));
        }
        Ok(connections)
    }

    /// Makes a unary call. The request must fit into one frame.
    pub(crate) async fn call<Q: Message, A: Message + Default>(
        &self,
        Call { path, .. }: Call<Q, A>,
        request: &Q,
    ) -> Result<A, Error> {
        let message = framed(request)?;
        let (reply, response) = oneshot::channel();
        if message.len() > MAX_FRAME_SIZE {
            return Err(format!("{path}: {} bytes are more than a frame", message.len()).into());
        }
        // If the connection has ended, the request is dropped and awaiting the response fails.
        let _ = self.0.send(Request { path, message, reply });
        let mut response = response.await.map_err(|_| format!("{path}: the stream has broken"))?;
        Ok(A::decode(split_message(&mut response)?.ok_or_else(|| format!("{path}: refused"))?)?)
    }
}

struct Connection {
    target: Target,
    /// The `:path` among the newest entries of the server's HPACK dynamic table.
    path: &'static str,
    next_stream: u32,
    /// Requests that wait for the flow-control window.
    waiting: VecDeque<Request>,
    /// Open streams: the response bytes so far, and the channel to the caller.
    open: HashMap<u32, (BytesMut, oneshot::Sender<BytesMut>)>,
    send_window: usize,
    /// DATA bytes received since the last WINDOW_UPDATE was sent.
    received: u32,
    output: Vec<u8>,
}

impl Connection {
    fn new(target: Target) -> Self {
        Self {
            target,
            path: "",
            next_stream: 1,
            waiting: VecDeque::new(),
            open: HashMap::new(),
            send_window: FIRST_WINDOW as usize,
            received: 0,
            output: PREFACE.to_vec(),
        }
    }

    /// Drives the connection until all senders are dropped or the server closes it.
    async fn run(
        mut self,
        mut socket: impl AsyncRead + AsyncWrite + Unpin,
        mut requests: mpsc::UnboundedReceiver<Request>,
    ) -> Result<(), Error> {
        self.write(
            SETTINGS,
            0,
            0,
            &[&INITIAL_WINDOW_SIZE[..], &STREAM_WINDOW.to_be_bytes()].concat(),
        );
        self.write(WINDOW_UPDATE, 0, 0, &(CONNECTION_WINDOW - FIRST_WINDOW).to_be_bytes());
        let mut input = BytesMut::new();
        let mut completed = 0;
        loop {
            self.send_waiting();
            socket.write_all(&self.output).await?;
            socket.flush().await?;
            self.output.clear();
            input.reserve(MAX_FRAME_SIZE);
            tokio::select! {
                biased;
                request = requests.recv() => {
                    let Some(request) = request else { return Ok(()) };
                    self.waiting.push_back(request);
                    self.gather(&mut requests, std::mem::take(&mut completed)).await;
                }
                read = socket.read_buf(&mut input) => {
                    if read? == 0 {
                        return Ok(());
                    }
                    let open = self.open.len();
                    self.read_frames(&mut input)?;
                    completed += open - self.open.len();
                }
            }
        }
    }

    /// Collects the next requests of clients whose responses arrived together, so that they go out
    /// in one write, as with grpc-go.
    async fn gather(&mut self, requests: &mut mpsc::UnboundedReceiver<Request>, completed: usize) {
        loop {
            self.waiting.extend(std::iter::from_fn(|| requests.try_recv().ok()));
            if self.waiting.len() >= completed {
                return;
            }
            tokio::task::yield_now().await;
            if requests.is_empty() {
                return;
            }
        }
    }

    fn send_waiting(&mut self) {
        while self.waiting.front().is_some_and(|next| next.message.len() <= self.send_window)
            && let Some(Request { path, message, reply }) = self.waiting.pop_front()
        {
            let stream = self.next_stream;
            self.next_stream += 2;
            self.send_window -= message.len();
            if std::mem::replace(&mut self.path, path) == path {
                self.write(HEADERS, END_HEADERS, stream, &SAME_FIELDS);
            } else {
                self.write(HEADERS, END_HEADERS, stream, &self.new_fields());
            }
            self.write(DATA, END_STREAM, stream, &message);
            self.open.insert(stream, (BytesMut::new(), reply));
        }
    }

    /// Encodes the headers as HPACK literals. All strings are under 127 bytes, so each length is
    /// one byte.
    fn new_fields(&self) -> Vec<u8> {
        let mut block = vec![METHOD_POST];
        for field in [
            [":scheme", self.target.scheme.as_str()],
            [":authority", self.target.authority.as_str()],
            [":path", self.path],
            ["content-type", "application/grpc"],
            ["te", "trailers"],
        ] {
            block.push(NEW_FIELD);
            for text in field {
                block.push(text.len() as u8);
                block.extend(text.bytes());
            }
        }
        block
    }

    fn write(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.output.put_uint(payload.len() as u64, 3);
        self.output.put_slice(&[kind, flags]);
        self.output.put_u32(stream);
        self.output.put_slice(payload);
    }

    /// Consumes all complete frames in `input`.
    fn read_frames(&mut self, input: &mut BytesMut) -> Result<(), Error> {
        while let Some((mut head, rest)) = input.split_at_checked(FRAME_HEAD) {
            let length = head.get_uint(3) as usize;
            let Some(payload) = rest.get(..length) else { break };
            self.read(head.get_u8(), head.get_u8(), head.get_u32(), payload)?;
            input.advance(FRAME_HEAD + length);
        }
        if self.received > CONNECTION_WINDOW / 2 {
            let received = std::mem::take(&mut self.received);
            self.write(WINDOW_UPDATE, 0, 0, &received.to_be_bytes());
        }
        Ok(())
    }

    fn read(&mut self, kind: u8, flags: u8, stream: u32, mut payload: &[u8]) -> Result<(), Error> {
        match kind {
            DATA => {
                self.received += payload.len() as u32;
                let (response, _) = self.open.get_mut(&stream).ok_or("data of no stream")?;
                response.extend_from_slice(payload);
            }
            HEADERS if flags & END_STREAM != 0 => {
                let (response, reply) = self.open.remove(&stream).ok_or("the end of no stream")?;
                // The caller may be gone after an error.
                let _ = reply.send(response);
            }
            RST_STREAM => drop(self.open.remove(&stream)),
            SETTINGS if flags & ACK == 0 => self.write(SETTINGS, ACK, 0, &[]),
            PING if flags & ACK == 0 => self.write(PING, ACK, 0, payload),
            WINDOW_UPDATE if stream == 0 => self.send_window += payload.try_get_u32()? as usize,
            _ => {}
        }
        Ok(())
    }
}
