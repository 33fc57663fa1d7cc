//! Converts JSON to protobuf in one pass, without building a tree.
//!
//! It accepts what the gateway of either etcd 3.5 or 3.6 accepts: field names as in the `.proto`
//! files or in lowerCamelCase, numbers with or without quotes, and standard or URL-safe base64 with
//! or without padding. Unknown fields are ignored; a value of the wrong type is an error.

use std::borrow::Cow;
use std::fmt;

use base64::Engine;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use prost::encoding::{WireType, encode_key, encode_varint};
use serde::de::{
    DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Unexpected, Visitor,
};

use super::schema::{Field, Kind, Message};

const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_allow_trailing_bits(true)
    .with_decode_padding_mode(DecodePaddingMode::Indifferent);
/// How many characters of an invalid string an error quotes.
const SHOWN: usize = 40;

/// Appends the protobuf encoding of a JSON text. Trailing input is ignored, and empty input is an
/// empty message.
pub(super) fn decode(
    message: &'static Message,
    text: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), serde_json::Error> {
    if text.trim_ascii().is_empty() {
        return Ok(());
    }
    serde_json::Deserializer::from_slice(text).deserialize_any(Object { message, out })
}

/// A serde visitor that encodes a JSON object as `message`.
struct Object<'a> {
    message: &'static Message,
    out: &'a mut Vec<u8>,
}

impl<'de> Visitor<'de> for Object<'_> {
    type Value = ();

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("an object")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<(), E> {
        Err(E::invalid_type(Unexpected::Str(&shown(value)), &self))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let mut chosen: Option<&Field> = None;
        while let Some(name) = map.next_key::<Cow<'_, str>>()? {
            let Some(field) = self.message.field_named(&name) else {
                map.next_value::<IgnoredAny>()?;
                continue;
            };
            let value = Value { field, is_element: false, out: &mut *self.out };
            let is_there = map.next_value_seed(value)?;
            if !is_there || field.choice.is_none() {
                continue;
            }
            if let Some(other) = chosen.filter(|other| other.choice == field.choice) {
                let first = other.name;
                let second = field.name;
                return Err(Error::custom(format!("{first} and {second} exclude each other")));
            }
            chosen = Some(field);
        }
        Ok(())
    }
}

/// A serde visitor that encodes one field or list element. It yields `false` for `null`, which
/// leaves the field unset.
struct Value<'a> {
    field: &'static Field,
    is_element: bool,
    out: &'a mut Vec<u8>,
}

impl Value<'_> {
    /// The protobuf type of the expected JSON value; `None` where a JSON array is expected.
    fn kind(&self) -> Option<Kind> {
        (self.is_element || !self.field.is_list).then_some(self.field.kind)
    }

    fn put_number(self, number: u64) -> bool {
        encode_key(self.field.number, WireType::Varint, self.out);
        encode_varint(number, self.out);
        true
    }

    fn put_bytes(self, bytes: &[u8]) -> bool {
        encode_key(self.field.number, WireType::LengthDelimited, self.out);
        encode_varint(bytes.len() as u64, self.out);
        self.out.extend_from_slice(bytes);
        true
    }

    /// Encodes an integer, checking the field's type and range.
    fn whole<E: Error>(self, number: i128, got: Unexpected<'_>) -> Result<bool, E> {
        let bits = match self.kind() {
            Some(Kind::Enum(_)) => i32::try_from(number).ok().map(i64::from),
            Some(Kind::Int64) => i64::try_from(number).ok(),
            Some(Kind::Uint32) => u32::try_from(number).ok().map(i64::from),
            Some(Kind::Uint64) => u64::try_from(number).ok().map(u64::cast_signed),
            _ => return Err(E::invalid_type(got, &self)),
        };
        match bits {
            Some(bits) => Ok(self.put_number(bits.cast_unsigned())),
            None => Err(E::invalid_value(got, &self)),
        }
    }
}

