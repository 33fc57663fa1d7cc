use std::time::Duration;

use tokio::io::AsyncWriteExt;

use super::*;

const INDEXED: u8 = 0x40;
const NEVER_INDEXED: u8 = 0x10;
/// The HPACK indexed header field that refers to the newest entry of the dynamic table.
const NEWEST: u8 = 0x80 | 62;
/// The HPACK encoding of `:method: POST` and `:scheme: http`.
const BEFORE: &[u8] = &[0x83, 0x86];
const PATH: &[u8] = b"\x04\x02/x";
/// The authority `#initially=[http://127.0.0.1:2379]` in HPACK Huffman code, as Go sends it.
const PACKED: &[u8] =
    b"\xff\xa3\x54\x64\x98\x74\x51\xea\x0f\xfd\xce\x94\xd7\x71\x86\x02\x27\x57\x02\xe0\x5c\x37\
    \x04\xcb\xaf\xff\xf3";

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    let head = [&length[1..], &[kind, flags], &stream.to_be_bytes()].concat();
    [head, payload.to_vec()].concat()
}

fn text(bytes: &[u8], huffman_coded: bool) -> Vec<u8> {
    let length = u8::try_from(bytes.len()).unwrap() | if huffman_coded { 0x80 } else { 0 };
    [&[length][..], bytes].concat()
}

/// A literal `:authority` field whose name is indexed.
fn named(form: u8, value: &[u8]) -> Vec<u8> {
    [vec![form | 1], text(value, false)].concat()
}

/// A request's header block with `authority` between the other pseudo-headers.
fn around(authority: &[u8]) -> Vec<u8> {
    [BEFORE, authority, PATH].concat()
}

/// Feeds frames to an h2 server in chunks of `chunk` bytes; returns the authority of each request.
async fn served(frames: &[Vec<u8>], chunk: usize) -> Vec<Option<String>> {
    let start = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
    let bytes = [vec![start], frames.to_vec()].concat().concat();
    let (client, server) = tokio::io::duplex(chunk);
    let (mut responses, mut client) = tokio::io::split(client);
    let sending = async { client.write_all(&bytes).await.unwrap() };
    let requests = frames.iter().filter(|frame| frame[3] == HEADERS).count();
    // Discard the server's output, so that it never blocks.
    let reading = async { tokio::io::copy(&mut responses, &mut tokio::io::sink()).await.unwrap() };
    let serving = async {
        let mut connection = h2::server::handshake(AnyAuthority::of(server)).await.unwrap();
        let mut seen = Vec::new();
        while seen.len() < requests {
            let (request, _) = connection.accept().await.unwrap().unwrap();
            assert_eq!(request.uri().path(), "/x");
            seen.push(request.uri().authority().map(ToString::to_string));
        }
        seen
    };
    let both = async { tokio::join!(serving, sending, reading).0 };
    tokio::time::timeout(Duration::from_secs(60), both).await.unwrap()
}

const HEAD_AND_END: u8 = END_HEADERS | 1;

async fn one(block: &[u8]) -> Vec<Option<String>> {
    let whole = served(&[frame(HEADERS, HEAD_AND_END, 1, block)], 1 << 16).await;
    assert_eq!(served(&[frame(HEADERS, HEAD_AND_END, 1, block)], 1).await, whole, "byte by byte");
    whole
}

#[tokio::test]
async fn any_authority_is_served() {
    for value in ["/run/etcd.sock", "%2Frun%2Fetcd.sock", "a:1,b:2", "http://a:1", "é", " "] {
        for form in [0, INDEXED, NEVER_INDEXED] {
            let seen = one(&around(&named(form, value.as_bytes()))).await;
            assert_eq!(seen, [Some("~".repeat(value.len()))], "{value:?} {form}");
        }
    }
    for name in [text(b":authority", false), text(b"\xb8\x3b\x53\x39\xec\x32\x7d\x7f", true)] {
        for value in [text(PACKED, true), text(b"/run/etcd.sock", false)] {
            let seen = one(&around(&[&[INDEXED][..], &name, &value].concat())).await;
            assert!(seen[0].is_some(), "{name:?} {value:?}");
        }
    }
    assert_eq!(one(&around(&[0x81])).await, [None], "an empty one");
}

