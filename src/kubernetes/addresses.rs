//! Follows the addresses of the pods in the EndpointSlices from which the cluster's DNS is made.
//! With a DNS cache, two pods that restart in turn would each dial the other's old address.
//!
//! To verify a peer by these addresses is as strict as a DNS lookup, even if its key was stolen. An
//! address that the peer announces would prove nothing.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use crate::{POLL_INTERVAL, Pod, RETRY, quiet_log};
use etcd_net::transport::hosts::{self, Table};

/// How long addresses are used while the API does not respond: the usual TTL of their DNS records.
const MAX_AGE: Duration = Duration::from_secs(30);

/// Reads the addresses now, and from then on in a task.
pub(crate) async fn start(pod: &Pod) {
    let mut result = refresh(pod).await;
    let follower = pod.clone();
    pod.spawn("addresses", async move {
        let mut read_at = Instant::now();
        let quiet = quiet_log();
        loop {
            match result {
                Ok(()) => read_at = Instant::now(),
                Err(error) if read_at.elapsed() >= MAX_AGE => {
                    hosts::set(None);
                    quiet.log(|_| {
                        tracing::warn!(error, "cannot read the addresses of the pods; using DNS");
                    });
                }
                Err(_) => {}
            }
            sleep(RETRY).await;
            let _ = timeout(POLL_INTERVAL.saturating_sub(RETRY), hosts::wanted()).await;
            result = refresh(&follower).await;
        }
    });
}

async fn refresh(pod: &Pod) -> Result<(), String> {
    let domain = pod.peer_url.host().split_once('.').map_or("", |(_, domain)| domain);
    let service = domain.split('.').next().unwrap_or(domain);
    let hosts = pod.api.hosts(service).await;
    pod.note_object("service", service, hosts.as_ref().is_ok_and(|it| it.contains_key(pod.name())));
    let hosts = hosts?;
    hosts::set(Some(Table { domain: domain.to_owned(), hosts }));
    Ok(())
}
