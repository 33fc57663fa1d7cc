//! Gets hashes of the voters' stores that can be compared, while the cluster writes and compacts.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use super::MAX_HASHED_BYTES;
use super::probe::call;
use super::survey::{Seen, Survey};
use etcd_net::client::Client;
use etcd_proto::etcdserverpb::HashKvRequest;

/// The share of `--command-timeout` that [`MAX_HASHED_BYTES`] need.
const HASHING_SECONDS: u64 = 5;
const ROUNDS: usize = 3;
/// Requests the hash at the member's own revision.
const NEWEST: i64 = 0;

#[derive(Clone, Copy)]
pub(super) struct Hash {
    pub(super) revision: i64,
    pub(super) compacted: i64,
    pub(super) value: u32,
}

impl Hash {
    pub(super) fn is_comparable(&self, other: &Self) -> bool {
        (self.revision, self.compacted) == (other.revision, other.compacted)
    }
}

#[derive(Default)]
pub(super) struct Hashes {
    pub(super) taken: Vec<Hash>,
    /// Why the first request has failed, or none was made.
    pub(super) failure: Option<String>,
}

impl Hashes {
    pub(super) fn is_comparable(&self, other: &Self) -> bool {
        self.taken.iter().any(|one| other.taken.iter().any(|other| one.is_comparable(other)))
    }
}

pub(super) struct Voter {
    endpoint: String,
    client: Client,
    revision: i64,
    is_too_large: bool,
    hashes: Hashes,
}

impl Voter {
    async fn hash(&mut self, revision: i64, deadline: Instant) -> Option<Hash> {
        let mut maintenance = self.client.maintenance();
        let hashed = call(deadline, maintenance.hash_kv(HashKvRequest { revision })).await;
        let hashed = hashed.map_err(|why| self.hashes.failure.get_or_insert(why)).ok()?;
        self.revision = hashed.header?.revision;
        let revision = if revision == NEWEST { self.revision } else { revision };
        let hash = Hash { revision, compacted: hashed.compact_revision.max(0), value: hashed.hash };
        self.hashes.taken.push(hash);
        Some(hash)
    }
}

/// The members to hash within a `--command-timeout` of `limit`. Learners refuse the call.
pub(super) fn plan(survey: &Survey, limit: Duration) -> Vec<Voter> {
    let max_bytes = MAX_HASHED_BYTES * (limit.as_secs() / HASHING_SECONDS).max(1);
    let voter = |Seen { probe, .. }| {
        let status = probe.status.as_ref().filter(|status| !status.is_learner)?;
        let bytes = if probe.is_before_3_4() { status.db_size } else { status.db_size_in_use };
        Some(Voter {
            endpoint: probe.endpoint.clone(),
            client: probe.client.clone()?,
            revision: probe.revision()?,
            is_too_large: bytes.unsigned_abs() > max_bytes,
            hashes: Hashes::default(),
        })
    };
    survey.seen().into_iter().filter_map(voter).collect()
}

/// The hashes by endpoint.
pub(super) async fn take(mut voters: Vec<Voter>, deadline: Instant) -> BTreeMap<String, Hashes> {
    if voters.iter().any(|voter| voter.is_too_large) {
        for voter in &mut voters {
            let why =
                "a member's data is too large to hash within --command-timeout; raise the timeout";
            voter.hashes.failure = Some(why.to_owned());
        }
    } else if voters.len() > 1 {
        for round in 0..ROUNDS {
            // The revision that all have may be compacted on some. The newest never is.
            let common = voters.iter().map(|voter| voter.revision).min();
            let revision = common.filter(|_| round != 1).unwrap_or(NEWEST);
            let hashes = join_all(voters.iter_mut().map(|it| it.hash(revision, deadline))).await;
            let fit = |pair: &[Option<Hash>]| matches!(pair, [Some(one), Some(other)] if one.is_comparable(other));
            if hashes.windows(2).all(fit) || Instant::now() >= deadline {
                break;
            }
        }
    }
    voters.into_iter().map(|voter| (voter.endpoint, voter.hashes)).collect()
}
