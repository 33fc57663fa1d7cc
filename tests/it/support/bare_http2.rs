//! An HTTP/2 client that sends frames one by one, and answers none by itself.

use std::sync::Arc;

use etcd::config::TlsLimits;
use etcd::transport::{Connection, Material, dial};
use etcd::types::url::Url;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::pki::Pki;
use crate::support::wait::within;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
pub(crate) const PING: u8 = 6;
const GOAWAY: u8 = 7;
/// More than anybody needs to be sent away.
const MANY: usize = 20;

pub(crate) struct Frame {
    pub(crate) kind: u8,
    flags: u8,
    payload: Vec<u8>,
}

/// One connection, frame by frame.
pub(crate) struct Bare {
    connection: Connection,
    scheme: &'static str,
    next_stream: u32,
}

impl Bare {
    pub(crate) async fn connect(url: &str, pki: Option<&Pki>) -> Self {
        let url = Url::parse(url).unwrap();
        let tls = pki.map(|pki| {
            let tls = pki.client("ca.crt", Some("client"));
            let material = Material::load(&tls, &TlsLimits::default()).unwrap();
            Arc::new(material.client_config(false).unwrap())
        });
        let connection = within("a connection", dial(&url, tls.as_ref())).await.unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let mut bare = Self { connection, scheme, next_stream: 1 };
        bare.connection.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        bare.send(SETTINGS, 0, 0, b"").await;
        bare
    }

    async fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        let head = [&length[1..], &[kind, flags], &stream.to_be_bytes()].concat();
        // A server that has sent us away reads no more; what it said is still there.
        let _refused = self.connection.write_all(&[head, payload.to_vec()].concat()).await;
    }

    /// The next frame; none at the end of the connection.
    pub(crate) async fn receive(&mut self) -> Option<Frame> {
        let mut head = [0; 9];
        let read = within("a frame", self.connection.read_exact(&mut head)).await;
        read.ok()?;
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let mut payload = vec![0; usize::try_from(length).unwrap()];
        within("a payload", self.connection.read_exact(&mut payload)).await.ok()?;
        Some(Frame { kind: head[3], flags: head[4], payload })
    }

    /// Begins a call of this method.
    pub(crate) async fn call(&mut self, path: &str) -> u32 {
        let field = |name: &str, value: &str| {
            let [name, value] = [name, value]
                .map(|text| [&[u8::try_from(text.len()).unwrap()], text.as_bytes()].concat());
            [vec![0], name, value].concat()
        };
        let block = [
            field(":method", "POST"),
            field(":scheme", self.scheme),
            field(":path", path),
            field(":authority", "localhost"),
            field("content-type", "application/grpc"),
            field("te", "trailers"),
        ];
        let stream = self.next_stream;
        self.next_stream += 2;
        self.send(HEADERS, 4, stream, &block.concat()).await;
        stream
    }

    /// Reads the key `a`, to the end of the answer.
    async fn range(&mut self) {
        let stream = self.call("/etcdserverpb.KV/Range").await;
        self.send(DATA, 1, stream, b"\0\0\0\0\x03\x0a\x01a").await;
        loop {
            let frame = self.receive().await.unwrap();
            if frame.kind == HEADERS && frame.flags & 1 != 0 {
                return;
            }
        }
    }

    /// Pings once. Gives what the server says when it sends us away instead of answering.
    async fn ping(&mut self) -> Result<(), String> {
        self.send(PING, 0, 0, b"knocking").await;
        loop {
            let frame = self.receive().await.ok_or("the connection ended")?;
            match frame.kind {
                PING if frame.flags == 1 => return Ok(()),
                GOAWAY => return Err(parting(&frame.payload)),
                _ => {}
            }
        }
    }

    /// Pings, with a read before each ping if asked, until sent away or long enough; gives the words
    /// of the parting.
    pub(crate) async fn ping_on(mut self, reading: bool) -> Option<String> {
        for _ in 0..MANY {
            if reading {
                self.range().await;
            }
            if let Err(words) = self.ping().await {
                assert!(self.receive().await.is_none(), "the connection is closed after that");
                return Some(words);
            }
        }
        None
    }
}

fn parting(payload: &[u8]) -> String {
    let (numbers, words) = payload.split_at(8);
    format!("stream {} code {} {}", numbers[3], numbers[7], String::from_utf8_lossy(words))
}
