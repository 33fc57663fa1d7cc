//! The names of an archive's objects. They are its catalog: a listing shows what can be restored
//! without reading or decrypting anything.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;
use time::{OffsetDateTime, PrimitiveDateTime};

use crate::ArchiveError;
use etcd_base::types::version::too_old;

/// The object that names the archive's format version.
pub const FORMAT: &str = "format";
/// The object that holds the [`Heartbeat`] in a directory.
pub const HEARTBEAT: &str = "active.json";
/// The object that holds the archive's [settings](super::settings).
pub const SETTINGS: &str = "settings.json";
/// The object that asks the active agent for a snapshot, in a directory.
pub const REQUEST: &str = "snapshot-request";
/// The folders of the numbered objects that replace [`HEARTBEAT`] and [`REQUEST`] in a bucket.
pub(crate) const HEARTBEAT_SERIES: &str = "heartbeats";
pub(crate) const REQUEST_SERIES: &str = "requests";
/// The folder of the members' sealed backup keys.
pub(crate) const SEALED_KEYS: &str = "keys";
/// The start of the name of an object that holds many segments.
pub const MERGED: &str = "merged-";

/// Marks the name of a segment that [is late](SegmentName::is_late).
const LATE: &str = "-late";

/// ISO 8601 basic format, which sorts by time and needs no escaping in S3.
const TIME: &[BorrowedFormatItem<'_>] =
    format_description!("[year][month][day]T[hour][minute][second].[subsecond digits:3]Z");

/// Milliseconds since 1970.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Time(pub i64);

impl Time {
    pub fn now() -> Self {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
    }

    /// The time from `earlier` to this one; zero if `earlier` is later.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }

    pub(crate) fn plus(self, length: Duration) -> Self {
        Self(self.0.saturating_add(i64::try_from(length.as_millis()).unwrap_or(i64::MAX)))
    }

    fn parse(text: &str) -> Option<Self> {
        let nanos = PrimitiveDateTime::parse(text, TIME).ok()?.assume_utc().unix_timestamp_nanos();
        i64::try_from(nanos / 1_000_000).ok().map(Self)
    }
}

/// The form that object names have.
impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(self.0) * 1_000_000);
        let text = time.ok().and_then(|time| time.format(TIME).ok());
        f.write_str(&text.unwrap_or_else(|| self.0.to_string()))
    }
}

/// One unbroken history of one cluster. Its text is the name of its folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimelineId {
    pub began: Time,
    pub cluster: u64,
    /// A random number that distinguishes timelines that began at the same time.
    pub nonce: u16,
}

impl TimelineId {
    pub fn parse(text: &str) -> Option<Self> {
        let [began, cluster, nonce] = fields(text)?;
        let cluster = hex(cluster)?;
        let nonce = hex(nonce)?.try_into().ok()?;
        let id = Self { began: Time::parse(began)?, cluster, nonce };
        (id.to_string() == text).then_some(id)
    }

    /// The folder of its snapshots.
    pub fn snapshots(self) -> String {
        format!("{self}/snapshots")
    }

    /// The folder of its [`Folder`]s.
    pub fn changes(self) -> String {
        format!("{self}/changes")
    }

    /// The folder of its [`AttachmentsName`]s.
    pub fn attachments(self) -> String {
        format!("{self}/attachments")
    }

    /// The object that holds its [`End`].
    pub fn end(self) -> String {
        format!("{self}/end.json")
    }
}

impl fmt::Display for TimelineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:016x}-{:04x}", self.began, self.cluster, self.nonce)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotName {
    pub revision: i64,
    /// When the cluster began to send the snapshot.
    pub time: Time,
    pub is_encrypted: bool,
}

impl SnapshotName {
    /// Parses the last part of a path.
    pub fn parse(text: &str) -> Option<Self> {
        let (stem, is_encrypted) = stem(text)?;
        let [revision, time] = fields(stem.strip_suffix(".db")?)?;
        Some(Self { revision: revision.parse().ok()?, time: Time::parse(time)?, is_encrypted })
    }

    pub fn path(&self, timeline: TimelineId) -> String {
        let folder = timeline.snapshots();
        let suffix = suffix(self.is_encrypted);
        format!("{folder}/{:012}-{}.db{suffix}", self.revision, self.time)
    }
}

