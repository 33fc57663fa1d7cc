//! The `json` output format: one line, with the field names, order and `omitempty` of etcd's Go
//! structs.

use std::fmt::Display;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::print::{Health, KvResponse, header_of};
use etcd_base::types::version::Level;
use etcd_proto::etcdserverpb::ResponseHeader;
use etcd_proto::mvccpb::{Event, KeyValue};

/// A JSON object that keeps its fields in insertion order, unlike `serde_json::Map`.
#[derive(Default)]
pub struct Object(Vec<String>);

impl Object {
    pub fn always(mut self, name: &str, value: impl Display) -> Self {
        self.0.push(format!("\"{name}\":{value}"));
        self
    }

    pub(crate) fn unless_empty(self, name: &str, value: impl Display, empty: bool) -> Self {
        if empty { self } else { self.always(name, value) }
    }

    pub fn number<N: Display + Default + PartialEq>(self, name: &str, value: N) -> Self {
        let empty = value == N::default();
        self.unless_empty(name, value, empty)
    }

    pub fn bytes(self, name: &str, value: &[u8]) -> Self {
        self.unless_empty(name, bytes(value), value.is_empty())
    }

    fn list(self, name: &str, items: &[KeyValue]) -> Self {
        let text = array(items.iter().map(pair));
        self.unless_empty(name, text, items.is_empty())
    }

    pub fn end(self) -> String {
        format!("{{{}}}", self.0.join(","))
    }
}

pub fn render(level: Level, response: &KvResponse<'_>) -> String {
    object(level, response).end() + "\n"
}

fn object(level: Level, response: &KvResponse<'_>) -> Object {
    match response {
        KvResponse::Get(response) => Object::default()
            .always("header", header(response.header.as_ref()))
            .list("kvs", &response.kvs)
            .number("more", Switch(response.more))
            .number("count", response.count),
        KvResponse::Put(response) => {
            let object = Object::default().always("header", header(response.header.as_ref()));
            match &response.prev_kv {
                Some(kv) => object.always("prev_kv", pair(kv)),
                None => object,
            }
        }
        KvResponse::Del(response) => Object::default()
            .always("header", header(response.header.as_ref()))
            .number("deleted", response.deleted)
            .list("prev_kvs", &response.prev_kvs),
        KvResponse::Txn(response) => {
            let responses =
                array(KvResponse::inner(response).map(|inner| response_op(level, &inner)));
            Object::default()
                .always("header", header(response.header.as_ref()))
                .number("succeeded", Switch(response.succeeded))
                .unless_empty("responses", responses, response.responses.is_empty())
        }
        KvResponse::Watch(response) => {
            // The client of etcd 3.7 passes on a nil slice if there are no events.
            let events = if level == Level::V3_7 && response.events.is_empty() {
                "null".to_owned()
            } else {
                array(response.events.iter().map(event))
            };
            Object::default()
                .always("Header", header(response.header.as_ref()))
                .always("Events", events)
                .always("CompactRevision", response.compact_revision)
                .always("Canceled", response.canceled)
                .always("Created", response.created)
                .unless_empty("CancelReason", text(&response.cancel_reason), level == Level::V3_5)
        }
    }
}

/// One entry of a transaction's `responses`, wrapped as Go encodes a protobuf `oneof`.
fn response_op(level: Level, response: &KvResponse<'_>) -> String {
    let kind = match response {
        KvResponse::Get(_) => "response_range",
        KvResponse::Put(_) => "response_put",
        KvResponse::Del(_) => "response_delete_range",
        KvResponse::Txn(_) | KvResponse::Watch(_) => "response_txn",
    };
    let inner = Object::default().always(kind, object(level, response).end()).end();
    Object::default().always("Response", inner).end()
}

/// A boolean JSON field that is omitted when false, as with Go's `omitempty`.
#[derive(Default, PartialEq)]
pub(crate) struct Switch(pub bool);

impl Display for Switch {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(out)
    }
}

pub fn header(header: Option<&ResponseHeader>) -> String {
    header_object(header).end()
}

/// A `ResponseHeader` as a JSON object that takes more fields, for Go structs that embed it.
pub(crate) fn header_object(header: Option<&ResponseHeader>) -> Object {
    let header = header_of(header);
    Object::default()
        .number("cluster_id", header.cluster_id)
        .number("member_id", header.member_id)
        .number("revision", header.revision)
        .number("raft_term", header.raft_term)
}

fn pair(kv: &KeyValue) -> String {
    Object::default()
        .bytes("key", &kv.key)
        .number("create_revision", kv.create_revision)
        .number("mod_revision", kv.mod_revision)
        .number("version", kv.version)
        .bytes("value", &kv.value)
        .number("lease", kv.lease)
        .end()
}

fn event(event: &Event) -> String {
    let mut object = Object::default().number("type", event.r#type);
    if let Some(kv) = &event.kv {
        object = object.always("kv", pair(kv));
    }
    if let Some(kv) = &event.prev_kv {
        object = object.always("prev_kv", pair(kv));
    }
    object.end()
}

pub(crate) fn array(items: impl Iterator<Item = String>) -> String {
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

pub fn health(all: &[Health]) -> String {
    let one = |one: &Health| {
        Object::default()
            .always("endpoint", text(&one.endpoint))
            .always("health", one.healthy)
            .always("took", text(&one.took))
            .unless_empty("error", text(&one.error), one.error.is_empty())
            .end()
    };
    array(all.iter().map(one)) + "\n"
}
