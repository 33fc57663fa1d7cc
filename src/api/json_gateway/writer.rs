//! Converts protobuf to JSON incrementally, so that only the current chunk of a response is in
//! memory twice.

use std::io::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, BytesMut};
use prost::encoding::{WireType, decode_key, decode_varint};

use super::schema::{Field, Kind, Message, Method};

/// The size of gRPC's message prefix: the compressed flag and the length.
const PREFIX: usize = 5;
/// The most bytes that a protobuf tag and the varint after it can take.
const HEAD: usize = 20;

#[derive(Debug, thiserror::Error)]
#[error("a response cannot be read")]
pub(super) struct Malformed;

/// Converts the response messages of one method to JSON.
pub(super) struct Writer {
    method: &'static Method,
    /// Protobuf input that is not yet converted to JSON.
    input: BytesMut,
    /// The stack of nested protobuf messages being converted to JSON, innermost last.
    open: Vec<Level>,
    /// The remaining length of the `bytes` field being written.
    bytes: Option<usize>,
}

/// A protobuf message being converted to JSON, whose closing brace is not written yet.
struct Level {
    message: &'static Message,
    /// The remaining encoded length of the message.
    left: usize,
    is_empty: bool,
    /// The number of the repeated field whose JSON array is open.
    list: Option<u32>,
}

impl Writer {
    pub(super) fn new(method: &'static Method) -> Self {
        Self { method, input: BytesMut::new(), open: Vec::new(), bytes: None }
    }

    /// Whether the JSON writer is between two gRPC messages, with no input left over.
    pub(super) fn is_between(&self) -> bool {
        self.open.is_empty() && self.input.is_empty()
    }

    /// Converts as much of the protobuf input to JSON as has arrived.
    pub(super) fn write(&mut self, chunk: &[u8], out: &mut Vec<u8>) -> Result<(), Malformed> {
        self.input.extend_from_slice(chunk);
        while self.step(out)? {}
        Ok(())
    }

    /// Writes one protobuf field or closing delimiter as JSON; `false` if more input is needed.
    fn step(&mut self, out: &mut Vec<u8>) -> Result<bool, Malformed> {
        if let Some(left) = self.bytes {
            return Ok(self.write_bytes(left, out));
        }
        let Some(level) = self.open.last_mut() else { return Ok(self.begin(out)) };
        if level.left == 0 {
            level.close_list(out);
            self.end(out);
            return Ok(true);
        }
        let there = level.left.min(self.input.len());
        let mut rest = &self.input[..there];
        let Some((number, wire, value)) = head(&mut rest) else {
            let is_there = there == level.left || there >= HEAD;
            return if is_there { Err(Malformed) } else { Ok(false) };
        };
        let mut used = there - rest.len();
        let field = level.message.field(number);
        if wire == WireType::Varint {
            if let Some(field) = field.filter(|field| value != 0 || field.is_always_written()) {
                level.name(field, out);
                write_number(field.kind, value, out)?;
            }
            level.left -= used;
            self.input.advance(used);
            return Ok(true);
        }
        let length = usize::try_from(value).map_err(|_| Malformed)?;
        if length > level.left - used {
            return Err(Malformed);
        }
        match field {
            Some(Field { kind: Kind::Message(message), .. }) => {
                field.into_iter().for_each(|field| level.name(field, out));
                level.left -= used + length;
                self.open.push(Level::new(message, length, out));
            }
            Some(field @ Field { kind: Kind::Bytes, .. }) => {
                if length > 0 || field.is_always_written() {
                    level.name(field, out);
                    out.push(b'"');
                    self.bytes = Some(length);
                }
                level.left -= used + length;
            }
            _ => {
                let Some(content) = rest.get(..length) else { return Ok(false) };
                if let Some(field) = field.filter(|field| length > 0 || field.is_always_written()) {
                    let text = std::str::from_utf8(content).map_err(|_| Malformed)?;
                    level.name(field, out);
                    serde_json::to_writer(&mut *out, text).map_err(|_| Malformed)?;
                }
                used += length;
                level.left -= used;
            }
        }
        self.input.advance(used);
        Ok(true)
    }

