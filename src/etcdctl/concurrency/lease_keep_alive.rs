//! Keeps a lease alive across broken connections and unresponsive members.

use std::time::Duration;

use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::Status;

use crate::session::resume::{is_retryable, resume_elsewhere};
use etcd_net::client::Client;
use etcd_net::client::keep_alive::KeepAlive;
use etcd_proto::etcdserverpb::LeaseKeepAliveResponse;

/// etcd's maximum lease TTL. A larger TTL in a response is capped to it.
const MAX_TTL: Duration = Duration::from_secs(9_000_000_000);

/// Minimum time that a member gets for one renewal before the next member is tried.
const MIN_ATTEMPT: Duration = Duration::from_secs(1);

/// Renews a lease after each third of its TTL.
pub(crate) struct LeaseKeeper {
    client: Client,
    lease: KeepAlive,
    due: Instant,
    /// When the lease counts as expired unless it is renewed.
    deadline: Instant,
    renewed: bool,
}

impl LeaseKeeper {
    /// The first renewal is due at once, and fails if no server responds within `timeout`.
    pub(crate) fn new(client: Client, id: i64, timeout: Duration) -> Self {
        let now = Instant::now();
        Self {
            client,
            lease: KeepAlive::new(id),
            due: now,
            deadline: now + timeout.min(MAX_TTL),
            renewed: false,
        }
    }

    /// Waits until the next renewal is due and makes it. `None` means that the lease has expired or
    /// was revoked. Fails only before the first successful renewal.
    pub(crate) async fn next(&mut self) -> Result<Option<LeaseKeepAliveResponse>, Status> {
        sleep_until(self.due).await;
        loop {
            let sent = Instant::now();
            // Give each member half of the remaining time, so that another can renew if this one
            // hangs.
            let half = self.deadline.saturating_duration_since(sent) / 2;
            let give_up = self.deadline.min(sent + half.max(MIN_ATTEMPT));
            match timeout_at(give_up, self.lease.renew(&self.client)).await {
                Err(_) if give_up < self.deadline => self.client = self.client.elsewhere(),
                Ok(Ok(None)) => return Ok(None),
                Ok(Ok(Some(response))) => {
                    let ttl = Duration::from_secs(response.ttl.unsigned_abs()).min(MAX_TTL);
                    // Count the TTL from the request: the lease was already running while the
                    // response travelled.
                    self.due = sent + ttl / 3;
                    self.deadline = sent + ttl;
                    self.renewed = true;
                    return Ok(Some(response));
                }
                // Once a lease has been renewed, retry any error until it expires, as etcd's client
                // does.
                Ok(Err(status))
                    if (self.renewed || is_retryable(&status))
                        && Instant::now() < self.deadline =>
                {
                    self.client = resume_elsewhere(&self.client, &status).await;
                }
                Ok(Err(status)) if !self.renewed && !is_retryable(&status) => return Err(status),
                _ if self.renewed => return Ok(None),
                _ => return Err(Status::deadline_exceeded("context deadline exceeded")),
            }
        }
    }
}
