//! Decides whether a cluster's history continues a timeline.
//!
//! A restored cluster may have the same ID and the same revisions with other contents. So each watch
//! begins some revisions before the timeline's end, and those must have the digests that were
//! recorded for them.

use std::collections::VecDeque;

use super::revisions::{Revision, Salt};
use crate::ArchiveError;
use crate::catalog::{self, Position};
use crate::folder::Listing;
use crate::names::{SegmentName, Time, TimelineId};
use crate::store::Store;
use etcd_proto::etcdserverpb::ResponseHeader;

/// How many of a timeline's last revisions are compared, as far as the cluster still has them.
const COMPARED_REVISIONS: i64 = 1000;
/// The maximum number of folders to list in search of those revisions.
const MAX_FOLDERS: usize = 16;
/// No election raises the Raft term by this much, but a restore by our tools does.
const TERM_JUMP: u64 = 1_000_000;

/// Why a timeline cannot continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Divergence {
    #[error("the endpoints belong to another cluster ({0:x}), not to the archived cluster")]
    OtherCluster(u64),
    #[error(
        "the cluster was restored or has lost its data: its Raft term went from {from} to {to}"
    )]
    Term { from: u64, to: u64 },
    #[error(
        "the cluster was restored or has lost its data: it is at revision {0}, which is behind \
         the archive"
    )]
    Behind(i64),
    #[error(
        "a compaction at revision {0} removed changes that were not archived yet, which leaves a \
         gap in the archive"
    )]
    Overtaken(i64),
    #[error("the cluster did not send revision {0}, which leaves a gap in the archive")]
    Missing(i64),
    #[error(
        "the cluster's revisions up to {0} differ from the archived revisions: the cluster was \
         restored, or the archive's encryption has changed"
    )]
    Differs(i64),
    #[error("the archive's encryption has changed")]
    Recipients,
    #[error(
        "the archive agent cannot confirm that the endpoints belong to the archived cluster, \
         because the archive has no recorded change to compare"
    )]
    Unproven,
    #[error("the archive's latest timestamps are {0} s ahead of this machine's clock")]
    AheadOfClock(u64),
}

impl Divergence {
    /// Whether the cluster is known to have another history than the timeline.
    pub(super) fn is_other_history(self) -> bool {
        matches!(
            self,
            Self::OtherCluster(_) | Self::Term { .. } | Self::Behind(_) | Self::Differs(_)
        )
    }
}

/// The digests of a segment that has revisions.
#[derive(Clone, Copy, Debug)]
struct Mark {
    after: i64,
    last: i64,
    digest: u32,
    last_digest: u32,
}

/// The end of a timeline.
#[derive(Clone, Debug)]
pub(super) struct Tail {
    pub(super) timeline: TimelineId,
    pub(super) revision: i64,
    pub(super) term: u64,
    /// Adjoining segments that end at `revision`, oldest first.
    marks: VecDeque<Mark>,
    /// False for a timeline that was written for other recipients.
    has_our_salt: bool,
    /// The newest time in the timeline's objects and in the heartbeat.
    pub(super) time: Time,
    /// How far the heartbeat says that the timeline was written.
    pub(super) written: Option<Position>,
}

impl Tail {
    pub(super) fn new(timeline: TimelineId, revision: i64, term: u64) -> Self {
        Self {
            timeline,
            revision,
            term,
            marks: VecDeque::new(),
            has_our_salt: true,
            time: Time(0),
            written: None,
        }
    }

    /// Reads the end of the archive's newest timeline from the names of its objects; `None` if there
    /// is none, or if it has ended.
    pub(super) async fn load(store: &Store, salt: &Salt) -> Result<Option<Self>, ArchiveError> {
        let active = catalog::active(store).await?;
        let newest = catalog::timelines(store).await?.pop();
        let Some(timeline) = active.map(|(id, _)| id).or(newest) else { return Ok(None) };
        if store.get(&timeline.end()).await?.is_some() {
            return Ok(None);
        }
        let mut names = Vec::new();
        let mut tail = None;
        let newest_first = catalog::folders(store, timeline).await?.into_iter().rev();
        for (listed, folder) in newest_first.take(MAX_FOLDERS).enumerate() {
            let segments = Listing::read(store, timeline, folder).await?.segments();
            names.extend(segments.iter().map(|segment| segment.name));
            tail = Self::of(timeline, &names, salt);
            // Two runs may overlap, and the one that began later need not end later.
            if listed > 0 && tail.as_ref().is_some_and(|tail| tail.is_enough(0)) {
                break;
            }
        }
        let written = active.map(|(_, written)| written);
        let snapshot = catalog::snapshots(store, timeline).await?.pop().map(|it| it.name.time);
        let times = names.iter().map(|name| name.time).chain(written.map(|it| it.time));
        let time = times.chain(snapshot).max().unwrap_or_default();
        Ok(tail.map(|tail| Self { time, written, ..tail }))
    }

