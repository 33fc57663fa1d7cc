//! Abusive clients: their memory use is bounded, they get clear errors, and other clients are
//! served meanwhile.

#![expect(clippy::disallowed_methods, reason = "the tasks of a test end with its runtime")]

mod connections;
mod frames;
mod honest_bursts;
mod honest_load;
mod raw;
mod requests;
mod responses;
mod small_memory;
mod watchers;

use std::convert::Infallible;
use std::time::{Duration, Instant};

use bytes::{BufMut, Bytes, BytesMut};
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::support::server::{Kind, Server};
use crate::support::session::{Session, put_request};
use crate::support::wait::within;

const MIB: usize = 1 << 20;
const DEADLINE_EXCEEDED: u32 = 4;

type Body = UnsyncBoxBody<Bytes, Infallible>;

/// Starts a member whose memory is never short.
fn start_large(flags: &[&str]) -> Server {
    Server::start_with(&Kind::Ours, "http", &[&["--memory-limit=17GiB"], flags].concat())
}

/// Starts a member with a memory limit of so many MiB.
fn start_within(mebibytes: usize) -> Server {
    Server::start_with(&Kind::Ours, "http", &[&format!("--memory-limit={mebibytes}MiB")])
}

/// The code of an unoptimized program is no part of what is tested.
fn assert_within(server: &Server, mebibytes: usize) {
    let taken = peak(server).saturating_sub(server.process.memory("RssFile"));
    assert!(taken < mebibytes * MIB, "{} MiB", taken / MIB);
}

/// The server's peak resident memory, in bytes.
fn peak(server: &Server) -> usize {
    server.process.memory("VmHWM")
}

const REFUSED: &str = "etcd_rs_client_refusals_total";
const CLOSED: &str = "etcd_rs_network_connections_closed_total";

/// Waits for the log line of a refusal or a closed connection, and checks its counter.
fn assert_reported(server: &mut Server, counter: &str, reason: &str) {
    let parts = [&format!(r#""reason":"{reason}""#), r#""remote-addr":"127."#, r#""remedy":""#];
    server.process.wait_line(reason, |line| parts.iter().all(|it| line.contains(it)).then_some(()));
    assert!(server.metric(&format!("{counter}{{reason=\"{reason}\"}}")) >= 1.0);
}

fn assert_no_refusal(address: &str) {
    let text = crate::support::http::request(address, "GET", "/metrics").body;
    for counter in [REFUSED, CLOSED] {
        let series: Vec<_> = text.lines().filter(|line| line.starts_with(counter)).collect();
        assert!(!series.is_empty() && series.iter().all(|it| it.ends_with(" 0")), "{series:#?}");
    }
}

/// The longest that a put of the [`Neighbour`] may take, on a machine that also runs the abusive
/// client.
const MAX_LATENCY: Duration = Duration::from_secs(20);

/// A well-behaved client that puts in a loop and must be served throughout a test.
struct Neighbour {
    served: watch::Receiver<usize>,
    /// Returns the latency of the slowest put.
    work: JoinHandle<Duration>,
}

impl Neighbour {
    async fn start(server: &Server) -> Self {
        let mut session = Session::connect(&server.url()).await;
        let (count, served) = watch::channel(0);
        let work = tokio::spawn(async move {
            let mut slowest = Duration::ZERO;
            // Run until the receiver is dropped.
            while !count.is_closed() {
                let begun = Instant::now();
                let written = session.kv.put(put_request("neighbour", "here"));
                within("a put of the neighbour", written).await.unwrap();
                slowest = slowest.max(Instant::now() - begun);
                count.send_modify(|count| *count += 1);
            }
            slowest
        });
        Self { served, work }
    }

    /// Waits until `more` further puts have succeeded.
    async fn served(&self, more: usize) {
        let goal = *self.served.borrow() + more;
        let mut served = self.served.clone();
        let reached = served.wait_for(|count| *count >= goal);
        within("the neighbour to be served", reached).await.unwrap();
    }

    async fn leave(self) {
        self.served(5).await;
        drop(self.served);
        let slowest = self.work.await.unwrap();
        eprintln!("the neighbour's slowest put took {slowest:.1?}");
        assert!(slowest < MAX_LATENCY, "the neighbour waited {slowest:?} for a put");
    }
}

/// An HTTP/2 client connection whose response bodies are read only on demand.
#[derive(Clone)]
struct Connection {
    requests: http2::SendRequest<Body>,
    /// The `grpc-timeout` of its calls.
    timeout: &'static str,
}

impl Connection {
    /// Connects with a receive window of `window` bytes per stream.
    async fn open(server: &Server, window: u32) -> Self {
        let stream = TcpStream::connect(server.address()).await.unwrap();
        let (requests, connection) = http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(window)
            .initial_connection_window_size(1 << 30)
            .initial_max_send_streams(1 << 20)
            .max_send_buf_size(64 << 10)
            .handshake(TokioIo::new(stream))
            .await
            .unwrap();
        tokio::spawn(connection);
        Self { requests, timeout: "1H" }
    }

    /// Starts a gRPC call and waits for its response headers.
    async fn call(&mut self, path: &str, body: Body) -> hyper::Result<Response<Incoming>> {
        let request = Request::post(format!("http://localhost{path}"))
            .header("content-type", "application/grpc")
            .header("grpc-timeout", self.timeout)
            .header("te", "trailers")
            .body(body)
            .unwrap();
        self.requests.ready().await?;
        within("the head of a response", self.requests.send_request(request)).await
    }

    /// Makes a gRPC call and returns its status code and message.
    async fn call_to_end(&mut self, path: &str, body: Bytes) -> (u32, String) {
        let response = self.call(path, whole(body)).await.unwrap();
        outcome(response).await
    }
}

/// A request body of one chunk.
fn whole(bytes: Bytes) -> Body {
    http_body_util::Full::new(bytes).boxed_unsync()
}

/// Encodes a message with gRPC's length prefix.
fn framed(message: &impl Message) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u8(0);
    out.put_u32(message.encoded_len() as u32);
    message.encode(&mut out).unwrap();
    out.freeze()
}

/// The gRPC status code and message, from the headers of a trailers-only response or else from the
/// trailers.
async fn outcome(response: Response<Incoming>) -> (u32, String) {
    let (head, body) = response.into_parts();
    let found = |headers: &http::HeaderMap| {
        let code = headers.get("grpc-status")?.to_str().ok()?.parse().ok()?;
        let reason = headers.get("grpc-message").map_or("", |reason| reason.to_str().unwrap());
        Some((code, reason.replace("%20", " ").replace("%3B", ";").replace("%2C", ",")))
    };
    match found(&head.headers) {
        Some(outcome) => outcome,
        None => {
            let body = within("the end of a response", body.collect()).await.unwrap();
            body.trailers().and_then(found).unwrap()
        }
    }
}
