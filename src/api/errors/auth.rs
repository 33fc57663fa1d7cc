//! Errors about users, roles, passwords and tokens.

use std::sync::LazyLock;

use tonic::Status;

use super::{Refusal, internal, refused};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::access::Refused;
use etcd_base::types::method::Method;
use etcd_base::types::phrase::Phrase;
use etcd_net::transport::Identity;
use etcd_state::ApplyError;
use etcd_state::logins::{PasswordError, SignError};

/// A permission error of the Maintenance service, where etcd sends its internal error text with the
/// code `Unknown`.
pub(crate) fn of_maintenance(error: ApplyError) -> Status {
    Status::unknown(format!("auth: {error}"))
}

/// The role in the certificate of `client` does not permit a request. The log names the client,
/// which may hide the error from its operator.
pub fn of_role(client: Option<&Identity>, refused: Refused) -> Status {
    static LOG: LazyLock<RateLimitedLog> = LazyLock::new(RateLimitedLog::default);
    let name = client.and_then(|client| client.certificate.as_deref()).map_or("", |it| it.name());
    let error = format!("the certificate {name:?} {refused}");
    LOG.log(|hidden| {
        let remote = client.map_or("", |client| &client.remote);
        tracing::warn!(error, "remote-addr" = remote, hidden, "refused a request");
    });
    Status::permission_denied(format!("etcdserver: permission denied: {error}"))
}

/// Like [`of_role`], for a call of `method`.
pub fn of_role_in(method: Method, client: Option<&Identity>, refused: Refused) -> Status {
    match (method, refused) {
        // The Go etcdctl's health check passes only with etcd's own text.
        (Method::Range, Refused::Role { .. }) => super::of_apply(ApplyError::PermissionDenied),
        _ => of_role(client, refused),
    }
}

/// A token that was never issued, or has expired.
pub(crate) fn invalid_auth_token() -> Status {
    Status::unauthenticated("etcdserver: invalid auth token")
}

/// [`invalid_auth_token`] as etcd's Maintenance service words it.
pub(crate) fn invalid_maintenance_token() -> Status {
    Status::unknown("auth: invalid auth token")
}

/// Users or roles changed while the request was being served.
pub(crate) fn auth_old_revision() -> Status {
    Status::invalid_argument("etcdserver: revision of auth store is old")
}

/// The user does not exist, or the password is wrong.
pub(crate) fn auth_failed() -> Status {
    Status::invalid_argument("etcdserver: authentication failed, invalid user ID or password")
}

/// A password was given for a user without one. etcd uses the code `Unknown` here.
pub(crate) fn no_password_user() -> Status {
    Status::unknown("auth: authentication failed, password was given for no password user")
}

pub(crate) fn user_not_found() -> Status {
    Status::failed_precondition("etcdserver: user name not found")
}

pub(crate) fn role_not_found() -> Status {
    Status::failed_precondition("etcdserver: role name not found")
}

pub(crate) fn of_password(error: PasswordError) -> Status {
    match error {
        PasswordError::Busy => {
            let text = format!("etcdserver: {error}; {}", Phrase::TryAgain);
            refused(Refusal::Logins, Status::resource_exhausted(text))
        }
        // etcd passes on the error text of Go's bcrypt package.
        PasswordError::TooLong => Status::unknown(error.to_string()),
        PasswordError::Failed => internal(&error),
    }
}

/// A JWT could not be signed. etcd uses the code `Unknown` here.
pub(crate) fn of_signing(error: &SignError) -> Status {
    Status::unknown(error.to_string())
}

pub(crate) fn auth_not_enabled() -> Status {
    Status::failed_precondition("etcdserver: authentication is not enabled")
}
