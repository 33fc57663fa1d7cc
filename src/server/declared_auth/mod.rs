//! Keeps authentication enabled in a pod, with the users and roles that its ConfigMap declares.
//!
//! Every member applies them before it serves, and whenever they differ from those that it last
//! applied. So a member that was slow to apply an old version corrects that itself.
//!
//! A Job could create the users only after the cluster has begun serving, and a Helm hook may never
//! run.

pub(super) mod plan;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::error::ServerError;
use etcd_api::Backend;
use etcd_audit::{Entry, Kind, OK};
use etcd_base::args::password::stripped;
use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_kubernetes::{DeclaredAuth, Pod};
use etcd_state::auth::{Auth, ROOT, has_no_password};
use plan::{Change, NewPasswords};

const POLL_INTERVAL: Duration = Duration::from_secs(5);
const RETRY: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(15);
/// Members that make the same changes at once fail some of each other's, and then plan again.
const MAX_ROUNDS: usize = 5;

/// What becomes of a user's stored password while the declared one cannot be read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unreadable {
    Keep,
    /// A restored password may have been replaced since, for a reason.
    Clear,
}

/// Returns once the member may serve clients. That does not depend on the ConfigMap if
/// authentication is enabled, unless the users may be those of a backup.
pub(super) async fn start(
    pod: &Pod,
    backend: &Arc<Backend>,
    supervisor: &Supervisor,
) -> Result<(), ServerError> {
    warn_of_open_v2(backend);
    let quiet = RateLimitedLog::once_in(LOG_INTERVAL);
    let mut applied = None;
    let mut is_recorded = pod.has_restored_users();
    let unreadable = if is_recorded { Unreadable::Clear } else { Unreadable::Keep };
    while let Err(reason) = reconcile(pod, backend, unreadable, &mut applied).await {
        let has_users = applied.is_some() || !pod.follows_restore();
        if has_users && backend.reader.is_auth_enabled() {
            break;
        }
        quiet.log(|_| {
            tracing::warn!(
                reason,
                "this pod serves no client until users and roles are applied \
                 from the auth ConfigMap"
            );
        });
        tokio::select! {
            () = sleep(RETRY) => {}
            () = backend.node.removed() => {
                let reason = "this member was removed, so its pod restarts";
                return Err(ServerError::Failed(reason.to_owned()));
            }
        }
    }
    let pod = pod.clone();
    let backend = Arc::clone(backend);
    supervisor.spawn_until_stop("declared-auth", Stage::Maintenance, async move {
        loop {
            is_recorded = is_recorded && pod.forget_restored_users().await.is_err();
            sleep(POLL_INTERVAL).await;
            if let Err(error) = reconcile(&pod, &backend, Unreadable::Keep, &mut applied).await {
                quiet.log(|_| tracing::warn!(error, "cannot apply users and roles; trying again"));
            }
        }
    });
    Ok(())
}

pub(super) fn warn_of_open_v2(backend: &Backend) {
    if backend.settings.enable_v2 {
        tracing::warn!(
            "API version 2 has no authentication, so every client can read and write its keys; \
             remove --enable-v2 unless you need it"
        );
    }
}

/// A password that cannot be read is an error, but delays no other change.
async fn reconcile(
    pod: &Pod,
    backend: &Backend,
    unreadable: Unreadable,
    applied: &mut Option<DeclaredAuth>,
) -> Result<(), String> {
    let declared = pod.declared_auth().await?;
    let failure = declared.passwords.values().find_map(|it| it.as_ref().err()).cloned();
    if applied.as_ref() != Some(&declared) || !backend.reader.is_auth_enabled() {
        *applied = None;
        apply(&declared, unreadable, backend).await?;
        for warning in &declared.file.warnings {
            tracing::warn!(warning = warning.text, "a role in the auth ConfigMap may be mistyped");
        }
        *applied = Some(declared);
    }
    failure.map_or(Ok(()), Err)
}

async fn apply(
    declared: &DeclaredAuth,
    unreadable: Unreadable,
    backend: &Backend,
) -> Result<(), String> {
    let mut failure =
        "another client keeps changing users and roles while the auth ConfigMap is being applied"
            .to_owned();
    for _ in 0..MAX_ROUNDS {
        backend.linear.read_index().await.map_err(|error| error.to_string())?;
        let auth = backend.reader.auth();
        let (passwords, hashed) = new_passwords(declared, unreadable, &auth, backend).await;
        let changes = plan::changes(&auth, &declared.file, &passwords);
        if changes.is_empty() {
            return hashed;
        }
        for Change { op, text } in changes {
            let proposed = backend.proposer.propose(op).await;
            match proposed.map_err(|error| format!("cannot {text}: {error}"))?.result {
                Ok(_) => log_change(&text, backend),
                Err(error) => failure = format!("cannot {text}: {error}"),
            }
        }
    }
    Err(failure)
}

fn log_change(change: &str, backend: &Backend) {
    tracing::info!(change, "applied a change of users and roles from the auth ConfigMap");
    if let Some(log) = &backend.audit {
        let mut entry = Entry::new(Kind::Admin, "server", "AuthApply", None);
        entry.text("change", change);
        log.record(&entry, OK);
    }
}

/// Hashes the declared passwords that do not log in, and says whether that has worked for all.
async fn new_passwords(
    declared: &DeclaredAuth,
    unreadable: Unreadable,
    auth: &Auth,
    backend: &Backend,
) -> (NewPasswords, Result<(), String>) {
    let mut passwords = NewPasswords::new();
    let mut result = Ok(());
    for (name, text) in &declared.passwords {
        let Ok(text) = text else {
            let has_password = auth.user(name).is_some_and(|user| !user.password.is_empty());
            if has_password && unreadable == Unreadable::Clear {
                passwords.insert(name.clone(), String::new());
            }
            continue;
        };
        match new_password(name, text, auth, backend).await {
            Ok(hash) => passwords.extend(hash.map(|hash| (name.clone(), hash))),
            Err(error) => result = Err(format!("cannot set the password of {name}: {error}")),
        }
    }
    (passwords, result)
}

async fn new_password(
    name: &str,
    text: &str,
    auth: &Auth,
    backend: &Backend,
) -> Result<Option<String>, String> {
    let password = stripped(text);
    if let Some(user) = auth.user(name) {
        if name == ROOT && auth.is_enabled() && has_no_password(user) {
            tracing::warn!(
                "the user root was added with --no-password, so the password configured for root \
                 is ignored; log in with root's client certificate"
            );
            return Ok(None);
        }
        // A password that was set with its line ending stays as it is.
        let candidates = if text == password { vec![text] } else { vec![password, text] };
        for candidate in candidates {
            let hash = Some(user.password.clone());
            let verified = backend.passwords.verify(None, candidate.to_owned(), hash).await;
            if verified.map_err(|error| error.to_string())? {
                return Ok(None);
            }
        }
    }
    let hashed = backend.passwords.hash(None, password.to_owned()).await;
    hashed.map(Some).map_err(|error| error.to_string())
}
