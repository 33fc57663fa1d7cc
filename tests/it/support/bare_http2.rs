//! A raw HTTP/2 client that sends single frames and acknowledges none automatically.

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
/// More pings than any keepalive policy tolerates.
const MAX_PINGS: usize = 20;

pub(crate) struct Frame {
    pub(crate) kind: u8,
    flags: u8,
    payload: Vec<u8>,
}

pub(crate) struct RawHttp2 {
    connection: Connection,
    scheme: &'static str,
    next_stream: u32,
}

impl RawHttp2 {
    pub(crate) async fn connect(url: &str, pki: Option<&Pki>) -> Self {
        let url = Url::parse(url).unwrap();
        let tls = pki.map(|pki| {
            let tls = pki.client("ca.crt", Some("client"));
            let material = Material::load(&tls, &TlsLimits::default()).unwrap();
            Arc::new(material.client_config(false).unwrap())
        });
        let connection = within("a connection", dial(&url, tls.as_ref())).await.unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let mut client = Self { connection, scheme, next_stream: 1 };
        client.connection.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        client.send(SETTINGS, 0, 0, b"").await;
        client
    }

    async fn send(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        let head = [&length[1..], &[kind, flags], &stream.to_be_bytes()].concat();
        // Writing fails after a GOAWAY, which can still be read.
        let _refused = self.connection.write_all(&[head, payload.to_vec()].concat()).await;
    }

    /// The next frame; `None` once the connection is closed.
    pub(crate) async fn receive(&mut self) -> Option<Frame> {
        let mut head = [0; 9];
        let read = within("a frame", self.connection.read_exact(&mut head)).await;
        read.ok()?;
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]);
        let mut payload = vec![0; usize::try_from(length).unwrap()];
        within("a payload", self.connection.read_exact(&mut payload)).await.ok()?;
        Some(Frame { kind: head[3], flags: head[4], payload })
    }

    /// Sends the HEADERS of a gRPC call and returns its stream ID.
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

    /// Calls Range for the key `a` and reads the whole response.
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

    /// Sends one PING. The error describes the GOAWAY that came instead of an acknowledgement.
    async fn ping(&mut self) -> Result<(), String> {
        self.send(PING, 0, 0, b"knocking").await;
        loop {
            let frame = self.receive().await.ok_or("the connection ended")?;
            match frame.kind {
                PING if frame.flags == 1 => return Ok(()),
                GOAWAY => return Err(describe_goaway(&frame.payload)),
                _ => {}
            }
        }
    }

    /// Pings until the server sends GOAWAY, and returns its description; `None` if it never does.
    /// With `reading`, a Range precedes each ping.
    pub(crate) async fn ping_until_goaway(mut self, reading: bool) -> Option<String> {
        for _ in 0..MAX_PINGS {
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

fn describe_goaway(payload: &[u8]) -> String {
    let (numbers, words) = payload.split_at(8);
    format!("stream {} code {} {}", numbers[3], numbers[7], String::from_utf8_lossy(words))
}
