//! Sends a revision that is too large for memory, such as the deletion of millions of keys.
//!
//! The watcher's stream reads it from stored history page by page, as fast as its client takes it.
//! A watcher that accepts fragments gets those. Any other must get one message, whose length comes
//! first: the revision is read once to measure it, and again to send it in chunks.

use bytes::Bytes;

use super::encoded::{Events, Output, take_fragments};
use super::event_source::{HistoryError, Source};
use super::history::Subs;
use super::limits::{MAX_MESSAGE_BYTES, PAGE_BYTES, PAGE_EVENTS, SCANNED_RECORDS};
use super::watcher::WatchOptions;
use super::{previous, response};
use etcd_base::types::range::KeyRange;
use etcd_base::types::revision::Revision;
use etcd_proto::etcdserverpb::WatchResponse;
use etcd_state::reader::{Candidate, Changes, Choice};

/// Why a watch stream cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The events of one revision exceed the largest gRPC message.
    TooLarge,
    /// A revision was sent in part, and the rest is compacted or cannot be read.
    Interrupted,
}

/// A large revision on its way to one watcher, which gets nothing else until it has ended.
#[derive(Debug)]
pub(super) struct LargeRevision {
    /// The watcher's slot in the watcher table, and the catch-up round that found the revision.
    pub(super) watcher: (u32, u64),
    pub(super) id: i64,
    pub(super) options: WatchOptions,
    pub(super) range: KeyRange,
    pub(super) revision: i64,
    pub(super) subs: Subs,
    /// The revision for the response header.
    pub(super) header: i64,
    /// Whether there is memory to gather pages until they fill a fragment.
    pub(super) fills_fragments: bool,
}

/// The state of sending a large revision.
#[derive(Debug)]
pub(super) struct Transfer {
    pub(super) of: LargeRevision,
    /// The sub revision at which the next page begins; `None` after the last.
    next: Option<i64>,
    /// Events to read for the next page: fewer where previous values have cut a page short.
    page_events: usize,
    phase: Phase,
    has_begun: bool,
    /// How many events, and how many previous values, were read to be sent.
    pub(super) counts: (u64, u64),
}

#[derive(Debug)]
enum Phase {
    /// Holds the encoded events of the next fragment.
    Fragments(Vec<u8>),
    /// Holds the size of the events read so far.
    Measuring(usize),
    /// Holds the size of the events still to be sent.
    Sending(usize),
}

/// The result of reading one page of a large revision.
#[derive(Debug)]
pub(super) enum Step {
    Next(Vec<Output>),
    Last(Vec<Output>),
    /// Nothing was read, because the stream lacks the memory to send it.
    Delayed,
    /// The revision cannot be read, and nothing of it was sent.
    Unreadable,
    Failed(Failure),
}

impl Transfer {
    pub(super) fn new(of: LargeRevision) -> Self {
        let phase =
            if of.options.fragment { Phase::Fragments(Vec::new()) } else { Phase::Measuring(0) };
        Self {
            next: Some(of.subs.0),
            of,
            page_events: PAGE_EVENTS,
            phase,
            has_begun: false,
            counts: (0, 0),
        }
    }

    /// Reads the next page and returns what can be sent. Blocks on disk.
    pub(super) fn step(&mut self, source: &dyn Source, fragment_bytes: usize) -> Step {
        let events = match self.read(source) {
            Ok(events) => events,
            Err(error) => {
                if let HistoryError::Store(error) = error {
                    let from = self.of.revision;
                    tracing::error!(error, from, "cannot read history for watchers");
                }
                let interrupted = Step::Failed(Failure::Interrupted);
                return if self.has_begun { interrupted } else { Step::Unreadable };
            }
        };
        self.counts.0 += events.count as u64;
        self.counts.1 += events.previous as u64;
        let outputs = match &mut self.phase {
            Phase::Fragments(held) => {
                let mut all = std::mem::take(held);
                all.extend_from_slice(&events.bytes);
                Ok(self.fragments(all.into(), fragment_bytes))
            }
            &mut Phase::Measuring(bytes) => self.measure(bytes, events.bytes),
            &mut Phase::Sending(left) => self.send(left, events.bytes),
        };
        match outputs {
            Ok(outputs) => {
                self.has_begun |= !outputs.is_empty();
                if self.next.is_some() { Step::Next(outputs) } else { Step::Last(outputs) }
            }
            Err(failure) => Step::Failed(failure),
        }
    }

