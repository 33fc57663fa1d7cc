//! Tests compression, deadlines and invalid request headers, directly and through the gRPC proxy.

#![expect(clippy::disallowed_methods, reason = "the tasks of a test end with its runtime")]

use std::convert::Infallible;
use std::io::Write;

use bytes::Bytes;
use etcd::proto::etcdserverpb::{
    LeaseKeepAliveRequest, PutRequest, RangeResponse, WatchCreateRequest, WatchResponse,
};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::{StreamExt, stream};
use http::{Method, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use tokio::net::TcpStream;
use tonic::{Code, Status};

use crate::support::cluster::requests::one;
use crate::support::proxy::Proxy;
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::session::{opening, put_request};
use crate::support::wait::within;

const PUT: &str = "/etcdserverpb.KV/Put";
const RANGE: &str = "/etcdserverpb.KV/Range";
const WATCH: &str = "/etcdserverpb.Watch/Watch";
const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
const GZIP: Header<'_> = Header::encoding("gzip");

/// The request header that a call has beside those that gRPC requires.
struct Header<'a> {
    name: &'static str,
    value: &'a str,
}

impl<'a> Header<'a> {
    const fn encoding(value: &'a str) -> Self {
        Self { name: "grpc-encoding", value }
    }

    const fn timeout(value: &'a str) -> Self {
        Self { name: "grpc-timeout", value }
    }
}

/// One call, on a connection of its own.
struct Call<'a> {
    method: Method,
    path: &'a str,
    header: Header<'a>,
    body: Vec<u8>,
    /// Whether the client half-closes the stream after the body.
    ends: bool,
}

impl<'a> Call<'a> {
    fn new(path: &'a str, header: Header<'a>, body: Vec<u8>) -> Self {
        Self { method: Method::POST, path, header, body, ends: true }
    }

    async fn begin(self, address: &str) -> Response<Incoming> {
        let socket = TokioIo::new(TcpStream::connect(address).await.unwrap());
        let (mut sender, connection) =
            http2::handshake(TokioExecutor::new(), socket).await.unwrap();
        tokio::spawn(connection);
        let data = (!self.body.is_empty()).then(|| Frame::data(Bytes::from(self.body)));
        let rest = if self.ends { stream::empty().boxed() } else { stream::pending().boxed() };
        let request = Request::builder()
            .method(self.method)
            .uri(format!("http://localhost{}", self.path))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .header(self.header.name, self.header.value)
            .body(StreamBody::new(stream::iter(data).chain(rest).map(Ok::<_, Infallible>)));
        within("the head of a response", sender.send_request(request.unwrap())).await.unwrap()
    }

    /// The HTTP status, the gRPC status and the body.
    async fn finish(self, address: &str) -> (u16, Status, Bytes) {
        let (head, body) = self.begin(address).await.into_parts();
        if let Some(status) = Status::from_header_map(&head.headers) {
            return (head.status.as_u16(), status, Bytes::new());
        }
        let body = within("the end of a response", body.collect()).await.unwrap();
        let status = Status::from_header_map(body.trailers().unwrap()).unwrap();
        (head.status.as_u16(), status, body.to_bytes())
    }

    async fn code(self, address: &str) -> Code {
        self.finish(address).await.1.code()
    }
}

fn framed(flag: u8, payload: &[u8]) -> Vec<u8> {
    [&[flag][..], &(payload.len() as u32).to_be_bytes(), payload].concat()
}