/// One version of the cluster's public trust and policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AttachmentsName {
    pub timeline: TimelineId,
    /// Counts the versions of the whole archive, from one.
    pub sequence: u64,
    pub time: Time,
    /// Lets an agent recognise the contents without decrypting them.
    pub digest: u64,
    pub is_encrypted: bool,
}

impl AttachmentsName {
    /// Parses the last part of a path in `timeline`.
    pub fn parse(timeline: TimelineId, text: &str) -> Option<Self> {
        let (stem, is_encrypted) = stem(text)?;
        let [sequence, time, digest] = fields(stem.strip_suffix(".json")?)?;
        let sequence = sequence.parse().ok()?;
        let time = Time::parse(time)?;
        Some(Self { timeline, sequence, time, digest: hex(digest)?, is_encrypted })
    }

    pub fn path(&self) -> String {
        let Self { timeline, sequence, time, digest, is_encrypted } = *self;
        let suffix = suffix(is_encrypted);
        format!("{}/{sequence:010}-{time}-{digest:016x}.json{suffix}", timeline.attachments())
    }
}

/// Consecutive segments of one run, few enough for one or two list requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Folder {
    /// The time of its first segment.
    pub began: Time,
    /// A random number that an agent draws whenever it becomes the active one.
    pub run: u64,
}

impl Folder {
    pub(crate) const MAX_SEGMENTS: u64 = 1024;

    /// Parses the last part of a path.
    pub fn parse(text: &str) -> Option<Self> {
        let [began, run] = fields(text)?;
        Some(Self { began: Time::parse(began)?, run: hex(run)? })
    }

    pub fn path(self, timeline: TimelineId) -> String {
        format!("{}/{}-{:016x}", timeline.changes(), self.began, self.run)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentName {
    pub folder: Folder,
    /// Counts the segments of a run, from zero.
    pub sequence: u64,
    /// The segment holds every revision above `after`, up to and including `last`.
    pub after: i64,
    pub last: i64,
    /// When the segment was sealed.
    pub time: Time,
    /// The cluster's Raft term at that time.
    pub term: u64,
    /// Digests of all its revisions and of the last one, by which an agent recognises the history.
    pub digest: u32,
    pub last_digest: u32,
    /// The agent was behind the cluster, so changes from before `time` may be in later segments.
    pub is_late: bool,
    pub is_encrypted: bool,
}

impl SegmentName {
    /// Parses the last part of a path in `folder`.
    pub fn parse(folder: Folder, text: &str) -> Option<Self> {
        let (stem, is_encrypted) = stem(text)?;
        let (stem, is_late) = stem.strip_suffix(LATE).map_or((stem, false), |stem| (stem, true));
        let [sequence, after, last, time, term, digest, last_digest] = fields(stem)?;
        let name = Self {
            folder,
            sequence: sequence.parse().ok()?,
            after: after.parse().ok()?,
            last: last.parse().ok()?,
            time: Time::parse(time)?,
            term: term.parse().ok()?,
            digest: hex(digest)?.try_into().ok()?,
            last_digest: hex(last_digest)?.try_into().ok()?,
            is_late,
            is_encrypted,
        };
        (name.after <= name.last).then_some(name)
    }

    pub fn path(&self, timeline: TimelineId) -> String {
        format!("{}/{self}", self.folder.path(timeline))
    }
}

/// The last part of its path.
impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { sequence, after, last, time, term, digest, last_digest, .. } = self;
        let late = if self.is_late { LATE } else { "" };
        let suffix = suffix(self.is_encrypted);
        write!(
            f,
            "{sequence:010}-{after}-{last}-{time}-{term}-{digest:08x}-{last_digest:08x}{late}{suffix}"
        )
    }
}

/// An object that holds segments of its folder: an index, and then the segments as they were.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MergedName {
    /// The sequence number of its last segment.
    pub last: u64,
    pub index_bytes: u64,
}

impl MergedName {
    /// Parses the last part of a path.
    pub fn parse(text: &str) -> Option<Self> {
        let [last, index_bytes] = fields(text.strip_prefix(MERGED)?)?;
        Some(Self { last: last.parse().ok()?, index_bytes: index_bytes.parse().ok()? })
    }

    pub fn path(self, timeline: TimelineId, folder: Folder) -> String {
        format!("{}/{MERGED}{:010}-{}", folder.path(timeline), self.last, self.index_bytes)
    }
}

