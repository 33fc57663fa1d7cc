//! Who makes a call, and whether it may.
//!
//! A token counts first, then the certificate where the server demands one; as in etcd, which looks at
//! either only while auth is enabled.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};

use http::HeaderMap;
use http::header::HeaderValue;
use tokio::time::timeout;
use tonic::Status;

use super::Shared;
use crate::api::backend::Backend;
use crate::api::status;
use crate::consensus::{ReadError, epoch_of};
use crate::state::auth::Caller;
use crate::state::{ApplyError, Demand};
use crate::tokens::TokenOwner;
use crate::transport::{Identity, PeerCertificate};
use crate::types::hosts::site;

/// The name of the user that a call was made as, once that is known.
pub(super) type ActedAs = Arc<OnceLock<Arc<str>>>;

/// What a call shows of who makes it.
#[derive(Clone, Default)]
pub(super) struct CallCredentials {
    token: Option<HeaderValue>,
    certificate: Option<Arc<PeerCertificate>>,
    /// The other end of its connection.
    remote: Option<Arc<str>>,
    /// Where to record the user name, for the audit log.
    acted: Option<ActedAs>,
}

impl CallCredentials {
    pub(super) fn of(
        headers: &HeaderMap,
        identity: Option<&Identity>,
        acted: Option<ActedAs>,
    ) -> Self {
        let token = super::token(headers);
        // What a gateway shows is its own certificate.
        let direct = !headers.contains_key("grpcgateway-accept");
        let certificate =
            identity.filter(|_| direct).and_then(|identity| identity.certificate.clone());
        let remote = identity.map(|identity| Arc::clone(&identity.remote));
        Self { token, certificate, remote, acted }
    }

    /// Whose address it calls from; a Unix socket has none.
    pub(super) fn address(&self) -> Option<IpAddr> {
        let remote = self.remote.as_deref()?.parse::<SocketAddr>().ok()?;
        Some(site(remote.ip()))
    }

    /// The caller, as far as this member knows it now: its token may come from a login that this member has not
    /// applied yet.
    fn caller(&self, backend: &Backend) -> Result<Caller, Unknown> {
        if !backend.reader.is_auth_enabled() {
            return Ok(Caller::Nobody);
        }
        let caller = match (&self.token, &self.certificate) {
            (Some(token), _) => {
                let token = token.to_str().map_err(|_| Unknown::Invalid)?;
                let token = token.strip_prefix("Bearer ").unwrap_or(token);
                // Looked at before the token: one that ends meanwhile is then of an old revision, and one
                // that is issued meanwhile is looked for again.
                let present = backend.reader.auth().revision();
                let applied = backend.reader.applied_index();
                match backend.provider.whose(token, epoch_of(applied)) {
                    TokenOwner::User { name, revision } => {
                        Caller::User { name, revision: revision.unwrap_or(present) }
                    }
                    TokenOwner::Issued(index) if index > applied => {
                        return Err(Unknown::Until(index));
                    }
                    TokenOwner::Issued(_) | TokenOwner::Nobodys => return Err(Unknown::Invalid),
                }
            }
            (None, Some(certificate)) if backend.certificates_name_users => {
                // It says who calls as often as it is shown, so no change of users makes that old.
                Caller::User { name: certificate.user().into(), revision: u64::MAX }
            }
            (None, _) => Caller::Nobody,
        };
        if let (Some(acted), Some(name)) = (&self.acted, caller.name()) {
            let _ = acted.set(Arc::clone(name));
        }
        Ok(caller)
    }

    /// Who it is, if that needs no waiting.
    pub(super) fn at_once(&self, backend: &Backend) -> Option<Result<Caller, Status>> {
        match self.caller(backend) {
            Ok(caller) => Some(Ok(caller)),
            Err(Unknown::Invalid) => Some(Err(invalid())),
            Err(Unknown::Until(_)) => None,
        }
    }

