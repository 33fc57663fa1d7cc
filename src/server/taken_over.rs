//! Finds out which members take the new certificates, so that the member list can show them with TLS.
//!
//! The members are asked, because the replicated state cannot say it: those that have not been taken
//! over, or have gone back, know nothing of the transition.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use etcd_api::Backend;
use etcd_base::tasks::{Stage, Supervisor, until_tick};
use etcd_base::types::transition::Transition;
use etcd_base::types::url::Url;
use etcd_cluster::startup::progress_at;
use etcd_config::Config;
use etcd_net::transport::Credentials;
use etcd_proto::etcdserverpb::Member;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps [`Backend::listed_urls`] current, until the members have published URLs with TLS.
pub(super) fn follow(
    config: &Config,
    peer: &Credentials,
    backend: &Arc<Backend>,
    supervisor: &Supervisor,
) {
    backend.listed_urls.prefer_tls();
    let (config, peer, backend) = (config.clone(), peer.clone(), Arc::clone(backend));
    supervisor.spawn_until_stop("taken-over", Stage::Maintenance, async move {
        loop {
            let mut members = backend.members();
            members.retain(|it| parse(&it.client_ur_ls).iter().any(|url| !url.scheme.is_tls()));
            if peer.transition() == Some(Transition::Open) {
                members.retain(|member| member.id != backend.member.0);
                let calls = members.into_iter().map(|it| ask(it, &config, &peer, &backend));
                join_all(calls).await;
            } else if members.is_empty() {
                return backend.listed_urls.show_as_published();
            } else {
                // `finish` has found all members taken over. One that has restarted since the end
                // would respond like one that has not been.
                backend.listed_urls.prefer_tls();
            }
            tokio::time::sleep(until_tick(POLL_INTERVAL)).await;
        }
    });
}

/// The last response stands while the member gives none.
async fn ask(member: Member, config: &Config, peer: &Credentials, backend: &Backend) {
    if let Ok(progress) = progress_at(config, Some(peer), &parse(&member.peer_ur_ls)).await {
        let own_ca = peer.certificate().map(|own| own.issuer);
        let has_same_cas = progress.is_some_and(|other| Some(other.peer_ca) == own_ca);
        backend.listed_urls.note(member.id, has_same_cas);
    }
}

fn parse(urls: &[String]) -> Vec<Url> {
    urls.iter().filter_map(|url| Url::parse(url).ok()).collect()
}