    fn of(timeline: TimelineId, names: &[SegmentName], salt: &Salt) -> Option<Self> {
        let end = names.iter().max_by_key(|name| (name.last, name.time))?;
        let mut tail = Self::new(timeline, end.last, end.term);
        let (mut changes, others): (Vec<&SegmentName>, Vec<_>) =
            names.iter().partition(|name| name.after < name.last);
        tail.has_our_salt = others.iter().all(|name| name.digest == salt.empty());
        changes.sort_unstable_by_key(|name| std::cmp::Reverse((name.last, -name.after)));
        for name in changes {
            let wanted = tail.marks.front().map_or(tail.revision, |mark| mark.after);
            if name.last == wanted && !tail.is_enough(0) {
                tail.marks.push_front(mark(name));
            }
        }
        Some(tail)
    }

    /// Whether the marks from position `first` on have enough revisions to compare.
    fn is_enough(&self, first: usize) -> bool {
        self.marks.get(first).is_some_and(|mark| self.revision - mark.after >= COMPARED_REVISIONS)
    }

    pub(super) fn extend(&mut self, name: &SegmentName) {
        self.revision = name.last;
        if name.after < name.last {
            self.marks.push_back(mark(name));
        }
        while self.is_enough(1) {
            self.marks.pop_front();
        }
    }

    /// Checks the header of a linearizable read that was sent when the timeline was at `revision`.
    pub(super) fn check(&self, header: &ResponseHeader, revision: i64) -> Result<(), Divergence> {
        let from = self.term;
        let to = header.raft_term;
        if header.cluster_id != self.timeline.cluster {
            Err(Divergence::OtherCluster(header.cluster_id))
        } else if to < from || to - from >= TERM_JUMP {
            Err(Divergence::Term { from, to })
        } else if header.revision < revision {
            Err(Divergence::Behind(header.revision))
        } else {
            Ok(())
        }
    }

    /// The archived revisions that a new watch of this cluster must deliver again.
    pub(super) fn overlap(
        &self,
        header: &ResponseHeader,
        compacted: i64,
        salt: &Salt,
    ) -> Result<Overlap, Divergence> {
        self.check(header, self.revision)?;
        if !self.has_our_salt {
            return Err(Divergence::Recipients);
        }
        if compacted > self.revision {
            return Err(Divergence::Overtaken(compacted));
        }
        let intact = self.marks.iter().filter(|mark| mark.after >= compacted);
        let mut marks: VecDeque<Mark> = intact.copied().collect();
        if marks.is_empty() {
            let last =
                |mark: &Mark| Mark { after: mark.last - 1, digest: mark.last_digest, ..*mark };
            marks.extend(self.marks.back().map(last));
        }
        if marks.is_empty() && self.revision > 1 && header.revision > self.revision {
            return Err(Divergence::Unproven);
        }
        let next = marks.front().map_or(self.revision, |mark| mark.after) + 1;
        Ok(Overlap { marks, next, empty: salt.empty(), digest: salt.empty() })
    }
}

fn mark(name: &SegmentName) -> Mark {
    Mark { after: name.after, last: name.last, digest: name.digest, last_digest: name.last_digest }
}

/// Checks the revisions of one watch: first the archived ones, then that none is missing.
pub(super) struct Overlap {
    marks: VecDeque<Mark>,
    pub(super) next: i64,
    empty: u32,
    digest: u32,
}

impl Overlap {
    /// An empty overlap, for a new timeline that ends at `revision`.
    pub(super) fn none(revision: i64) -> Self {
        Self { marks: VecDeque::new(), next: revision + 1, empty: 0, digest: 0 }
    }

