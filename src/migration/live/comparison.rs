//! Compares the replayed history with the old cluster's by `HashKV`.

use std::time::Duration;

use tokio::time::Instant;

use super::POLL_INTERVAL;
use super::replay::Replay;
use super::retry::Retry;
use super::{FollowError, old_cluster};
use etcd_snapshot::blocking;

/// How long an unstable hash must stay the same before its mismatch counts. The Go etcd changes
/// that hash with each batch of a compaction.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause after such a mismatch, because each hash reads the old cluster's whole store.
const MISMATCH_INTERVAL: Duration = Duration::from_secs(1);

/// The state of a comparison that may need several attempts.
#[derive(Default)]
pub(super) struct Comparison {
    /// The old cluster's last unstable hash that did not match, and when it was first seen.
    mismatch: Option<(u32, Instant)>,
}

impl Comparison {
    /// Compares the hashes at the newest replayed revision. Returns `true` if they are equal, and
    /// after a pause `false` if the old cluster has no conclusive hash for that revision yet.
    pub(super) async fn attempt(
        &mut self,
        retry: &Retry<'_>,
        mut replay: Replay,
    ) -> Result<(Replay, bool), FollowError> {
        let revision = replay.revision();
        let compacted = replay.compacted();
        let is_stable;
        (replay, is_stable) =
            blocking(move || replay.has_stable_hash().map(|is| (replay, is))).await?;
        let expected = if is_stable {
            retry.run(async || old_cluster::hash(retry.old, revision, compacted).await).await?
        } else {
            // The hash that etcd caches when it compacts at such a revision never matches.
            retry
                .run(async || old_cluster::uncached_hash(retry.old, revision, compacted).await)
                .await?
        };
        let Some(expected) = expected else {
            tokio::time::sleep(POLL_INTERVAL).await;
            return Ok((replay, false));
        };
        let compacted = expected.compact_revision;
        let expected = expected.hash;
        let (replay, got) =
            blocking(move || replay.hash(compacted).map(|hash| (replay, hash))).await?;
        if got == expected {
            return Ok((replay, true));
        }
        if is_stable || self.has_settled(expected, Instant::now()) {
            let why = format!(
                "the hash of the migrated keys is {got}, but the old cluster reports {expected}"
            );
            return Err(FollowError::Differs { revision, why });
        }
        tokio::time::sleep(MISMATCH_INTERVAL).await;
        Ok((replay, false))
    }

    /// Notes a hash that did not match. Returns whether it has stayed the same for
    /// [`SETTLE_TIMEOUT`].
    fn has_settled(&mut self, hash: u32, now: Instant) -> bool {
        self.mismatch.take_if(|(earlier, _)| *earlier != hash);
        let (_, since) = self.mismatch.get_or_insert((hash, now));
        now - *since >= SETTLE_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unstable_hash_is_a_mismatch_once_it_has_stopped_changing() {
        let mut comparison = Comparison::default();
        let start = Instant::now();
        for (hash, second, expected) in
            [(1, 0, false), (1, 59, false), (2, 61, false), (2, 120, false), (2, 121, true)]
        {
            let now = start + Duration::from_secs(second);
            assert_eq!(comparison.has_settled(hash, now), expected, "{hash} at {second} s");
        }
    }
}
