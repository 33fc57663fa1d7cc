//! Yields the MVCC records of a snapshot and of the changes after it, and tracks the rest of the
//! state: leases, users, roles, limits and compactions. Events are stored as they are, without a
//! state machine.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::time::Duration;
use std::vec;

use bytes::Bytes;
use prost::Message;

use super::ArchiveError;
use super::chain::Chain;
use super::decode::number;
use super::history::Target;
use super::job::{Job, Segments, Step};
use super::names::{SegmentName, SnapshotName, Time};
use etcd_base::types::ids::LeaseId;
use etcd_base::types::revision::Revision;
use etcd_proto::archive::record::Kind;
use etcd_proto::archive::{Auth, Hash, Leases, Record};
use etcd_proto::mvccpb::event::EventType;
use etcd_proto::mvccpb::{Event, KeyValue};
use etcd_snapshot::contents::Contents;
use etcd_state::StateMetadata;
use etcd_state::lease::Lease;
use etcd_storage::bbolt::read::Pairs;

/// TTL in seconds of a lease that has keys, and whose grant the agent never saw.
const UNKNOWN_TTL: i64 = 60;
/// Number of recorded hashes that are kept for comparison; each costs a scan of the state.
const KEPT_HASHES: usize = 3;
/// A polled record of format 1 counts as later than a revision if it is this much younger.
const POLL_DELAY: Duration = Duration::from_secs(1);
/// Records between two progress reports.
const REPORT_INTERVAL: u64 = 4096;

/// Where a replay ends.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limit {
    target: Target,
    revision: i64,
    /// Ends the replay earlier, at the first recorded hash of this revision or a later one.
    pub(super) hash_from: Option<i64>,
}

impl Limit {
    /// The limit for a target that was found at `revision`.
    pub(super) fn new(target: Target, revision: i64) -> Self {
        Self { target, revision, hash_from: None }
    }

    fn is_beyond(&self, time: Time) -> bool {
        matches!(self.target, Target::Time(limit) if time > limit)
    }

    /// Whether no segment after this one is needed.
    fn ends_in(&self, segment: &SegmentName) -> bool {
        segment.last > self.revision
            || (segment.last == self.revision && self.is_beyond(segment.time))
    }
}

pub(super) struct Replay<'a> {
    job: &'a Job,
    base: SnapshotName,
    base_object: String,
    /// The snapshot's records, until they are all yielded.
    base_records: Option<Pairs>,
    limit: Limit,
    segments: Segments<'a>,
    records: vec::IntoIter<Record>,
    events: vec::IntoIter<Event>,
    /// The position of the next MVCC record, if it belongs to the current revision.
    at: Revision,
    /// The last revision replayed before the current segment, which may repeat revisions up to this
    /// one.
    known: i64,
    /// When the agent saw the current revision.
    seen: Time,
    count: u64,
    is_done: bool,
    replayed: Replayed,
}

/// Everything but the MVCC records.
#[derive(Default)]
pub(super) struct Replayed {
    /// The snapshot's metadata, with the newest users, roles and limits.
    metadata: StateMetadata,
    /// When those limits were recorded.
    limits_time: Time,
    leases: BTreeMap<i64, i64>,
    /// The TTL of every lease that was seen, revoked ones too.
    ttls: HashMap<i64, i64>,
    compactions: BTreeSet<i64>,
    v2_trims: BTreeSet<i64>,
    /// The newest recorded hashes, oldest first.
    pub(super) hashes: VecDeque<Hash>,
    /// The segments that were read.
    pub(super) segments: Vec<SegmentName>,
    pub(super) revision: i64,
    /// The number of events after the snapshot.
    pub(super) changes: u64,
    /// The time of the newest record that was applied.
    pub(super) time: Time,
}