    fn fragments(&mut self, mut events: Bytes, limit: usize) -> Vec<Output> {
        let head = response::progress(self.of.header, self.of.id);
        let mut fragments = take_fragments(&head, &mut events, limit);
        if self.next.is_none() {
            if self.has_begun || !events.is_empty() {
                fragments.push(self.begin(events, 0));
            }
        } else if self.of.fills_fragments {
            self.phase = Phase::Fragments(events.into());
        } else if !events.is_empty() {
            let response = WatchResponse { fragment: true, ..head };
            fragments.push(Output::Encoded { response, events, rest: 0 });
        }
        fragments
    }

    fn measure(&mut self, before: usize, events: Bytes) -> Result<Vec<Output>, Failure> {
        let bytes = before + events.len();
        if bytes > MAX_MESSAGE_BYTES {
            return Err(Failure::TooLarge);
        }
        if self.next.is_some() {
            self.phase = Phase::Measuring(bytes);
        } else if before > 0 {
            self.phase = Phase::Sending(bytes);
            self.next = Some(self.of.subs.0);
            self.counts = (0, 0);
        } else if bytes > 0 {
            return Ok(vec![self.begin(events, 0)]);
        }
        Ok(Vec::new())
    }

    fn send(&mut self, left: usize, events: Bytes) -> Result<Vec<Output>, Failure> {
        // A compaction at this very revision that stops waiting takes the measured previous values.
        let rest = left.checked_sub(events.len());
        let rest = rest.filter(|rest| *rest == 0 || self.next.is_some());
        let rest = rest.ok_or(Failure::Interrupted)?;
        self.phase = Phase::Sending(rest);
        Ok(match (events.is_empty(), self.has_begun) {
            (true, _) => Vec::new(),
            (false, false) => vec![self.begin(events, rest)],
            (false, true) => vec![Output::More(events)],
        })
    }

    fn begin(&self, events: Bytes, rest: usize) -> Output {
        Output::Encoded { response: response::progress(self.of.header, self.of.id), events, rest }
    }

    /// Reads the watcher's events of the next page.
    fn read(&mut self, source: &dyn Source) -> Result<Events, HistoryError> {
        let Some(first) = self.next.take() else { return Ok(Events::default()) };
        let LargeRevision { range, revision, options, subs: (_, last), .. } = &self.of;
        let mut taken = 0;
        let mut bytes = 0;
        let mut scanned = 0;
        let mut choose = |change: Candidate<'_>| {
            if change.at.sub > *last {
                return Choice::Stop;
            }
            if taken >= self.page_events || bytes >= PAGE_BYTES || scanned >= SCANNED_RECORDS {
                self.next = Some(change.at.sub);
                return Choice::Stop;
            }
            scanned += 1;
            if !options.want_change(change.is_delete) || !range.contains(change.key) {
                return Choice::Skip;
            }
            taken += 1;
            bytes += change.bytes;
            Choice::Take { prev_kv: options.want_previous(*revision) }
        };
        let Changes { changes, .. } =
            source.history(Revision::new(*revision, first), *revision, &mut choose)?;
        let previous = previous::load(&changes, source, PAGE_BYTES);
        if let Some(first_left) = changes.get(previous.len()) {
            self.next = Some(first_left.at.sub);
            self.page_events = previous.len();
        } else {
            self.page_events = PAGE_EVENTS.min(2 * self.page_events);
        }
        Ok(Events::encode(changes.iter().zip(previous.iter().map(Option::as_ref))))
    }
}
