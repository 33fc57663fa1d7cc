//! Watch events from stored history, encoded straight from their records.
//!
//! A record is an encoded `KeyValue`, and `events` is the last field of a response, so nothing needs
//! to be decoded: the bytes are appended to the response's other fields.

use bytes::{Buf, Bytes};
use prost::Message;
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};

use etcd_proto::etcdserverpb::WatchResponse;
use etcd_state::reader::Change;

/// The protobuf tag of `WatchResponse.events`.
const EVENT: u8 = (11 << 3) | 2;
/// The field `Event.type` with the value `DELETE`. That of a put is zero, and omitted.
const DELETE: [u8; 2] = [1 << 3, 1];
/// The protobuf tags of `Event.kv` and `Event.prev_kv`.
const KV: u8 = (2 << 3) | 2;
const PREV_KV: u8 = (3 << 3) | 2;
/// The protobuf tag of `KeyValue.mod_revision`, which the record of a deletion lacks.
const MOD_REVISION: u8 = 3 << 3;

/// What a watch stream sends next.
#[derive(Debug)]
pub enum Output {
    Response(WatchResponse),
    /// A response whose `events` are encoded already. It goes on for `rest` further bytes.
    Encoded {
        response: WatchResponse,
        events: Bytes,
        rest: usize,
    },
    /// Further events of the response that has begun.
    More(Bytes),
}

impl Output {
    /// The number of events that this output carries.
    pub fn count(&self) -> usize {
        match self {
            Self::Response(response) => response.events.len(),
            Self::Encoded { events, .. } | Self::More(events) => ends(events).count(),
        }
    }
}

/// A change, and the previous value that is sent with it.
pub(super) type StoredEvent<'a> = (&'a Change, Option<&'a Bytes>);

/// Encoded entries of `WatchResponse.events`.
#[derive(Clone, Debug, Default)]
pub(super) struct Events {
    pub(super) bytes: Bytes,
    pub(super) count: usize,
    /// How many have a previous value, and the size of those.
    pub(super) previous: usize,
    pub(super) previous_bytes: usize,
}

impl Events {
    /// Encodes events byte for byte as prost does.
    pub(super) fn encode<'a>(all: impl Iterator<Item = StoredEvent<'a>> + Clone) -> Self {
        let mut out = Vec::with_capacity(all.clone().map(|event| field(length(event))).sum());
        let mut events = Self::default();
        for (change, previous) in all {
            put(EVENT, length((change, previous)) as u64, &mut out);
            if change.is_delete {
                out.extend_from_slice(&DELETE);
            }
            put(KV, kv_length(change) as u64, &mut out);
            out.extend_from_slice(&change.record);
            if change.is_delete {
                put(MOD_REVISION, change.at.main.cast_unsigned(), &mut out);
            }
            if let Some(previous) = previous {
                put(PREV_KV, previous.len() as u64, &mut out);
                out.extend_from_slice(previous);
                events.previous += 1;
                events.previous_bytes += previous.len();
            }
            events.count += 1;
        }
        Self { bytes: out.into(), ..events }
    }

    /// Returns these events without the leading ones in `first`. The buffer is not copied.
    pub(super) fn after<'a>(&self, first: impl Iterator<Item = StoredEvent<'a>>) -> Self {
        let mut rest = self.clone();
        for (change, previous) in first {
            rest.bytes.advance(field(length((change, previous))));
            rest.count -= 1;
            rest.previous -= usize::from(previous.is_some());
            rest.previous_bytes -= previous.map_or(0, Bytes::len);
        }
        rest
    }
}

/// Takes fragments below `limit` bytes off the front of `events`, until the rest fits one response.
/// A single event is never split, so at least one remains.
pub(super) fn take_fragments(
    head: &WatchResponse,
    events: &mut Bytes,
    limit: usize,
) -> Vec<Output> {
    let mut fragments = Vec::new();
    if head.encoded_len() + events.len() < limit {
        return fragments;
    }
    let head = WatchResponse { fragment: true, ..head.clone() };
    let room = limit.saturating_sub(head.encoded_len());
    loop {
        let fitting = ends(events).take_while(|end| *end < room).last();
        let end = fitting.or_else(|| ends(events).next()).filter(|end| *end < events.len());
        let Some(end) = end else { return fragments };
        let response = head.clone();
        let events = events.split_to(end);
        fragments.push(Output::Encoded { response, events, rest: 0 });
    }
}

