//! Keys, events and the health of endpoints in the `json` output format.

use crate::print::{Health, KvResponse};
use etcd_base::types::version::Level;
use etcd_command::format::json::{Object, Switch, array, header, text};
use etcd_proto::mvccpb::{Event, KeyValue};

pub(crate) fn render(level: Level, response: &KvResponse<'_>) -> String {
    object(level, response).end() + "\n"
}

fn object(level: Level, response: &KvResponse<'_>) -> Object {
    match response {
        KvResponse::Get(response) => Object::default()
            .always("header", header(response.header.as_ref()))
            .list("kvs", response.kvs.iter().map(pair))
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
            .list("prev_kvs", response.prev_kvs.iter().map(pair)),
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

pub(crate) fn health(all: &[Health]) -> String {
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
