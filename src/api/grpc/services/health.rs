//! The standard `grpc.health.v1.Health` service.

use std::sync::Arc;

use futures::{Stream, stream};
use tokio::sync::watch as channel;
use tonic::Status;

use crate::backend::Health;
use crate::errors;
use crate::grpc::Shared;
use crate::grpc::identity::CallCredentials;
use etcd_proto::health::health_check_response::ServingStatus;
use etcd_proto::health::{HealthCheckRequest, HealthCheckResponse};
use etcd_storage::damage::DamageRecord;

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status as i32 }
}

fn of(health: Health, damage: &DamageRecord) -> HealthCheckResponse {
    response(match health {
        Health::Serving if damage.found().is_none() => ServingStatus::Serving,
        Health::Serving | Health::NotServing => ServingStatus::NotServing,
    })
}

pub(crate) async fn check(
    shared: Arc<Shared>,
    _: CallCredentials,
    request: HealthCheckRequest,
) -> Result<HealthCheckResponse, Status> {
    if !request.service.is_empty() {
        return Err(errors::unknown_health_service());
    }
    Ok(of(*shared.backend.health.borrow(), &shared.backend.reader.damage()))
}

/// Streams the current status and each change. For an unknown service the stream stays open, as the
/// protocol requires.
pub(crate) async fn watch(
    shared: Arc<Shared>,
    _: CallCredentials,
    request: HealthCheckRequest,
) -> Result<impl Stream<Item = Result<HealthCheckResponse, Status>> + Send + Unpin, Status> {
    let state = Watching {
        health: shared.backend.health.clone(),
        damage: shared.backend.reader.damage(),
        known: request.service.is_empty(),
        last_sent: None,
    };
    Ok(Box::pin(stream::unfold(
        state,
        |mut state| async move { Some((Ok(state.next().await), state)) },
    )))
}

struct Watching {
    health: channel::Receiver<Health>,
    damage: DamageRecord,
    known: bool,
    last_sent: Option<HealthCheckResponse>,
}

impl Watching {
    async fn next(&mut self) -> HealthCheckResponse {
        loop {
            let mut damage = self.damage.subscribe();
            let current = *self.health.borrow_and_update();
            let now = if self.known {
                of(current, &self.damage)
            } else {
                response(ServingStatus::ServiceUnknown)
            };
            if self.last_sent.as_ref() != Some(&now) {
                self.last_sent = Some(now);
                return now;
            }
            tokio::select! {
                Ok(()) = self.health.changed() => {}
                Ok(()) = damage.changed() => {}
                // The senders are gone, so the status never changes again.
                else => std::future::pending().await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_change_is_sent_once() {
        let (sender, health) = channel::channel(Health::Serving);
        let mut watching =
            Watching { health, damage: DamageRecord::default(), known: true, last_sent: None };
        assert_eq!(watching.next().await.status, 1);
        sender.send_replace(Health::Serving);
        sender.send_replace(Health::NotServing);
        assert_eq!(watching.next().await.status, 2);
    }
}