impl<'a> Replay<'a> {
    /// Starts at the base of `chain`, which has `contents` and `metadata`.
    pub(super) fn new(
        job: &'a Job,
        chain: &Chain<'_>,
        contents: &Contents,
        metadata: StateMetadata,
        limit: Limit,
    ) -> Result<Self, ArchiveError> {
        let count = chain.segments().position(|segment| limit.ends_in(&segment.name));
        let segments = chain.segments().take(count.map_or(usize::MAX, |count| count + 1));
        let base = chain.base;
        let at = Revision::new(contents.compactions()?.0.max(1), 0);
        let leases = || metadata.leases.iter().map(|lease| (lease.id.0, lease.ttl));
        let ttls = leases().collect();
        let leases = leases().collect();
        Ok(Self {
            job,
            base,
            base_object: base.path(chain.timeline.id),
            base_records: Some(contents.records()?),
            limit,
            segments: job.segments(chain.timeline.id, segments.copied()),
            records: Vec::new().into_iter(),
            events: Vec::new().into_iter(),
            at,
            known: base.revision,
            seen: base.time,
            count: 0,
            is_done: false,
            replayed: Replayed { metadata, leases, ttls, time: base.time, ..Replayed::default() },
        })
    }

    /// Call this after the last record.
    pub(super) fn finish(self) -> Replayed {
        Replayed { revision: self.at.main, ..self.replayed }
    }

    fn next_record(&mut self) -> Result<Option<(Bytes, Bytes)>, ArchiveError> {
        self.job.check_stop()?;
        if self.count.is_multiple_of(REPORT_INTERVAL) {
            self.job.report(Step::Writes { revision: self.at.main, last: self.limit.revision });
        }
        self.count += 1;
        if let Some(record) = self.next_of_base()? {
            return Ok(Some(record));
        }
        loop {
            if let Some(event) = self.events.next() {
                let record = stored(self.at, event);
                self.at.sub += 1;
                self.replayed.changes += 1;
                return Ok(Some(record));
            }
            if let Some(record) = self.records.next() {
                self.apply(record);
            } else if self.is_done || !self.next_segment()? {
                return Ok(None);
            }
        }
    }

    fn next_of_base(&mut self) -> Result<Option<(Bytes, Bytes)>, ArchiveError> {
        let Some(records) = &mut self.base_records else { return Ok(None) };
        let damaged = |why| ArchiveError::Damaged { object: self.base_object.clone(), why };
        let record = records.next().transpose().map_err(|error| damaged(error.to_string()))?;
        if let Some((key, _)) = &record {
            let main = Revision::from_bytes(key).map_or(0, |(at, _)| at.main);
            self.at.main = self.at.main.max(main);
        } else if self.at.main == self.base.revision {
            self.base_records = None;
        } else {
            return Err(damaged(format!(
                "the archive object is a snapshot of revision {}, which does not match the \
                 object's name",
                self.at.main
            )));
        }
        Ok(record)
    }

    fn next_segment(&mut self) -> Result<bool, ArchiveError> {
        let Some((name, records)) = self.segments.next() else { return Ok(false) };
        let reached = self.at.main;
        let is_complete = self.limit.target == Target::Revision(reached);
        match records {
            Ok(records) => {
                self.records = records.into_iter();
                self.known = reached;
            }
            Err(error @ ArchiveError::Damaged { .. }) if is_complete => {
                let lost = "changes to leases and users that were made just after the restored revision \
                     may be missing";
                self.job.report(Step::Warning(format!("{error}; {lost}")));
                return Ok(false);
            }
            Err(error @ ArchiveError::Damaged { .. }) => {
                let text = format!(
                    "{error}; --to-revision {reached} is the last revision before the damage"
                );
                return Err(ArchiveError::Unrestorable(text));
            }
            Err(error) => return Err(error),
        }
        self.replayed.segments.push(name);
        Ok(true)
    }

    fn apply(&mut self, record: Record) {
        let time = Time(record.time);
        self.is_done |= self.is_after_target(&record);
        let follows_base = self.at.main > self.base.revision || time >= self.base.time;
        let applies = !self.is_done && follows_base && !self.limit.is_beyond(time);
        match record.kind {
            Some(Kind::Revision(revision)) => {
                let main = number(&revision);
                if main > self.limit.revision {
                    self.is_done = true;
                } else if main > self.known {
                    if main > self.at.main {
                        self.at = Revision::new(main, 0);
                    }
                    self.events = revision.events.into_iter();
                    self.seen = time;
                    self.replayed.time = self.replayed.time.max(time);
                }
                return;
            }
            Some(Kind::Leases(leases)) if applies => self.replayed.change_leases(&leases),
            Some(Kind::Leases(leases)) => {
                for lease in leases.granted {
                    self.replayed.ttls.entry(lease.id).or_insert(lease.ttl);
                }
                return;
            }
            Some(Kind::Auth(auth)) if applies => self.replayed.change_auth(auth, time),
            Some(Kind::Compacted(revision)) if applies => {
                self.replayed.compactions.insert(revision);
            }
            Some(Kind::Hash(hash)) if applies => self.add_hash(hash),
            _ => return,
        }
        self.replayed.time = self.replayed.time.max(time);
    }

