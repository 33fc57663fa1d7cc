//! The API is also served as JSON over HTTP, with keys and values in base64.

use serde_json::Value;

use crate::support::http::{Lines, post};
use crate::support::server::{Kind, Server};

#[test]
fn a_key_is_put_read_and_watched_as_json() {
    let server = Server::start(&Kind::Ours);
    let address = server.address();
    let mut watch = Lines::post(address, "/v3/watch", r#"{"create_request": {"key": "Zm9v"}}"#);
    assert_eq!(watch.next()["result"]["created"], true);

    let put = post(address, "/v3/kv/put", &[], r#"{"key": "Zm9v", "value": "YmFy"}"#);
    assert_eq!(put.status, 200, "{}", put.body);
    let range = post(address, "/v3/kv/range", &[], r#"{"key": "Zm9v"}"#);
    let range: Value = serde_json::from_str(&range.body).unwrap();
    assert_eq!(range["kvs"][0]["value"], "YmFy");
    assert_eq!(watch.next()["result"]["events"][0]["kv"]["value"], "YmFy");
}
