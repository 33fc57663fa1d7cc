//! One read of stored history for a group of unsynced watchers.
//!
//! Every record is matched against the watchers' own ranges before it is taken, so the cost of
//! events and previous values is that of what will be sent.

use std::collections::HashMap;

use bytes::Bytes;

use super::encoded::Events;
use super::event_source::{HistoryError, Source};
use super::limits::{
    EVENT_BYTES, LARGE_REVISION_BYTES, REPLAYED_BYTES, REPLAYED_REVISIONS, SCANNED_RECORDS,
    WATCHER_BYTES,
};
use super::previous;
use super::watcher::WatchOptions;
use super::watcher_index::WatcherIndex;
use etcd_base::types::range::KeyRange;
use etcd_base::types::revision::Revision;
use etcd_state::reader::{Candidate, Change, Changes, Choice};

/// How many records are scanned in the time that it takes to start and end one transfer.
const RECORDS_PER_TRANSFER: usize = 64;

/// The first and the last sub revision of a watcher's events within one revision.
pub(super) type Subs = (i64, i64);

/// The watchers of one catch-up round, and the history to read for them.
#[derive(Debug)]
pub(super) struct CatchUpGroup {
    pub(super) round: u64,
    pub(super) members: Vec<Member>,
    /// The lowest revision that any of these watchers is missing.
    pub(super) from: i64,
    /// The last revision to read, which had been dispatched when the round began.
    pub(super) to: i64,
}

/// What a read of history must know about a watcher.
#[derive(Debug)]
pub(super) struct Member {
    /// Its slot in the watcher table.
    pub(super) number: u32,
    pub(super) range: KeyRange,
    pub(super) next: i64,
    pub(super) options: WatchOptions,
}

/// The result of a read of history.
pub(super) struct Scan {
    pub(super) found: Found,
    /// The last revision read with so many records that it should not be read for each group.
    pub(super) long_revision: Option<i64>,
}

/// What a read of history has found, with an entry for each member of the group.
pub(super) enum Found {
    /// All events up to revision `end`.
    Events { events: Vec<Events>, end: i64 },
    /// The previous values of the group's first revision fit in memory for many members, but not for
    /// those with `None`. Another round for them all is cheaper than a transfer for each.
    Partial { revision: i64, events: Vec<Option<Events>> },
    /// The group's first events are in a revision that is too large to be held in memory. `subs` is
    /// `None` for a member that has no event there.
    Large { revision: i64, subs: Vec<Option<Subs>> },
}

/// Reads and encodes the next events of a group with their previous values. Blocks on disk.
pub(super) fn read(group: &CatchUpGroup, source: &dyn Source) -> Result<Scan, HistoryError> {
    let mut selection = Selection::new(&group.members);
    // Clients may request a start revision below 1, where no history exists.
    let from = Revision::new(group.from.max(1), 0);
    let Changes { mut changes, mut next } =
        source.history(from, group.to, &mut |candidate| selection.choose(candidate))?;
    if selection.is_large() {
        next = selection.revision;
        changes.truncate(changes.partition_point(|change| change.at.main < next));
    }
    let previous = previous::load(&changes, source, selection.max_bytes() / 2);
    let (fitting, left) = changes.split_at(selection.fitting(&previous));
    if let Some(first_left) = left.first() {
        next = first_left.at.main;
        if selection.has_many_complete_before(first_left.at) {
            let events = selection.encode(&group.members, fitting, &previous).into_iter();
            let events = events.zip(selection.subs()).map(|(events, subs)| {
                subs.is_none_or(|(_, last)| last < first_left.at.sub).then_some(events)
            });
            let found = Found::Partial { revision: next, events: events.collect() };
            return Ok(Scan { found, long_revision: selection.long_revision });
        }
        changes.truncate(changes.partition_point(|change| change.at.main < next));
    }
    let found = if selection.first == Some(next) {
        Found::Large { revision: next, subs: selection.subs() }
    } else {
        let events = selection.encode(&group.members, &changes, &previous);
        Found::Events { events, end: next - 1 }
    };
    Ok(Scan { found, long_revision: selection.long_revision })
}

/// What a scan has found for all members with the same range, filters and `prev_kv`.
struct Tally {
    next: i64,
    options: WatchOptions,
    /// The positions of their changes among those taken.
    taken: Vec<usize>,
    /// How many revisions have such changes, and the last of them.
    revisions: usize,
    revision: i64,
    /// Where their changes are in the first revision that has any for the group.
    subs: Option<Subs>,
}

/// Chooses the changes that a group gets in one round.
#[derive(Default)]
struct Selection {
    /// Finds positions in `tallies` by key.
    by_key: WatcherIndex,
    tallies: Vec<Tally>,
    /// For each member its position in `tallies`.
    positions: Vec<u32>,
    /// For each change taken, how many tallies encode its previous value.
    previous_copies: Vec<usize>,
    /// The first revision with a change that some member misses.
    first: Option<i64>,
    /// The revision being scanned, and the memory that its events need.
    revision: i64,
    revision_bytes: usize,
    bytes: usize,
    scanned: usize,
    long_revision: Option<i64>,
    /// Whether some tally has as many revisions as fit one response.
    has_full_response: bool,
}

