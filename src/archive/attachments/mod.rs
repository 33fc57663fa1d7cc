//! The versions of the cluster's public trust and policy. Each change is a new object, numbered
//! across all timelines, so that the newest is known without trusting any clock.

use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

use super::ArchiveError;
use super::catalog::{self, Catalog, unless_damaged};
use super::moment::display;
use super::names::{AttachmentsName, Heartbeat, Time, TimelineId};
use super::seal::{seal, unseal};
use super::sealed_keys;
use super::store::Store;
use etcd_snapshot::Attachments;
use etcd_snapshot::encryption::{Identities, Recipients};

/// How far the data may be ahead of the last comparison of the attachments without a warning.
const MAX_LAG: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub struct Newest {
    pub attachments: Attachments,
    /// Why the cluster may have had newer attachments.
    pub warning: Option<String>,
}

/// The newest attachments of the archive, or of the timeline whose name begins with `prefix`. No
/// older version stands in for a damaged one, since it could admit a revoked client.
pub async fn newest(
    store: &Store,
    identities: &Identities,
    prefix: Option<&str>,
) -> Result<Newest, ArchiveError> {
    let identities = &sealed_keys::unseal(store, identities).await?;
    // Read the heartbeat first, so that the listing has the object that the heartbeat names.
    let heartbeat = unless_damaged(store.heartbeat().await, &mut Vec::new())?;
    let mut names = list(store).await?;
    if prefix.is_some() {
        let catalog = Catalog::read(store).await?;
        let timelines = catalog.named(prefix)?;
        names.retain(|name| timelines.iter().any(|timeline| timeline.id == name.timeline));
    }
    let Some(name) = names.last() else { return Ok(Newest::default()) };
    let object = name.path();
    let damaged = |why: String| ArchiveError::Damaged { object: object.clone(), why };
    let sealed = store.get(&object).await?;
    let sealed = sealed.ok_or_else(|| {
        damaged("the object was deleted from the archive before it could be read".to_owned())
    })?;
    let json = unseal(&object, &sealed, identities)?;
    Ok(Newest {
        attachments: serde_json::from_slice(&json).map_err(|error| damaged(error.to_string()))?,
        warning: heartbeat.and_then(|heartbeat| warning(name, &heartbeat)),
    })
}

/// The data may continue without the attachments, as from a Go etcd or a proxy.
fn warning(name: &AttachmentsName, heartbeat: &Heartbeat) -> Option<String> {
    let is_named = heartbeat.attachments == name.sequence;
    let compared = if is_named { heartbeat.attachments_time } else { name.time };
    let is_behind =
        heartbeat.attachments > name.sequence || heartbeat.time.since(compared) > MAX_LAG;
    is_behind.then(|| {
        format!(
            "the archived CA certificates and cluster settings date from {}, but the data was \
             archived until {}: certificate revocations made between these times may be missing",
            display(compared),
            display(heartbeat.time)
        )
    })
}

/// All versions, oldest first.
async fn list(store: &Store) -> Result<Vec<AttachmentsName>, ArchiveError> {
    let mut names = Vec::new();
    for timeline in catalog::timelines(store).await? {
        let objects = store.objects(&timeline.attachments()).await?;
        names.extend(objects.iter().filter_map(|(name, _)| AttachmentsName::parse(timeline, name)));
    }
    names.sort_unstable_by_key(|name| (name.sequence, name.time));
    Ok(names)
}

/// Makes `json` the newest version, unless it is. Returns its sequence number, which is zero as long
/// as the cluster has had nothing to attach.
pub(super) async fn save(
    store: &Store,
    recipients: &Recipients,
    timeline: TimelineId,
    time: Time,
    json: &str,
) -> Result<u64, ArchiveError> {
    let digest = xxh3_64(json.as_bytes());
    let sequence = match list(store).await?.pop() {
        Some(last) if (last.timeline, last.digest) == (timeline, digest) => {
            return Ok(last.sequence);
        }
        Some(last) => last.sequence.saturating_add(1),
        None if json == Attachments::default().to_json() => return Ok(0),
        None => 1,
    };
    let is_encrypted = !recipients.is_empty();
    let name = AttachmentsName { timeline, sequence, time, digest, is_encrypted };
    let sealed = seal(json.as_bytes(), recipients)
        .map_err(|source| ArchiveError::Io { what: "compress the attachments", source })?;
    store.put(&name.path(), sealed.into()).await?;
    Ok(sequence)
}

/// Deletes the versions that were replaced before `cutoff`, and those of timelines that have no
/// snapshot left. The newest version stays, unless its timeline is `discarded`.
pub(super) async fn prune(
    store: &Store,
    cutoff: Time,
    discarded: Option<TimelineId>,
) -> Result<(), ArchiveError> {
    let names = list(store).await?;
    let mut unneeded = Vec::new();
    for versions in names.chunk_by(|one, next| one.timeline == next.timeline) {
        let Some(last) = versions.last() else { continue };
        let is_gone = discarded == Some(last.timeline)
            || (names.last() != Some(last)
                && catalog::snapshots(store, last.timeline).await?.is_empty());
        let replaced = versions.iter().skip(1).take_while(|next| next.time <= cutoff).count();
        let count = if is_gone { versions.len() } else { replaced };
        unneeded.extend(versions.iter().take(count).map(AttachmentsName::path));
    }
    store.delete(&unneeded).await
}

#[cfg(test)]
mod tests;