fn plain(message: &impl Message) -> Vec<u8> {
    framed(0, &message.encode_to_vec())
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn compressed(message: &impl Message) -> Vec<u8> {
    framed(1, &gzip(&message.encode_to_vec()))
}

async fn value(address: &str, key: &str) -> Option<Bytes> {
    let call = Call::new(RANGE, Header::encoding("identity"), plain(&one(key)));
    let (_, status, body) = call.finish(address).await;
    assert_eq!(status.code(), Code::Ok, "{status}");
    RangeResponse::decode(body.slice(5..)).unwrap().kvs.pop().map(|kv| kv.value)
}

fn ours() -> (Server, Proxy) {
    let server = Server::start(&Kind::Ours);
    let proxy = Proxy::start(server.address(), &["--max-send-bytes=2097152"]);
    (server, proxy)
}

async fn compressed_puts_are_served_within_the_limits(address: &str) {
    let large = "v".repeat(1 << 20);
    let two_members = put_request("k", "two members").encode_to_vec();
    let two_members = [gzip(&two_members[..6]), gzip(&two_members[6..])].concat();
    for (body, expected) in [
        (compressed(&put_request("k", "small")), "small"),
        (compressed(&put_request("k", &large)), &large),
        (plain(&put_request("k", "too short to compress")), "too short to compress"),
        (framed(1, &two_members), "two members"),
    ] {
        assert_eq!(Call::new(PUT, GZIP, body).code(address).await, Code::Ok);
        assert!(value(address, "k").await.unwrap() == expected);
    }
    let of_size = |bytes| {
        compressed(&PutRequest {
            key: "no".into(),
            value: vec![0; bytes].into(),
            ..put_request("", "")
        })
    };
    let whole = gzip(&put_request("no", "value").encode_to_vec());
    let mut wrong_checksum = whole.clone();
    wrong_checksum[whole.len() - 8] ^= 1;
    for (what, body, code) in [
        ("above --max-request-bytes", of_size(1600 << 10), Code::InvalidArgument),
        ("above the size of a message", of_size(3 << 20), Code::ResourceExhausted),
        ("cut off", framed(1, &whole[..whole.len() - 4]), Code::Internal),
        ("a wrong checksum", framed(1, &wrong_checksum), Code::Internal),
        ("an unknown flag", framed(2, &whole), Code::Internal),
    ] {
        assert_eq!(Call::new(PUT, GZIP, body).code(address).await, code, "{what}");
    }
    assert_eq!(value(address, "no").await, None);
}

#[tokio::test]
async fn requests_may_be_compressed() {
    let (server, proxy) = ours();
    for address in [server.address(), &proxy.address] {
        compressed_puts_are_served_within_the_limits(address).await;
        let (_, _, body) = Call::new(RANGE, GZIP, compressed(&one("k"))).finish(address).await;
        assert_eq!(RangeResponse::decode(body.slice(5..)).unwrap().count, 1);
        let zstd = Call::new(PUT, Header::encoding("zstd"), plain(&put_request("no", "")));
        assert_eq!(zstd.code(address).await, Code::Unimplemented);

        let create = opening(WatchCreateRequest { key: "k".into(), ..Default::default() });
        let watch = Call { ends: false, ..Call::new(WATCH, GZIP, compressed(&create)) };
        let mut body = watch.begin(address).await.into_body();
        let first = within("a watcher", body.frame()).await.unwrap().unwrap().into_data().unwrap();
        assert!(WatchResponse::decode(first.slice(5..)).unwrap().created);
    }
    let renewals = [1, 2].map(|id| compressed(&LeaseKeepAliveRequest { id })).concat();
    for address in [server.address(), &proxy.address] {
        let (_, status, body) = Call::new(KEEP_ALIVE, GZIP, renewals.clone()).finish(address).await;
        let first = 5 + usize::from(body[4]);
        assert_eq!((status.code(), body.len()), (Code::Ok, 2 * first));
    }
}

async fn wrong_heads_are_refused(address: &str) {
    for (method, timeout, http, code) in [
        (Method::GET, "1M", 405, Code::Internal),
        (Method::PUT, "1M", 405, Code::Internal),
        (Method::POST, "0n", 200, Code::DeadlineExceeded),
        (Method::POST, "0S", 200, Code::DeadlineExceeded),
        (Method::POST, "5x", 400, Code::Internal),
        (Method::POST, "123456789S", 400, Code::Internal),
    ] {
        let what = format!("{method} with {timeout}");
        let call = Call::new(PUT, Header::timeout(timeout), plain(&put_request("no", "")));
        let (got, status, _) = Call { method, ..call }.finish(address).await;
        assert_eq!((got, status.code()), (http, code), "{what}");
    }
    let longest = Call::new(PUT, Header::timeout("99999999H"), plain(&put_request("yes", "")));
    assert_eq!(longest.code(address).await, Code::Ok);
    assert_eq!(value(address, "no").await, None);
}

#[tokio::test]
async fn a_put_that_is_too_late_or_no_post_is_not_written() {
    let (server, proxy) = ours();
    for address in [server.address(), &proxy.address] {
        let late = Call::new(PUT, Header::timeout("1n"), plain(&put_request("no", "")));
        assert_eq!(late.code(address).await, Code::DeadlineExceeded);
        wrong_heads_are_refused(address).await;
    }
}

#[tokio::test]
#[ignore = "needs real etcd"]
async fn real_etcd_takes_and_refuses_the_same_calls() {
    let server = Server::start(&Kind::Reference(reference::patched()));
    compressed_puts_are_served_within_the_limits(server.address()).await;
    wrong_heads_are_refused(server.address()).await;
}

#[tokio::test]
async fn every_kind_of_call_ends_at_its_deadline_when_its_client_is_silent() {
    let (server, proxy) = ours();
    let paths = [
        PUT,
        WATCH,
        KEEP_ALIVE,
        "/etcdserverpb.KV/RangeStream",
        "/etcdserverpb.Maintenance/Snapshot",
        "/v3electionpb.Election/Observe",
        "/grpc.health.v1.Health/Watch",
    ];
    for address in [server.address(), &proxy.address] {
        for path in paths {
            for body in [vec![], b"\0\0\0\0\x09half".to_vec()] {
                let call = Call { ends: false, ..Call::new(path, Header::timeout("20m"), body) };
                assert_eq!(call.code(address).await, Code::DeadlineExceeded, "{path} at {address}");
            }
        }
    }
}