    /// Whether a polled change is known to be later than the revision that is the target.
    fn is_after_target(&self, record: &Record) -> bool {
        match (self.limit.target, &record.kind) {
            (_, Some(Kind::Revision(_))) | (Target::Newest | Target::Time(_), _) => false,
            (Target::Revision(target), _) if self.at.main < target => false,
            (Target::Revision(_), _) if record.later_than == 0 => {
                Time(record.time).since(self.seen) > POLL_DELAY
            }
            (Target::Revision(target), _) => record.later_than >= target,
        }
    }

    fn add_hash(&mut self, hash: Hash) {
        let Replayed { compactions, v2_trims, hashes, .. } = &mut self.replayed;
        compactions.insert(hash.compacted);
        v2_trims.insert(hash.v2_trimmed);
        if hash.revision > self.limit.revision {
            return;
        }
        hashes.push_back(hash);
        if hashes.len() > KEPT_HASHES {
            hashes.pop_front();
        }
        if self.limit.hash_from.is_some_and(|from| hash.revision >= from) {
            self.limit.revision = hash.revision.max(self.at.main);
            self.is_done = hash.revision <= self.at.main;
        }
    }
}

impl Iterator for Replay<'_> {
    type Item = Result<(Bytes, Bytes), ArchiveError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_record().transpose()
    }
}

/// The MVCC record that etcd stores for an event.
fn stored(at: Revision, event: Event) -> (Bytes, Bytes) {
    let kind = event.r#type();
    let kv = event.kv.unwrap_or_default();
    let (key, kv) = match kind {
        EventType::Put => (Bytes::copy_from_slice(&at.to_bytes()), kv),
        EventType::Delete => {
            let tombstone = KeyValue { key: kv.key, ..KeyValue::default() };
            (Bytes::copy_from_slice(&at.to_tombstone_bytes()), tombstone)
        }
    };
    (key, kv.encode_to_vec().into())
}

impl Replayed {
    fn change_leases(&mut self, change: &Leases) {
        if change.complete {
            self.leases.clear();
        }
        for id in &change.revoked {
            self.leases.remove(id);
        }
        let granted = || change.granted.iter().map(|lease| (lease.id, lease.ttl));
        self.leases.extend(granted());
        self.ttls.extend(granted());
    }

    fn change_auth(&mut self, auth: Auth, time: Time) {
        let metadata = &mut self.metadata;
        // An overlapping run may repeat an older state.
        if auth.revision >= metadata.auth_revision {
            metadata.auth_enabled = auth.enabled;
            metadata.auth_revision = auth.revision;
            metadata.users = auth.users;
            metadata.roles = auth.roles;
        }
        if let Some(all) = auth.limits
            && time >= self.limits_time
        {
            metadata.limits = all.limits;
            self.limits_time = time;
        }
    }

    /// The metadata at the end of the replay, except for compactions. Every lease has its whole
    /// TTL again, since the archive does not know when it was last renewed.
    pub(super) fn metadata(&self) -> StateMetadata {
        let lease = |(id, ttl): (&i64, &i64)| Lease { id: LeaseId(*id), ttl: *ttl, remaining: 0 };
        StateMetadata { leases: self.leases.iter().map(lease).collect(), ..self.metadata.clone() }
    }

    /// The compacted revision and the v2 trim at the end of the replay. The agent may record either
    /// before the revisions that it covers; a replay that ends before those revisions treats it as
    /// not having happened yet.
    pub(super) fn compactions(&self) -> (i64, i64) {
        let newest = |all: &BTreeSet<i64>, max: i64, base: i64| {
            all.range(..=max).next_back().map_or(base, |newest| base.max(*newest))
        };
        (
            newest(&self.compactions, self.revision, self.metadata.compacted),
            newest(&self.v2_trims, self.revision - 1, self.metadata.v2_trimmed),
        )
    }

    /// The TTL for a lease that still has keys although it is not among the leases.
    pub(super) fn ttl(&self, id: LeaseId) -> i64 {
        self.ttls.get(&id.0).copied().unwrap_or(UNKNOWN_TTL)
    }
}
