//! Catch-up: how unsynced watchers become synced again.
//!
//! A round selects watchers whose streams have room, fetches the revisions they missed once for all
//! of them, and gives each its events in one response. Revisions come from the in-memory ring if it
//! reaches back far enough; otherwise watchers at nearby revisions share one read of stored
//! history. A watcher becomes synced under the table lock, so no event can be missed.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::encoded::Events;
use super::event_source::Source;
use super::history::{CatchUpGroup, Found, Member, Scan, Subs};
use super::large_revision::LargeRevision;
use super::limits::{
    FRAGMENT_BYTES, MAX_GROUP_WATCHERS, MERGED_REVISIONS, REPLAYED_BYTES, REPLAYED_REVISIONS,
    WINDOW,
};
use super::send_queue::{Item, Part, Revision};
use super::watcher::Watcher;
use super::watcher_table::{WatcherTable, indexes};
use etcd_base::memory::shares;
use etcd_state::mvcc::recent_events::RevisionEvents;

/// Maximum unsynced watchers examined at the start of a catch-up round.
const MAX_SCANNED: usize = 8_192;
/// Pairs of a watcher and a revision after which a replay releases the table's lock and its worker.
/// A round for one or two watchers is never interrupted.
const PARTS_PER_STEP: usize = 2 * WINDOW;

/// The result of trying to catch up unsynced watchers from the events in memory.
pub(super) enum Round {
    /// No unsynced watcher has room in its send queue.
    Idle,
    /// This round of catching up unsynced watchers is finished, and another may be needed.
    Done,
    /// Stored history must be read to catch up these unsynced watchers.
    Read(CatchUpGroup),
    /// The round continues with [`WatcherTable::replay`], after other tasks have run.
    Replay(Replay),
}

/// A catch-up round from memory that is under way.
pub(super) struct Replay {
    members: Vec<u32>,
    round: u64,
    /// The revisions that are left, up to `end`.
    revisions: VecDeque<Arc<Revision>>,
    end: i64,
    missed: BTreeMap<u32, Missed>,
}

/// The events that one watcher gets in a catch-up round.
#[derive(Default)]
struct Missed {
    /// Events from memory, and their size.
    parts: Vec<Part>,
    bytes: usize,
    /// Events from stored history. A round has only one of the two kinds.
    stored: Events,
    /// The watcher's first missed revision that is left for a later catch-up round.
    rest: Option<i64>,
}

impl Missed {
    fn add(&mut self, part: Part) {
        let bytes = part.bytes();
        let full = self.parts.len() >= REPLAYED_REVISIONS || self.bytes + bytes > REPLAYED_BYTES;
        if self.rest.is_none() && full && !self.parts.is_empty() {
            self.rest = Some(part.revision.batch.revision);
        }
        if self.rest.is_none() {
            self.bytes += bytes;
            self.parts.push(part);
        }
    }
}

impl WatcherTable {
    /// Starts a catch-up round, and cancels watchers whose next revision a compaction has taken.
    pub(super) fn round(&mut self, source: &dyn Source) -> Round {
        let ready = self.ready(MAX_SCANNED);
        let Some(first) = ready.first() else {
            if self.scanned_without_room < self.unsynced.len() {
                // Some unsynced watchers have not been examined yet.
                return Round::Done;
            }
            self.scanned_without_room = 0;
            return Round::Idle;
        };
        self.cursor = first.wrapping_add(1);
        self.round += 1;
        let (lost, ready) = self.part_at(&ready, source.retained());
        for number in lost {
            self.end_by_compaction(number, source.compacted());
        }
        let Some((turn, number)) = ready.first().copied() else { return Round::Done };
        // Replay events from a revision low enough to also serve watchers that lag a little more
        // than the first in line, as long as the `WINDOW` replayed revisions still reach that one.
        for base in [lowest_near(&ready, turn, WINDOW), turn] {
            if let Some(batches) = source.recent(base - 1) {
                // Later catch-up rounds begin with this watcher too, until it is synced.
                self.cursor = number;
                let (revisions, end) = window(batches, self.dispatched);
                let members = self.assign_to_round(&ready, base..=i64::MAX, usize::MAX);
                let round = self.round;
                let missed = BTreeMap::new();
                return self.replay(Replay { members, round, revisions, end, missed });
            }
        }
        Round::Read(self.select_group(ready, turn, number))
    }

    /// Splits watchers into those whose next revision is not retained and the others, paired with
    /// their next revision.
    fn part_at(&self, ready: &[u32], retained: i64) -> (Vec<u32>, Vec<(i64, u32)>) {
        let mut lost = Vec::new();
        let mut rest = Vec::new();
        for number in ready {
            match self.watchers.get(*number).map(|watcher| watcher.next) {
                Some(next) if next >= retained => rest.push((next, *number)),
                Some(_) => lost.push(*number),
                None => {}
            }
        }
        (lost, rest)
    }

