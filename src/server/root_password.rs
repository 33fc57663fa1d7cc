//! Enables authentication before the first client is served, if `ETCD_ROOT_PASSWORD` asks for it.
//! As in Bitnami's image, the variable has no effect once authentication is enabled.

use std::fs::File;
use std::time::Duration;

use tokio::time::sleep;

use super::declared_auth::{plan, warn_of_open_v2};
use super::error::ServerError;
use etcd_api::Backend;
use etcd_audit::{Entry, Kind, OK};
use etcd_base::args::password::stripped;
use etcd_base::files::FileText;
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::go_formats::io_error;
use etcd_config::RootPassword;

const RETRY: Duration = Duration::from_millis(200);
const LOG_INTERVAL: Duration = Duration::from_secs(15);

enum Failure {
    /// No leader, or another member has made the same change first.
    Transient(String),
    NoPassword(String),
}

/// Returns once authentication is enabled.
pub(super) async fn enable_auth(
    source: &RootPassword,
    backend: &Backend,
) -> Result<(), ServerError> {
    warn_of_open_v2(backend);
    let quiet = RateLimitedLog::once_in(LOG_INTERVAL);
    while !backend.reader.is_auth_enabled() {
        match attempt(source, backend).await {
            Ok(()) => continue,
            Err(Failure::NoPassword(reason)) => return Err(ServerError::Failed(reason)),
            Err(Failure::Transient(reason)) => quiet.log(|_| {
                tracing::info!(reason, "waiting to enable authentication before serving clients");
            }),
        }
        tokio::select! {
            () = sleep(RETRY) => {}
            () = backend.node.removed() => {
                return Err(ServerError::Failed("this member was removed".to_owned()));
            }
        }
    }
    Ok(())
}

async fn attempt(source: &RootPassword, backend: &Backend) -> Result<(), Failure> {
    let transient = |error: &dyn std::fmt::Display| Failure::Transient(error.to_string());
    backend.linear.read_index().await.map_err(|error| transient(&error))?;
    if backend.reader.is_auth_enabled() {
        return Ok(());
    }
    let password = read(source).map_err(Failure::NoPassword)?;
    let hash = backend.passwords.hash(None, password).await.map_err(|error| transient(&error))?;
    let changes = plan::first_root(&backend.reader.auth(), &hash);
    for plan::Change { op, text } in changes {
        let proposed = backend.proposer.propose(op).await.map_err(|error| transient(&error))?;
        proposed.result.map_err(|error| transient(&error))?;
        tracing::info!(change = text, "applied a change that ETCD_ROOT_PASSWORD asks for");
        if let Some(log) = &backend.audit {
            let mut entry = Entry::new(Kind::Admin, "server", "AuthApply", None);
            entry.text("change", &text);
            log.record(&entry, OK);
        }
    }
    Ok(())
}

/// The errors omit the path, in case the variable holds the password itself.
fn read(source: &RootPassword) -> Result<String, String> {
    const UNREADABLE: &str =
        "cannot enable authentication, because the file in ETCD_ROOT_PASSWORD_FILE cannot be read";
    let text = match source {
        RootPassword::Text(password) => password.0.clone(),
        RootPassword::File(path) => {
            let text = File::open(path).and_then(FileText::read).map_err(|error| {
                format!(
                    "{UNREADABLE}: {}; correct the path, or let the user running etcd read the file",
                    io_error(&error)
                )
            })?;
            text.strict().map_err(|error| format!("{UNREADABLE}: {error}"))?.to_string()
        }
        RootPassword::Missing => String::new(),
    };
    match stripped(&text) {
        "" => Err("cannot enable authentication, because root's password is empty: put it into \
                   ETCD_ROOT_PASSWORD, or into the file in ETCD_ROOT_PASSWORD_FILE; to serve \
                   without authentication, unset both and set ALLOW_NONE_AUTHENTICATION=yes"
            .to_owned()),
        // Nobody could type it, or pass it in a flag.
        password if password.contains('\0') => {
            Err(format!("{UNREADABLE}: it contains a NUL byte; save the file as UTF-8"))
        }
        password => Ok(password.to_owned()),
    }
}
