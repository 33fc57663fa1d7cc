//! Legitimate bursts that resemble an attack; the client must keep its connection.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use super::raw::{DATA, END_HEADERS, END_STREAM, GOAWAY, HEADERS, RST_STREAM, Raw, head};
use super::{assert_no_refusal, start_large};

const CANCEL: [u8; 4] = 8_u32.to_be_bytes();
const EMPTY_MESSAGE: [u8; 5] = [0; 5];

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// Sends frames in one write, as a client with many concurrent calls does.
fn burst(raw: &mut Raw, frames: impl IntoIterator<Item = Vec<u8>>) {
    raw.socket.write_all(&frames.into_iter().collect::<Vec<_>>().concat()).unwrap();
}

fn read_until(raw: &mut Raw, kind: u8, stream: u32) {
    loop {
        let mut head = [0; 9];
        raw.socket.read_exact(&mut head).unwrap();
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        raw.socket.read_exact(&mut payload).unwrap();
        assert_ne!(head[3], GOAWAY, "sent away: {}", payload.escape_ascii());
        if head[3] == kind && head[5..] == stream.to_be_bytes() {
            return;
        }
    }
}

fn assert_served(raw: &mut Raw, stream: u32) {
    raw.call(stream, "/etcdserverpb.Maintenance/Status", &EMPTY_MESSAGE, true).unwrap();
    read_until(raw, DATA, stream);
}

#[test]
fn thousands_of_calls_may_be_cancelled_at_once() {
    let server = start_large(&[]);
    let mut raw = Raw::open(&server);
    let mut ids = (1..).step_by(2);
    let block = head("/etcdserverpb.KV/Range");
    let open = |id: &u32| frame(HEADERS, END_HEADERS, *id, &block);
    let cancel = |id: &u32| frame(RST_STREAM, 0, *id, &CANCEL);

    let together: Vec<u32> = ids.by_ref().take(5_000).collect();
    burst(&mut raw, together.iter().map(open).chain(together.iter().map(cancel)));
    assert_served(&mut raw, ids.next().unwrap());

    let one_by_one: Vec<u32> = ids.by_ref().take(10_000).collect();
    burst(&mut raw, one_by_one.iter().flat_map(|id| [open(id), cancel(id)]));
    assert_served(&mut raw, ids.next().unwrap());
}

#[test]
fn any_number_of_calls_may_be_refused_before_their_messages_arrive() {
    let server = start_large(&[]);
    let mut raw = Raw::open(&server);
    let mut ids = (1..).step_by(2);
    let block = head("/etcdserverpb.KV/OfALaterVersion");
    for _ in 0..24 {
        let calls: Vec<u32> = ids.by_ref().take(500).collect();
        burst(&mut raw, calls.iter().map(|id| frame(HEADERS, END_HEADERS, *id, &block)));
        read_until(&mut raw, RST_STREAM, *calls.last().unwrap());
        burst(&mut raw, calls.iter().map(|id| frame(DATA, END_STREAM, *id, &EMPTY_MESSAGE)));
    }
    assert_served(&mut raw, ids.next().unwrap());
}

#[test]
fn a_handshake_outlasts_its_timeout_while_other_slow_ones_complete() {
    let server = start_large(&[]);
    let connect = || TcpStream::connect(server.address()).unwrap();
    let finish = |mut socket: TcpStream| {
        socket.write_all(b"GET /version HTTP/1.0\r\n\r\n").unwrap();
        let mut response = String::new();
        socket.read_to_string(&mut response).unwrap();
        assert!(response.contains("etcdserver"), "{response}");
    };
    let last = connect();
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(12) {
        let slow = connect();
        std::thread::sleep(Duration::from_secs(2));
        finish(slow);
    }
    finish(last);
    assert_no_refusal(server.address());
}
