//! Append streams of a follower whose log waits for disk space.
//!
//! Entries are held back in the stream, so that they do not pile up in memory and go on as soon as there is space. If
//! none comes, the stream fails: a leader does not purge entries that are in flight, and would fill its own disk.

use std::future::ready;
use std::time::Duration;

use futures::{Stream, StreamExt};
use tokio::time::timeout;
use tonic::Status;

use crate::proto::peer::AppendRequest;
use crate::storage::disk_space::Space;

/// How long a stream waits for space. After that the leader pauses between its attempts.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Holds back requests with entries while the log is stalled; heartbeats have their own streams.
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
                // Longer than the responses wait, so that the leader sees an error and not an orderly end.
                let resumed = timeout(2 * STALL_TIMEOUT, stalls.wait_for(|stalled| !stalled));
                resumed.await.map(drop).map_err(|_| no_space())?;
            }
            request
        }
    })
}

/// Ends `responses` with an error once the log has been stalled for too long.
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
                return Some(Err(no_space()));
            }
        }
        std::future::pending().await
    };
    // `None` marks the end of the responses, which `select` alone would wait beyond.
    let responses = responses.map(Some).chain(futures::stream::iter([None]));
    futures::stream::select(responses, futures::stream::once(overdue))
        .scan((), |(), response| ready(response))
}

fn no_space() -> Status {
    Status::unavailable("the disk of this member is full")
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::{poll, stream};

    use super::*;
    use crate::proto::peer::Entry;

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
