//! The lease of the leasing keys, and their revocation by other clients.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use http::HeaderMap;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::write::MAX_IN_FLIGHT;
use super::{Leasing, REVOKE};
use crate::proto::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest};
use crate::proto::mvccpb::event::EventType;
use crate::proxy::metadata::Caller;
use crate::proxy::watch::changes;
use crate::tasks::Stop;
use crate::types::range::prefix_end;

/// Life of the lease, which is how long writers wait for a proxy that has died.
const TTL: Duration = Duration::from_secs(60);
/// Less than the lease lives after it was renewed: the proxy answers nothing from keys that another may own.
const SURE: Duration = Duration::from_secs(55);
const RENEWAL: Duration = Duration::from_secs(20);
/// The pause before a session is begun anew, and the time to give everything back in the end.
const PAUSE: Duration = Duration::from_secs(1);
const FAREWELL: Duration = Duration::from_secs(1);

impl Leasing {
    /// Keeps a lease for the leasing keys until the server stops.
    pub(in crate::proxy) async fn run(self: Arc<Self>, stop: Stop) {
        loop {
            let mut lease = 0;
            tokio::select! {
                () = stop.stopped() => {}
                ended = self.session(&mut lease) => {
                    if let Err(status) = ended {
                        tracing::warn!(error = status.message(), "the proxy owns no keys for now");
                    }
                }
            }
            self.owned_keys.lock().clear();
            let mut client = self.upstream.client().once().lease();
            let revoke = client.lease_revoke(LeaseRevokeRequest { id: lease });
            // If that fails, the lease ends by itself.
            let _ = timeout(FAREWELL, revoke).await;
            if stop.is_stopped() {
                return;
            }
            tokio::select! {
                () = stop.stopped() => return,
                () = sleep(PAUSE) => {}
            }
        }
    }

    /// Returns when the lease is gone.
    async fn session(&self, lease: &mut i64) -> Result<(), Status> {
        let request = LeaseGrantRequest { ttl: TTL.as_secs().cast_signed(), id: 0 };
        let asked = self.clock.now();
        let granted = self.upstream.client().lease().lease_grant(request).await?.into_inner();
        *lease = granted.id;
        self.owned_keys.lock().renew(granted.id, asked + SURE);
        let next = granted.header.map_or(0, |header| header.revision) + 1;
        tokio::select! {
            ended = self.renew(granted.id) => ended,
            ended = self.watch_revocations(granted.id, next) => ended,
        }
    }

    async fn renew(&self, id: i64) -> Result<(), Status> {
        let stream_client = self.upstream.stream_client()?;
        let (renewals, taken) = mpsc::channel(1);
        // The cluster answers the call with its first renewal.
        let mut asked = self.clock.now();
        let _ = renewals.send(LeaseKeepAliveRequest { id }).await;
        let answered = stream_client.lease().lease_keep_alive(ReceiverStream::new(taken)).await?;
        let mut answers = answered.into_inner();
        while let Some(renewed) = answers.message().await? {
            if renewed.ttl <= 0 {
                break;
            }
            self.owned_keys.lock().renew(id, asked + SURE);
            sleep(RENEWAL).await;
            asked = self.clock.now();
            // If it cannot be sent, the answers end.
            let _ = renewals.send(LeaseKeepAliveRequest { id }).await;
        }
        Ok(())
    }

    /// Releases keys that other clients revoke, and forgets those whose leasing keys are deleted.
    async fn watch_revocations(&self, lease: i64, next: i64) -> Result<(), Status> {
        let (mut key, mut range_end) =
            (self.leasing_key(b""), prefix_end(&self.prefix).unwrap_or_default());
        self.namespace.span(&mut key, &mut range_end);
        let (responses, _guard) = changes(&self.upstream, key, range_end, next);
        let mut batches = responses.ready_chunks(MAX_IN_FLIGHT);
        while let Some(batch) = batches.next().await {
            let (mut events, mut revoked) = (Vec::new(), Vec::new());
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

    /// Metadata of calls that the proxy makes for itself.
    pub(super) fn own_metadata(&self) -> HeaderMap {
        Caller::default().metadata()
    }
}
