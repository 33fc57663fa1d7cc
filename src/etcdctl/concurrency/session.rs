//! The lease under which `lock` and `elect` hold their key.

use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use tonic::{Code, Status};

use crate::concurrency::lease_keep_alive::LeaseKeeper;
use crate::concurrency::loss::{Loss, still_held, until_lost};
use crate::concurrency::waiters::{HeldKey, wait_in_queue};
use crate::global_flags::COMMAND_TIMEOUT;
use crate::print::KvResponse;
use crate::session::{Environment, Session};
use etcd_base::args::Parsed;
use etcd_base::tasks::{Signal, Signals};
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest, RangeRequest};

/// The default TTL of a session's lease, in seconds.
pub(crate) const SESSION_TTL: i64 = 60;

/// How a command words its errors.
#[derive(Clone, Copy)]
pub(crate) struct Wording {
    /// etcd's text for a lost lease.
    pub(crate) expired: &'static str,
    /// What the key stands for, such as "the lock".
    pub(crate) held: &'static str,
}

/// A lease that is renewed in the background, and the signals that end its use.
pub(crate) struct LeaseSession {
    session: Session,
    lease: i64,
    /// The tasks that renew the lease and watch the held key. Each ends with a loss.
    keeping: JoinSet<Loss>,
    loss: Option<Loss>,
    signals: Signals,
    wording: Wording,
    limit: Duration,
}

impl LeaseSession {
    /// Connects and grants a lease of `ttl` seconds.
    pub(crate) async fn begin(
        parsed: &mut Parsed,
        environment: &Environment,
        ttl: i64,
        wording: Wording,
    ) -> Result<Self, Failure> {
        let session = Session::open_without_timeout(&mut parsed.values, environment).await?;
        let limit = parsed.values.get(&COMMAND_TIMEOUT);
        let mut signals = Signals::listen_to_stops()
            .map_err(|error| failed(format!("cannot listen for signals: {error}")))?;
        let request = LeaseGrantRequest { ttl, id: 0 };
        let mut leases = session.client.lease();
        let granted = tokio::select! {
            granted = session.request(leases.lease_grant(request)) => granted?,
            _ = signals.next() => return Err(interrupted()),
        };
        let time = Duration::from_secs(granted.ttl.unsigned_abs());
        let mut keeper = LeaseKeeper::new(session.client.clone(), granted.id, time);
        // Renew once before using the lease: if the grant's response was slow, it may have expired
        // already.
        tokio::select! {
            renewed = keeper.next() => {
                renewed.ok().flatten().ok_or_else(|| failed(wording.expired))?
            }
            _ = signals.next() => return Err(interrupted()),
        };
        let mut keeping = JoinSet::new();
        keeping.spawn(async move {
            while let Ok(Some(_)) = keeper.next().await {}
            Loss::Lease
        });
        Ok(Self { session, lease: granted.id, keeping, loss: None, signals, wording, limit })
    }

    /// Joins the queue for the lock or election `name`, and waits until this client is first.
    pub(crate) async fn wait_for(&mut self, name: &[u8], value: Bytes) -> Result<HeldKey, Failure> {
        let held = tokio::select! {
            held = wait_in_queue(&self.session, name, value, self.lease) => held?,
            _ = self.keeping.join_next() => {
                self.loss = Some(Loss::Lease);
                None
            }
            _ = self.signals.next() => return Err(interrupted()),
        };
        let held = held.ok_or_else(|| failed(self.wording.expired))?;
        let watched = HeldKey { key: held.key.clone(), revision: held.revision };
        self.keeping.spawn(until_lost(self.session.client.clone(), watched));
        Ok(held)
    }

    /// Prints the key held for a lock or election, or fails with `gone` if it no longer exists.
    pub(crate) async fn print(&mut self, held: &HeldKey, gone: &str) -> Result<(), Failure> {
        let session = &self.session;
        let request = RangeRequest { key: held.key.clone(), ..RangeRequest::default() };
        let mut kv = session.client.kv();
        let response = tokio::select! {
            response = session.request(kv.range(request)) => response?,
            _ = self.signals.next() => return Err(interrupted()),
        };
        if response.kvs.is_empty() {
            return Err(failed(gone));
        }
        session.print(&KvResponse::Get(&response))
    }

    /// Waits for the next signal; `None` once the held key is lost, which [`Self::end`] reports.
    pub(crate) async fn next(&mut self) -> Option<Signal> {
        tokio::select! {
            biased;
            loss = self.keeping.join_next() => {
                self.loss = Some(loss.and_then(Result::ok).unwrap_or(Loss::Lease));
                None
            }
            signal = self.signals.next() => Some(signal),
        }
    }

    /// Asks the cluster whether the key is still held, so that [`Self::end`] also reports a loss
    /// that a paused process or a hung member has not noticed yet.
    pub(crate) async fn confirm(&mut self, held: &HeldKey) -> Result<(), Failure> {
        let held_at = within(self.limit, still_held(&self.session.client, held)).await;
        if held_at.map_err(|status| failed(describe(&status)))?.is_none() {
            self.loss = Some(Loss::Deleted);
        }
        Ok(())
    }

    /// Revokes the lease, which deletes its key. Fails with the loss of the key, or else with
    /// `outcome`, or else with the revocation's error.
    pub(crate) async fn end(mut self, outcome: Result<(), Failure>) -> Result<(), Failure> {
        self.keeping.abort_all();
        let Wording { expired, held } = self.wording;
        if self.loss == Some(Loss::Lease) {
            return Err(failed(expired));
        }
        let mut leases = self.session.client.lease();
        let request = LeaseRevokeRequest { id: self.lease };
        let error = within(self.limit, leases.lease_revoke(request)).await.err();
        let has_expired = error.as_ref().is_some_and(|status| status.code() == Code::NotFound);
        match (self.loss, error) {
            (Some(Loss::Denied(why)), _) => Err(failed(format!("{held} was lost: {why}"))),
            (Some(_), _) if has_expired => Err(failed(expired)),
            (Some(_), _) => Err(failed(format!("{held} was lost: its key was deleted"))),
            (None, Some(status)) if !has_expired => outcome.and(Err(failed(describe(&status)))),
            (None, _) => outcome,
        }
    }
}

async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let late = |_| Err(Status::deadline_exceeded("context deadline exceeded"));
    tokio::time::timeout(limit, call).await.unwrap_or_else(late)
}

pub(crate) fn failed(message: impl Into<String>) -> Failure {
    Failure::new(ExitKind::Error, message)
}

/// The error for a signal that arrives before the lock or the leadership is acquired.
fn interrupted() -> Failure {
    failed("context canceled")
}
