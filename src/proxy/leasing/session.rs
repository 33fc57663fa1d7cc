//! Keeps the lease of the leasing keys alive, and reacts to revocations by other clients.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use http::HeaderMap;
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::write::MAX_IN_FLIGHT;
use super::{Leasing, REVOKE};
use crate::metadata::Caller;
use crate::watch::changes;
use etcd_base::tasks::Stop;
use etcd_base::types::range::prefix_end;
use etcd_net::client::keep_alive::KeepAlive;
use etcd_proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
use etcd_proto::mvccpb::event::EventType;

/// TTL of the proxy's lease for leasing keys, and so how long writers wait for a dead proxy.
const TTL: Duration = Duration::from_secs(60);
/// How long after sending a keep-alive the proxy trusts its lease. Shorter than the TTL, so that it
/// never serves a key that another proxy may own.
const SAFE_OWNERSHIP: Duration = Duration::from_secs(55);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(20);
/// Pause before the proxy requests a new lease for its leasing keys.
const PAUSE: Duration = Duration::from_secs(1);
const REVOKE_TIMEOUT: Duration = Duration::from_secs(1);

impl Leasing {
    /// Keeps a lease for the leasing keys until the server stops.
    pub(crate) async fn run(self: Arc<Self>, stop: Stop) {
        loop {
            let mut lease = 0;
            if let Some(Err(status)) = stop.until(self.session(&mut lease)).await {
                tracing::warn!(
                    error = status.message(),
                    "the proxy's key cache (--experimental-leasing-prefix) is disabled until the \
                     proxy obtains a new lease"
                );
            }
            self.owned_keys.lock().clear();
            let mut client = self.upstream.client().once().lease();
            let revoke = client.lease_revoke(LeaseRevokeRequest { id: lease });
            // If the revocation fails, the lease expires anyway.
            let _ = timeout(REVOKE_TIMEOUT, revoke).await;
            if stop.sleep(PAUSE).await {
                return;
            }
        }
    }

    /// Grants a lease and keeps it alive; returns when it is lost.
    async fn session(&self, lease: &mut i64) -> Result<(), Status> {
        let request = LeaseGrantRequest { ttl: TTL.as_secs().cast_signed(), id: 0 };
        let sent_at = Instant::now();
        let granted = self.upstream.client().lease().lease_grant(request).await?.into_inner();
        *lease = granted.id;
        self.owned_keys.lock().renew(granted.id, sent_at + SAFE_OWNERSHIP);
        let next = granted.header.map_or(0, |header| header.revision) + 1;
        tokio::select! {
            ended = self.renew(granted.id) => ended,
            ended = self.watch_revocations(granted.id, next) => ended,
        }
    }

    async fn renew(&self, id: i64) -> Result<(), Status> {
        let stream_client = self.upstream.stream_client()?;
        let mut lease = KeepAlive::new(id);
        loop {
            let sent_at = Instant::now();
            if lease.renew(&stream_client).await?.is_none() {
                return Ok(());
            }
            self.owned_keys.lock().renew(id, sent_at + SAFE_OWNERSHIP);
            sleep(RENEWAL_INTERVAL).await;
        }
    }

    /// Releases keys that other clients revoke, and forgets those whose leasing keys are deleted.
    async fn watch_revocations(&self, lease: i64, next: i64) -> Result<(), Status> {
        let mut key = self.leasing_key(b"");
        let mut range_end = prefix_end(&self.prefix).unwrap_or_default();
        self.namespace.span(&mut key, &mut range_end);
        let (responses, _guard) = changes(&self.upstream, key, range_end, next);
        let mut batches = responses.ready_chunks(MAX_IN_FLIGHT);
        while let Some(batch) = batches.next().await {
            let mut events = Vec::new();
            let mut revoked = Vec::new();
            for response in batch {
                events.append(&mut response?.events);
            }
            self.namespace.events(&mut events);
            for event in events {
                let is_gone = event.r#type() == EventType::Delete;
                let Some(leasing_key) = event.kv else { continue };
                let key = leasing_key.key.slice(self.prefix.len()..);
                if is_gone {
                    self.owned_keys.lock().forget(&key, leasing_key.mod_revision);
                } else if leasing_key.value == REVOKE && leasing_key.lease == lease {
                    revoked.push((key, leasing_key.create_revision));
                }
            }
            self.release_all(&revoked).await?;
        }
        Ok(())
    }

    pub(super) fn own_metadata(&self) -> HeaderMap {
        Caller::default().metadata()
    }
}
