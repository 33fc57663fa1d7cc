//! Finds a revision or a time in an archive, and reads the keys as they were then.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use super::ArchiveError;
use super::catalog::{Catalog, Timeline};
use super::chain::Chain;
use super::decode::number;
use super::job::{Job, Step};
use super::moment::display;
use super::names::{Time, TimelineId};
use super::replay::{Limit, Replay};
use super::scratch::scratch_file;
use super::store::Store;
use etcd_base::types::range::KeyRange;
use etcd_base::types::revision::TOMBSTONE_BYTES;
use etcd_proto::archive::Record;
use etcd_proto::archive::record::Kind;
use etcd_proto::mvccpb::KeyValue;
use etcd_snapshot::contents::Contents;
use etcd_snapshot::encryption::Identities;
use etcd_state::StateMetadata;
use etcd_storage::scratch::ScratchFile;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Newest,
    Revision(i64),
    Time(Time),
}

/// An archive to read from.
#[derive(Clone)]
pub struct Source {
    pub store: Store,
    pub identities: Identities,
    /// The beginning of the name of the only timeline to use.
    pub timeline: Option<String>,
    /// The directory for temporary files.
    pub scratch: PathBuf,
}

/// Where a [`Target`] is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Point {
    pub timeline: TimelineId,
    pub revision: i64,
    /// The target's time, or one at which the cluster was at the target's revision.
    pub time: Time,
    /// Why the revision may not be the one that the target means.
    pub warning: Option<String>,
}

/// Finds a target without downloading a snapshot.
pub async fn locate(source: &Source, target: Target) -> Result<Point, ArchiveError> {
    Job::run(source, Arc::default(), drop, move |job| Ok(find(job, &job.catalog()?, target)?.1))
        .await
}

/// The keys in a range that existed at a point.
pub async fn keys_at(
    source: &Source,
    point: &Point,
    range: &KeyRange,
) -> Result<BTreeMap<Bytes, KeyValue>, ArchiveError> {
    let name = point.timeline.to_string();
    let revision = point.revision;
    let range = range.clone();
    Job::run(source, Arc::default(), drop, move |job| {
        let catalog = job.catalog()?;
        let target = Target::Revision(revision);
        let timeline = catalog.select(Some(&name), target)?;
        let scratch = || scratch_file(&job.source.scratch);
        let (chain, contents) = download_base(job, timeline, target, revision, scratch)?;
        let limit = Limit::new(target, revision);
        let mut keys = BTreeMap::new();
        for record in Replay::new(job, &chain, &contents, StateMetadata::default(), limit)? {
            let (at, value) = record?;
            let damaged = |error: prost::DecodeError| ArchiveError::Damaged {
                object: chain.base.path(timeline.id),
                why: error.to_string(),
            };
            // The record that marks a raised revision has no key.
            let key = KeyValue::decode(value.clone()).map_err(damaged)?.key;
            if key.is_empty() || !range.contains(&key) {
                continue;
            }
            if at.len() == TOMBSTONE_BYTES {
                keys.remove(&key);
            } else {
                // Decoding from a slice copies, so that a key does not pin a whole page.
                let kv = KeyValue::decode(&*value).map_err(damaged)?;
                keys.insert(kv.key.clone(), kv);
            }
        }
        Ok(keys)
    })
    .await
}

pub(super) fn find<'a>(
    job: &Job,
    catalog: &'a Catalog,
    target: Target,
) -> Result<(&'a Timeline, Point), ArchiveError> {
    let timeline = catalog.select(job.source.timeline.as_deref(), target)?;
    let chain = timeline.chains_to(target).next().ok_or_else(|| timeline.refusal(target))?;
    let (revision, time, warning) = match target {
        Target::Newest => {
            let warning = chain.gap.map(|gap| {
                format!(
                    "{gap}, which can happen if the archive was copied while the agent was writing"
                )
            });
            (chain.end.revision, chain.end.time, warning)
        }
        Target::Revision(revision) => (revision, time_of(job, &chain, revision)?, None),
        Target::Time(time) => {
            let (revision, warning) = revision_at(job, &chain, time)?;
            (revision, time, warning)
        }
    };
    Ok((timeline, Point { timeline: timeline.id, revision, time, warning }))
}

/// Downloads the newest undamaged snapshot from which the target can be restored.
pub(super) fn download_base<'a>(
    job: &Job,
    timeline: &'a Timeline,
    target: Target,
    revision: i64,
    scratch: impl Fn() -> Result<ScratchFile, ArchiveError>,
) -> Result<(Chain<'a>, Contents), ArchiveError> {
    let mut damage: Option<ArchiveError> = None;
    let chains = timeline.chains_to(target);
    for chain in chains.filter(|chain| chain.span().has(Target::Revision(revision))) {
        if let Some(damage) = &damage {
            job.report(Step::Warning(format!("{damage}; trying an earlier snapshot")));
        }
        match job.snapshot(timeline.id, chain.base, scratch()?) {
            Err(error @ ArchiveError::Damaged { .. }) => damage = Some(error),
            contents => return Ok((chain, contents?)),
        }
    }
    Err(damage.unwrap_or_else(|| timeline.refusal(target)))
}

/// The revision of a record, if it has events.
fn revision_of(record: &Record) -> Option<i64> {
    match &record.kind {
        Some(Kind::Revision(revision)) => Some(number(revision)),
        _ => None,
    }
}

/// When the agent saw a revision of a chain.
fn time_of(job: &Job, chain: &Chain<'_>, revision: i64) -> Result<Time, ArchiveError> {
    let is_new = revision > chain.base.revision;
    let holder = chain.segments().find(|it| is_new && it.name.last >= revision).copied();
    let Some((name, records)) = job.segments(chain.timeline.id, holder).next() else {
        return Ok(chain.base.time);
    };
    let record = records?.into_iter().find(|record| revision_of(record) == Some(revision));
    Ok(record.map_or(name.time, |record| Time(record.time)))
}

/// The newest revision that the agent had seen at a time, and a warning if it was behind then.
fn revision_at(
    job: &Job,
    chain: &Chain<'_>,
    time: Time,
) -> Result<(i64, Option<String>), ArchiveError> {
    let mut revision = chain.base.revision;
    // `witness` is the first run that sealed a segment at or after `time`.
    let mut witness = None;
    for segment in chain.segments() {
        let has_ended = witness.is_some();
        witness = witness.or((segment.name.time >= time).then_some(segment.name.folder.run));
        if segment.name.time <= time || segment.name.last <= revision {
            revision = revision.max(segment.name.last);
            continue;
        }
        let records = match job.segments(chain.timeline.id, [*segment]).next() {
            Some((_, Err(ArchiveError::Damaged { .. }))) if has_ended => break,
            read => read.map(|(_, records)| records).transpose()?.unwrap_or_default(),
        };
        for record in records {
            let Some(next) = revision_of(&record).filter(|next| *next > revision) else { continue };
            if Time(record.time) <= time {
                revision = next;
                continue;
            }
            let was_behind = record.late && witness == Some(segment.name.folder.run);
            return Ok((revision, was_behind.then(|| behind(time, next, Time(record.time)))));
        }
    }
    Ok((revision, None))
}

fn behind(time: Time, next: i64, seen: Time) -> String {
    format!(
        "revision {next} and later revisions are left out: the archive agent was catching up and \
         did not record revision {next} until {}, so it is unknown whether they were written \
         before the requested time, {}; use --to-revision for an exact result",
        display(seen),
        display(time)
    )
}
