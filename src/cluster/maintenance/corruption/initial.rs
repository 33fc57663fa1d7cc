//! The corruption check before a member starts serving (feature gate `InitialCorruptCheck`).

use std::pin::{Pin, pin};
use std::time::Duration;

use tokio::time::{Sleep, sleep};

use super::compare::{Compared, Round};
use super::quorum_verdict::Verdict;
use super::{CorruptionChecker, skipped};
use etcd_base::types::ids::MemberId;

/// Pause before a comparison is repeated because some members could not be compared yet.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// This member's data differs from that of other members, so it must not serve.
#[derive(Debug, thiserror::Error)]
#[error("{member} found data inconsistency with peers: of {what}, {held}; {advice}")]
pub struct HashMismatch {
    member: MemberId,
    what: Compared,
    held: String,
    advice: &'static str,
}

/// What a hash comparison says about this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standing {
    /// A quorum has the same hash as this member.
    InQuorum,
    /// A quorum agrees on a hash that differs from this member's.
    Diverged,
    /// The members' hashes differ, and no quorum agrees on one.
    Unclear,
    /// No hash differs, but fewer members than a quorum could be compared.
    TooFewCompared,
}

impl Standing {
    fn of(round: &Round, member: MemberId) -> Self {
        match round.verdict() {
            Verdict::Diverged(members) if members.contains(&member) => Self::Diverged,
            Verdict::Diverged(_) => Self::InQuorum,
            Verdict::Unclear => Self::Unclear,
            Verdict::Same if round.held.len() > round.members() / 2 => Self::InQuorum,
            Verdict::Same => Self::TooFewCompared,
        }
    }

    /// The remedy that the error message of the initial corruption check recommends.
    fn advice(self) -> &'static str {
        match self {
            Self::Diverged => {
                "a quorum holds different data than this member: remove this member from the \
                 cluster, delete its data directory, and add it again"
            }
            _ => {
                "no quorum agrees on the data: start more members, or compare them with `etcdctl \
                 endpoint hashkv --cluster` and replace the members that have wrong data"
            }
        }
    }
}

impl CorruptionChecker {
    /// Compares this member's rolling hash and key hash with the other members', and fails if it
    /// must not serve. Retries for up to `limit` while members cannot be compared yet, then
    /// proceeds without them, as etcd does. Unlike in etcd, a member that agrees with a quorum may
    /// serve.
    pub async fn before_serving(&self, limit: Duration) -> Result<(), HashMismatch> {
        let id = self.peers.node.id();
        tracing::info!(
            "local-member-id" = %id,
            timeout = ?limit,
            "starting initial corruption check"
        );
        let mut end = pin!(sleep(limit));
        let peers = &self.peers;
        self.compare_until_clear(|| async { Ok(peers.applied().await) }, end.as_mut()).await?;
        self.compare_until_clear(|| peers.keys(), end.as_mut()).await?;
        if peers.reader.compacted() > 0 {
            self.compare_until_clear(|| peers.compacted_keys(), end).await?;
        }
        // Compare revisions only once: busy members are never idle at the same index.
        let revisions = peers.revisions().await;
        if Standing::of(&revisions, id) == Standing::Diverged {
            let what = revisions.what;
            let held = revisions.to_string();
            return Err(HashMismatch {
                member: id,
                what,
                held,
                advice: Standing::Diverged.advice(),
            });
        }
        tracing::info!(
            "local-member-id" = %id,
            "initial corruption checking passed; no corruption"
        );
        Ok(())
    }

    /// Repeats a comparison until it shows whether this member agrees with a quorum, or until
    /// `end`.
    async fn compare_until_clear<F: Future<Output = Result<Round, String>>>(
        &self,
        compare: impl Fn() -> F,
        mut end: Pin<&mut Sleep>,
    ) -> Result<(), HashMismatch> {
        let member = self.peers.node.id();
        loop {
            let round = compare().await;
            let is_last = end.is_elapsed();
            match round.as_ref().map(|round| (Standing::of(round, member), round)) {
                Ok((Standing::InQuorum, round)) => {
                    skipped(round);
                    return Ok(());
                }
                Ok((standing @ (Standing::Diverged | Standing::Unclear), round))
                    if is_last || standing == Standing::Diverged =>
                {
                    let what = round.what;
                    let held = round.to_string();
                    return Err(HashMismatch { member, what, held, advice: standing.advice() });
                }
                Ok((_, round)) if is_last => {
                    skipped(round);
                    return Ok(());
                }
                Err(error) if is_last => {
                    tracing::warn!(error, "failed to check hash KV");
                    return Ok(());
                }
                Ok(_) | Err(_) => {}
            }
            tokio::select! {
                () = end.as_mut() => {}
                () = sleep(RETRY_INTERVAL) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::maintenance::corruption::quorum_verdict::MemberHash;

    fn standing(hashes: &[u64], skipped: usize) -> Standing {
        let held = hashes
            .iter()
            .zip(1..)
            .map(|(hash, id)| MemberHash { member: MemberId(id), hash: *hash });
        let skipped =
            (0..skipped).map(|position| (MemberId(90 + position as u64), "away".to_owned()));
        let held = held.collect();
        let skipped = skipped.collect();
        Standing::of(&Round { what: Compared::Keys(1), held, skipped }, MemberId(1))
    }

    #[test]
    fn a_member_serves_with_a_quorum_on_its_side() {
        for (hashes, skipped, expected) in [
            (&[7, 7][..], 1, Standing::InQuorum),
            (&[7, 7, 8], 0, Standing::InQuorum),
            (&[8, 7, 7], 0, Standing::Diverged),
            (&[7, 8], 1, Standing::Unclear),
            (&[7], 2, Standing::TooFewCompared),
            (&[7, 7], 2, Standing::TooFewCompared),
            // A single member is its own quorum.
            (&[7], 0, Standing::InQuorum),
        ] {
            assert_eq!(standing(hashes, skipped), expected, "{hashes:?} and {skipped}");
        }
    }
}
