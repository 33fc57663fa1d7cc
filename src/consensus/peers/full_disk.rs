//! Flow control for the append streams of a follower whose WAL waits for disk space.
//!
//! Entries stay in the stream, so that they do not pile up in memory and resume as soon as there is
//! space. If none appears, the stream fails: a leader does not purge entries that are in flight,
//! and would fill its own disk.

use std::time::Duration;

use futures::{Stream, StreamExt};
use tokio::time::timeout;
use tonic::Status;

use super::network::until_error;
use etcd_proto::peer::AppendRequest;
use etcd_storage::disk_space::Space;

/// How long an append stream waits for disk space before it fails and the leader backs off.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Holds back appends while the WAL waits for disk space; heartbeats have their own streams.
pub(super) fn hold_entries<S>(
    requests: S,
    space: &Space,
) -> impl Stream<Item = Result<AppendRequest, Status>> + use<S>
where
    S: Stream<Item = Result<AppendRequest, Status>>,
{
    let stalls = space.log_stalls();
    requests.then(move |request| {
        let has_entries = request.as_ref().is_ok_and(|request| !request.entries.is_empty());
        let stalls = (has_entries && *stalls.borrow()).then(|| stalls.clone());
        async move {
            if let Some(mut stalls) = stalls {
                // Wait for disk space longer than `fail_when_stalled` does, so that the leader sees
                // its error and not a clean end of the append stream.
                let resumed = timeout(2 * STALL_TIMEOUT, stalls.wait_for(|stalled| !stalled));
                resumed.await.map(drop).map_err(|_| no_space())?;
            }
            request
        }
    })
}

/// Ends a stream of append responses with an error once the WAL has lacked disk space too long.
pub(super) fn fail_when_stalled<S, T>(
    responses: S,
    space: &Space,
) -> impl Stream<Item = Result<T, Status>> + use<S, T>
where
    S: Stream<Item = Result<T, Status>>,
{
    let mut stalls = space.log_stalls();
    let overdue = async move {
        while stalls.wait_for(|stalled| *stalled).await.is_ok() {
            if timeout(STALL_TIMEOUT, stalls.wait_for(|stalled| !stalled)).await.is_err() {
                return no_space();
            }
        }
        std::future::pending().await
    };
    until_error(responses, overdue)
}

fn no_space() -> Status {
    Status::unavailable("the disk of this member is full")
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::{poll, stream};

    use super::*;
    use etcd_proto::peer::Entry;

    #[tokio::test]
    async fn entries_wait_for_a_stalled_log_and_heartbeats_do_not() {
        let space = Space::unlimited();
        space.set_log_stalled(true);
        let entries = AppendRequest { entries: vec![Entry::default()], ..Default::default() };
        let requests = stream::iter([Ok(AppendRequest::default()), Ok(entries.clone())]);
        let mut requests = pin!(hold_entries(requests, &space));
        assert_eq!(requests.next().await.unwrap().unwrap(), AppendRequest::default());
        assert!(poll!(requests.next()).is_pending());
        space.set_log_stalled(false);
        assert_eq!(requests.next().await.unwrap().unwrap(), entries);
    }

    #[tokio::test]
    async fn responses_end_as_they_would_or_fail_after_a_long_stall() {
        let space = Space::unlimited();
        assert_eq!(fail_when_stalled(stream::iter([Ok(1), Ok(2)]), &space).count().await, 2);
        let mut responses = pin!(fail_when_stalled(stream::pending::<Result<(), _>>(), &space));
        space.set_log_stalled(true);
        assert_eq!(responses.next().await.unwrap().unwrap_err().message(), no_space().message());
    }
}
