//! The `json` output format: one line, with the field names, order and `omitempty` of etcd's Go
//! structs.

use std::fmt::Display;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use etcd_proto::etcdserverpb::ResponseHeader;

/// A JSON object that keeps its fields in insertion order, unlike `serde_json::Map`.
#[derive(Default)]
pub struct Object(Vec<String>);

impl Object {
    pub fn always(mut self, name: &str, value: impl Display) -> Self {
        self.0.push(format!("\"{name}\":{value}"));
        self
    }

    pub fn unless_empty(self, name: &str, value: impl Display, empty: bool) -> Self {
        if empty { self } else { self.always(name, value) }
    }

    pub fn number<N: Display + Default + PartialEq>(self, name: &str, value: N) -> Self {
        let empty = value == N::default();
        self.unless_empty(name, value, empty)
    }

    pub fn bytes(self, name: &str, value: &[u8]) -> Self {
        self.unless_empty(name, bytes(value), value.is_empty())
    }

    pub fn list(self, name: &str, items: impl ExactSizeIterator<Item = String>) -> Self {
        let is_empty = items.len() == 0;
        self.unless_empty(name, array(items), is_empty)
    }

    pub fn end(self) -> String {
        format!("{{{}}}", self.0.join(","))
    }
}

/// A boolean JSON field that is omitted when false, as with Go's `omitempty`.
#[derive(Default, PartialEq)]
pub struct Switch(pub bool);

impl Display for Switch {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(out)
    }
}

pub fn header(header: Option<&ResponseHeader>) -> String {
    header_object(header).end()
}

/// A `ResponseHeader` as a JSON object that takes more fields, for Go structs that embed it.
pub fn header_object(header: Option<&ResponseHeader>) -> Object {
    let header = header.copied().unwrap_or_default();
    Object::default()
        .number("cluster_id", header.cluster_id)
        .number("member_id", header.member_id)
        .number("revision", header.revision)
        .number("raft_term", header.raft_term)
}

pub fn array(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(","))
}

/// Bytes as a base64 JSON string.
pub fn bytes(value: &[u8]) -> String {
    format!("\"{}\"", STANDARD.encode(value))
}

/// A JSON string as Go's `encoding/json` writes it, with `<`, `>` and `&` escaped.
pub fn text(value: &str) -> String {
    let quoted = serde_json::Value::from(value).to_string();
    quoted.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026")
}
