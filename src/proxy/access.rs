//! Asks [`decide`] about the proxy's own clients. The members see only the proxy's certificate, and
//! nothing of a read that the cache serves.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, HeaderValue};
use parking_lot::Mutex;
use prost::Message;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::http::{check_quorum, is_refusal};
use super::metadata::Caller;
use super::response;
use super::services::message_of;
use super::upstream::{Upstream, send_message};
use etcd_api::{MACHINES_HEADER, errors, role_for_alarm};
use etcd_base::types::access::{Holder, Refused, decide};
use etcd_base::types::certificate::{CertificateInfo, CertificateRole};
use etcd_base::types::method::Method;
use etcd_net::transport::Identity;
use etcd_proto::etcdserverpb::{AlarmRequest, AuthStatusResponse};

/// How long a machine that has left can go on using the proxy.
const MACHINES_FRESH: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 4 << 10;

/// What only the cluster knows about a client's rights.
#[derive(Clone)]
struct Facts {
    is_auth_enabled: bool,
    /// The marks of the members' names; `None` unless the certificates have those names.
    machines: Option<Arc<str>>,
}

pub(super) struct Access {
    upstream: Arc<Upstream>,
    /// The last response of the cluster, and when it was requested.
    known: Mutex<Option<(Instant, Facts)>>,
}

fn holder(client: &Identity, has_left: bool) -> Option<Holder> {
    Some(Holder { role: client.role?, is_forwarded: true, has_left })
}

/// The client's certificate, if its rights end when a member leaves.
fn of_machine(client: &Identity) -> Option<&CertificateInfo> {
    client.role.and(client.certificate.as_deref()).filter(|own| own.is_tied_to_member())
}

pub(super) fn may_leave(client: &Identity) -> bool {
    of_machine(client).is_some()
}

/// Whether the request is permitted whatever the cluster would say, as an application's read is.
pub(super) fn is_always_permitted(client: &Identity, needed: CertificateRole) -> bool {
    decide(holder(client, may_leave(client)), needed, false).is_ok()
}

/// The least role for an encoded request about alarms.
pub(super) fn least_role_for_alarm(message: &[u8]) -> CertificateRole {
    let request = AlarmRequest::decode(message);
    request.map_or(CertificateRole::Administrator, |request| role_for_alarm(&request))
}

impl Access {
    pub(super) fn new(upstream: Arc<Upstream>) -> Self {
        Self { upstream, known: Mutex::default() }
    }

    /// Fails with the error for the client, also if the cluster cannot be asked.
    pub(super) async fn check(
        &self,
        client: &Identity,
        needed: CertificateRole,
        method: Option<Method>,
    ) -> Result<(), Status> {
        let Some(refused) = self.refusal(client, needed).await? else { return Ok(()) };
        if method == Some(Method::Range) {
            // A health check takes the refusal of its read as proof of a quorum.
            check_quorum(&self.upstream).await.map_err(Status::unavailable)?;
        }
        Err(match method {
            Some(method) => errors::of_role_in(method, Some(client), refused),
            None => errors::of_role(Some(client), refused),
        })
    }

    /// Resolves when the client's machine has left the cluster, and so lost the role `needed`.
    pub(super) async fn departure(
        self: Arc<Self>,
        client: Identity,
        needed: CertificateRole,
    ) -> Status {
        loop {
            sleep(MACHINES_FRESH).await;
            // An open stream outlasts an outage of the cluster.
            if let Ok(Some(refused @ Refused::HasLeft)) = self.refusal(&client, needed).await {
                return errors::of_role(Some(&client), refused);
            }
        }
    }

    async fn refusal(
        &self,
        client: &Identity,
        needed: CertificateRole,
    ) -> Result<Option<Refused>, Status> {
        if is_always_permitted(client, needed) {
            return Ok(None);
        }
        let holder = holder(client, self.has_left(client).await?);
        let Err(refused) = decide(holder, needed, false) else { return Ok(None) };
        let is_left_to_users =
            decide(holder, needed, true).is_ok() && self.ask().await?.is_auth_enabled;
        Ok((!is_left_to_users).then_some(refused))
    }

    async fn has_left(&self, client: &Identity) -> Result<bool, Status> {
        let Some(certificate) = of_machine(client) else { return Ok(false) };
        let fresh = self.known.lock().clone().filter(|(at, _)| at.elapsed() < MACHINES_FRESH);
        let facts = match fresh {
            Some((_, facts)) => facts,
            None => self.ask().await?,
        };
        let is_listed =
            |marks: Arc<str>| marks.split(',').any(|mark| certificate.is_of_member(mark));
        Ok(!facts.machines.is_none_or(is_listed))
    }

    async fn ask(&self) -> Result<Facts, Status> {
        let asked_at = Instant::now();
        let Ok(response) = timeout(REQUEST_TIMEOUT, self.auth_status()).await else {
            return Err(Status::unavailable(
                "the proxy cannot check the client's role, because the cluster does not respond",
            ));
        };
        let facts = match response {
            // The Go etcd tells its status only to root while authentication is enabled.
            Err(status) if is_refusal(status.code()) => {
                Facts { is_auth_enabled: true, machines: None }
            }
            response => response?,
        };
        *self.known.lock() = Some((asked_at, facts.clone()));
        Ok(facts)
    }

    /// Our members respond to this call without a login, which the proxy does not have.
    async fn auth_status(&self) -> Result<Facts, Status> {
        let mut metadata = Caller::default().metadata();
        metadata.insert(MACHINES_HEADER, HeaderValue::from_static("true"));
        let client = self.upstream.client();
        let received = send_message(&client, Method::AuthStatus, metadata, &[]).await?;
        let machines = machines_in(received.headers());
        let received = response::read_unary(received, MAX_RESPONSE_BYTES).await?;
        let status = AuthStatusResponse::decode(message_of(&received))
            .map_err(|error| errors::undecodable(&error))?;
        Ok(Facts { is_auth_enabled: status.enabled, machines })
    }
}

fn machines_in(headers: &HeaderMap) -> Option<Arc<str>> {
    headers.get(MACHINES_HEADER)?.to_str().ok().map(Arc::from)
}
