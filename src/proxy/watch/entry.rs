//! An upstream watch response, encoded once for all watchers that share the watch.

use bytes::Bytes;
use prost::Message;
use prost::encoding::{encoded_len_varint, key_len};

use etcd_proto::etcdserverpb::WatchResponse;
use etcd_proto::mvccpb::Event;

/// The protobuf field number of `WatchResponse.events`.
const EVENTS: u32 = 11;

/// A batch of events, or a progress notification.
#[derive(Debug)]
pub(crate) struct Entry {
    /// The revisions of the first and the last event. For a progress notification both are its
    /// header's revision.
    pub(super) first: i64,
    pub(super) last: i64,
    pub(super) has_events: bool,
    /// Whether this watch response answers a progress request. It is not forwarded: a client that
    /// sent one gets its own response.
    pub(super) is_progress_response: bool,
    /// The encoded watch response without its `watch_id` field.
    pub(super) encoded: Bytes,
    /// The offset of each event in `encoded`, followed by the total length.
    starts: Vec<usize>,
}

pub(super) fn revision(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

impl Entry {
    /// Encodes an upstream response; `None` if it has neither events nor a revision.
    pub(super) fn of(mut response: WatchResponse) -> Option<Self> {
        let is_progress_response = response.watch_id < 0;
        response.watch_id = 0;
        let reached = response.header.as_ref().map_or(0, |header| header.revision);
        let first = response.events.first().map_or(reached, revision);
        let last = response.events.last().map_or(reached, revision);
        let has_events = !response.events.is_empty();
        if last == 0 {
            return None;
        }
        let length = response.encoded_len();
        let sizes = response.events.iter().map(|event| {
            let length = event.encoded_len();
            key_len(EVENTS) + encoded_len_varint(length as u64) + length
        });
        let sizes: Vec<usize> = sizes.collect();
        let mut at = length - sizes.iter().sum::<usize>();
        let mut starts = vec![at];
        starts.extend(sizes.iter().map(|size| {
            at += size;
            at
        }));
        let encoded = response.encode_to_vec().into();
        Some(Self { first, last, has_events, is_progress_response, encoded, starts })
    }

    /// A copy without the events before `revision`; `None` if no event is left.
    pub(super) fn from(&self, revision: i64) -> Option<Self> {
        let mut response = WatchResponse::decode(self.encoded.clone()).ok()?;
        response.events.retain(|event| self::revision(event) >= revision);
        (!response.events.is_empty()).then(|| Self::of(response))?
    }

    /// The bytes of memory that this encoded watch response takes.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() + self.encoded.len() + self.starts.len() * size_of::<usize>()
    }

    /// Splits the response into fragments of at most `limit` bytes but at least one event, each as
    /// encoded header and encoded events.
    pub(super) fn fragments(&self, limit: usize) -> Vec<[Bytes; 2]> {
        let [head, .., end] = &*self.starts else {
            return vec![[self.encoded.clone(), Bytes::new()]];
        };
        let header = self.encoded.slice(..*head);
        let mut from = *head;
        let mut fragments = Vec::new();
        for pair in self.starts.windows(2) {
            if let [start, next] = pair
                && head + next - from > limit
                && *start > from
            {
                fragments.push([header.clone(), self.encoded.slice(from..*start)]);
                from = *start;
            }
        }
        fragments.push([header, self.encoded.slice(from..*end)]);
        fragments
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_proto::etcdserverpb::ResponseHeader;
    use etcd_proto::mvccpb::KeyValue;

    fn event(mod_revision: i64) -> Event {
        let kv = KeyValue {
            key: "k".into(),
            value: vec![7; 50].into(),
            mod_revision,
            ..Default::default()
        };
        Event { kv: Some(kv), ..Event::default() }
    }

    fn entry(revisions: impl IntoIterator<Item = i64>) -> Entry {
        let events = revisions.into_iter().map(event).collect();
        let header = Some(ResponseHeader { revision: 9, ..Default::default() });
        Entry::of(WatchResponse { header, events, watch_id: 3, ..Default::default() }).unwrap()
    }

    fn read(parts: &[Bytes]) -> Vec<i64> {
        let response = WatchResponse::decode(&*parts.concat()).unwrap();
        assert_eq!((response.watch_id, response.header.unwrap().revision), (0, 9));
        response.events.iter().map(revision).collect()
    }

    #[test]
    fn events_are_cut_between_two_of_them() {
        let whole = entry(1..=5);
        assert_eq!((whole.first, whole.last), (1, 5));
        let cut =
            |limit| whole.fragments(limit).iter().map(|chunk| read(chunk)).collect::<Vec<_>>();
        assert_eq!(cut(1), [[1], [2], [3], [4], [5]]);
        assert_eq!(cut(150), [vec![1, 2], vec![3, 4], vec![5]]);
        assert_eq!(cut(10_000), [[1, 2, 3, 4, 5]]);
        assert_eq!(
            entry([]).fragments(1).iter().map(|chunk| read(chunk)).collect::<Vec<_>>(),
            [[0; 0]]
        );
    }

    #[test]
    fn older_events_are_left_out() {
        let whole = entry([3, 3, 4]);
        let rest = whole.from(4).unwrap();
        assert_eq!((rest.first, rest.last, read(&[rest.encoded])), (4, 4, vec![4]));
        assert!(whole.from(5).is_none());
    }
}
