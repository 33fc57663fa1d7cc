//! Retrying broken watch and keep-alive streams.

use std::time::Duration;

use tonic::{Code, Status};

use crate::client::Client;

/// Pause before a broken stream is opened again.
const PAUSE: Duration = Duration::from_millis(100);

/// Whether a stream that failed with `status` may succeed on another connection.
pub(in crate::ctl) fn is_retryable(status: &Status) -> bool {
    let passing = matches!(
        status.code(),
        Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled
    ) && !status.message().starts_with("etcdserver: permission");
    // Our server says "try again" when too many clients log in at once, as after a restart.
    passing || status.message().ends_with("try again")
}

/// Pauses, then returns the client with which to reopen a broken stream. After a broken connection
/// the client picks another endpoint by itself; after an error from a server, such as "no leader",
/// it is moved to the next endpoint.
pub(in crate::ctl) async fn resume_elsewhere(client: &Client, status: &Status) -> Client {
    tokio::time::sleep(PAUSE).await;
    let said_so = status.message().starts_with("etcdserver: ");
    if said_so { client.elsewhere() } else { client.clone() }
}