impl Selection {
    fn new(members: &[Member]) -> Self {
        let mut selection = Self::default();
        let mut known = HashMap::new();
        let Self { by_key, tallies, positions, .. } = &mut selection;
        for &Member { ref range, next, options, .. } in members {
            let wanted = [options.prev_kv, options.want_change(false), options.want_change(true)];
            let position =
                *known.entry((range, wanted, options.compacted_start)).or_insert_with(|| {
                    let position = tallies.len() as u32;
                    let taken = Vec::new();
                    by_key.insert(range, position);
                    tallies.push(Tally {
                        next,
                        options,
                        taken,
                        revisions: 0,
                        revision: 0,
                        subs: None,
                    });
                    position
                });
            if let Some(tally) = tallies.get_mut(position as usize) {
                tally.next = tally.next.min(next);
            }
            positions.push(position);
        }
        selection
    }

    fn choose(&mut self, candidate: Candidate<'_>) -> Choice {
        let revision = candidate.at.main;
        if revision != self.revision {
            if self.is_full() {
                return Choice::Stop;
            }
            self.revision = revision;
            self.revision_bytes = 0;
        }
        self.scanned += 1;
        if candidate.at.sub >= SCANNED_RECORDS as i64 {
            self.long_revision = Some(revision);
        }
        let (copies, previous_copies) = self.count(candidate);
        let bytes = copies * (candidate.bytes + EVENT_BYTES);
        self.revision_bytes = self.revision_bytes.saturating_add(bytes);
        if self.is_large() {
            // A large revision needs a round of its own, which only finds out where its events are.
            return if self.first == Some(revision) { Choice::Skip } else { Choice::Stop };
        }
        if copies == 0 {
            return Choice::Skip;
        }
        self.bytes += bytes;
        self.previous_copies.push(previous_copies);
        Choice::Take { prev_kv: previous_copies > 0 }
    }

    /// Adds a change to the tallies that miss it. Returns how many these are, and how many of them
    /// want the previous value.
    fn count(&mut self, Candidate { at, is_delete, key, .. }: Candidate<'_>) -> (usize, usize) {
        let mut copies = 0;
        let mut previous_copies = 0;
        let index = (!self.is_large()).then_some(self.previous_copies.len());
        self.by_key.visit(key, &mut |position| {
            let Some(tally) = self.tallies.get_mut(position as usize) else { return };
            if tally.next > at.main || !tally.options.want_change(is_delete) {
                return;
            }
            if tally.revision != at.main {
                tally.revision = at.main;
                tally.revisions += 1;
                self.has_full_response |= tally.revisions >= REPLAYED_REVISIONS;
            }
            if *self.first.get_or_insert(at.main) == at.main {
                tally.subs.get_or_insert((at.sub, at.sub)).1 = at.sub;
            }
            tally.taken.extend(index);
            copies += 1;
            previous_copies += usize::from(tally.options.want_previous(at.main));
        });
        (copies, previous_copies)
    }

    fn is_full(&self) -> bool {
        self.has_full_response
            || self.is_large()
            || self.bytes >= REPLAYED_BYTES
            || self.scanned >= SCANNED_RECORDS
    }

    fn is_large(&self) -> bool {
        self.revision_bytes > self.max_bytes()
    }

    /// The memory for the events of one revision, and as much for previous values.
    fn max_bytes(&self) -> usize {
        LARGE_REVISION_BYTES.max(WATCHER_BYTES * self.tallies.len())
    }

    /// How many of the first changes have their previous values loaded, and room for all copies.
    fn fitting(&self, previous: &[Option<Bytes>]) -> usize {
        let mut bytes = 0;
        let fits = |&(previous, copies): &(&Option<Bytes>, &usize)| {
            let had_room = bytes < self.max_bytes() / 2;
            bytes += copies * previous.as_ref().map_or(0, Bytes::len);
            had_room && bytes <= self.max_bytes()
        };
        previous.iter().zip(&self.previous_copies).take_while(fits).count()
    }

    /// Whether `end` is in the group's first revision, and enough tallies have all their changes of
    /// that revision before it to be worth the scan.
    fn has_many_complete_before(&self, end: Revision) -> bool {
        let subs = self.tallies.iter().filter_map(|tally| tally.subs);
        let complete = subs.filter(|(_, last)| *last < end.sub).count();
        self.first == Some(end.main) && complete * RECORDS_PER_TRANSFER > self.scanned
    }

    /// Where the events of each member are in the first revision that has any for the group.
    fn subs(&self) -> Vec<Option<Subs>> {
        let of = |position: &u32| self.tallies.get(*position as usize)?.subs;
        self.positions.iter().map(of).collect()
    }

    /// The events of each member among `changes`, which are the first of those taken.
    fn encode(
        &self,
        members: &[Member],
        changes: &[Change],
        previous: &[Option<Bytes>],
    ) -> Vec<Events> {
        let stored = |tally: &Tally| -> Vec<_> {
            let event = |index: &usize| {
                let change = changes.get(*index)?;
                let is_wanted = tally.options.want_previous(change.at.main);
                Some((change, previous.get(*index)?.as_ref().filter(|_| is_wanted)))
            };
            tally.taken.iter().map_while(event).collect()
        };
        let stored: Vec<_> = self.tallies.iter().map(stored).collect();
        let encoded: Vec<_> =
            stored.iter().map(|all| Events::encode(all.iter().copied())).collect();
        let of = |member: &Member, position: usize| {
            let all = stored.get(position)?.iter().copied();
            let received = all.take_while(|(change, _)| change.at.main < member.next);
            Some(encoded.get(position)?.after(received))
        };
        let members = members.iter().zip(&self.positions);
        members
            .map(|(member, position)| of(member, *position as usize).unwrap_or_default())
            .collect()
    }
}
