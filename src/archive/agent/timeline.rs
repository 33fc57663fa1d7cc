//! The timeline that the active agent writes: its open segment, and how far it is confirmed.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::Agent;
use super::continuity::{Divergence, Overlap, Tail};
use super::revisions::{Body, Revision, encode};
use super::uploads::{Position, Uploads};
use crate::names::{End, Folder, SegmentName, Time, TimelineId};
use etcd_proto::archive::record::Kind;
use etcd_proto::archive::{Record, Segment};
use etcd_proto::etcdserverpb::ResponseHeader;

/// A segment of this size is sealed without waiting for the flush interval.
const SEGMENT_BYTES: usize = 4 << 20;
/// How long a segment stays open while earlier ones wait for the store.
const MAX_OPEN: Duration = Duration::from_secs(30);
/// How often an idle timeline gets an empty segment, which extends the times that it covers.
const IDLE_INTERVAL: Duration = Duration::from_secs(600);
/// A change counts as late if the agent has not been up to date for this long.
const LATE: Duration = Duration::from_secs(2);
/// A timeline ends if its times are further ahead of the system's clock than this.
const MAX_AHEAD: Duration = Duration::from_secs(60);

struct Open {
    /// The timeline up to the last sealed segment.
    tail: Tail,
    records: Vec<u8>,
    last: i64,
    digest: u32,
    last_digest: u32,
    sequence: u64,
    folder: Folder,
    sealed: Instant,
    /// The last time taken from the system's clock, and when that was.
    clock: (Time, Instant),
    /// The total size of this run's segments, before compression.
    written: u64,
}

/// How far the timeline is known to be complete.
#[derive(Clone, Copy)]
pub(super) struct Progress {
    pub(super) revision: i64,
    /// The timeline has every change that was acknowledged before this time.
    pub(super) confirmed: Time,
}

pub(super) struct Timeline<'a> {
    pub(super) agent: &'a Agent,
    pub(super) uploads: &'a Uploads<'a>,
    pub(super) id: TimelineId,
    /// The revision after which this run began.
    pub(super) start: i64,
    open: Mutex<Open>,
    pub(super) progress: watch::Sender<Progress>,
    urgent: Notify,
}

impl<'a> Timeline<'a> {
    pub(super) fn new(agent: &'a Agent, uploads: &'a Uploads<'a>, tail: Tail) -> Self {
        let id = tail.timeline;
        let start = tail.revision;
        let empty = agent.salt.empty();
        // Restores order the records of a timeline by their times, so those must never fall.
        let now = Time::now().max(Time(tail.time.0 + 1));
        let open = Open {
            tail,
            records: Vec::new(),
            last: start,
            digest: empty,
            last_digest: empty,
            sequence: 0,
            folder: Folder { began: now, run: fastrand::u64(..) },
            sealed: Instant::now(),
            clock: (now, Instant::now()),
            written: 0,
        };
        let progress = watch::Sender::new(Progress { revision: start, confirmed: Time(0) });
        Self { agent, uploads, id, start, open: Mutex::new(open), progress, urgent: Notify::new() }
    }

    pub(super) fn now(&self) -> Time {
        self.open.lock().now()
    }

    pub(super) fn run(&self) -> u64 {
        self.open.lock().folder.run
    }

    pub(super) fn check_clock(&self) -> Result<(), Divergence> {
        let ahead = self.now().since(Time::now());
        if ahead > MAX_AHEAD { Err(Divergence::AheadOfClock(ahead.as_secs())) } else { Ok(()) }
    }

    /// Queues the object that says where and why the timeline has ended.
    pub(super) fn end(&self, divergence: Divergence) {
        let Progress { revision, confirmed } = *self.progress.borrow();
        let earlier = self.open.lock().tail.written.map(|it| (it.revision, it.time));
        let (revision, time) = earlier.unwrap_or_default().max((revision, confirmed));
        let abandoned = divergence.is_other_history();
        let reason = divergence.to_string();
        self.uploads.push_end(self.id, &End { revision, time, abandoned, reason });
    }

    pub(super) fn revision(&self) -> i64 {
        self.progress.borrow().revision
    }

    pub(super) fn written(&self) -> u64 {
        self.open.lock().written
    }

    /// Whether a change that arrives now may have been made much earlier.
    pub(super) fn is_late(&self) -> bool {
        let confirmed = self.progress.borrow().confirmed;
        self.now().since(confirmed) > LATE
    }

    /// Checks a linearizable read that was sent at `revision`, and notes its term.
    pub(super) fn check(&self, header: &ResponseHeader, revision: i64) -> Result<(), Divergence> {
        let mut open = self.open.lock();
        open.tail.check(header, revision)?;
        open.tail.term = header.raft_term;
        Ok(())
    }

    /// Whether a linearizable read through another connection, sent when the timeline was at
    /// `revision`, is consistent with the timeline.
    pub(super) fn accepts(&self, header: &ResponseHeader, revision: i64) -> bool {
        self.open.lock().tail.check(header, revision).is_ok()
    }

