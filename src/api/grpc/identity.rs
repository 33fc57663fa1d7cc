//! Identifies and authorizes the caller.
//!
//! As in etcd, a token takes precedence over the client certificate, and neither names a user while
//! auth is disabled. The role in a certificate of the built-in CAs counts in both cases.
//!
//! [`CertificateInfo::user`] is the name of a certificate, and [`CallCredentials::caller`] the user
//! of a call. Permissions, limits and the audit log take both from there, and a proxy asks for the
//! user with [`USER_HEADER`].

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use http::HeaderMap;
use http::header::HeaderValue;
use tokio::time::timeout;
use tonic::Status;

use super::record::CallRecord;
use super::spans::CallTrace;
use super::{Reply, Shared};
use crate::access::Client;
use crate::backend::Backend;
use crate::errors;
use etcd_base::types::access::{ADMINISTRATOR_HEADER, Permitted};
use etcd_base::types::certificate::{CertificateInfo, CertificateRole, GATEWAY_MARK};
use etcd_base::types::hex::hex;
use etcd_base::types::hosts::site;
use etcd_consensus::{ReadError, epoch_of};
use etcd_net::transport::{ClientIdentity, Identity};
use etcd_proto::load::Traffic;
use etcd_state::auth::Caller;
use etcd_state::logins::TokenOwner;
use etcd_state::{ApplyError, Demand};
use etcd_watch::WatchStream;

/// A call with this metadata gets it back with the name of its user in hexadecimal digits, unless it
/// has no user.
pub const USER_HEADER: &str = "x-etcd-rs-user";

/// The token and the certificate that a call presents.
#[derive(Clone, Default)]
pub(super) struct CallCredentials {
    token: Option<HeaderValue>,
    connection: Option<Identity>,
    /// A gateway or proxy presents its own certificate, which does not identify the user.
    pub(super) is_from_gateway: bool,
    pub(super) record: Option<Arc<CallRecord>>,
}

impl CallCredentials {
    pub(super) fn of(headers: &HeaderMap, identity: Option<&Identity>) -> Self {
        let token = super::token(headers);
        let is_from_gateway = headers.contains_key(GATEWAY_MARK);
        Self { token, connection: identity.cloned(), is_from_gateway, record: None }
    }

    /// The certificate, if it may identify the user.
    fn certificate(&self) -> Option<&CertificateInfo> {
        self.connection.as_ref().filter(|_| !self.is_from_gateway)?.certificate.as_deref()
    }