/// The offset at which each of the encoded events ends.
fn ends(events: &[u8]) -> impl Iterator<Item = usize> {
    let mut rest = events;
    std::iter::from_fn(move || {
        let mut event = rest.strip_prefix(&[EVENT])?;
        let length = usize::try_from(decode_varint(&mut event).ok()?).ok()?;
        rest = event.get(length..)?;
        Some(events.len() - rest.len())
    })
}

fn put(tag: u8, number: u64, out: &mut Vec<u8>) {
    out.push(tag);
    encode_varint(number, out);
}

/// The encoded size of a field with `length` bytes of content.
fn field(length: usize) -> usize {
    1 + encoded_len_varint(length as u64) + length
}

fn kv_length(change: &Change) -> usize {
    let revision = 1 + encoded_len_varint(change.at.main.cast_unsigned());
    change.record.len() + if change.is_delete { revision } else { 0 }
}

fn length((change, previous): StoredEvent<'_>) -> usize {
    let kind = if change.is_delete { DELETE.len() } else { 0 };
    kind + field(kv_length(change)) + previous.map_or(0, |previous| field(previous.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::response;
    use etcd_base::types::revision::Revision;
    use etcd_proto::mvccpb::event::EventType;
    use etcd_proto::mvccpb::{Event, KeyValue};

    /// Puts and deletions of many sizes, with and without previous values, stored and decoded.
    fn samples() -> (Vec<(Change, Option<Bytes>)>, Vec<Event>) {
        let sample = |step: usize| {
            let main = 1 << step;
            let is_delete = step.is_multiple_of(3);
            let key = Bytes::from(vec![7; 1 + step]);
            let value = vec![8; step * step].into();
            let deleted = KeyValue { key, ..KeyValue::default() };
            let put = KeyValue { value, mod_revision: main, lease: -1, ..deleted.clone() };
            let prev_kv = step.is_multiple_of(2).then(|| put.clone());
            let (kind, kv) =
                if is_delete { (EventType::Delete, deleted) } else { (EventType::Put, put) };
            let at = Revision::new(main, 0);
            let record = kv.encode_to_vec().into();
            let previous = prev_kv.as_ref().map(|kv| Bytes::from(kv.encode_to_vec()));
            let kv = Some(KeyValue { mod_revision: main, ..kv });
            let event = Event { r#type: kind as i32, kv, prev_kv };
            ((Change { at, is_delete, record, prev: None }, previous), event)
        };
        (0..40).map(sample).unzip()
    }

    #[test]
    fn events_and_each_tail_of_them_are_encoded_as_prost_does() {
        let (stored, events) = samples();
        let stored = stored.iter().map(|(change, previous)| (change, previous.as_ref()));
        let all = Events::encode(stored.clone());
        for first in 0..=events.len() {
            let rest = all.after(stored.clone().take(first));
            let events = events[first..].to_vec();
            let previous = events.iter().filter_map(|event| event.prev_kv.as_ref());
            assert_eq!((rest.count, rest.previous), (events.len(), previous.clone().count()));
            assert_eq!(rest.previous_bytes, previous.map(Message::encoded_len).sum::<usize>());
            assert_eq!(rest.bytes, WatchResponse { events, ..Default::default() }.encode_to_vec());
        }
    }

    #[test]
    fn fragments_are_those_of_decoded_events() {
        let (stored, events) = samples();
        let all =
            Events::encode(stored.iter().map(|(change, previous)| (change, previous.as_ref())));
        let head = response::progress(9, 3);
        let whole = WatchResponse { events, ..head.clone() };
        for limit in
            (0..100).chain(2_000..2_100).chain(whole.encoded_len() - 3..whole.encoded_len() + 3)
        {
            let mut rest = all.bytes.clone();
            let mut counts: Vec<_> =
                take_fragments(&head, &mut rest, limit).iter().map(Output::count).collect();
            counts.push(ends(&rest).count());
            let expected = response::split(whole.clone(), limit);
            assert_eq!(
                counts,
                expected.iter().map(|one| one.events.len()).collect::<Vec<_>>(),
                "{limit}"
            );
        }
    }
}
