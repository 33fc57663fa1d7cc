//! How a freeze learns which followers are ready.
//!
//! They announce themselves in the old cluster by leases without keys, which change no revision.
//! All followers of a new cluster keep one lease alive together, and each adds its own once it is
//! ready. A freeze revokes the latter and waits until they are granted again, so that the lease of
//! a follower that has died does not count.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tonic::Code;

use super::retry::Retry;
use super::{FollowError, old_cluster};
use etcd_base::types::etcd_error::EtcdError;
use etcd_base::types::identity::Identity;
use etcd_consensus::Member;
use etcd_net::client::Client;
use etcd_net::client::keep_alive::KeepAlive;
use etcd_proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use etcd_snapshot::SnapshotError;
use etcd_snapshot::cluster::{Cluster, into_body};
use etcd_state::lease::Lease;

/// The first half of the leases' IDs. Two bytes of the new cluster's ID, its size, and a member's
/// number follow. The lease that all followers share has the number 0.
const PREFIX: u32 = u32::from_be_bytes(*b"foll");
/// The leases' time to live in seconds, for which followers are remembered after the last has ended.
pub const ANNOUNCEMENT_TTL: i64 = 90;
const RENEWAL_INTERVAL: Duration = Duration::from_millis(200);
/// The Go etcd does not respond to the renewal of an expired lease until it has revoked it.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

fn has_prefix(id: i64) -> bool {
    id >> 32 == i64::from(PREFIX)
}

/// Whether a lease is a follower's, and so no part of the data.
pub(super) fn is_announcement(lease: &Lease) -> bool {
    has_prefix(lease.id.0) && lease.ttl == ANNOUNCEMENT_TTL
}

/// The ID of the lease that the followers of the same new cluster share.
fn shared(id: i64) -> i64 {
    id & !0xff
}

/// A follower's side of the roll call.
pub(super) struct Announcement {
    /// The ID of the lease by which this follower says that it is ready.
    id: i64,
    is_ready: Cell<bool>,
}

impl Announcement {
    pub(super) fn new(identity: Identity, members: &[Member]) -> Self {
        let own = members.iter().find(|member| member.id == identity.member);
        let number = members.iter().filter(|member| own.is_some_and(|own| member.name <= own.name));
        let [size, number] =
            [members.len(), number.count()].map(|count| u8::try_from(count).unwrap_or(u8::MAX));
        let [.., high, low] = identity.cluster.0.to_be_bytes();
        let rest = u32::from_be_bytes([high, low, size, number]);
        Self { id: i64::from(PREFIX) << 32 | i64::from(rest), is_ready: Cell::new(false) }
    }

    pub(super) fn set_ready(&self) {
        self.is_ready.set(true);
    }

    /// Announces the follower. A cluster that grants no lease can still be followed.
    pub(super) async fn publish(&self, retry: &Retry<'_>) -> Result<(), FollowError> {
        match retry.run(async || self.renew(&retry.old.client).await).await {
            // The cluster is frozen already.
            Err(FollowError::Snapshot(SnapshotError::Rpc { status, .. }))
                if status.code() == Code::DataLoss => {}
            Err(error @ FollowError::Snapshot(SnapshotError::Rpc { .. })) => {
                (retry.warn)(&format!(
                    "{error}; `etcdctl freeze` will not be able to detect that this migration is \
                     running"
                ));
            }
            result => return result,
        }
        Ok(())
    }

    pub(super) async fn keep_alive(&self, client: &Client) -> ! {
        loop {
            sleep(RENEWAL_INTERVAL).await;
            // A freeze reports the follower that does not get through.
            let _ = self.renew(client).await;
        }
    }

    async fn renew(&self, client: &Client) -> Result<(), SnapshotError> {
        hold(client, shared(self.id)).await?;
        if self.is_ready.get() { hold(client, self.id).await } else { Ok(()) }
    }
}

/// Renews a lease, or grants it if it does not exist.
async fn hold(client: &Client, id: i64) -> Result<(), SnapshotError> {
    // A client that retries would log in for each stream.
    let renewed = timeout(RENEWAL_TIMEOUT, KeepAlive::new(id).renew(&client.once())).await;
    if matches!(renewed, Ok(Ok(Some(_)))) {
        return Ok(());
    }
    match client.lease().lease_grant(LeaseGrantRequest { id, ttl: ANNOUNCEMENT_TTL }).await {
        Err(status) if EtcdError::LeaseExists.is_in(status.message()) => Ok(()),
        response => into_body("get a lease", response).map(drop),
    }
}

/// The members of a new cluster, numbered from 1 in the order of their names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Followers {
    pub ready: Vec<u8>,
    pub missing: Vec<u8>,
}

/// A freeze's side of the roll call.
pub struct RollCall {
    old: Cluster,
    /// The shared lease of each new cluster.
    clusters: BTreeSet<i64>,
    ready: BTreeSet<i64>,
}

impl RollCall {
    /// Finds the announced followers, and revokes the leases of those that were ready. `None` if the
    /// cluster refuses writes already, so that no follower could respond.
    pub async fn begin(client: &Client) -> Result<Option<Self>, FollowError> {
        let old = Cluster { client: client.clone() };
        match old_cluster::status(&old).await {
            Ok(status) if status.is_frozen => return Ok(None),
            Err(FollowError::Corrupt) => return Ok(None),
            status => status?,
        };
        // A member lists its own leases, so let it catch up first.
        old.header().await?;
        let (_, mut ids) = old.lease_ids().await?;
        ids.retain(|id| has_prefix(*id));
        let found = announcements(&old, ids).await?;
        for &id in found.iter().filter(|id| **id != shared(**id)) {
            match client.lease().lease_revoke(LeaseRevokeRequest { id }).await {
                Err(status) if status.code() == Code::NotFound => {}
                response => drop(into_body("check the followers", response)?),
            }
        }
        let clusters = found.into_iter().map(shared).collect();
        Ok(Some(Self { old, clusters, ready: BTreeSet::new() }))
    }

    /// Waits until all followers are ready, at most for `limit`. Returns those of each new cluster.
    pub async fn end(mut self, limit: Duration) -> Result<Vec<Followers>, FollowError> {
        timeout(limit, self.wait_for_all()).await.unwrap_or(Ok(()))?;
        let followers = |&cluster: &i64| {
            let is_ready = |number: &u8| self.ready.contains(&(cluster | i64::from(*number)));
            let (ready, missing) = numbers(cluster).partition(is_ready);
            Followers { ready, missing }
        };
        Ok(self.clusters.iter().map(followers).collect())
    }

    async fn wait_for_all(&mut self) -> Result<(), SnapshotError> {
        let ids = |&cluster: &i64| numbers(cluster).map(move |number| cluster | i64::from(number));
        let all: Vec<i64> = self.clusters.iter().flat_map(ids).collect();
        while self.ready.len() < all.len() {
            sleep(POLL_INTERVAL).await;
            self.ready = announcements(&self.old, all.clone()).await?;
        }
        Ok(())
    }
}

/// The numbers of the members of the new cluster that has this shared lease.
fn numbers(cluster: i64) -> impl Iterator<Item = u8> {
    let [.., size, _] = cluster.to_be_bytes();
    1..=size
}

/// Those of the leases `ids` that exist and belong to followers.
async fn announcements(old: &Cluster, ids: Vec<i64>) -> Result<BTreeSet<i64>, SnapshotError> {
    let leases = old.granted(ids).await?;
    Ok(leases.into_iter().filter(is_announcement).map(|lease| lease.id.0).collect())
}