    /// The client, for the checks of its certificate's role.
    pub(super) fn holder(&self) -> Client<'_> {
        Client { connection: self.connection.as_ref(), is_forwarded: self.is_from_gateway }
    }

    /// The caller, if its certificate makes it an administrator.
    fn administrator(&self, backend: &Backend) -> Option<Caller> {
        let permitted = self.holder().decide(backend, CertificateRole::Administrator, false);
        let certificate =
            self.certificate().filter(|_| permitted == Ok(Permitted::AsAdministrator));
        Some(Caller::Administrator(certificate?.user().into()))
    }

    /// The user that a caller without a token is while authentication is enabled.
    pub(super) fn user_by_certificate(&self, backend: &Backend) -> Option<Arc<str>> {
        let names_user = self.token.is_none() && backend.certificates_name_users;
        Some(self.certificate().filter(|_| names_user)?.user().into())
    }

    /// Who calls. A stream keeps its user after the token has expired.
    pub(super) fn client(&self, backend: &Backend) -> ClientIdentity {
        self.client_named(self.user(backend))
    }

    /// Like [`Self::client`], for a user that is known already.
    pub(super) fn client_named(&self, user: Option<Arc<str>>) -> ClientIdentity {
        ClientIdentity { user, connection: self.connection.clone() }
    }

    pub(super) fn connection(&self) -> Option<&Identity> {
        self.connection.as_ref()
    }

    /// Counts `requests` of a stream. `request` is the message, if it may name keys.
    pub(super) fn count_received(
        &self,
        backend: &Backend,
        requests: usize,
        bytes: usize,
        request: Option<&[u8]>,
    ) {
        if let Some(record) = self.record.as_ref().filter(|_| requests > 0) {
            let requests = requests as u64;
            let received_bytes = bytes as u64;
            record.count(
                backend,
                Traffic { requests, received_bytes, ..Traffic::default() },
                request,
            );
        }
    }

    /// Counts a request that a limit has slowed or refused, or would have.
    pub(super) fn count_limited(&self, backend: &Backend) {
        if let Some(record) = &self.record {
            record.count_limited(backend);
        }
    }

    /// The call's trace, if it is sampled.
    pub(super) fn trace(&self) -> Option<&CallTrace> {
        self.record.as_ref()?.trace.as_ref()
    }

    /// The user that a permission check of a call with a record has found.
    pub(super) fn identified(&self) -> Option<&Arc<str>> {
        self.record.as_ref()?.user.get()
    }

    /// The user for the audit log, also if the call ended before any permission check.
    pub(super) fn user(&self, backend: &Backend) -> Option<Arc<str>> {
        self.identified().cloned().or_else(|| user_of(&self.caller(backend).ok()?, backend))
    }

    /// Adds [`USER_HEADER`] to the response.
    pub(super) fn name_user_in(self, reply: Reply, backend: Arc<Backend>) -> Reply {
        Box::pin(async move {
            let mut response = reply.await;
            let name = self.user(&backend).and_then(|name| hex(name.as_bytes()).parse().ok());
            if let Some(name) = name {
                response.headers_mut().insert(USER_HEADER, name);
            }
            response
        })
    }

    /// Adds [`ADMINISTRATOR_HEADER`] to the response.
    pub(super) fn confirm_administrator_in(self, reply: Reply, backend: Arc<Backend>) -> Reply {
        Box::pin(async move {
            let mut response = reply.await;
            let verdict = if self.administrator(&backend).is_some() { "true" } else { "false" };
            response.headers_mut().insert(ADMINISTRATOR_HEADER, HeaderValue::from_static(verdict));
            response
        })
    }

    /// The client's address, for per-address limits; `None` on a Unix socket.
    pub(super) fn address(&self) -> Option<IpAddr> {
        let remote = self.connection.as_ref()?.remote.parse::<SocketAddr>().ok()?;
        Some(site(remote.ip()))
    }

    /// Identifies the caller from local state. Its token may come from a login that this member has
    /// not applied yet.
    fn caller(&self, backend: &Backend) -> Result<Caller, Unknown> {
        if !backend.reader.is_auth_enabled() {
            // Auth may be enabled before the request is applied.
            return Ok(self.administrator(backend).unwrap_or(Caller::Nobody));
        }
        let caller = match (&self.token, self.certificate()) {
            (Some(token), _) => {
                let token = token.to_str().map_err(|_| Unknown::Invalid)?;
                let token = token.strip_prefix("Bearer ").unwrap_or(token);
                // Read the auth revision and applied index before the token check: a token revoked
                // meanwhile then has an old revision, and one issued meanwhile is looked up again.
                let present = backend.reader.auth().revision();
                let applied = backend.reader.applied_index();
                let first = backend.reader.members().first_auth_revision();
                match backend.provider.owner_of(token, epoch_of(applied), first) {
                    TokenOwner::User { name, revision } => {
                        Caller::User { name, revision: revision.unwrap_or(present) }
                    }
                    TokenOwner::Issued(index) if index > applied => {
                        return Err(Unknown::Until(index));
                    }
                    TokenOwner::Issued(_) | TokenOwner::Unknown => return Err(Unknown::Invalid),
                }
            }
            (None, Some(_)) if let Some(administrator) = self.administrator(backend) => {
                administrator
            }
            (None, Some(certificate)) if backend.certificates_name_users => {
                // A certificate identifies the user anew on every call, so its auth revision is
                // never outdated.
                Caller::User { name: certificate.user().into(), revision: u64::MAX }
            }
            (None, _) => Caller::Nobody,
        };
        if let (Some(record), Some(name)) = (&self.record, caller.name()) {
            let _ = record.user.set(Arc::clone(name));
        }
        Ok(caller)
    }

    /// Identifies the caller; `None` if that has to wait for a login to be applied.
    pub(super) fn at_once(&self, backend: &Backend) -> Option<Result<Caller, Status>> {
        match self.caller(backend) {
            Ok(caller) => Some(Ok(caller)),
            Err(Unknown::Invalid) => Some(Err(invalid())),
            Err(Unknown::Until(_)) => None,
        }
    }

    /// Identifies the caller, waiting if its token was issued by an entry that is not yet applied
    /// here.
    pub(super) async fn resolve(&self, backend: &Backend) -> Result<Caller, Status> {
        match self.caller(backend) {
            Ok(caller) => Ok(caller),
            Err(Unknown::Invalid) => Err(invalid()),
            Err(Unknown::Until(index)) => {
                // The login was acknowledged before this call, so if the auth token's Raft index is
                // still unapplied after a ReadIndex round, it comes from another log, as after a
                // restore. A leader change only interrupts the round.
                let current = async {
                    while backend.linear.read_index().await == Err(ReadError::LeaderChanged) {}
                };
                let known = async {
                    tokio::select! {
                        () = backend.node.applied(index) => {}
                        () = current => {}
                    }
                };
                // Ignore a timeout of this wait: the auth token is looked up again either way.
                let _ = timeout(backend.request_timeout(), Box::pin(known)).await;
                self.caller(backend).map_err(|_| invalid())
            }
        }
    }

    /// Checks that the caller has the permission `demand`.
    pub(super) async fn admit(
        &self,
        shared: &Shared,
        demand: Demand<'_>,
    ) -> Result<Admitted, Status> {
        let backend = &shared.backend;
        let is_auth_enabled = backend.reader.is_auth_enabled();
        let caller = self.resolve(backend).await?;
        if caller.is_unrestricted() {
            return Ok(Admitted::Administrator);
        }
        if !is_auth_enabled {
            return Ok(Admitted::AuthDisabled);
        }
        let auth = backend.reader.auth_for(&caller, demand).map_err(errors::of_apply)?;
        // Use the auth store's revision: a caller identified by a certificate has none.
        Ok(Admitted::At(caller.name().map(|_| auth.revision())))
    }
}