    fn begin(&mut self, out: &mut Vec<u8>) -> bool {
        let Some(prefix) = self.input.first_chunk::<PREFIX>() else { return false };
        let [_, length @ ..] = *prefix;
        self.input.advance(PREFIX);
        if self.method.gives_many {
            out.extend_from_slice(b"{\"result\":");
        }
        self.open.push(Level::new(self.method.output, u32::from_be_bytes(length) as usize, out));
        true
    }

    fn end(&mut self, out: &mut Vec<u8>) {
        self.open.pop();
        out.push(b'}');
        if self.open.is_empty() && self.method.gives_many {
            out.extend_from_slice(b"}\n");
        }
    }

    /// Writes base64, in multiples of three bytes except at the end of the field.
    fn write_bytes(&mut self, left: usize, out: &mut Vec<u8>) -> bool {
        let there = left.min(self.input.len());
        let count = if there == left { there } else { there - there % 3 };
        if count == 0 && left > 0 {
            return false;
        }
        let start = out.len();
        out.resize(start + count.div_ceil(3) * 4, 0);
        // Base64 encoding cannot fail: `out` was just resized to fit.
        let _ = STANDARD.encode_slice(&self.input[..count], &mut out[start..]);
        self.input.advance(count);
        self.bytes = (count < left).then_some(left - count);
        if self.bytes.is_none() {
            out.push(b'"');
        }
        true
    }
}

impl Level {
    fn new(message: &'static Message, left: usize, out: &mut Vec<u8>) -> Self {
        out.push(b'{');
        Self { message, left, is_empty: true, list: None }
    }

    /// Writes the separator and the field name that precede a value.
    fn name(&mut self, field: &Field, out: &mut Vec<u8>) {
        if self.list == Some(field.number) {
            return out.push(b',');
        }
        self.close_list(out);
        if !std::mem::take(&mut self.is_empty) {
            out.push(b',');
        }
        out.push(b'"');
        out.extend_from_slice(field.name.as_bytes());
        out.extend_from_slice(b"\":");
        if field.is_list {
            out.push(b'[');
            self.list = Some(field.number);
        }
    }

    fn close_list(&mut self, out: &mut Vec<u8>) {
        if self.list.take().is_some() {
            out.push(b']');
        }
    }
}

impl Field {
    /// Whether a zero or empty value must be written: in a list or a `oneof`.
    fn is_always_written(&self) -> bool {
        self.is_list || self.choice.is_some()
    }
}

/// Decodes a protobuf tag and the varint value or length after it.
fn head(rest: &mut &[u8]) -> Option<(u32, WireType, u64)> {
    let (number, wire) = decode_key(rest).ok()?;
    let has_number = matches!(wire, WireType::Varint | WireType::LengthDelimited);
    has_number.then(|| decode_varint(rest).ok()).flatten().map(|value| (number, wire, value))
}

