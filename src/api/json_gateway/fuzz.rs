//! The fuzz target of the JSON gateway.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use axum::body::Body;
use bytes::{Buf, Bytes};
use futures::stream;
use hyper::body::Body as _;
use prost::encoding::{DecodeContext, decode_key, skip_field};

use super::request_stream::RequestStream;
use super::schema::METHODS;
use etcd_base::types::fuzz::Seed;
use etcd_net::transport::Memory;

const LIMIT: usize = 64 << 10;

/// Converts a JSON body to protobuf and checks that the output is well formed. The first input byte
/// selects the method, the second the chunk size.
pub fn texts(bytes: &[u8]) {
    let [method, size, body @ ..] = bytes else { return };
    let Some(method) = METHODS.get(usize::from(*method) % METHODS.len()) else { return };
    let chunks: Vec<_> = body
        .chunks(usize::from(*size).max(1))
        .map(|chunk| Ok::<_, std::io::Error>(Bytes::copy_from_slice(chunk)))
        .collect();
    let account = Memory::default().account();
    let body = Body::from_stream(stream::iter(chunks));
    let Ok(mut texts) = RequestStream::new(body, method, LIMIT, super::REQUEST_TIMEOUT, &account)
    else {
        return;
    };
    let mut context = Context::from_waker(Waker::noop());
    while let Poll::Ready(Some(Ok(frame))) = Pin::new(&mut texts).poll_frame(&mut context) {
        let mut message = frame.into_data().unwrap_or_default();
        message.advance(1);
        assert_eq!(message.get_u32() as usize, message.len());
        while message.has_remaining() {
            let skipped = decode_key(&mut message).and_then(|(number, wire)| {
                skip_field(wire, number, &mut message, DecodeContext::default())
            });
            assert!(skipped.is_ok(), "{skipped:?}");
        }
    }
    drop(texts);
    assert_eq!(account.held(), 0);
}

pub fn seeds() -> Vec<Seed> {
    let seed = |name, path: &str, text: &str| {
        let method = METHODS.iter().position(|method| method.path == path).unwrap_or_default();
        // The method's index fits a byte: there are fewer than 256 gRPC methods.
        let number = u8::try_from(method).unwrap_or_default();
        Seed::new("json", name, [&[number, 7], text.as_bytes()].concat())
    };
    vec![
        seed("put", "/etcdserverpb.KV/Put", r#"{"key":"Zm9v","value":"YmFy\n","lease":"7"}"#),
        seed(
            "txn",
            "/etcdserverpb.KV/Txn",
            r#"{"compare":[{"target":"CREATE","key":"YQ","create_revision":0}],"success":[{"requestTxn":{"failure":[{"request_range":{"key":"_w","limit":1e1}}]}}],"x":null}"#,
        ),
        seed(
            "watch",
            "/etcdserverpb.Watch/Watch",
            r#"{"create_request":{"key":"YQ==","filters":["NOPUT",1]}} {"cancel_request":{"watch_id":-1}}"#,
        ),
    ]
}
