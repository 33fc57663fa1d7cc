//! A TCP relay in front of the S3 server, which injects the faults of a remote store.
//!
//! It also makes requests atomic, as they are in S3. rclone writes an object in place, so a read
//! during a write gets a part of it, and it deletes an object whose write is interrupted. The
//! server therefore gets only whole requests, one at a time.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;

use crate::support::relay;
use crate::support::wait::within;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::archive) enum Fault {
    None,
    /// Connections are closed at once.
    Unreachable,
    /// Requests get no response.
    Silent,
    /// Each request is delayed.
    Slow(Duration),
    /// Requests get this HTTP status and S3 error code.
    Error(u16, &'static str),
    /// The server carries out each request, but its response is lost.
    LostResponse,
    /// The same for the writes of segments only, whose response becomes an error.
    LostSegmentResponse,
    /// Writes without a checksum are refused, as by a bucket with Object Lock.
    ObjectLock,
}

pub(in crate::archive) struct Relay {
    pub(in crate::archive) address: SocketAddr,
    fault: watch::Sender<Fault>,
    /// Counts the requests that met a fault.
    hits: watch::Sender<usize>,
    _relay: relay::Relay,
    _tasks: JoinSet<()>,
}

/// A request, and the sender of its response.
type Call = (Vec<u8>, oneshot::Sender<io::Result<Vec<u8>>>);

impl Relay {
    pub(in crate::archive) async fn start(server: SocketAddr) -> Self {
        let fault = watch::Sender::new(Fault::None);
        let hits = watch::Sender::new(0);
        let (calls, queue) = mpsc::unbounded_channel();
        let mut tasks = JoinSet::new();
        tasks.spawn(forward_in_turn(queue, server));
        let faults = fault.subscribe();
        let counter = hits.clone();
        let hook = move |client| {
            serve_until_the_fault_changes(client, calls.clone(), faults.clone(), counter.clone())
        };
        let relay = relay::Relay::start(hook).await;
        Self { address: relay.address, fault, hits, _relay: relay, _tasks: tasks }
    }

    /// Closes all connections; new ones meet this fault.
    pub(in crate::archive) fn set(&self, fault: Fault) {
        self.hits.send_replace(0);
        self.fault.send_replace(fault);
    }

    /// Waits until `count` requests have met the present fault.
    pub(in crate::archive) async fn wait_hits(&self, count: usize) {
        let mut hits = self.hits.subscribe();
        within("requests that meet the fault", hits.wait_for(|hits| *hits >= count)).await.unwrap();
    }
}

async fn serve_until_the_fault_changes(
    client: TcpStream,
    calls: mpsc::UnboundedSender<Call>,
    mut fault: watch::Receiver<Fault>,
    hits: watch::Sender<usize>,
) {
    let present = *fault.borrow_and_update();
    tokio::select! {
        _ = serve(client, &calls, present, || hits.send_modify(|hits| *hits += 1)) => {}
        _ = fault.changed() => {}
    }
}

/// Serves one request.
async fn serve(
    mut client: TcpStream,
    calls: &mpsc::UnboundedSender<Call>,
    fault: Fault,
    hit: impl Fn(),
) -> io::Result<()> {
    client.set_nodelay(true)?;
    match fault {
        Fault::None => {
            let request = read_request(&mut client).await?;
            client.write_all(&call(calls, request).await?).await?;
        }
        Fault::Unreachable => hit(),
        Fault::Silent => {
            read_request(&mut client).await?;
            hit();
            std::future::pending::<()>().await;
        }
        Fault::Slow(delay) => {
            let request = read_request(&mut client).await?;
            tokio::time::sleep(delay).await;
            client.write_all(&call(calls, request).await?).await?;
            hit();
        }
        Fault::Error(status, code) => {
            read_request(&mut client).await?;
            client.write_all(&error_response(status, code, code)).await?;
            hit();
        }
        Fault::LostResponse => {
            let request = read_request(&mut client).await?;
            call(calls, request).await?;
            hit();
        }
        Fault::LostSegmentResponse => {
            let request = read_request(&mut client).await?;
            let is_segment = request.starts_with(b"PUT ")
                && String::from_utf8_lossy(split_head(&request).0).contains("/changes/");
            let response = call(calls, request).await?;
            let lost = error_response(400, "Lost", "Lost");
            client.write_all(if is_segment { &lost } else { &response }).await?;
        }
        Fault::ObjectLock => {
            let request = read_request(&mut client).await?;
            let response = if lacks_checksum(&request) {
                let message = "Content-MD5 OR x-amz-checksum- HTTP header is required for Put \
                               Object requests with Object Lock parameters";
                error_response(400, "InvalidRequest", message)
            } else {
                call(calls, request).await?
            };
            client.write_all(&response).await?;
        }
    }
    Ok(())
}

/// The parts of an upload may have checksums only if its start announced them.
fn lacks_checksum(request: &[u8]) -> bool {
    let head = String::from_utf8_lossy(split_head(request).0).to_lowercase();
    head.starts_with("put ") && !head.contains("\nx-amz-checksum-sha256: ")
        || head.contains("?uploads") && !head.contains("\nx-amz-checksum-algorithm: sha256")
}

fn error_response(status: u16, code: &str, message: &str) -> Vec<u8> {
    let body = format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>");
    let head = format!("HTTP/1.1 {status} Error\r\nConnection: close\r\nContent-Length");
    format!("{head}: {}\r\n\r\n{body}", body.len()).into_bytes()
}

/// Returns the server's response. The request is carried out even if the caller stops waiting.
async fn call(calls: &mpsc::UnboundedSender<Call>, request: Vec<u8>) -> io::Result<Vec<u8>> {
    let (reply, response) = oneshot::channel();
    calls.send((request, reply)).map_err(io::Error::other)?;
    response.await.map_err(io::Error::other)?
}

async fn forward_in_turn(mut queue: mpsc::UnboundedReceiver<Call>, server: SocketAddr) {
    while let Some((request, reply)) = queue.recv().await {
        let _abandoned = reply.send(forward(&request, server).await);
    }
}

async fn forward(request: &[u8], server: SocketAddr) -> io::Result<Vec<u8>> {
    let (head, rest) = split_head(request);
    let mut server = TcpStream::connect(server).await?;
    server.set_nodelay(true)?;
    server.write_all(&[head, b"\r\nConnection: close".as_slice(), rest].concat()).await?;
    let mut response = Vec::new();
    server.read_to_end(&mut response).await?;
    Ok(response)
}

/// Splits a request at the end of its last header.
fn split_head(request: &[u8]) -> (&[u8], &[u8]) {
    request.split_at(request.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap())
}

/// Reads one HTTP/1.1 request. S3 clients always state the length of a body.
async fn read_request(client: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut reader = BufReader::new(client);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if reader.read_line(&mut head).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let headers = head.to_lowercase();
    let length = headers.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body).await?;
    Ok([head.into_bytes(), body].concat())
}
