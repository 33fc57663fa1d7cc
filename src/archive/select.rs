//! Chooses the timeline and the chains for a target, or explains why it cannot be restored.

use super::ArchiveError;
use super::catalog::{Catalog, Position, Timeline};
use super::chain::{Chain, Span};
use super::history::Target;
use super::moment::display;

impl Catalog {
    /// The timelines that `--timeline` allows: all, or the one whose name begins with `prefix`.
    pub(super) fn named(&self, prefix: Option<&str>) -> Result<Vec<&Timeline>, ArchiveError> {
        let all: Vec<&Timeline> = self.timelines.iter().collect();
        if all.is_empty() {
            return Err(refusal(
                "the archive is empty: start the archive agent with `etcdctl archive run`"
                    .to_owned(),
            ));
        }
        let Some(prefix) = prefix else { return Ok(all) };
        let is_named = |timeline: &&Timeline| timeline.id.to_string().starts_with(prefix);
        let named: Vec<&Timeline> = all.iter().copied().filter(is_named).collect();
        match named.len() {
            0 => Err(refusal(format!(
                "there is no timeline {prefix:?}; the archive has these timelines (unbroken \
                 sequences of changes):{}",
                describe(&all)
            ))),
            1 => Ok(named),
            _ => Err(refusal(format!(
                "several timeline IDs in the archive begin with {prefix:?}: pass more of the ID \
                 to --timeline:{}",
                describe(&named)
            ))),
        }
    }

    /// The one timeline that has the target, even if it lies in a gap there.
    pub(super) fn select(
        &self,
        prefix: Option<&str>,
        target: Target,
    ) -> Result<&Timeline, ArchiveError> {
        let named = self.named(prefix)?;
        let mut found = named.clone();
        found.retain(|timeline| timeline.extent().is_some_and(|extent| extent.has(target)));
        let newest = if prefix.is_some() { named.first().copied() } else { self.current() };
        match (target, newest, found.as_slice()) {
            (Target::Newest, Some(newest), _) if self.has_rival(newest, &named) => {
                Err(refusal(format!(
                    "the cluster was restored or lost its data, so the archive has several \
                     sequences of changes (timelines), and the newest may not hold the data that \
                     you want: choose with --timeline:{}",
                    describe(&named)
                )))
            }
            (Target::Newest, Some(timeline), _) | (_, _, &[timeline]) => Ok(timeline),
            (_, _, []) => Err(outside(&named, target)),
            _ => Err(refusal(format!(
                "{} is in several timelines (separate sequences of archived changes), whose data \
                 may differ: choose one with --timeline:{}",
                name(target),
                describe(&found)
            ))),
        }
    }

    /// Whether one of `others` can be restored, and may have data that `timeline` lacks.
    fn has_rival(&self, timeline: &Timeline, others: &[&Timeline]) -> bool {
        others.iter().any(|other| {
            other.id != timeline.id && !other.snapshots.is_empty() && self.is_abandoned(other)
        })
    }
}

impl Timeline {
    /// The chains that reach the target, the best first: that of the newest snapshot. A snapshot of
    /// a wanted revision comes last, since it may have leases and users from long after it.
    pub(super) fn chains_to(&self, target: Target) -> impl Iterator<Item = Chain<'_>> {
        let snapshots = self.snapshots.iter().map(|it| it.name.revision);
        let newest = snapshots.chain(self.segments.iter().map(|it| it.name.last)).max();
        let is_at_target = move |chain: &Chain<'_>| target == Target::Revision(chain.base.revision);
        let before = self.chains().rev().filter(move |chain| !is_at_target(chain));
        before.chain(self.chains().filter(is_at_target)).filter(move |chain| match target {
            Target::Newest => {
                (chain.gap.is_none() || (chain.is_last && self.is_live))
                    && Some(chain.end.revision) >= newest
            }
            _ => chain.span().has(target),
        })
    }

    /// Explains why no chain reaches the target.
    pub(super) fn refusal(&self, target: Target) -> ArchiveError {
        let id = self.id;
        let spans = self.spans();
        let is_before = |span: &&Span| match target {
            Target::Newest => true,
            Target::Revision(revision) => span.to.revision < revision,
            Target::Time(time) => span.to.time < time,
        };
        match spans.iter().rfind(is_before) {
            Some(Span { gap: Some(gap), to, .. }) => refusal(format!(
                "{} cannot be restored because of a gap in timeline {id}: {gap}; --to-revision \
                 {} is the last revision before the gap; you can restore:{}",
                name(target),
                to.revision,
                describe(&[self])
            )),
            _ if spans.is_empty() => refusal(format!(
                "timeline {id} has no snapshot to restore from: wait for the archive agent's \
                 first snapshot, or pass --timeline with another ID from `etcdctl archive list`"
            )),
            _ => outside(&[self], target),
        }
    }

    /// The span from the timeline's first snapshot to its last known write, including gaps.
    fn extent(&self) -> Option<Span> {
        let snapshots = || self.snapshots.iter().map(|it| (it.name.revision, it.name.time));
        let segments = self.segments.iter().map(|it| (it.name.last, it.name.time));
        let written = self.written.map(|it| (it.revision, it.time));
        let from = snapshots().reduce(|a, b| (a.0.min(b.0), a.1.min(b.1)))?;
        let all = snapshots().chain(segments).chain(written);
        let to = all.fold(from, |a, b| (a.0.max(b.0), a.1.max(b.1)));
        let [from, to] = [from, to].map(|(revision, time)| Position { revision, time });
        Some(Span { from, to, gap: None })
    }
}

impl Span {
    pub(super) fn has(&self, target: Target) -> bool {
        self.distance(target) == 0
    }

    /// The distance from this span to the target, in revisions or milliseconds.
    fn distance(&self, target: Target) -> i64 {
        let (at, from, to) = match target {
            Target::Newest => return 0,
            Target::Revision(revision) => (revision, self.from.revision, self.to.revision),
            Target::Time(time) => (time.0, self.from.time.0, self.to.time.0),
        };
        from.saturating_sub(at).max(at.saturating_sub(to)).max(0)
    }
}

fn outside(timelines: &[&Timeline], target: Target) -> ArchiveError {
    let spans = timelines.iter().flat_map(|it| it.spans().into_iter().map(|span| (it.id, span)));
    let nearest = match spans.min_by_key(|(_, span)| span.distance(target)) {
        Some((id, span)) => {
            format!("the nearest range that can be restored is {span} in timeline {id}")
        }
        None => "the archive has no snapshot yet".to_owned(),
    };
    refusal(format!("{} is not in the archive: {nearest}", name(target)))
}

fn name(target: Target) -> String {
    match target {
        Target::Newest => "the newest revision".to_owned(),
        Target::Revision(revision) => format!("revision {revision}"),
        Target::Time(time) => format!("the time {}", display(time)),
    }
}

/// An indented line for each span.
fn describe(timelines: &[&Timeline]) -> String {
    let mut lines = String::new();
    for timeline in timelines {
        let id = timeline.id;
        let spans = timeline.spans();
        lines.extend(spans.is_empty().then(|| format!("\n  {id}: no snapshot")));
        lines.extend(spans.iter().map(|span| format!("\n  {id}: {span}")));
    }
    lines
}

fn refusal(text: String) -> ArchiveError {
    ArchiveError::Unrestorable(text)
}
