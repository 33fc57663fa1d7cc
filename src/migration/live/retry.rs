//! Repeats calls to the old cluster that fail for a passing reason, such as an election.

use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tonic::Status;

use super::FollowError;
use super::POLL_INTERVAL;
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_net::client::Client;
use etcd_net::client::retry::{self, Cause, is_from_member};
use etcd_snapshot::SnapshotError;
use etcd_snapshot::cluster::Cluster;
use etcd_snapshot::download::DownloadError;

/// Minimum interval between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct Retry<'a> {
    pub(super) old: &'a Cluster,
    stop: &'a AtomicBool,
    pub(super) warn: &'a dyn Fn(&str),
    /// Until a member has responded, a broken connection more likely means a wrong flag.
    has_responded: Cell<bool>,
    warnings: RateLimitedLog,
}

impl<'a> Retry<'a> {
    pub(super) fn new(old: &'a Cluster, stop: &'a AtomicBool, warn: &'a dyn Fn(&str)) -> Self {
        Self {
            old,
            stop,
            warn,
            has_responded: Cell::new(false),
            warnings: RateLimitedLog::once_in(WARNING_INTERVAL),
        }
    }

    /// Runs `calls` until they succeed, fail for a lasting reason, or the migration is interrupted.
    pub(super) async fn run<T, E: Into<FollowError>>(
        &self,
        mut calls: impl AsyncFnMut() -> Result<T, E>,
    ) -> Result<T, FollowError> {
        loop {
            let result: Result<T, FollowError> = tokio::select! {
                result = calls() => result.map_err(E::into),
                () = self.interrupted() => return Err(SnapshotError::Interrupted.into()),
            };
            match result {
                Ok(done) => {
                    self.has_responded.set(true);
                    return Ok(done);
                }
                Err(error) if self.passes(&error) => self.report(&error.to_string()),
                Err(error) => return Err(error),
            }
            self.old.client.move_on();
            tokio::time::sleep(POLL_INTERVAL).await;
            if self.stop.load(Ordering::Relaxed) {
                return Err(SnapshotError::Interrupted.into());
            }
        }
    }

    /// Waits for an interruption, and meanwhile reports that a call waits for a connection.
    async fn interrupted(&self) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if self.stop.load(Ordering::Relaxed) {
                return;
            }
            if let Some(why) = self.old.client.last_dial_error() {
                self.report(&format!("cannot reach the cluster: {why}"));
            }
        }
    }

    fn passes(&self, error: &FollowError) -> bool {
        let FollowError::Snapshot(
            SnapshotError::Rpc { status, .. }
            | SnapshotError::Download(DownloadError::Call(status)),
        ) = error
        else {
            return false;
        };
        (self.has_responded.get() || is_from_member(status))
            && is_transient(status, &self.old.client)
    }

    fn report(&self, why: &str) {
        self.warnings.log(|_| (self.warn)(&format!("{why}; trying again")));
    }
}

/// Whether the same call of `client` may succeed later, on another member, or after a login.
pub(super) fn is_transient(status: &Status, client: &Client) -> bool {
    match Cause::of(status) {
        Cause::Token => client.has_user(),
        Cause::AuthChanged => true,
        Cause::Learner => client.endpoints().len() > 1,
        _ => retry::is_transient(status),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_net::client::Options;

    #[tokio::test]
    async fn only_failures_that_pass_are_retried() {
        let user = Some(("root".to_owned(), "pw".to_owned()));
        let with_user = Client::lazy(&Options { user, ..Options::default() }).unwrap();
        let anonymous = Client::lazy(&Options::default()).unwrap();
        let expired = "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token";
        for (status, client, expected) in [
            (Status::unavailable("etcdserver: leader changed"), &anonymous, true),
            (Status::unknown("context deadline exceeded"), &anonymous, true),
            (Status::internal("h2 protocol error"), &anonymous, true),
            (Status::resource_exhausted("etcdserver: too many requests"), &anonymous, true),
            (Status::cancelled(expired), &with_user, true),
            (Status::cancelled(expired), &anonymous, false),
            (Status::cancelled("etcdserver: permission denied"), &with_user, false),
            (Status::invalid_argument("etcdserver: authentication failed"), &with_user, false),
            (Status::unavailable("etcdserver: rpc not supported for learner"), &anonymous, false),
        ] {
            assert_eq!(is_transient(&status, client), expected, "{status}");
        }
    }
}