/// 64-bit integers are quoted, as in protobuf's JSON mapping, because JavaScript would round them.
fn write_number(kind: Kind, value: u64, out: &mut Vec<u8>) -> Result<(), Malformed> {
    let signed = value.cast_signed();
    let written = match kind {
        Kind::Bool => write!(out, "{}", value != 0),
        Kind::Uint32 => write!(out, "{signed}"),
        Kind::Int64 => write!(out, "\"{signed}\""),
        Kind::Uint64 => write!(out, "\"{value}\""),
        Kind::Enum(values) => {
            match values.iter().find(|(number, _)| i64::from(*number) == signed) {
                Some((_, name)) => write!(out, "\"{name}\""),
                None => write!(out, "{signed}"),
            }
        }
        Kind::Text | Kind::Bytes | Kind::Message(_) => return Err(Malformed),
    };
    written.map_err(|_| Malformed)
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;
    use prost::Message as _;

    use super::*;
    use crate::json_gateway::{paths, schema};
    use etcd_proto::etcdserverpb::response_op::Response;
    use etcd_proto::etcdserverpb::{
        AlarmMember, AlarmResponse, HashResponse, PutResponse, RangeResponse, ResponseHeader,
        ResponseOp, TxnResponse, WatchResponse,
    };
    use etcd_proto::mvccpb::{Event, KeyValue};

    /// Converts `messages` with several chunk sizes, and checks that the JSON is the same.
    fn written(path: &str, messages: &[Vec<u8>]) -> String {
        let mut bytes = Vec::new();
        for message in messages {
            bytes.put_u8(0);
            bytes.put_u32(u32::try_from(message.len()).unwrap());
            bytes.extend_from_slice(message);
        }
        let texts: Vec<_> = [1, 2, 3, 7, 64, bytes.len()]
            .into_iter()
            .map(|size| {
                let mut writer = Writer::new(paths::method(path).unwrap());
                let mut out = Vec::new();
                bytes.chunks(size).for_each(|chunk| writer.write(chunk, &mut out).unwrap());
                assert!(writer.is_between());
                String::from_utf8(out).unwrap()
            })
            .collect();
        assert!(texts.iter().all(|text| *text == texts[0]), "{texts:?}");
        texts[0].clone()
    }

    #[test]
    fn responses_are_formatted_as_by_etcd() {
        let header = ResponseHeader { cluster_id: u64::MAX, revision: -1, ..Default::default() };
        let kv =
            KeyValue { key: "fo".into(), version: 1, value: "ba\0r".into(), ..Default::default() };
        let range = RangeResponse {
            header: Some(header),
            kvs: vec![kv, KeyValue::default()],
            more: true,
            count: 2,
        };
        assert_eq!(
            written("/v3/kv/range", &[range.encode_to_vec()]),
            r#"{"header":{"cluster_id":"18446744073709551615","revision":"-1"},"kvs":[{"key":"Zm8=","version":"1","value":"YmEAcg=="},{}],"more":true,"count":"2"}"#
        );
        let op = |response| ResponseOp { response: Some(response) };
        let txn = TxnResponse {
            succeeded: true,
            responses: vec![
                op(Response::ResponsePut(PutResponse::default())),
                op(Response::ResponseRange(range)),
            ],
            ..Default::default()
        };
        let text = written("/v3/kv/txn", &[txn.encode_to_vec()]);
        assert!(
            text.starts_with(r#"{"succeeded":true,"responses":[{"response_put":{}},{"resp"#),
            "{text}"
        );
        assert!(serde_json::from_str::<serde_json::Value>(&text).is_ok());
        let alarms =
            vec![AlarmMember { member_id: 7, alarm: 2 }, AlarmMember { member_id: 0, alarm: 9 }];
        let alarms = AlarmResponse { alarms, ..Default::default() };
        assert_eq!(
            written("/v3/maintenance/alarm", &[alarms.encode_to_vec()]),
            r#"{"alarms":[{"memberID":"7","alarm":"CORRUPT"},{"alarm":9}]}"#
        );
        let hash = HashResponse { hash: u32::MAX, ..Default::default() };
        assert_eq!(
            written("/v3/maintenance/hash", &[hash.encode_to_vec()]),
            r#"{"hash":4294967295}"#
        );
        assert_eq!(written("/v3/kv/put", &[Vec::new()]), "{}");
    }

    #[test]
    fn messages_of_a_stream_have_a_line_each() {
        let created = WatchResponse { created: true, ..Default::default() };
        let delete = Event { r#type: 1, kv: Some(KeyValue::default()), prev_kv: None };
        let events = WatchResponse { events: vec![delete], ..Default::default() };
        assert_eq!(
            written("/v3/watch", &[created.encode_to_vec(), events.encode_to_vec()]),
            "{\"result\":{\"created\":true}}\n{\"result\":{\"events\":[{\"type\":\"DELETE\",\"kv\":{}}]}}\n"
        );
    }

    #[test]
    fn responses_have_no_packed_repeated_fields() {
        let mut waiting: Vec<_> = schema::METHODS.iter().map(|method| method.output).collect();
        let mut seen: Vec<&Message> = Vec::new();
        while let Some(message) = waiting.pop() {
            if seen.iter().any(|seen| std::ptr::eq(*seen, message)) {
                continue;
            }
            seen.push(message);
            for field in message.fields {
                match field.kind {
                    Kind::Message(inner) => waiting.push(inner),
                    Kind::Text | Kind::Bytes => {}
                    _ => assert!(!field.is_list, "{}", field.name),
                }
            }
        }
    }

    #[test]
    fn nonsense_is_refused() {
        for bytes in [&[0, 0, 0, 0, 2, 0x0a, 9][..], &[0, 0, 0, 0, 1, 0xff], &[0, 0, 0, 0, 1, 0x0d]]
        {
            let mut writer = Writer::new(paths::method("/v3/kv/range").unwrap());
            assert!(writer.write(bytes, &mut Vec::new()).is_err(), "{bytes:?}");
        }
    }
}
