//! The lease under which `lock` and `elect` hold their key.

use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;

use crate::concurrency::lease_keep_alive::LeaseKeeper;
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

/// A lease that is renewed in the background, and the signals that end its use.
pub(crate) struct LeaseSession {
    session: Session,
    lease: i64,
    /// The renewal task, which ends when the lease is lost.
    keeping: JoinSet<()>,
    lost: bool,
    signals: Signals,
    /// The error text for a lost lease.
    expired: &'static str,
    limit: Duration,
}

impl LeaseSession {
    /// Connects and grants a lease of `ttl` seconds.
    pub(crate) async fn begin(
        parsed: &mut Parsed,
        environment: &Environment,
        ttl: i64,
        expired: &'static str,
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
            renewed = keeper.next() => renewed.ok().flatten().ok_or_else(|| failed(expired))?,
            _ = signals.next() => return Err(interrupted()),
        };
        let mut keeping = JoinSet::new();
        keeping.spawn(async move { while let Ok(Some(_)) = keeper.next().await {} });
        Ok(Self { session, lease: granted.id, keeping, lost: false, signals, expired, limit })
    }

    /// Joins the queue for the lock or election `name`, and waits until this client is first.
    pub(crate) async fn wait_for(&mut self, name: &[u8], value: Bytes) -> Result<HeldKey, Failure> {
        tokio::select! {
            held = wait_in_queue(&self.session, name, value, self.lease) => {
                held?.ok_or_else(|| failed(self.expired))
            }
            _ = self.keeping.join_next() => {
                self.lost = true;
                Err(failed(self.expired))
            }
            _ = self.signals.next() => Err(interrupted()),
        }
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

    pub(crate) async fn hold(&mut self) -> Result<(), Failure> {
        match self.next().await {
            Some(_) => Ok(()),
            None => Err(failed(self.expired)),
        }
    }

    /// Waits for the next signal. Returns `None`, once, when the lease is lost.
    pub(crate) async fn next(&mut self) -> Option<Signal> {
        if self.lost {
            return Some(self.signals.next().await);
        }
        tokio::select! {
            signal = self.signals.next() => Some(signal),
            _ = self.keeping.join_next() => {
                self.lost = true;
                None
            }
        }
    }

    /// Revokes the lease, which deletes its key, and returns `outcome` or else the revocation's
    /// error.
    pub(crate) async fn end(mut self, outcome: Result<(), Failure>) -> Result<(), Failure> {
        self.keeping.abort_all();
        if self.lost {
            return outcome;
        }
        let client = &self.session.client;
        let request = LeaseRevokeRequest { id: self.lease };
        let revoked = async { client.lease().lease_revoke(request).await };
        let ended = match tokio::time::timeout(self.limit, revoked).await {
            Ok(Ok(_)) => Ok(()),
            // The lease has just expired, so the lock or election key is gone too.
            Ok(Err(status)) if status.code() == tonic::Code::NotFound => Ok(()),
            Ok(Err(status)) => Err(failed(describe(&status))),
            Err(_) => Err(failed("context deadline exceeded")),
        };
        outcome.and(ended)
    }
}

pub(crate) fn failed(message: impl Into<String>) -> Failure {
    Failure::new(ExitKind::Error, message)
}

/// The error for a signal that arrives before the lock or the leadership is acquired.
fn interrupted() -> Failure {
    failed("context canceled")
}
