//! Finds out whether the cluster's calls to a member arrive at this process. Neither the listen URLs
//! nor a connection to the own peer URL show that, because of proxies, NAT and local host names.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;

use super::error::ServerError;
use super::listeners::Listeners;
use etcd_api::interim;
use etcd_base::types::identity::Identity;

/// A leader gives up a dead connection within two election timeouts, and then connects again.
const ELECTION_TIMEOUTS: u32 = 3;
/// Covers busy machines whose election timeout is short.
const MARGIN: Duration = Duration::from_secs(2);

pub(super) async fn is_called(
    own: Identity,
    bound: &Listeners,
    election_timeout: Duration,
) -> Result<bool, ServerError> {
    let called = Arc::new(Notify::new());
    let peer_port = interim::awaiting_call(own, Arc::clone(&called));
    let listeners = bound.serve_for_a_while(&peer_port, &interim::starting())?;
    let call = timeout(ELECTION_TIMEOUTS * election_timeout + MARGIN, called.notified()).await;
    listeners.stop().await;
    Ok(call.is_ok())
}
