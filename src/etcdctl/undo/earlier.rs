//! Reads the keys as they were at a revision or time, from the cluster's history or an archive.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Origin, Undo, UndoError};
use etcd_archive::history::{Point, Source, Target, keys_at, locate};
use etcd_archive::names::TimelineId;
use etcd_proto::mvccpb::KeyValue;

/// The state to revert to.
pub(super) struct Earlier {
    pub(super) origin: Origin,
    pub(super) revision: i64,
    pub(super) point: Option<Point>,
    pub(super) keys: BTreeMap<Bytes, KeyValue>,
    /// What the next revision did to its keys, if only that revision is reverted.
    pub(super) only: Option<BTreeMap<Bytes, Effect>>,
    /// The cluster's revision to compare with.
    pub(super) newest: i64,
    /// The archive's timeline that `keys` come from, if it must be checked against the cluster's
    /// history.
    pub(super) verify: Option<TimelineId>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    Deleted,
    Written,
}

/// A timeline that the user names may differ from the cluster's history, so it must be read from the
/// archive.
pub(super) fn names_timeline(archive: Option<&Source>) -> bool {
    archive.is_some_and(|source| source.timeline.is_some())
}

pub(super) async fn at(
    undo: &Undo,
    target: Target,
    archive: Option<&Source>,
) -> Result<Earlier, UndoError> {
    let is_named = names_timeline(archive);
    if let (Target::Revision(revision), false) = (target, is_named) {
        match from_history(undo, revision).await? {
            Some(earlier) => return Ok(earlier),
            None if archive.is_none() => return Err(UndoError::Compacted { revision }),
            None => {}
        }
    }
    let source = archive.ok_or(UndoError::NeedsArchive)?;
    let point = locate(source, target).await?;
    if !is_named {
        check_timeline(undo, source, &point).await?;
        if let Some(earlier) = from_history(undo, point.revision).await? {
            return Ok(Earlier { point: Some(point), ..earlier });
        }
    }
    let keys = keys_at(source, &point, &undo.range).await?;
    Ok(Earlier {
        origin: Origin::Archive,
        revision: point.revision,
        verify: (!is_named).then_some(point.timeline),
        point: Some(point),
        keys,
        only: None,
        newest: undo.header().await?.revision,
    })
}

/// `None` if the revision is compacted.
async fn from_history(undo: &Undo, revision: i64) -> Result<Option<Earlier>, UndoError> {
    let newest = undo.header().await?.revision;
    if revision > newest {
        return Err(UndoError::Future { revision, newest });
    }
    let mut keys = BTreeMap::new();
    match undo.scan(&undo.range, revision, |pair| drop(keys.insert(pair.key.clone(), pair))).await {
        Err(UndoError::Overtaken) => return Ok(None),
        result => result?,
    }
    let origin = Origin::History;
    Ok(Some(Earlier { origin, revision, point: None, keys, only: None, newest, verify: None }))
}

/// Refuses a timeline other than the one that the agent last wrote for this cluster.
async fn check_timeline(undo: &Undo, source: &Source, point: &Point) -> Result<(), UndoError> {
    // Read the heartbeat before the header, so that a cluster with this history cannot appear to be
    // behind it.
    let heartbeat = source.store.heartbeat().await?.unwrap_or_default();
    let header = undo.header().await?;
    let timeline = point.timeline;
    let why = if timeline.cluster != header.cluster_id {
        "which belongs to another cluster"
    } else if heartbeat.timeline != timeline.to_string() {
        "which the archive agent no longer writes to, so the cluster may have been \
         restored or recreated since"
    } else if heartbeat.revision.max(point.revision) > header.revision {
        "which has a higher revision than the cluster, so the cluster must have been \
         restored from an older backup"
    } else {
        return Ok(());
    };
    Err(UndoError::OtherHistory { timeline, why })
}