/// What an agent writes when a timeline cannot continue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct End {
    /// The timeline has every change up to this revision and time.
    pub revision: i64,
    pub time: Time,
    /// The cluster went on with another history, which may lack this timeline's data.
    pub abandoned: bool,
    pub reason: String,
}

/// The obstacle of an agent that has just begun, and has not read the archive yet.
/// Do not reword: other releases match this text in the stored heartbeat.
pub const UNCHECKED: &str = "no snapshot is known yet that leads to the present";

/// What the active agent writes every few seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Heartbeat {
    /// The agent's name, as shown in messages.
    pub agent: String,
    /// The random number of the agent's process.
    pub process: u64,
    /// The agent's process ID; zero from an agent of format 1.
    pub pid: u32,
    /// Increases with each heartbeat, so that other agents can see that this one is alive without
    /// comparing clocks.
    pub count: u64,
    /// The agent has stopped, and another one need not wait.
    pub released: bool,
    pub cluster: u64,
    /// The timeline that it writes; empty before the first segment.
    pub timeline: String,
    /// The newest revision in the store.
    pub revision: i64,
    /// Every change up to this time is in the store.
    pub time: Time,
    /// The newest revision that the cluster has reported; zero from an agent of format 1.
    pub seen: i64,
    /// The newest time that can be restored.
    pub restorable: Time,
    /// Why new changes cannot be restored; empty if they can.
    pub obstacle: String,
    /// Why the last attempt to take a snapshot failed; empty if it did not.
    pub snapshot_failure: String,
    /// The sequence number of the newest attachments; zero from an agent that saves none.
    pub attachments: u64,
    /// When the cluster last had exactly those attachments.
    pub attachments_time: Time,
    /// When the agent's takeover timeout ends, by its clock. Old archives lack it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires: Option<Time>,
    /// In `HEARTBEAT_SERIES` only: the digest that [`HEARTBEAT`] had. If that object has changed
    /// since, it is the newer heartbeat.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub supersedes: Option<u64>,
}

impl Heartbeat {
    /// Fails if its agent is too old to work with.
    pub(crate) fn check_release(&self) -> Result<(), ArchiveError> {
        if self.expires.is_some() {
            return Ok(());
        }
        Err(ArchiveError::Mismatch(too_old(&format!("the active agent {:?}", self.agent))))
    }

    pub(crate) fn restorable_until(&self) -> Time {
        // Format 1 leaves out the fields from `seen` on.
        let is_of_format_1 = self.seen == 0;
        if is_of_format_1 { self.time } else { self.restorable }
    }
}

fn suffix(is_encrypted: bool) -> &'static str {
    if is_encrypted { ".zst.age" } else { ".zst" }
}

/// A name without its suffix, and whether the object is encrypted.
fn stem(name: &str) -> Option<(&str, bool)> {
    [true, false].into_iter().find_map(|is| Some((name.strip_suffix(suffix(is))?, is)))
}

fn fields<const N: usize>(text: &str) -> Option<[&str; N]> {
    text.split('-').collect::<Vec<_>>().try_into().ok()
}

fn hex(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_of_format_1_and_read_back() {
        let time = Time(1_798_293_900_007);
        let timeline = TimelineId { began: time, cluster: 0xabc, nonce: 1 };
        let top = "20261226T140500.007Z-0000000000000abc-0001";
        assert_eq!(TimelineId::parse(top), Some(timeline));

        let snapshot = SnapshotName { revision: 42, time, is_encrypted: true };
        let name = "000000000042-20261226T140500.007Z.db.zst.age";
        assert_eq!(snapshot.path(timeline), format!("{top}/snapshots/{name}"));
        assert_eq!(SnapshotName::parse(name), Some(snapshot));
        assert_eq!(SnapshotName::parse(&format!("{name}#1")), None);

        let folder = "20261226T140500.007Z-00000000000000ff";
        let name = "0000000003-42-45-20261226T140500.007Z-2-0000000a-0000000b.zst";
        let segment = SegmentName::parse(Folder::parse(folder).unwrap(), name).unwrap();
        assert_eq!((segment.sequence, segment.after, segment.last, segment.term), (3, 42, 45, 2));
        assert_eq!(segment.path(timeline), format!("{top}/changes/{folder}/{name}"));
        let late = SegmentName { is_late: true, ..segment };
        let name = name.replace(".zst", "-late.zst");
        assert_eq!(SegmentName::parse(segment.folder, &name), Some(late));
        assert!(late.path(timeline).ends_with(&name));
    }
}
