//! Floods of connections and stalled handshakes.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::{CLOSED, MIB, Neighbour, assert_reported, peak};
use crate::support::pki::Pki;
use crate::support::server::{Kind, Server};

/// Opens up to 10,000 connections that send nothing, as many as the limit on open files allows.
fn half_open(server: &Server) -> Vec<TcpStream> {
    let limit = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let wanted = files.saturating_sub(200).min(10_000);
    let address = server.address().parse().unwrap();
    // Stop when the kernel's accept queue is full; the server is saturated by then.
    let connect = |_| TcpStream::connect_timeout(&address, Duration::from_millis(500)).ok();
    (0..wanted).map_while(connect).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_thousand_half_open_connections_leave_an_established_client_alone() {
    let server = Server::start(&Kind::Ours);
    let neighbour = Neighbour::start(&server).await;
    let before = peak(&server);
    let open = tokio::task::block_in_place(|| half_open(&server));
    assert!(open.len() > 1_000, "only {} connections", open.len());
    neighbour.served(200).await;
    let taken = peak(&server).saturating_sub(before);
    assert!(taken < 128 * MIB, "{} MiB for {} connections", taken / MIB, open.len());
    drop(open);
    neighbour.leave().await;
    // A new client is accepted again after the flood.
    Neighbour::start(&server).await.leave().await;
}

#[test]
fn a_handshake_that_stops_half_way_is_ended() {
    let pki = Pki::new();
    let mut server = Server::start_tls(&Kind::Ours, &pki, &[]);
    let mut stopped = TcpStream::connect(server.address()).unwrap();
    // The header of a TLS handshake record whose body never comes.
    stopped.write_all(&[0x16, 3, 1, 2, 0]).unwrap();
    stopped.set_read_timeout(Some(crate::support::wait::LIMIT)).unwrap();
    let mut rest = Vec::new();
    // EOF and a reset are both fine; only a read timeout is a failure.
    match stopped.read_to_end(&mut rest) {
        Ok(_) => {}
        Err(error) => assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "still open"),
    }
    let is_reported = |line: &str| line.contains(r#""reason":"handshake""#).then_some(());
    server.process.wait_line("the closed connection", is_reported);
}

#[test]
fn a_connection_that_stays_silent_is_closed_and_counted() {
    let mut server = Server::start(&Kind::Ours);
    let _silent = TcpStream::connect(server.address()).unwrap();
    assert_reported(&mut server, CLOSED, "handshake");
}
