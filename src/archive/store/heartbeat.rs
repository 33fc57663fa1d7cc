//! Where the heartbeat is: in a directory it is `active.json`, and in a bucket a series.
//!
//! A bucket may still have an `active.json`, and a directory may be a copy of a bucket, so both are
//! read everywhere. An agent that writes a bucket's `active.json` is thus seen as the active one.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use super::{Store, parse_json};
use crate::ArchiveError;
use crate::names::{HEARTBEAT, Heartbeat};

impl Store {
    /// The last heartbeat of the active agent; `None` if there never was one.
    pub async fn heartbeat(&self) -> Result<Option<Heartbeat>, ArchiveError> {
        // The series is read first, so that an `active.json` which it does not supersede is a later one.
        let numbered = match self.heartbeats.read::<Heartbeat>(self).await {
            read @ (Ok(_) | Err(ArchiveError::Damaged { .. })) => read,
            Err(error) => return Err(error),
        };
        let Some(json) = self.get(HEARTBEAT).await? else { return numbered };
        if matches!(&numbered, Ok(Some(it)) if it.supersedes == Some(xxh3_64(&json))) {
            return numbered;
        }
        let single: Heartbeat = parse_json(HEARTBEAT, &json)?;
        if single == placeholder(single.cluster) { numbered } else { Ok(Some(single)) }
    }

    pub(crate) async fn put_heartbeat(&self, heartbeat: &Heartbeat) -> Result<(), ArchiveError> {
        let mut heartbeat = Heartbeat { supersedes: None, ..heartbeat.clone() };
        if !self.is_bucket() {
            return self.put(HEARTBEAT, encode(&heartbeat)).await;
        }
        heartbeat.supersedes = Some(xxh3_64(&self.get(HEARTBEAT).await?.unwrap_or_default()));
        self.heartbeats.write(self, &heartbeat).await
    }
}

/// An `active.json` that only points to the series. Its values are part of the format.
fn placeholder(cluster: u64) -> Heartbeat {
    Heartbeat { agent: "0.19.0 or later".to_owned(), cluster, seen: 1, ..Heartbeat::default() }
}

fn encode(heartbeat: &Heartbeat) -> Bytes {
    serde_json::to_vec(heartbeat).unwrap_or_default().into()
}
