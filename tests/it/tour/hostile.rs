//! Bad input is refused, and other clients are served as before.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;

use tonic::Code;

use crate::client_of;
use crate::support::cluster::requests::{get, put, refusal, try_put};
use crate::support::server::{Kind, Server};
use crate::support::session::put_request;
use crate::support::wait::LIMIT;

#[tokio::test]
async fn a_request_above_the_size_limit_is_refused() {
    let server = Server::start_with(&Kind::Ours, "http", &["--max-request-bytes=10000"]);
    let client = client_of(&server.url(), None);
    let (code, message) = refusal(try_put(&client, put_request("k", &"v".repeat(20_000))).await);
    assert_eq!(code, Code::InvalidArgument);
    assert_eq!(message, "etcdserver: request is too large");
    assert_eq!(get(&client, "k").await, None);
}

#[tokio::test]
async fn a_connection_that_sends_garbage_is_closed() {
    let server = Server::start(&Kind::Ours);
    let neighbour = client_of(&server.url(), None);
    put(&neighbour, "colour", "blue").await;

    let mut garbage = TcpStream::connect(server.address()).unwrap();
    garbage.set_read_timeout(Some(LIMIT)).unwrap();
    garbage.write_all(&[0xff; 100]).unwrap();
    if let Err(error) = garbage.read_to_end(&mut Vec::new()) {
        assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    }
    assert_eq!(get(&neighbour, "colour").await.as_deref(), Some("blue"));
}