/// The name under which a caller is audited and limited; none while auth is disabled.
pub(super) fn user_of(caller: &Caller, backend: &Backend) -> Option<Arc<str>> {
    caller.name().filter(|_| backend.reader.is_auth_enabled()).cloned()
}

/// The user behind a long-running call that may outlive its auth token. The user is identified
/// once; permissions are always checked against the current users and roles.
pub(super) struct LongLivedCaller {
    credentials: CallCredentials,
    name: Option<Arc<str>>,
}

impl LongLivedCaller {
    pub(super) fn new(credentials: CallCredentials) -> Self {
        Self { credentials, name: None }
    }

    pub(super) fn credentials(&self) -> &CallCredentials {
        &self.credentials
    }

    /// Opens a stream whose watchers end when [`Self::admit`] would no longer let them read.
    pub(super) fn watch_stream(&self, backend: &Backend) -> WatchStream {
        let mut stream = backend.watch_stream();
        stream.set_client(self.credentials.client(backend));
        if self.name.is_some() {
            stream.set_user(self.name.clone());
        } else if self.credentials.administrator(backend).is_none() {
            stream.set_user(self.credentials.user_by_certificate(backend));
        }
        stream
    }

    /// Checks that the caller has the permission `demand`.
    pub(super) async fn admit(
        &mut self,
        backend: &Backend,
        demand: Demand<'_>,
    ) -> Result<(), Status> {
        // The caller's machine may have left the cluster meanwhile.
        self.credentials.holder().check(backend, CertificateRole::Application)?;
        if !backend.reader.is_auth_enabled() {
            return Ok(());
        }
        let caller = match &self.name {
            Some(name) => Caller::User { name: Arc::clone(name), revision: u64::MAX },
            None => self.credentials.resolve(backend).await?,
        };
        backend.reader.authorize(&caller, demand).map_err(errors::of_apply)?;
        self.name = caller.name().filter(|_| !caller.is_unrestricted()).cloned();
        Ok(())
    }
}

/// Why a caller could not be identified.
enum Unknown {
    /// The token is malformed, expired or revoked.
    Invalid,
    /// The token claims to be issued by the entry with this index, which is not yet applied here.
    Until(u64),
}

fn invalid() -> Status {
    // Debug level, because any client can trigger this line at will.
    tracing::debug!("invalid auth token");
    errors::invalid_auth_token()
}

/// The result of a permission check, to be rechecked after the read.
#[must_use]
pub(super) enum Admitted {
    Administrator,
    AuthDisabled,
    /// The auth revision of the check; `None` for an anonymous caller that needed no permission.
    At(Option<u64>),
}

impl Admitted {
    /// Fails if auth was enabled, or users or roles changed, since the permission check.
    pub(super) fn recheck(&self, backend: &Backend) -> Result<(), Status> {
        let auth = backend.reader.auth();
        match self {
            // The same error as for a call without a token, so that clients log in and retry.
            Self::AuthDisabled if auth.is_enabled() => Err(errors::of_apply(ApplyError::UserEmpty)),
            Self::At(Some(revision)) if auth.revision() != *revision => {
                Err(errors::auth_old_revision())
            }
            Self::Administrator | Self::AuthDisabled | Self::At(_) => Ok(()),
        }
    }
}