    pub(super) fn is_done(&self) -> bool {
        self.marks.is_empty()
    }

    /// Returns whether the revision is new to the timeline.
    pub(super) fn accept(&mut self, revision: &Revision) -> Result<bool, Divergence> {
        if revision.number != self.next {
            return Err(Divergence::Missing(self.next));
        }
        self.next += 1;
        let Some(mark) = self.marks.front() else { return Ok(true) };
        self.digest = revision.digest_after(self.digest);
        if revision.number == mark.last {
            if self.digest != mark.digest {
                return Err(Divergence::Differs(mark.last));
            }
            self.digest = self.empty;
            self.marks.pop_front();
        }
        Ok(false)
    }
}

#[cfg(test)]
mod tests {
    use super::super::revisions::tests::{revisions, salt};
    use super::*;
    use crate::names::Folder;

    const TIMELINE: TimelineId = TimelineId { began: Time(1), cluster: 7, nonce: 0 };
    const ARCHIVED: [(i64, &str); 4] = [(2, "a"), (3, "b"), (4, "c"), (5, "d")];

    fn name(puts: &[(i64, &str)]) -> SegmentName {
        let all = revisions(puts);
        let empty = salt().empty();
        SegmentName {
            folder: Folder { began: Time(1), run: 1 },
            sequence: 0,
            after: all[0].number - 1,
            last: all[all.len() - 1].number,
            time: Time(1),
            term: 3,
            digest: all.iter().fold(empty, |digest, revision| revision.digest_after(digest)),
            last_digest: all[all.len() - 1].digest_after(empty),
            is_late: false,
            is_encrypted: false,
        }
    }

    /// Resumes on a cluster with this history; returns the first revision watched and the new ones.
    fn resume(history: &[(i64, &str)], compacted: i64) -> Result<(i64, Vec<i64>), Divergence> {
        let names = [name(&ARCHIVED[2..]), name(&ARCHIVED[..2]), name(&ARCHIVED[1..3])];
        let tail = Tail::of(TIMELINE, &names, &salt()).unwrap();
        let revision = history[history.len() - 1].0;
        let header = ResponseHeader { cluster_id: 7, raft_term: 4, revision, member_id: 1 };
        let mut overlap = tail.overlap(&header, compacted, &salt())?;
        let first = overlap.next;
        let mut new = Vec::new();
        for revision in revisions(history).iter().filter(|revision| revision.number >= first) {
            if overlap.accept(revision)? {
                new.push(revision.number);
            }
        }
        Ok((first, new))
    }

    #[test]
    fn the_same_history_goes_on_from_whatever_a_compaction_has_left() {
        let history = [&ARCHIVED[..], &[(6, "e")]].concat();
        for (compacted, first) in [(-1, 2), (2, 4), (3, 4), (4, 5), (5, 5)] {
            assert_eq!(resume(&history, compacted), Ok((first, vec![6])), "{compacted}");
        }
        assert_eq!(resume(&history, 6), Err(Divergence::Overtaken(6)));
    }

    #[test]
    fn another_history_is_found_although_its_last_revisions_are_the_same() {
        let other = [(2, "x"), (3, "b"), (4, "c"), (5, "d"), (6, "e")];
        assert_eq!(resume(&other, -1), Err(Divergence::Differs(3)));
        assert_eq!(resume(&ARCHIVED[..3], -1), Err(Divergence::Behind(4)));
        assert_eq!(resume(&[&ARCHIVED[..], &[(7, "f")]].concat(), -1), Err(Divergence::Missing(6)));
    }

    #[test]
    fn a_term_that_falls_or_jumps_and_another_id_end_a_timeline() {
        let tail = Tail::new(TIMELINE, 5, 3);
        for (cluster_id, raft_term, goes_on) in
            [(7, 3, true), (7, 900, true), (7, 2, false), (7, 1_798_000_000, false), (8, 3, false)]
        {
            let header = ResponseHeader { cluster_id, raft_term, revision: 5, member_id: 1 };
            assert_eq!(tail.check(&header, 5).is_ok(), goes_on, "{header:?}");
        }
    }
}
