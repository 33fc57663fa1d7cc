//! Fails over from a member that cannot serve: one that is partitioned, hangs, or has fallen
//! behind.
//!
//! Such a member keeps its connections open, and a write that it holds must not be resent
//! elsewhere. So each member in use is probed with a linearizable read, which succeeds only with a
//! quorum. The proxy abandons it only if another member passes the probe while it does not. That
//! needs no knowledge of the cluster's timers, and an election or a slow network, which delays all
//! members alike, breaks no connection.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout};

use super::http::is_refusal;
use super::upstream::Upstream;
use etcd_net::client::Client;
use etcd_proto::etcdserverpb::RangeRequest;

/// Time between two probes of a healthy member.
const INTERVAL: Duration = Duration::from_millis(500);
/// How long a member may fail the probe before the others are probed.
const HEAD_START: Duration = Duration::from_millis(250);
/// How much longer the member in use may fail the probe once another member has passed it.
const GRACE: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn monitor(upstream: Arc<Upstream>) {
    let mut monitored = HashSet::new();
    let mut monitors = FuturesUnordered::new();
    loop {
        for endpoint in endpoints(&upstream) {
            if monitored.insert(endpoint.clone()) {
                monitors.push(monitor_endpoint(&upstream, endpoint));
            }
        }
        tokio::select! {
            Some(removed) = monitors.next() => drop(monitored.remove(&removed)),
            () = sleep(INTERVAL) => {}
        }
    }
}

fn endpoints(upstream: &Upstream) -> Vec<String> {
    upstream.client().endpoints().iter().map(|endpoint| endpoint.text.clone()).collect()
}

/// Probes one endpoint until it is neither configured nor in use, then returns it.
async fn monitor_endpoint(upstream: &Upstream, endpoint: String) -> String {
    let state = upstream.availability.of(&endpoint);
    let mut probe = None;
    loop {
        sleep(INTERVAL).await;
        let (listed, others): (Vec<_>, Vec<_>) =
            endpoints(upstream).into_iter().partition(|one| *one == endpoint);
        if listed.is_empty() && !state.is_in_use() {
            upstream.availability.forget(&endpoint);
            return endpoint;
        }
        if others.is_empty() || !(state.is_in_use() || state.is_avoided()) {
            probe = None;
            continue;
        }
        probe = probe.or_else(|| probe_client(upstream, &endpoint));
        let Some(client) = &probe else { continue };
        let serves = if state.is_in_use() {
            tokio::select! {
                biased;
                () = until_serving(client) => true,
                other = replacement(upstream, &others) => {
                    tracing::warn!(
                        endpoint,
                        other,
                        "failing over from an unavailable member to a healthy member"
                    );
                    state.leave();
                    // Reconnect for the next probe: the old connection may be dead for good.
                    probe = None;
                    false
                }
            }
        } else {
            is_serving(client).await
        };
        if serves && state.restore() {
            tracing::info!(endpoint, "a member that was unavailable is serving again");
        }
    }
}

fn probe_client(upstream: &Upstream, endpoint: &str) -> Option<Client> {
    let client = upstream.probe_client(endpoint);
    client.inspect_err(|error| tracing::warn!(%error, endpoint, "cannot probe a member")).ok()
}

/// Resolves to another endpoint that passes the probe, after a grace period for the member in use.
async fn replacement<'a>(upstream: &Upstream, others: &'a [String]) -> &'a str {
    sleep(HEAD_START).await;
    let mut probes = FuturesUnordered::new();
    for other in others {
        let Some(client) = probe_client(upstream, other) else { continue };
        probes.push(async move {
            // Time only the second successful probe: the first may have waited for an election.
            until_serving(&client).await;
            let start = Instant::now();
            until_serving(&client).await;
            sleep(GRACE + 2 * start.elapsed()).await;
            other.as_str()
        });
    }
    if let Some(other) = probes.next().await {
        return other;
    }
    std::future::pending().await
}

async fn until_serving(client: &Client) {
    while !is_serving(client).await {
        sleep(RETRY_PAUSE).await;
    }
}

/// Probes with a linearizable read. The proxy has no credentials, but a member checks permissions
/// only after it has confirmed the read index, so an authentication error counts as success.
async fn is_serving(client: &Client) -> bool {
    let request =
        RangeRequest { key: "health".into(), count_only: true, ..RangeRequest::default() };
    let response = timeout(PROBE_TIMEOUT, client.kv().range(request)).await;
    response.is_ok_and(|response| response.err().is_none_or(|status| is_refusal(status.code())))
}
