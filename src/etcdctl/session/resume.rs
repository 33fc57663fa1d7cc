//! Retrying broken watch and keep-alive streams.

use std::time::Duration;

use tonic::Status;

use etcd_net::client::Client;
use etcd_net::client::retry::{Cause, is_from_member, may_succeed_elsewhere};

/// Pause before a broken stream is opened again.
const PAUSE: Duration = Duration::from_millis(100);

/// Whether a stream that failed with `status` is opened again. As in etcd's client, a deadline ends
/// it, and a member's internal error does not.
pub(crate) fn is_retryable(status: &Status) -> bool {
    may_succeed_elsewhere(status) && Cause::of(status) != Cause::Deadline
}

/// Pauses, then returns the client with which to reopen a broken stream. After a broken connection
/// the client picks another endpoint by itself; after an error from a server, such as "no leader",
/// it is moved to the next endpoint.
pub(crate) async fn resume_elsewhere(client: &Client, status: &Status) -> Client {
    tokio::time::sleep(PAUSE).await;
    if is_from_member(status) { client.elsewhere() } else { client.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_outlasts_a_member_but_not_a_deadline_or_a_denial() {
        assert!(is_retryable(&Status::unavailable("etcdserver: no leader")));
        assert!(is_retryable(&Status::internal("etcdserver: the state is not whole")));
        assert!(is_retryable(&Status::cancelled("etcdserver: watch canceled")));
        assert!(is_retryable(&Status::unknown("auth: invalid auth token")));
        assert!(!is_retryable(&Status::deadline_exceeded("context deadline exceeded")));
        assert!(!is_retryable(&Status::cancelled("etcdserver: permission denied")));
    }
}
