//! Finds the segments that continue a snapshot without a gap, and from that what can be restored.

use std::fmt;

use super::catalog::{Catalog, Listed, Position, Timeline};
use super::moment::display;
use super::names::{SegmentName, SnapshotName, Time};

/// Consecutive segments of one run.
type Stretch<'a> = &'a [Listed<SegmentName>];

/// A snapshot, and the segments that continue it.
#[derive(Clone, Debug)]
pub(super) struct Chain<'a> {
    pub(super) timeline: &'a Timeline,
    pub(super) base: SnapshotName,
    stretches: Vec<Stretch<'a>>,
    pub(super) end: Position,
    /// The gap that keeps the chain from reaching the end of the timeline, if there is one.
    pub(super) gap: Option<Gap>,
    /// No segment follows the chain, so only the heartbeat can show a gap.
    pub(super) is_last: bool,
}

/// Missing segments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The last position before the missing segments.
    pub from: Position,
    /// The last missing revision, and a time by which the missing segments had been written.
    pub to: Position,
}

/// Revisions and times that can all be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub from: Position,
    pub to: Position,
    /// The gap that ends the span, if there is one.
    pub gap: Option<Gap>,
}

impl Timeline {
    /// The chain of each snapshot, oldest first.
    pub(super) fn chains(&self) -> impl DoubleEndedIterator<Item = Chain<'_>> {
        let stretches: Vec<Stretch<'_>> = self.segments.chunk_by(is_consecutive).collect();
        self.snapshots.iter().map(move |base| Chain::follow(self, &stretches, base.name))
    }

    /// The spans that can be restored, oldest first.
    pub fn spans(&self) -> Vec<Span> {
        let mut spans: Vec<Span> = Vec::new();
        for span in self.chains().map(|chain| chain.span()) {
            let overlaps = |last: &&mut Span| {
                span.from.time <= last.to.time
                    && span.from.revision <= last.to.revision
                    && span.to.revision >= last.from.revision
            };
            match spans.last_mut().filter(overlaps) {
                Some(last) => {
                    last.from.revision = last.from.revision.min(span.from.revision);
                    if span.to >= last.to {
                        last.to = span.to;
                        last.gap = span.gap;
                    }
                }
                None => spans.push(span),
            }
        }
        spans
    }
}

impl Catalog {
    /// The time before a timeline's first span that no earlier timeline covers.
    pub fn gap_before(&self, timeline: &Timeline) -> Option<(Time, Time)> {
        let earlier = self.timelines.iter().take_while(|earlier| earlier.id != timeline.id);
        let from = earlier.flat_map(Timeline::spans).map(|span| span.to.time).max()?;
        let to = timeline.snapshots.first()?.name.time;
        (from < to).then_some((from, to))
    }
}

fn is_consecutive(one: &Listed<SegmentName>, next: &Listed<SegmentName>) -> bool {
    let one = &one.name;
    let next = &next.name;
    one.folder.run == next.folder.run
        && one.sequence.checked_add(1) == Some(next.sequence)
        && one.last == next.after
}

/// A stretch that has records after a given position.
#[derive(Clone, Copy)]
struct Candidate<'a> {
    stretch: Stretch<'a>,
    /// The first segment of the stretch.
    first: &'a SegmentName,
    /// The stretch's first segment after the position; `index` is its index.
    next: &'a SegmentName,
    index: usize,
}

impl<'a> Candidate<'a> {
    fn new(stretch: Stretch<'a>, at: Position) -> Option<Self> {
        let index =
            stretch.partition_point(|it| it.name.last <= at.revision && it.name.time <= at.time);
        let first = &stretch.first()?.name;
        let next = &stretch.get(index)?.name;
        Some(Self { stretch, first, next, index })
    }

    /// Whether its run lacks segments that may hold records beyond the position.
    fn follows_hole(&self, at: Position) -> bool {
        self.index == 0 && self.first.sequence > 0 && self.first.time > at.time
    }
}

impl<'a> Chain<'a> {
    fn follow(timeline: &'a Timeline, all: &[Stretch<'a>], base: SnapshotName) -> Self {
        // A record from the same millisecond as the snapshot may be newer than the snapshot.
        let mut at = Position { revision: base.revision, time: Time(base.time.0 - 1) };
        let mut stretches = Vec::new();
        let unreached = loop {
            let candidates = || all.iter().filter_map(|stretch| Candidate::new(stretch, at));
            // A run that began after missing segments cannot replace their records.
            let hole = candidates().filter(|it| it.follows_hole(at)).map(|it| it.first.time).min();
            let usable = candidates().filter(|it| {
                it.next.after <= at.revision
                    && !it.follows_hole(at)
                    && hole.is_none_or(|hole| it.first.time <= hole)
            });
            let Some(chosen) = usable.min_by_key(|it| it.next.time) else {
                break candidates().map(|it| *it.next).min_by_key(|next| next.time);
            };
            // A run that took over is read from its start, even if its agent's clock is behind.
            let took_over = !stretches.is_empty()
                && chosen.first.sequence == 0
                && chosen.first.after == at.revision;
            let skipped = if took_over { 0 } else { chosen.index };
            stretches.push(chosen.stretch.get(skipped..).unwrap_or_default());
            let last = chosen.stretch.last().map_or(chosen.next, |last| &last.name);
            at = Position { revision: at.revision.max(last.last), time: at.time.max(last.time) };
        };
        // A late segment may lack changes from before its time, so it does not extend the chain's
        // end time.
        let names =
            stretches.iter().flat_map(|stretch| stretch.iter().rev().find(|it| !it.name.is_late));
        let time = names.map(|it| it.name.time).fold(base.time, Time::max);
        let mut end = Position { time, ..at };
        let next = unreached
            .map(|next| Position { revision: next.after.max(end.revision), time: next.time })
            .or(timeline.written.filter(|written| written.revision > end.revision));
        if let (None, Some(written)) = (next, timeline.written) {
            end.time = end.time.max(written.time);
        }
        let gap = next.map(|to| Gap { from: end, to });
        Self { timeline, base, stretches, end, gap, is_last: unreached.is_none() }
    }

    pub(super) fn segments(&self) -> impl Iterator<Item = &'a Listed<SegmentName>> {
        self.stretches.iter().flat_map(|stretch| *stretch)
    }

    pub(super) fn span(&self) -> Span {
        let from = Position { revision: self.base.revision, time: self.base.time };
        Span { from, to: self.end, gap: self.gap }
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let first = self.from.revision.saturating_add(1);
        let last = self.to.revision;
        match last.cmp(&first) {
            std::cmp::Ordering::Greater => write!(f, "revisions {first} to {last} are missing")?,
            std::cmp::Ordering::Equal => write!(f, "revision {first} is missing")?,
            std::cmp::Ordering::Less => {
                write!(f, "changes to leases and users after revision {last} are missing")?;
            }
        }
        write!(f, " (between {} and {})", display(self.from.time), display(self.to.time))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, to, .. } = self;
        let began = display(from.time);
        let ended = display(to.time);
        write!(f, "revisions {} to {} ({began} to {ended})", from.revision, to.revision)
    }
}
