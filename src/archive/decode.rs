//! Decodes a segment, and checks that it holds what its name says.

use bytes::Bytes;
use prost::Message;

use super::names::{SegmentName, TimelineId};
use etcd_proto::archive::record::Kind;
use etcd_proto::archive::{Record, Revision, Segment};
use etcd_proto::mvccpb::event::EventType;

/// The records of an unsealed segment, or why it is damaged.
pub(super) fn decode(
    timeline: TimelineId,
    name: &SegmentName,
    bytes: Bytes,
) -> Result<Vec<Record>, String> {
    let segment = Segment::decode(bytes).map_err(|error| error.to_string())?;
    let found = (segment.run, segment.sequence, segment.after, segment.last);
    if segment.timeline != timeline.to_string()
        || found != (name.folder.run, name.sequence, name.after, name.last)
    {
        return Err(
            "the archive object's name does not match its contents, so the object was renamed or \
             copied"
                .to_owned(),
        );
    }
    let mut reached = name.after;
    for record in &segment.records {
        let Some(Kind::Revision(revision)) = &record.kind else { continue };
        let number = number(revision);
        // A large revision is split over several records.
        let continues = number == reached && reached > name.after;
        if !continues && reached.checked_add(1) != Some(number) {
            return Err(format!("revision {reached} is followed by revision {number}"));
        }
        let is_valid = revision.events.iter().all(|event| {
            EventType::try_from(event.r#type).is_ok()
                && event.kv.as_ref().is_some_and(|kv| kv.mod_revision == number)
        });
        if !is_valid || revision.events.is_empty() {
            return Err(format!("revision {number} has an invalid event"));
        }
        reached = number;
    }
    if reached != name.last {
        return Err(format!("the segment ends at revision {reached}"));
    }
    Ok(segment.records)
}

/// The revision that a record belongs to.
pub(super) fn number(revision: &Revision) -> i64 {
    revision.events.first().and_then(|event| event.kv.as_ref()).map_or(0, |kv| kv.mod_revision)
}
