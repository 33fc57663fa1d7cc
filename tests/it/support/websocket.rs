//! A WebSocket client that behaves like a browser.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::Value;
use tokio_tungstenite::tungstenite::protocol::{CloseFrame, Role};
use tokio_tungstenite::tungstenite::{Message, WebSocket};

use crate::support::wait::LIMIT;

pub(crate) struct Socket {
    /// The upgrade and subprotocol headers of the handshake response, lowercase and sorted.
    pub(crate) headers: Vec<String>,
    frames: WebSocket<TcpStream>,
}

impl Socket {
    /// Opens a WebSocket. The error is the raw HTTP response of a rejected handshake.
    pub(crate) fn open(
        address: &str,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<Self, String> {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        let mut head = format!(
            "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n"
        );
        for (name, value) in headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        stream.write_all((head + "\r\n").as_bytes()).unwrap();
        // Read byte by byte, so that no WebSocket frame after the head is consumed.
        let mut response = Vec::new();
        while !response.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte).unwrap();
            response.extend(byte);
        }
        let mut response = String::from_utf8(response).unwrap().to_ascii_lowercase();
        if !response.starts_with("http/1.1 101 ") {
            let length = response.lines().find_map(|line| line.strip_prefix("content-length: "));
            let mut body = vec![0; length.unwrap().parse().unwrap()];
            stream.read_exact(&mut body).unwrap();
            response.push_str(&String::from_utf8_lossy(&body));
            return Err(response);
        }
        assert!(
            response.contains("sec-websocket-accept: s3pplmbitxaq9kygzzhzrbk+xoo="),
            "{response}"
        );
        let is_compared = |line: &&str| line.contains("upgrade") || line.contains("protocol");
        let mut headers: Vec<_> = response.lines().filter(is_compared).map(str::to_owned).collect();
        headers.sort();
        Ok(Self { headers, frames: WebSocket::from_raw_socket(stream, Role::Client, None) })
    }

    pub(crate) fn send(&mut self, message: impl Into<Message>) {
        self.frames.send(message.into()).unwrap();
    }

    /// The next message, which must be JSON text.
    pub(crate) fn next(&mut self) -> Value {
        match self.frames.read().unwrap() {
            Message::Text(text) => serde_json::from_str(&text).unwrap(),
            other => panic!("{other:?}"),
        }
    }

    /// Discards messages until the connection ends, and returns the server's close frame, if any.
    pub(crate) fn end(&mut self) -> Option<CloseFrame> {
        loop {
            match self.frames.read() {
                Ok(Message::Close(end)) => return end,
                Ok(_) => {}
                Err(_) => return None,
            }
        }
    }

    pub(crate) fn stream(&mut self) -> &mut TcpStream {
        self.frames.get_mut()
    }
}
