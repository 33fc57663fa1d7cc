//! `--endpoints-auto-sync-interval`: keeps the endpoints in sync with the member list.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::upstream::Upstream;
use etcd_proto::etcdserverpb::MemberListRequest;

const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// Periodically replaces the endpoints by the client URLs of the voting members.
pub(super) async fn follow_members(upstream: Arc<Upstream>, interval: Duration) {
    loop {
        sleep(interval).await;
        let mut cluster = upstream.client().cluster();
        let listed = cluster.member_list(MemberListRequest { linearizable: false });
        let members = match timeout(LIST_TIMEOUT, listed).await {
            Ok(Ok(response)) => response.into_inner().members,
            Ok(Err(status)) => {
                tracing::warn!(error = status.message(), "cannot list the members");
                continue;
            }
            Err(_) => {
                tracing::warn!(
                    "the cluster did not return its member list within {LIST_TIMEOUT:?}"
                );
                continue;
            }
        };
        // A learner does not serve all requests, and a member that has not started has no client
        // URL yet.
        let voters = members.into_iter().filter(|member| !member.is_learner);
        let mut endpoints: Vec<String> = voters.flat_map(|member| member.client_ur_ls).collect();
        endpoints.sort_unstable();
        if endpoints.is_empty() || endpoints == upstream.endpoints() {
            continue;
        }
        match upstream.set_endpoints(endpoints.clone()) {
            Ok(()) => tracing::info!(?endpoints, "the members of the cluster have changed"),
            Err(error) => {
                tracing::warn!(%error, ?endpoints, "cannot update the proxy's endpoints to the members' client URLs")
            }
        }
    }
}
