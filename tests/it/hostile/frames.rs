//! Malformed and excessive HTTP/2 frames and HTTP headers.

use super::raw::{
    CONTINUATION, DATA, END_HEADERS, END_STREAM, HEADERS, PING, RST_STREAM, Raw, SETTINGS, head,
    literal,
};
use super::{CLOSED, MIB, Neighbour, REFUSED, assert_reported, peak, start_large};
use crate::support::http;

#[tokio::test(flavor = "multi_thread")]
async fn malformed_frames_end_their_connection_with_a_reason_and_nobody_elses() {
    let mut server = start_large(&[]);
    let neighbour = Neighbour::start(&server).await;
    let long = vec![0; 70 << 10];
    let wrong: [(&str, u8, u8, u32, &[u8]); 8] = [
        ("data on stream zero", DATA, 0, 0, b"x"),
        ("data on a stream that was never opened", DATA, 0, 7, b"x"),
        ("a frame above the size that was agreed on", DATA, 0, 1, &long),
        ("a ping of three bytes", PING, 0, 0, b"abc"),
        ("settings of a length that is none", SETTINGS, 0, 0, b"abcd"),
        ("a head that does not unpack", HEADERS, END_HEADERS, 1, &[0xff; 20]),
        ("an even stream number", HEADERS, END_HEADERS, 2, b""),
        ("a continuation of nothing", CONTINUATION, END_HEADERS, 1, b""),
    ];
    for (what, kind, flags, stream, payload) in wrong {
        let mut raw = Raw::open(&server);
        // The server may close the connection while the frame is still being written.
        let _ = raw.send(kind, flags, stream, payload);
        assert!(raw.got_goaway_error(), "{what} was not refused");
    }
    assert_reported(&mut server, CLOSED, "protocol");
    neighbour.leave().await;
}

#[test]
fn any_http2_authority_is_served() {
    let server = start_large(&[]);
    let mut raw = Raw::open(&server);
    let names =
        ["/run/etcd.sock", "#initially=[http://127.0.0.1:2379]", "%2Frun%2Fetcd", "a:1,b:2"];
    for (name, stream) in names.into_iter().zip((1..).step_by(2)) {
        let mut block = Vec::new();
        for (field, value) in [(":method", "POST"), (":scheme", "http"), (":authority", name)] {
            literal(&mut block, field, value.as_bytes());
        }
        literal(&mut block, ":path", b"/etcdserverpb.Maintenance/Status");
        literal(&mut block, "content-type", b"application/grpc");
        raw.send(HEADERS, END_HEADERS, stream, &block).unwrap();
        raw.send(DATA, END_STREAM, stream, &[0; 5]).unwrap();
        assert_eq!(raw.count_messages(1), 1, "{name}");
    }
}

#[test]
fn streams_that_h2_refuses_are_counted() {
    const STATUS: &str = "/etcdserverpb.Maintenance/Status";
    let mut server = start_large(&["--max-concurrent-streams=2"]);
    let mut raw = Raw::open(&server);
    let mut filler = Vec::new();
    literal(&mut filler, "x-filler", &[b'x'; 15_000]);
    raw.send(HEADERS, END_STREAM, 1, &head(STATUS)).unwrap();
    for flags in [0, 0, 0, 0, END_HEADERS] {
        raw.send(CONTINUATION, flags, 1, &filler).unwrap();
    }
    assert_reported(&mut server, REFUSED, "http2");

    let mut raw = Raw::open(&server);
    for stream in [1, 3, 5] {
        raw.send(HEADERS, END_HEADERS, stream, &head(STATUS)).unwrap();
    }
    assert_eq!(raw.count_messages(1), 0, "the third stream is reset");
    raw.send(DATA, END_STREAM, 1, &[0; 5]).unwrap();
    assert_eq!(raw.count_messages(1), 1);
    assert_eq!(server.metric(&format!("{REFUSED}{{reason=\"http2\"}}")), 2.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn endless_header_blocks_are_not_buffered() {
    let server = start_large(&[]);
    let neighbour = Neighbour::start(&server).await;
    let before = peak(&server);
    let mut block = head("/etcdserverpb.KV/Range");
    literal(&mut block, "x-filler", &[b'x'; 15_000]);
    let mut raw = Raw::open(&server);
    raw.send(HEADERS, 0, 1, &block).unwrap();
    let mut more = Vec::new();
    literal(&mut more, "x-filler", &[b'x'; 15_000]);
    // That would be a header block of 300 MB if the server accepted it.
    let refused = (0..20_000).any(|_| raw.send(CONTINUATION, 0, 1, &more).is_err());
    assert!(refused, "a head of 300 MB was read to its end");
    neighbour.leave().await;
    let taken = peak(&server).saturating_sub(before);
    assert!(taken < 32 * MIB, "{} MiB for one head", taken / MIB);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_resets_what_it_opens_is_dismissed() {
    let mut server = start_large(&[]);
    let neighbour = Neighbour::start(&server).await;
    let before = peak(&server);
    let mut raw = Raw::open(&server);
    let block = head("/etcdserverpb.KV/Range");
    let refused = (0..200_000_u32).any(|number| {
        let stream = 2 * number + 1;
        let opened = raw.send(HEADERS, END_HEADERS, stream, &block);
        opened.and_then(|()| raw.send(RST_STREAM, 0, stream, &8_u32.to_be_bytes())).is_err()
    });
    assert!(refused, "200,000 streams were opened and reset");
    assert!(raw.got_goaway_error(), "no reason was given");
    assert_reported(&mut server, CLOSED, "rapid_reset");
    neighbour.leave().await;
    let taken = peak(&server).saturating_sub(before);
    assert!(taken < 32 * MIB, "{} MiB for streams that are gone", taken / MIB);
}

#[tokio::test(flavor = "multi_thread")]
async fn http1_heads_are_bounded_and_answered() {
    let server = start_large(&[]);
    let neighbour = Neighbour::start(&server).await;
    let before = peak(&server);
    let response = http::request(server.address(), "GET", &format!("/{}", "x".repeat(200_000)));
    assert!([414, 431].contains(&response.status), "{}", response.status);
    assert_eq!(http::request(server.address(), "GET", "/version").status, 200);
    assert_eq!(http::request(server.address(), "FETCH", "/version").status, 405);
    neighbour.leave().await;
    assert!(peak(&server).saturating_sub(before) < 32 * MIB);
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_metrics_responses_are_bounded() {
    let server = start_large(&[]);
    let neighbour = Neighbour::start(&server).await;
    let before = peak(&server);
    let mut raw = Raw::open(&server);
    let mut block = Vec::new();
    for (name, value) in
        [(":method", "GET"), (":scheme", "http"), (":path", "/metrics"), (":authority", "x")]
    {
        literal(&mut block, name, value.as_bytes());
    }
    for number in 0..5_000_u32 {
        raw.send(HEADERS, END_HEADERS | END_STREAM, 2 * number + 1, &block).unwrap();
    }
    neighbour.served(50).await;
    let taken = peak(&server).saturating_sub(before);
    assert!(taken < 250 * MIB, "{} MiB of metrics", taken / MIB);
    neighbour.leave().await;
}