impl<'de> DeserializeSeed<'de> for Value<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Value<'_> {
    type Value = bool;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind() {
            None => out.write_str("a list"),
            Some(Kind::Bool) => out.write_str("true or false"),
            Some(Kind::Int64) => out.write_str("a whole number"),
            Some(Kind::Uint32 | Kind::Uint64) => out.write_str("a whole number from 0"),
            Some(Kind::Text) => out.write_str("a text"),
            Some(Kind::Bytes) => out.write_str("a text in base64"),
            Some(Kind::Message(_)) => out.write_str("an object"),
            Some(Kind::Enum(values)) => {
                let names: Vec<_> = values.iter().map(|(_, name)| *name).collect();
                write!(out, "one of {}", names.join(", "))
            }
        }?;
        write!(out, " as {}", self.field.name)
    }

    fn visit_unit<E: Error>(self) -> Result<bool, E> {
        if self.is_element { Err(E::invalid_type(Unexpected::Unit, &self)) } else { Ok(false) }
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<bool, E> {
        match self.kind() {
            Some(Kind::Bool) => Ok(self.put_number(value.into())),
            _ => Err(E::invalid_type(Unexpected::Bool(value), &self)),
        }
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<bool, E> {
        self.whole(value.into(), Unexpected::Signed(value))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<bool, E> {
        self.whole(value.into(), Unexpected::Unsigned(value))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<bool, E> {
        let got = Unexpected::Float(value);
        match without_fraction(value) {
            Some(number) => self.whole(number, got),
            None => Err(E::invalid_type(got, &self)),
        }
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<bool, E> {
        let start = shown(value);
        let got = Unexpected::Str(&start);
        match self.kind() {
            Some(Kind::Text) => Ok(self.put_bytes(value.as_bytes())),
            Some(Kind::Bytes) => match from_base64(value) {
                Some(bytes) => Ok(self.put_bytes(&bytes)),
                None => Err(E::invalid_value(got, &self)),
            },
            Some(Kind::Enum(values)) => match values.iter().find(|(_, name)| *name == value) {
                Some((number, _)) => self.whole((*number).into(), got),
                None => Err(E::invalid_value(got, &self)),
            },
            Some(Kind::Int64 | Kind::Uint32 | Kind::Uint64) => {
                let number = value.parse().ok().or_else(|| without_fraction(value.parse().ok()?));
                match number {
                    Some(number) => self.whole(number, got),
                    None => Err(E::invalid_value(got, &self)),
                }
            }
            Some(Kind::Bool | Kind::Message(_)) | None => Err(E::invalid_type(got, &self)),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<bool, A::Error> {
        if self.kind().is_some() {
            return Err(Error::invalid_type(Unexpected::Seq, &self));
        }
        let Value { field, out, .. } = self;
        while list.next_element_seed(Value { field, is_element: true, out: &mut *out })?.is_some() {
        }
        Ok(true)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<bool, A::Error> {
        let Some(Kind::Message(message)) = self.kind() else {
            return Err(Error::invalid_type(Unexpected::Map, &self));
        };
        let mut inner = Vec::new();
        Object { message, out: &mut inner }.visit_map(map)?;
        Ok(self.put_bytes(&inner))
    }
}

fn shown(text: &str) -> String {
    text.chars().take(SHOWN).collect()
}

/// The integer value of a float such as `1.0` or `1e3`. Values above 2^53 are rejected as inexact.
fn without_fraction(value: f64) -> Option<i128> {
    const EXACT: f64 = 9_007_199_254_740_992.0;
    let is_whole = value.fract() == 0.0 && value.abs() <= EXACT;
    #[expect(clippy::cast_possible_truncation, reason = "the range was checked")]
    is_whole.then_some(value as i128)
}

/// Decodes base64, ignoring the line breaks that the `base64` tool inserts.
fn from_base64(text: &str) -> Option<Vec<u8>> {
    let is_break = |c| c == '\n' || c == '\r';
    let text =
        if text.contains(is_break) { text.replace(is_break, "").into() } else { Cow::from(text) };
    let alphabet = if text.contains(['-', '_']) { &URL_SAFE } else { &STANDARD };
    GeneralPurpose::new(alphabet, LENIENT).decode(text.as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json_gateway::paths;
    use etcd_proto::etcdserverpb::request_op::Request;
    use etcd_proto::etcdserverpb::{RangeRequest, TxnRequest, WatchRequest};

    fn read<M: prost::Message + Default>(path: &str, text: &str) -> Result<M, String> {
        let mut out = Vec::new();
        let message = paths::method(path).unwrap().input;
        decode(message, text.as_bytes(), &mut out).map_err(|error| error.to_string())?;
        Ok(M::decode(&out[..]).unwrap())
    }

    fn range(text: &str) -> Result<RangeRequest, String> {
        read("/v3/kv/range", text)
    }

    #[test]
    fn either_spelling_of_names_and_values_is_taken() {
        let plain = r#"{"key":"_-8=","range_end":"AA==","limit":"7","sort_order":"DESCEND","serializable":true}"#;
        let other = r#"{"key":"/+8","rangeEnd":"A\nA","limit":7.0,"sortOrder":2,"serializable":true,"x":[{}]}"#;
        let expected = RangeRequest {
            key: vec![0xff, 0xef].into(),
            range_end: vec![0].into(),
            limit: 7,
            sort_order: 2,
            serializable: true,
            ..RangeRequest::default()
        };
        assert_eq!(range(plain), Ok(expected.clone()));
        assert_eq!(range(other), Ok(expected));
        for nothing in ["", " \n", "{}", "null", r#"{"key":null}"#, "{} trailing"] {
            assert_eq!(range(nothing), Ok(RangeRequest::default()), "{nothing:?}");
        }
        let revision = |text: &str| range(&format!("{{\"revision\":{text}}}")).unwrap().revision;
        assert_eq!(revision("-9223372036854775808"), i64::MIN);
        assert_eq!(revision("\"9223372036854775807\""), i64::MAX);
        assert_eq!(revision("\"1e3\""), 1000);
    }

    #[test]
    fn messages_inside_messages_and_lists_are_read() {
        let text =
            r#"{"success":[{"request_txn":{"failure":[{"requestRange":{"key":"YQ=="}}]}},{}]}"#;
        let txn: TxnRequest = read("/v3/kv/txn", text).unwrap();
        let Some(Request::RequestTxn(inner)) = &txn.success[0].request else { panic!("{txn:?}") };
        let Some(Request::RequestRange(range)) = &inner.failure[0].request else {
            panic!("{txn:?}")
        };
        assert_eq!((&range.key[..], txn.success.len()), (&b"a"[..], 2));
        let filters = r#"{"create_request":{"filters":["NOPUT","NODELETE",0]}}"#;
        let watch: WatchRequest = read("/v3/watch", filters).unwrap();
        assert!(format!("{watch:?}").contains("filters: [Noput, Nodelete, Noput]"), "{watch:?}");
    }

    #[test]
    fn errors_name_the_field_and_the_position() {
        for (text, fault) in [
            (
                r#"{"limit":"x"}"#,
                "invalid value: string \"x\", expected a whole number as limit at line 1 column 12",
            ),
            (
                r#"{"limit":1.5}"#,
                "invalid type: floating point `1.5`, expected a whole number as limit",
            ),
            (r#"{"limit":9223372036854775808}"#, "expected a whole number as limit"),
            (r#"{"key":"%%"}"#, "invalid value: string \"%%\", expected a text in base64 as key"),
            (r#"{"key":1}"#, "expected a text in base64 as key"),
            (r#"{"key":["YQ=="]}"#, "invalid type: sequence, expected a text in base64 as key"),
            (r#"{"sort_order":"descend"}"#, "expected one of NONE, ASCEND, DESCEND as sort_order"),
            (r#"{"serializable":"true"}"#, "expected true or false as serializable"),
            ("bad", "expected value at line 1 column 1"),
            ("[1]", "invalid type: sequence, expected an object"),
            (r#"{"key":"#, "EOF while parsing a value at line 1 column 7"),
        ] {
            let got = range(text).unwrap_err();
            assert!(got.contains(fault), "{text}: {got}");
        }
        assert!(range(&format!("{:?}", "x".repeat(10_000))).unwrap_err().len() < 200);
        let txn = |text| read::<TxnRequest>("/v3/kv/txn", text).unwrap_err();
        assert!(txn(r#"{"success":{}}"#).contains("invalid type: map, expected a list as success"));
        assert!(txn(r#"{"success":[null]}"#).contains("expected an object as success"));
        let two = r#"{"success":[{"request_range":{},"request_put":{}}]}"#;
        assert!(txn(two).contains("request_range and request_put exclude each other"));
        let deep = "{\"success\":[{\"request_txn\":".repeat(500);
        assert!(txn(&deep).contains("recursion limit exceeded"));
    }
}
