use std::time::Instant;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    let head = [&length[1..], &[kind, flags], &stream.to_be_bytes()].concat();
    [head, payload.to_vec()].concat()
}

fn ping() -> Vec<u8> {
    frame(PING, 0, 0, &[7; 8])
}

fn head(kind: u8, flags: u8, stream: u32) -> Head {
    Head { kind, flags, stream }
}

/// Pings at the given times, in seconds, and returns the count of too early pings (strikes).
fn strikes(counter: &mut PingCounter, seconds: &[u32]) -> u32 {
    let start = Instant::now();
    for second in seconds {
        counter.ping(start + SECOND * *second);
    }
    counter.strikes
}

#[test]
fn with_a_request_under_way_the_interval_counts_and_without_one_two_hours() {
    let mut busy = PingCounter::new(5 * SECOND);
    busy.client_sent(head(HEADERS, 0, 1));
    assert_eq!(strikes(&mut busy, &[0, 5, 10, 14, 19]), 1);
    let mut idle = PingCounter::new(5 * SECOND);
    assert_eq!(strikes(&mut idle, &[0, 5, 7204, 14404]), 2);
    let ends: [fn(&mut PingCounter); 3] = [
        |counter| counter.server_sent(head(HEADERS, ACK_OR_END, 1)),
        |counter| counter.server_sent(head(RST_STREAM, 0, 1)),
        |counter| counter.client_sent(head(RST_STREAM, 0, 1)),
    ];
    for end in ends {
        let mut counter = PingCounter::new(5 * SECOND);
        counter.client_sent(head(HEADERS, 0, 1));
        counter.client_sent(head(HEADERS, ACK_OR_END, 1));
        end(&mut counter);
        counter.sent_data = false;
        assert_eq!(strikes(&mut counter, &[0, 10]), 1, "the request has ended");
    }
}

#[test]
fn server_data_resets_the_strikes_and_ping_acks_do_not_count() {
    let mut counter = PingCounter::new(5 * SECOND);
    assert_eq!(strikes(&mut counter, &[0, 1, 2]), 2);
    counter.server_sent(head(DATA, 0, 1));
    assert_eq!(strikes(&mut counter, &[3]), 0);
    assert_eq!(strikes(&mut counter, &[4]), 1);
    counter.client_sent(head(PING, ACK_OR_END, 0));
    assert_eq!(counter.strikes, 1);
}

#[tokio::test]
async fn goaway_waits_for_the_end_of_a_frame() {
    let (mut client, near) = tokio::io::duplex(1 << 16);
    let mut server = PingPolicy::new(near, Some(SECOND));
    let response = frame(DATA, 0, 1, b"abcdef");
    let (begun, rest) = response.split_at(11);
    server.write_all(begun).await.unwrap();
    client.write_all(&[vec![0; 24], ping().repeat(5)].concat()).await.unwrap();
    let mut received = [0; 1024];
    assert!(server.read(&mut received).await.unwrap() > 0, "pings are still to be answered");
    let next = [rest, &frame(DATA, 0, 3, b"never sent")].concat();
    let refused = server.write_all(&next).await.unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::ConnectionAborted);
    assert!(server.read(&mut received).await.is_err());
    let mut sent = Vec::new();
    client.read_to_end(&mut sent).await.unwrap();
    assert_eq!(sent, [response, frame(GOAWAY, 0, 0, b"\0\0\0\0\0\0\0\x0btoo_many_pings")].concat());
}

#[tokio::test]
async fn without_an_interval_everything_passes() {
    let (mut client, near) = tokio::io::duplex(1 << 16);
    let mut server = PingPolicy::new(near, None);
    client.write_all(&ping().repeat(100)).await.unwrap();
    let mut received = vec![0; 17 * 100];
    server.read_exact(&mut received).await.unwrap();
    server.write_all(b"x").await.unwrap();
    drop(server);
    let mut sent = Vec::new();
    client.read_to_end(&mut sent).await.unwrap();
    assert_eq!(sent, b"x");
}