#[tokio::test]
async fn a_valid_authority_is_unchanged() {
    let huffman_coded =
        [vec![INDEXED | 1], text(b"\xa0\xe4\x1d\x13\x9d\x09\xb8\x26\x5d\x7f", true)].concat();
    for authority in [named(INDEXED, b"localhost:2379"), huffman_coded] {
        assert_eq!(one(&around(&authority)).await, [Some("localhost:2379".to_owned())]);
    }
}

#[tokio::test]
async fn the_dynamic_table_holds_the_replaced_authority() {
    let ordinary = [&[INDEXED][..], &text(b"x", false), &text(b"y", false)].concat();
    let huffman_coded = [vec![INDEXED | 1], text(PACKED, true)].concat();
    let heads = [
        [around(&huffman_coded), ordinary].concat(),
        around(&[NEWEST + 1]),
        around(&named(INDEXED, b"/other")),
        around(&[NEWEST]),
        around(&[NEWEST + 2]),
        // Shrink the HPACK dynamic table to the size of its newest entry (32 bytes + name + value):
        // the entry survives only if rewriting the invalid `:authority` kept its length.
        [&[0x20 | 31, 10 + 6 + 1][..], &around(&[NEWEST])].concat(),
    ];
    let frames = heads.iter().zip((1..).step_by(2));
    let frames: Vec<_> =
        frames.map(|(head, stream)| frame(HEADERS, HEAD_AND_END, stream, head)).collect();
    for chunk in [1, 7, 50, 1 << 16] {
        let seen = served(&frames, chunk).await;
        assert_eq!(seen.len(), 6, "in chunks of {chunk}: {seen:?}");
        assert_eq!(seen[0].as_ref().unwrap().len(), 34);
        assert_eq!((&seen[1], &seen[4]), (&seen[0], &seen[0]));
        assert_eq!((&seen[2], &seen[3]), (&seen[5], &seen[5]));
    }
}

#[tokio::test]
async fn heads_may_be_padded_given_a_priority_and_cut_anywhere() {
    let block = around(&named(INDEXED, b"/run/etcd.sock"));
    for cut in 0..=block.len() {
        let (begin, rest) = block.split_at(cut);
        let first = [&[3][..], &[0, 0, 0, 0, 9], begin, &[0; 3]].concat();
        let frames = [
            frame(HEADERS, PADDED | PRIORITY | 1, 1, &first),
            frame(CONTINUATION, 0, 1, b""),
            frame(CONTINUATION, END_HEADERS, 1, rest),
            frame(HEADERS, HEAD_AND_END, 3, &around(&[NEWEST])),
        ];
        for chunk in [1, 1 << 16] {
            let seen = served(&frames, chunk).await;
            assert_eq!(seen, vec![Some("~".repeat(14)); 2], "cut at {cut}, in chunks of {chunk}");
        }
    }
}

#[test]
fn buffering_of_a_header_block_is_bounded() {
    let mut long = frame(HEADERS, 0, 1, &vec![0; MAX_HEADER_BLOCK]);
    let mut many = [frame(HEADERS, 0, 1, b""), frame(CONTINUATION, 0, 1, b"").repeat(8)].concat();
    let mut torn = [frame(HEADERS, 0, 1, b"x"), frame(HEADERS, 0, 3, b"x")].concat();
    for (what, bytes) in [("long", &mut long), ("many", &mut many), ("torn", &mut torn)] {
        let mut heads = Heads { skip: 0 };
        let read = heads.read(bytes);
        assert!(read >= HEAD, "{what}: {read}");
    }
}