    /// The archived revisions that a new watch must deliver again. The open segment must have no
    /// revisions.
    pub(super) fn overlap(
        &self,
        header: &ResponseHeader,
        compacted: i64,
    ) -> Result<Overlap, Divergence> {
        self.open.lock().tail.overlap(header, compacted, &self.agent.salt)
    }

    pub(super) fn add_revisions(&self, revisions: Vec<Revision>) {
        let mut open = self.open.lock();
        for revision in revisions {
            if matches!(revision.body, Body::File(_)) && !open.records.is_empty() {
                self.seal_records(&mut open);
            }
            open.last = revision.number;
            open.digest = revision.digest_after(open.digest);
            open.last_digest = revision.digest_after(self.agent.salt.empty());
            match revision.body {
                Body::Memory(bytes) => open.records.extend(bytes),
                file @ Body::File(_) => self.seal(&mut open, file),
            }
            if open.records.len() >= SEGMENT_BYTES {
                self.seal_records(&mut open);
            }
        }
        self.agent.monitor.received.set(open.last);
        self.progress.send_modify(|progress| progress.revision = open.last);
    }

    /// Adds a record other than a revision, for a change that was made after revision `later_than`.
    pub(super) fn add(&self, kind: Kind, later_than: i64) {
        let mut open = self.open.lock();
        let record =
            encode(Record { time: open.now().0, late: false, later_than, kind: Some(kind) });
        open.records.extend(record);
    }

    /// Seals the open segment without waiting for the flush interval.
    pub(super) fn flush_soon(&self) {
        self.urgent.notify_one();
    }

    pub(super) async fn reached(&self, revision: i64) {
        let _ = self.progress.subscribe().wait_for(|progress| progress.revision >= revision).await;
    }

    /// Waits until the timeline has every change that was acknowledged before this call.
    pub(super) async fn caught_up(&self) {
        let now = self.now();
        let _ = self.progress.subscribe().wait_for(|progress| progress.confirmed > now).await;
    }

    /// Notes that the timeline has every change that was acknowledged before `time`.
    pub(super) fn confirm(&self, time: Time) {
        self.progress.send_modify(|progress| progress.confirmed = time);
        let open = self.open.lock();
        if open.records.is_empty() && open.sequence > 0 {
            self.uploads.unchanged_until(Position { timeline: self.id, revision: open.last, time });
        }
    }

    /// Seals the open segment if it has records.
    pub(super) fn flush(&self) {
        let mut open = self.open.lock();
        if !open.records.is_empty() {
            self.seal_records(&mut open);
        }
    }

    /// Seals the open segment. An empty one is sealed only if the agent is up to date, since it
    /// states that nothing has changed until now.
    pub(super) fn flush_or_mark(&self) {
        if self.is_late() { self.flush() } else { self.seal_records(&mut self.open.lock()) }
    }

    pub(super) async fn flush_regularly(&self) -> ! {
        loop {
            tokio::select! {
                () = sleep(self.agent.settings.flush_interval) => {}
                () = self.urgent.notified() => {}
            }
            // A slow store gets fewer and larger objects.
            let _ = timeout(MAX_OPEN, self.uploads.drained()).await;
            let is_due = self.open.lock().sealed.elapsed() >= IDLE_INTERVAL;
            if is_due { self.flush_or_mark() } else { self.flush() }
        }
    }

    fn seal_records(&self, open: &mut Open) {
        let records = std::mem::take(&mut open.records);
        self.seal(open, Body::Memory(records));
    }

    fn seal(&self, open: &mut Open, body: Body) {
        let time = open.now();
        let sequence = open.sequence;
        let after = open.tail.revision;
        let last = open.last;
        if sequence.is_multiple_of(Folder::MAX_SEGMENTS) {
            open.folder.began = time;
        }
        let name = SegmentName {
            folder: open.folder,
            sequence,
            after,
            last,
            time,
            term: open.tail.term,
            digest: open.digest,
            last_digest: open.last_digest,
            is_late: time.since(self.progress.borrow().confirmed) > LATE,
            is_encrypted: !self.agent.keys.recipients().is_empty(),
        };
        open.tail.extend(&name);
        open.digest = self.agent.salt.empty();
        open.last_digest = self.agent.salt.empty();
        open.sequence = sequence + 1;
        open.sealed = Instant::now();
        open.written += body.len();
        let timeline = self.id.to_string();
        let run = open.folder.run;
        let header = Segment { timeline, run, sequence, after, last, records: Vec::new() };
        let time = self.progress.borrow().confirmed;
        let position = Position { timeline: self.id, revision: last, time };
        self.uploads.push(&name, body, &header.encode_to_vec(), position);
    }
}

impl Open {
    /// The current time, which never decreases. After the system clock is set back, this time runs
    /// at half speed until the system clock has caught up.
    fn now(&mut self) -> Time {
        let (last, taken) = self.clock;
        let passed = i64::try_from(taken.elapsed().as_millis() / 2).unwrap_or(0);
        let system = Time::now();
        let slowed = Time(last.0 + passed);
        if system >= slowed {
            self.clock = (system, Instant::now());
        }
        system.max(slowed)
    }
}
