//! Searches the segments of an archive for the changes of a key or a range.

use std::cmp::Reverse;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::ArchiveError;
use super::catalog::{Position, Timeline};
use super::decode::number;
use super::history::Source;
use super::job::Job;
use super::names::{Time, TimelineId};
use etcd_base::types::range::KeyRange;
use etcd_proto::archive::Record;
use etcd_proto::archive::record::Kind;
use etcd_proto::mvccpb::Event;

pub struct Query {
    pub range: KeyRange,
    /// Earlier changes are not searched.
    pub since: Time,
}

pub struct Change<'a> {
    pub timeline: TimelineId,
    pub revision: i64,
    /// When the agent saw the change; with `is_late` it was made at an unknown time before.
    pub time: Time,
    pub is_late: bool,
    pub event: &'a Event,
}

/// What was searched of one timeline.
pub struct Searched {
    pub timeline: TimelineId,
    /// The first and the last revision, if there was any.
    pub revisions: Option<(i64, i64)>,
    /// What is missing or damaged between them, or since the timeline before.
    pub skipped: Vec<String>,
    /// The times that the timeline covers.
    pub times: Option<(Time, Time)>,
}

/// Passes the changes to `found`, oldest first, until it breaks.
pub async fn search(
    source: &Source,
    query: Query,
    stop: Arc<AtomicBool>,
    mut found: impl FnMut(Change<'_>) -> ControlFlow<()> + Send + 'static,
) -> Result<Vec<Searched>, ArchiveError> {
    Job::run(source, stop, drop, move |job| {
        let catalog = job.catalog()?;
        let mut all = Vec::new();
        // The last revision in the earlier timelines of the same history.
        let mut archived = None;
        for timeline in catalog.named(job.source.timeline.as_deref())? {
            let mut searched = search_timeline(job, timeline, &query, &mut found)?;
            if let Some((from, to)) = extent(timeline) {
                let gap = archived.filter(|end| *end < from.revision && from.time >= query.since);
                searched.skipped.extend(gap.map(|end| {
                    format!(
                        "{}, since no archive agent has recorded those changes",
                        missing(end, from.revision)
                    )
                }));
                archived = archived.max(Some(to.revision));
            }
            archived = archived.filter(|_| !catalog.is_abandoned(timeline));
            all.push(searched);
        }
        Ok(all)
    })
    .await
}

/// The position after which a timeline has changes, and the one up to which it was written.
fn extent(timeline: &Timeline) -> Option<(Position, Position)> {
    let at = |revision, time| Position { revision, time };
    let snapshots = timeline.snapshots.iter().map(|it| at(it.name.revision, it.name.time));
    let segments = timeline.segments.iter().map(|it| it.name);
    let segments = segments.flat_map(|it| [at(it.after, it.time), at(it.last, it.time)]);
    let all = snapshots.chain(segments).chain(timeline.written);
    all.clone().min().zip(all.max())
}

fn missing(after: i64, last: i64) -> String {
    format!("revisions {} to {last} are missing", after + 1)
}

fn search_timeline(
    job: &Job,
    timeline: &Timeline,
    query: &Query,
    found: &mut impl FnMut(Change<'_>) -> ControlFlow<()>,
) -> Result<Searched, ArchiveError> {
    let id = timeline.id;
    let (before, mut segments): (Vec<_>, Vec<_>) =
        timeline.segments.iter().copied().partition(|it| it.name.time < query.since);
    segments.sort_unstable_by_key(|it| (it.name.after, Reverse(it.name.last)));
    // Segments may be missing right after the oldest snapshot, or after those that are too old.
    let base = timeline.snapshots.first().map(|it| it.name.revision);
    let first = segments.first().map(|it| it.name.after);
    let start = before.iter().map(|it| it.name.last).max().into_iter().chain(first).min();
    let start = start.into_iter().chain(base.filter(|_| before.is_empty())).min().unwrap_or(0);
    segments.retain(|it| it.name.after < it.name.last);

    let mut reached = start;
    let mut skipped = Vec::new();
    for (name, records) in job.segments(id, segments) {
        skipped.extend((name.after > reached).then(|| missing(reached, name.after)));
        let records = match records {
            Err(error @ ArchiveError::Damaged { .. }) => {
                skipped.push(error.to_string());
                Vec::new()
            }
            records => records?,
        };
        for Record { time, late, kind, .. } in records {
            let Some(Kind::Revision(record)) = kind else { continue };
            let revision = number(&record);
            let time = Time(time);
            let is_wanted = |event: &&Event| {
                revision > reached
                    && time >= query.since
                    && event.kv.as_ref().is_some_and(|kv| query.range.contains(&kv.key))
            };
            for event in record.events.iter().filter(is_wanted) {
                if found(Change { timeline: id, revision, time, is_late: late, event }).is_break() {
                    return Err(ArchiveError::Interrupted);
                }
            }
        }
        reached = reached.max(name.last);
    }
    let written = timeline.written.map(|it| it.revision).filter(|written| *written > reached);
    skipped.extend(written.map(|written| missing(reached, written)));
    Ok(Searched {
        timeline: id,
        revisions: (reached > start).then_some((start + 1, reached)),
        skipped,
        times: extent(timeline).map(|(from, to)| (from.time, to.time)),
    })
}
