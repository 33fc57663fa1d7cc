//! Applies rate limits to gRPC calls, and knows the calls that always get through.

use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use tonic::Status;

use super::Shared;
use super::call::CallContext;
use super::identity::CallCredentials;
use crate::Backend;
use crate::rate_limit::{Limited, MAX_WAIT, Pacer};
use etcd_base::types::method::Method;
use etcd_base::types::range::KeyRange;
use etcd_proto::etcdserverpb::alarm_request::AlarmAction;
use etcd_proto::etcdserverpb::{AlarmRequest, RangeRequest};

/// Renewals and health; the login and the member list that both need; what an operator needs to
/// see and lift a limit; and the master key's ID and the record of a backup, which follow a large snapshot.
fn is_exempt(method: Method) -> bool {
    use Method as M;
    matches!(method, M::LeaseKeepAlive | M::HealthCheck | M::HealthWatch)
        || matches!(method, M::Authenticate | M::MemberList | M::MemberEncryption | M::RecordBackup)
        || matches!(method, M::Activity | M::LimitSet | M::LimitDelete | M::LimitList)
}

/// Whether a request is part of a health check. `etcdctl endpoint health` reads the key `health`
/// and lists the alarms; kube-apiserver reads `PREFIX/health`, which does not exist.
fn is_health_check(backend: &Backend, method: Method, message: Bytes) -> bool {
    match method {
        Method::Alarm => {
            AlarmRequest::decode(message).is_ok_and(|alarm| alarm.action == AlarmAction::Get as i32)
        }
        Method::Range => RangeRequest::decode(message).is_ok_and(|range| {
            let RangeRequest { key, range_end, revision, .. } = range;
            let is_absent = || backend.reader.count(&KeyRange::Single(key.clone())) == 0;
            let is_probe = key == "health" || key.ends_with(b"/health") && is_absent();
            is_probe && range_end.is_empty() && revision == 0
        }),
        _ => false,
    }
}

impl CallContext {
    /// Slows or refuses the request of a client that is over its rate.
    pub(super) async fn limit_rate(&mut self) -> Result<(), Status> {
        if !self.shared.backend.reader.has_rates() || is_exempt(self.meter.method) {
            return Ok(());
        }
        Box::pin(self.wait_for_rate()).await
    }

    async fn wait_for_rate(&mut self) -> Result<(), Status> {
        let backend = &self.shared.backend;
        let credentials = &self.credentials;
        // A client with an invalid token has to learn that, so that it logs in again.
        let Ok(caller) = credentials.resolve(backend).await else { return Ok(()) };
        let client = || credentials.client_named(caller.name().cloned());
        let Some(limited) = backend.rates.of(client) else { return Ok(()) };
        let method = self.meter.method;
        let message = self.meter.message.clone();
        if message.is_some_and(|message| is_health_check(backend, method, message)) {
            return Ok(());
        }
        // Leave half of the client's time for the request itself.
        let remaining = self.options.deadline.remaining();
        let max_wait = remaining.map_or(MAX_WAIT, |remaining| MAX_WAIT.min(remaining / 2));
        let exceeded = || credentials.count_limited(backend);
        limited.admit(self.meter.request, Some(max_wait), exceeded).await?;
        self.meter.restart_timer();
        self.limited = Some(Box::new(limited));
        Ok(())
    }
}

/// Waits until a request in a stream is within its client's rates; `None` if there are none. Such a
/// request is never refused, because clients give up a watcher that is.
pub(super) fn stream_request(
    shared: &Arc<Shared>,
    credentials: &CallCredentials,
    message: &Bytes,
) -> Option<BoxFuture<'static, Result<Bytes, Status>>> {
    if !shared.backend.reader.has_rates() {
        return None;
    }
    let shared = Arc::clone(shared);
    let credentials = credentials.clone();
    let message = message.clone();
    Some(Box::pin(async move {
        let backend = &shared.backend;
        if credentials.identified().is_none() {
            // Wait until the login is applied here. The handler reports an invalid token.
            let _ = credentials.resolve(backend).await;
        }
        if let Some(limited) = backend.rates.of(|| credentials.client(backend)) {
            limited.admit(message.len(), None, || credentials.count_limited(backend)).await?;
        }
        Ok(message)
    }))
}

/// Paces the responses of a stream. Its limits are looked up for each message, since they may be set
/// while it is open.
pub(crate) struct StreamPace {
    shared: Arc<Shared>,
    /// `None` if the method is exempt.
    credentials: Option<CallCredentials>,
    pacer: Pacer,
}

impl StreamPace {
    pub(super) fn new(shared: Arc<Shared>, method: Method, credentials: CallCredentials) -> Self {
        let credentials = (!is_exempt(method)).then_some(credentials);
        Self { shared, credentials, pacer: Pacer::default() }
    }

    fn limited(&self) -> Option<Limited> {
        let backend = &self.shared.backend;
        let credentials = self.credentials.as_ref()?;
        backend.rates.of(|| credentials.client(backend))
    }

    pub(super) fn sent(&mut self, bytes: usize) {
        if let Some(limited) = self.limited() {
            self.pacer.sent(limited, bytes);
        }
    }

    pub(super) fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.pacer.poll_ready(context)
    }
}
