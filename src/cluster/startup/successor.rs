//! Ends a member whose history `etcd recover` has replaced.
//!
//! The member finds that out from its own peers, or from those that it was forced to leave, and nobody
//! calls it to say so. A copy that is recovered at another address, as for a drill, therefore stops nothing.

use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use tokio::time::{sleep, timeout};

use super::inquiry::parse;
use super::probe::{self, Dialer};
use etcd_base::tasks::{Stage, Supervisor};
use etcd_config::Config;
use etcd_consensus::{ConsensusError, Node};
use etcd_lifecycle::ListedCluster;
use etcd_net::transport::Credentials;

/// The longest time by which a silent peer delays a start.
const MAX_TIMEOUT: Duration = Duration::from_secs(4);
const PAUSE: Duration = Duration::from_secs(1);
/// How often a forced member asks the members that it has left, which it does not call otherwise.
const POLL_INTERVAL: Duration = Duration::from_secs(4);

/// Calls the other members, and ends this one if any has a history that replaces its own.
pub async fn check_not_replaced(
    config: &Config,
    credentials: Option<&Credentials>,
    node: &Node,
) -> Result<(), ConsensusError> {
    let own = node.lineage().history;
    let members = node.members();
    let others = members.iter().filter(|member| member.id != node.id());
    let departure = node.departure();
    let ids = Vec::from_iter(others.clone().map(|member| member.id));
    let urls = parse(others.flat_map(|member| &member.peer_urls).chain(&departure.peer_urls));
    let urls = probe::distinct(config, urls);
    let successor = |cluster: &ListedCluster| {
        let witness = cluster.witness.as_ref()?;
        departure.with(own).find_map(|history| witness.succeeds(history))
    };
    // A handshake and a request take four round trips. No client waits for a removed member.
    let limit = match node.removed().now_or_never() {
        Some(()) => probe::JOIN_TIMEOUT,
        None => MAX_TIMEOUT.min(2 * config.member.election_timeout),
    };
    let dialer = Dialer::for_member(config, credentials);
    // A member that accepts this one's calls has the same history. Those calls may go through its
    // tunnel while the lookup of its name still waits for a silent name server.
    let all_accept = async {
        sleep(limit / 2).await;
        departure.is_empty()
            && !join_all(ids.iter().map(|id| node.responds(*id))).await.contains(&false)
    };
    let lists = tokio::select! {
        biased;
        lists = probe::clusters(&urls, dialer, limit, |_, it| successor(it).is_some()) => lists,
        true = all_accept => return Ok(()),
    };
    match lists.views.iter().find_map(|(_, cluster)| successor(cluster)) {
        Some(successor) => {
            node.give_way_to(successor);
            Err(ConsensusError::Replaced(node.id()))
        }
        None => Ok(()),
    }
}

/// Repeats [`check_not_replaced`] whenever a peer disowns this member, and regularly on a forced one.
pub fn watch_for_successor(
    config: &Config,
    credentials: Option<Credentials>,
    node: Node,
    supervisor: &Supervisor,
) {
    let config = config.clone();
    let watch = async move {
        loop {
            if node.departure().is_empty() {
                node.disowned().await;
            } else {
                let _ = timeout(POLL_INTERVAL, node.disowned()).await;
            }
            // The supervisor has the error already.
            let _ = check_not_replaced(&config, credentials.as_ref(), &node).await;
            sleep(PAUSE).await;
        }
    };
    supervisor.spawn_until_stop("successor", Stage::Maintenance, watch);
}