    /// Returns unsynced watchers whose streams have room, in round-robin order. If it finds none,
    /// the next round continues after those examined.
    fn ready(&mut self, max_scanned: usize) -> Vec<u32> {
        let around = self.unsynced.range(self.cursor..).chain(self.unsynced.range(..self.cursor));
        let scanned: Vec<u32> = around.take(max_scanned).copied().collect();
        let has_room = |number: &u32| {
            let watcher = self.watchers.get(*number);
            let entry = watcher.and_then(|watcher| self.streams.get(watcher.stream));
            entry.is_some_and(|entry| entry.send_queue.is_ready())
        };
        let ready: Vec<u32> = scanned.iter().copied().filter(has_room).collect();
        self.scanned_without_room =
            if ready.is_empty() { self.scanned_without_room + scanned.len() } else { 0 };
        if let (true, Some(last)) = (ready.is_empty(), scanned.last()) {
            self.cursor = last.wrapping_add(1);
        }
        ready
    }

    /// Assigns up to `max` watchers whose next revision is in `revisions` to this catch-up round.
    fn assign_to_round(
        &mut self,
        ready: &[(i64, u32)],
        revisions: RangeInclusive<i64>,
        max: usize,
    ) -> Vec<u32> {
        let near = ready.iter().filter(|(next, _)| revisions.contains(next)).take(max);
        let members: Vec<u32> = near.map(|(_, number)| *number).collect();
        for number in &members {
            if let Some(watcher) = self.watchers.get_mut(*number) {
                watcher.round = self.round;
            }
        }
        members
    }

    /// Chooses the unsynced watchers that share one read of history. Every other round begins at
    /// the watcher whose turn it is, so that nobody starves. The others begin at the watcher that
    /// lags furthest behind it, so that watchers which arrived one after another come together.
    fn select_group(&mut self, mut ready: Vec<(i64, u32)>, turn: i64, number: u32) -> CatchUpGroup {
        let merges = self.round.is_multiple_of(2);
        let from = if merges { lowest_near(&ready, turn, MERGED_REVISIONS) } else { turn };
        if from < turn {
            self.cursor = number;
        }
        // A deletion of millions of keys is never dispatched, so that all watchers miss it at once.
        // It takes seconds to scan, which must not be repeated for each group.
        let (last, max, to) = if (from..=reach(from, WINDOW)).contains(&self.shared_scan) {
            let all = self.ready(usize::MAX);
            (_, ready) = self.part_at(&all, from);
            (self.shared_scan, usize::MAX, self.shared_scan)
        } else {
            ready.sort_by_key(|(next, _)| *next);
            (reach(from, MERGED_REVISIONS), MAX_GROUP_WATCHERS, self.dispatched)
        };
        let numbers = self.assign_to_round(&ready, from..=last, max);
        let member = |number: u32| {
            let Watcher { range, next, options, .. } = self.watchers.get(number)?;
            Some(Member { number, range: range.clone(), next: *next, options: *options })
        };
        let members = numbers.into_iter().filter_map(member).collect();
        CatchUpGroup { round: self.round, members, from, to }
    }

    /// Delivers the history that was read for the watchers of a catch-up round.
    pub(super) fn finish(&mut self, group: &CatchUpGroup, scan: Scan) {
        self.shared_scan = scan.long_revision.unwrap_or(self.shared_scan);
        let members = group.members.iter().map(|member| member.number);
        match scan.found {
            Found::Events { events, end } => {
                for (number, stored) in members.zip(events) {
                    self.advance(number, group.round, Missed { stored, ..Missed::default() }, end);
                }
            }
            Found::Partial { revision, events } => {
                for (number, stored) in members.zip(events) {
                    let Some(stored) = stored else { continue };
                    let missed = Missed { stored, ..Missed::default() };
                    self.advance(number, group.round, missed, revision);
                }
            }
            Found::Large { revision, subs } => {
                for (number, subs) in members.zip(subs) {
                    match subs {
                        Some(subs) => self.begin_transfer(number, group.round, revision, subs),
                        None => self.advance(number, group.round, Missed::default(), revision),
                    }
                }
            }
        }
        self.count();
    }