    /// Who it is. A token that another member has issued is waited for.
    ///
    /// # Errors
    /// The token is invalid.
    pub(super) async fn resolve(&self, backend: &Backend) -> Result<Caller, Status> {
        match self.caller(backend) {
            Ok(caller) => Ok(caller),
            Err(Unknown::Invalid) => Err(invalid()),
            Err(Unknown::Until(index)) => {
                // The login was acknowledged before this call, so a token that is still ahead after a ReadIndex
                // round is of another log, as after a restore. A change of leader only interrupts the round.
                let current = async {
                    while backend.linear.read_index().await == Err(ReadError::LeaderChanged) {}
                };
                let known = async {
                    tokio::select! {
                        () = backend.node.applied(index) => {}
                        () = current => {}
                    }
                };
                // Whatever came of it, the token is looked for once more.
                let _ = timeout(backend.limits.request_timeout(), Box::pin(known)).await;
                self.caller(backend).map_err(|_| invalid())
            }
        }
    }

    /// Lets the call read what it asks for.
    ///
    /// # Errors
    /// It may not.
    pub(super) async fn admit(
        &self,
        shared: &Shared,
        demand: Demand<'_>,
    ) -> Result<Admitted, Status> {
        let backend = &shared.backend;
        if !backend.reader.is_auth_enabled() {
            return Ok(Admitted::Unasked);
        }
        let caller = self.resolve(backend).await?;
        let auth = backend.reader.auth_for(&caller, demand).map_err(status::of_apply)?;
        // Not the caller's revision: a certificate has none.
        Ok(Admitted::At(caller.name().map(|_| auth.revision())))
    }
}

/// A caller whose call may outlast its token. What was found out once holds on, but what the user may do is
/// judged by the users and roles of the moment.
pub(super) struct Lasting {
    credentials: CallCredentials,
    name: Option<Arc<str>>,
}

impl Lasting {
    pub(super) fn new(credentials: CallCredentials) -> Self {
        Self { credentials, name: None }
    }

    /// The caller as the call showed it.
    pub(super) fn credentials(&self) -> &CallCredentials {
        &self.credentials
    }

    /// Lets the call read what it asks for.
    ///
    /// # Errors
    /// It may not.
    pub(super) async fn admit(
        &mut self,
        backend: &Backend,
        demand: Demand<'_>,
    ) -> Result<(), Status> {
        if !backend.reader.is_auth_enabled() {
            return Ok(());
        }
        let caller = match &self.name {
            Some(name) => Caller::User { name: Arc::clone(name), revision: u64::MAX },
            None => self.credentials.resolve(backend).await?,
        };
        backend.reader.authorize(&caller, demand).map_err(status::of_apply)?;
        self.name = caller.name().cloned();
        Ok(())
    }
}

/// Why it is not known who asks.
enum Unknown {
    /// What was shown is no token, or one that holds no more.
    Invalid,
    /// The token would have been issued by this entry, which has not been applied here.
    Until(u64),
}

fn invalid() -> Status {
    // Clients can cause this line as often as they like.
    tracing::debug!("invalid auth token");
    status::invalid_auth_token()
}

/// A caller that was allowed to read.
#[must_use]
pub(super) enum Admitted {
    /// Auth was not enabled.
    Unasked,
    /// By the users and roles of this revision; it does not matter to who wanted nothing of theirs.
    At(Option<u64>),
}

impl Admitted {
    /// Whether that still holds once it was read.
    ///
    /// # Errors
    /// Users or roles have changed meanwhile, or begun to matter.
    pub(super) fn still(&self, backend: &Backend) -> Result<(), Status> {
        let auth = backend.reader.auth();
        match self {
            // As for a call without a token: clients that have a password log in and ask again.
            Self::Unasked if auth.is_enabled() => Err(status::of_apply(ApplyError::UserEmpty)),
            Self::At(Some(revision)) if auth.revision() != *revision => {
                Err(status::auth_old_revision())
            }
            Self::Unasked | Self::At(_) => Ok(()),
        }
    }
}
