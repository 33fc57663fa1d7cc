//! A minimal plaintext HTTP/1.1 client.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use crate::support::wait::LIMIT;

pub(crate) struct HttpResponse {
    pub(crate) status: u16,
    /// Lowercase header names with their values, sorted.
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: String,
}

/// Sends a request without a body and reads the whole response.
pub(crate) fn request(address: &str, method: &str, path: &str) -> HttpResponse {
    request_with(address, method, path, &[("Host", address)])
}

/// Like [`request`], with exactly these headers, which must include `Host`.
pub(crate) fn request_with(
    address: &str,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
) -> HttpResponse {
    parse(&exchange(address, method, path, headers, ""))
}

/// Sends a form, as `curl -d` does.
pub(crate) fn send_form(address: &str, method: &str, path: &str, form: &str) -> HttpResponse {
    let kind = ("Content-Type", "application/x-www-form-urlencoded");
    parse(&exchange(address, method, path, &[("Host", address), kind], form))
}

/// Posts a body, as `curl --data` does.
pub(crate) fn post(
    address: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> HttpResponse {
    let headers = [&[("Host", address)], headers].concat();
    parse(&exchange(address, "POST", path, &headers, body))
}

/// A streaming response, read line by line.
pub(crate) struct Lines(BufReader<TcpStream>);

impl Lines {
    pub(crate) fn post(address: &str, path: &str, body: &str) -> Self {
        Self(BufReader::new(send(address, "POST", path, &[("Host", address)], body)))
    }

    /// The next line that is a JSON object.
    pub(crate) fn next(&mut self) -> serde_json::Value {
        loop {
            let mut line = String::new();
            assert_ne!(self.0.read_line(&mut line).unwrap(), 0, "the response has ended");
            if line.starts_with('{') {
                return serde_json::from_str(&line).unwrap();
            }
        }
    }
}

/// A keep-alive connection for sequential requests, as pooling clients use.
pub(crate) struct KeepAlive {
    address: String,
    stream: BufReader<TcpStream>,
}

impl KeepAlive {
    pub(crate) fn open(address: &str) -> Self {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(LIMIT)).unwrap();
        Self { address: address.to_owned(), stream: BufReader::new(stream) }
    }

    /// Posts a body and reads only the status line.
    pub(crate) fn begin(&mut self, path: &str, headers: &[(&str, &str)], body: &str) -> u16 {
        let mut head = format!("POST {path} HTTP/1.1\r\nHost: {}\r\n", self.address);
        for (name, value) in headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        let request = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
        self.stream.get_mut().write_all(request.as_bytes()).unwrap();
        let status = self.line();
        status.split(' ').nth(1).unwrap().parse().unwrap()
    }

    /// Posts a body, and returns the status and the whole response body.
    pub(crate) fn post(
        &mut self,
        path: &str,
        headers: &[(&str, &str)],
        body: &str,
    ) -> (u16, String) {
        let status = self.begin(path, headers, body);
        match self.head() {
            Some(length) => (status, self.text(length)),
            None => (status, std::iter::from_fn(|| self.next_chunk()).collect()),
        }
    }

    /// Reads the headers and returns `Content-Length`; `None` for a chunked response.
    pub(crate) fn head(&mut self) -> Option<usize> {
        let mut length = None;
        loop {
            let line = self.line().to_ascii_lowercase();
            if line.is_empty() {
                return length;
            }
            let header = line.strip_prefix("content-length: ");
            length = header.map(|value| value.parse().unwrap()).or(length);
        }
    }

    /// The next chunk of a chunked response; `None` at its end.
    pub(crate) fn next_chunk(&mut self) -> Option<String> {
        let size = usize::from_str_radix(&self.line(), 16).unwrap();
        let chunk = self.text(size);
        assert_eq!(self.line(), "");
        (size > 0).then_some(chunk)
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        assert_ne!(self.stream.read_line(&mut line).unwrap(), 0, "the connection has ended");
        line.trim_end().to_owned()
    }

    fn text(&mut self, length: usize) -> String {
        let mut text = vec![0; length];
        self.stream.read_exact(&mut text).unwrap();
        String::from_utf8(text).unwrap()
    }
}

/// GETs a binary response body.
pub(crate) fn bytes(address: &str, path: &str) -> Vec<u8> {
    let response = exchange(address, "GET", path, &[("Host", address)], "");
    let end = find(&response, b"\r\n\r\n").unwrap();
    response[end + 4..].to_vec()
}

fn exchange(
    address: &str,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> Vec<u8> {
    let mut bytes = Vec::new();
    send(address, method, path, headers, body).read_to_end(&mut bytes).unwrap();
    bytes
}

fn send(
    address: &str,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &str,
) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(LIMIT)).unwrap();
    let mut head = format!("{method} {path} HTTP/1.1\r\nConnection: close\r\n");
    for (name, value) in headers {
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    if !body.is_empty() {
        head.push_str(&format!("Content-Length: {}\r\n", body.len()));
    }
    head.push_str("\r\n");
    // One write for head and body: a server that rejects the head resets the connection.
    stream.write_all((head + body).as_bytes()).unwrap();
    stream
}

fn parse(response: &[u8]) -> HttpResponse {
    let end = find(response, b"\r\n\r\n").unwrap_or(response.len());
    let head = String::from_utf8_lossy(&response[..end]);
    let body = response.get(end + 4..).unwrap_or_default();
    let mut lines = head.lines();
    let status = lines.next().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();
    let mut headers: Vec<(String, String)> = lines
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
        .collect();
    headers.sort();
    let chunked =
        headers.iter().any(|(name, value)| name == "transfer-encoding" && value == "chunked");
    let body = if chunked { unchunk(body) } else { body.to_vec() };
    let body = String::from_utf8_lossy(&body).into_owned();
    HttpResponse { status: status.parse().unwrap_or(0), headers, body }
}

fn find(bytes: &[u8], wanted: &[u8]) -> Option<usize> {
    bytes.windows(wanted.len()).position(|window| window == wanted)
}

fn unchunk(mut body: &[u8]) -> Vec<u8> {
    let mut whole = Vec::new();
    while let Some(end) = find(body, b"\r\n") {
        let size = std::str::from_utf8(&body[..end]).ok();
        let size = size.and_then(|size| usize::from_str_radix(size, 16).ok()).unwrap_or(0);
        whole.extend(&body[end + 2..end + 2 + size]);
        body = body.get(end + 2 + size + 2..).unwrap_or_default();
    }
    whole
}