    /// Queues a large revision for a watcher that misses no event before it.
    fn begin_transfer(&mut self, number: u32, round: u64, revision: i64, subs: Subs) {
        let watcher = self.watchers.get_mut(number);
        let Some(watcher) = watcher.filter(|it| it.round == round && it.next <= revision) else {
            return;
        };
        let Some(entry) = self.streams.get(watcher.stream) else { return };
        let large = LargeRevision {
            watcher: (number, round),
            id: watcher.id,
            options: watcher.options,
            range: watcher.range.clone(),
            revision,
            subs,
            header: self.dispatched,
            fills_fragments: self.transferring.len() < shares().watch_fragments / FRAGMENT_BYTES,
        };
        watcher.next = revision;
        if entry.send_queue.offer(Item::Large(Box::new(large))) {
            self.unsynced.remove(&number);
            self.transferring.insert(number);
        }
    }

    /// Returns a watcher to catch-up after its large revision was sent, or could not be read.
    pub(super) fn end_transfer(&mut self, large: &LargeRevision, is_sent: bool) {
        let (number, round) = large.watcher;
        let Some(watcher) = self.watchers.get_mut(number).filter(|it| it.round == round) else {
            return;
        };
        self.transferring.remove(&number);
        self.unsynced.insert(number);
        if is_sent {
            watcher.quiet = false;
            self.advance(number, round, Missed::default(), large.revision);
            self.count();
        }
    }

    /// Finds the missed events in the next revisions of a replay. After the last revision, it queues
    /// them for their watchers.
    pub(super) fn replay(&mut self, mut replay: Replay) -> Round {
        let round = replay.round;
        let mut parts = 0;
        while let Some(revision) = replay.revisions.pop_front() {
            let at = revision.batch.revision;
            let hits = self.hits(&revision.batch, |watcher| {
                watcher.round == round && !watcher.synced && watcher.next <= at
            });
            for run in hits.chunk_by(|a, b| a.0 == b.0) {
                let Some((number, _)) = run.first() else { continue };
                let part = Part { revision: Arc::clone(&revision), indexes: indexes(run) };
                replay.missed.entry(*number).or_default().add(part);
                parts += 1;
            }
            self.recycle(hits);
            if parts >= PARTS_PER_STEP && !replay.revisions.is_empty() {
                return Round::Replay(replay);
            }
        }
        for number in replay.members {
            let missed = replay.missed.remove(&number).unwrap_or_default();
            self.advance(number, round, missed, replay.end);
        }
        self.count();
        Round::Done
    }

    /// Queues a watcher's missed events and advances it past `end`, unless its send queue is full.
    fn advance(&mut self, number: u32, round: u64, missed: Missed, end: i64) {
        // The watcher may have been cancelled, and its slot reused, since the round began.
        let Some(watcher) = self.watchers.get_mut(number).filter(|it| it.round == round) else {
            return;
        };
        watcher.round = 0;
        let Missed { parts, stored, rest, .. } = missed;
        let id = watcher.id;
        let options = watcher.options;
        let revision = self.dispatched;
        let item = match parts.is_empty() {
            true => Item::Stored { id, options, revision, events: Box::new(stored) },
            false => Item::Replay { id, options, revision, parts },
        };
        let events = item.events();
        if events > 0 {
            let Some(entry) = self.streams.get(watcher.stream) else { return };
            if !entry.send_queue.offer(item) {
                return;
            }
            watcher.quiet = false;
            self.metrics.events.inc_by(events as u64);
        }
        watcher.next = watcher.next.max(rest.unwrap_or(end + 1));
        if watcher.next > self.dispatched {
            watcher.synced = true;
            self.unsynced.remove(&number);
            if std::mem::take(&mut watcher.is_skipped) {
                let stream = watcher.stream;
                self.end_skip(stream);
            }
        }
    }
}

/// The oldest revision that a `ready` watcher needs next, among the `span` revisions up to `turn`.
fn lowest_near(ready: &[(i64, u32)], turn: i64, span: usize) -> i64 {
    let near = ready.iter().map(|(next, _)| *next);
    near.filter(|next| *next <= turn && reach(*next, span) >= turn).min().unwrap_or(turn)
}

/// The last revision of a window of `span` revisions that starts at `from`.
fn reach(from: i64, span: usize) -> i64 {
    from.saturating_add(i64::try_from(span).unwrap_or(i64::MAX) - 1)
}

/// Takes the events of at most `WINDOW` revisions, up to revision `to`, for replay to unsynced
/// watchers. Also returns the last revision that the result covers.
fn window(batches: Vec<Arc<RevisionEvents>>, to: i64) -> (VecDeque<Arc<Revision>>, i64) {
    let cut = batches.get(WINDOW).map(|batch| batch.revision - 1);
    let end = cut.map_or(to, |cut| cut.min(to));
    let inside = batches.into_iter().take(WINDOW).filter(|batch| batch.revision <= end);
    (inside.map(|batch| Arc::new(Revision::new(batch))).collect(), end)
}
