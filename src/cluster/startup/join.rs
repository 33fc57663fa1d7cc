//! Joining a running cluster: finds this member in its list, and checks that it speaks the protocol.

use futures::future::join_all;

use super::founders::PlanError;
use super::inquiry::{Inquiry, parse};
use super::probe::{self, Dialer};
use super::programs::is_go_etcd;
use super::repair_messages::DEFAULTS_3_3_PATH;
use super::resolve::resolve;
use etcd_base::types::ids::{ClusterId, MemberId};
use etcd_base::types::url::Url;
use etcd_base::types::version::{self, Minor};
use etcd_config::{Config, InitialMember};
use etcd_lifecycle::origin::Origin;
use etcd_lifecycle::{JoinError, ListedCluster, ListedMember, Refusal};

impl Inquiry<'_> {
    /// Fails unless this program can be the member `own` of the cluster that `url` has listed.
    pub async fn check_can_join(
        &self,
        own: MemberId,
        url: &Url,
        cluster: &ListedCluster,
    ) -> Result<(), PlanError> {
        let checked = check_program(self.initial_config(), self.dialer(), url, cluster, own).await;
        checked.map_err(|error| self.explain(error.into()).into())
    }

    /// Whether another member of `cluster` serves API version 2 with the defaults of etcd 3.3.
    pub async fn has_defaults_3_3(&self, own: MemberId, cluster: &ListedCluster) -> bool {
        let origin = cluster.witness.as_ref().and_then(|witness| witness.origin.as_ref());
        if origin == Some(&Origin::Bootstrapped) {
            return false;
        }
        let others = cluster.members.iter().filter(|member| member.id != own.0);
        let urls = parse(others.flat_map(|member| &member.peer_urls));
        let limit = probe::RESTART_TIMEOUT + self.initial_config().member.election_timeout;
        let request = |url| probe::get::<bool>(url, DEFAULTS_3_3_PATH, self.dialer(), limit);
        probe::survey(&urls, request, |_, has| *has).await.views.iter().any(|(_, has)| *has)
    }

    /// Adds to a failed join that `--initial-cluster` gives this member's name to another one.
    pub fn explain(&self, refusal: Refusal) -> Refusal {
        let config = self.initial_config();
        match (refusal, foreign_url(config).filter(|_| self.facts.initial.is_some())) {
            (Refusal::Join(cause), Some(url)) => {
                let name = config.member.name.clone();
                JoinError::SameName { cause: Box::new(cause), name, url: url.to_string() }.into()
            }
            (refusal, _) => refusal,
        }
    }
}

/// A URL that `--initial-cluster` lists under this member's name but that it does not advertise.
fn foreign_url(config: &Config) -> Option<&Url> {
    let advertised = &config.member.initial_advertise_peer_urls;
    config.own_initial_urls().ok()?.iter().find(|url| !advertised.contains(url))
}

async fn check_program(
    config: &Config,
    dialer: Dialer<'_>,
    url: &Url,
    cluster: &ListedCluster,
    own: MemberId,
) -> Result<(), JoinError> {
    if is_go_etcd(url, dialer).await {
        return Err(JoinError::GoEtcd(url.to_string()));
    }
    let name = &config.member.name;
    if let Some(other) = cluster.members.iter().find(|it| it.name == *name && it.id != own.0) {
        let other = MemberId(other.id);
        tracing::warn!(name, "remote-peer-id" = %other, "another member has the same name as this member");
    }
    match probe::versions(url, dialer).await {
        Ok(versions) if !is_supported(&versions.cluster) => {
            return Err(JoinError::Version(versions.cluster));
        }
        Ok(versions) => {
            let server = versions.server;
            let cluster = versions.cluster;
            tracing::info!(address = %url, server, cluster, "joining a running cluster");
        }
        Err(failure) => {
            tracing::warn!(address = %url, error = failure.reason, "failed to get version")
        }
    }
    Ok(())
}

/// Matches every member of `cluster` with an `--initial-cluster` entry, and returns this member's
/// ID. As in etcd, members are matched by peer URLs, not by name. This is for a member whose
/// advertised URLs are not listed as they are written.
pub(super) async fn find_local_member(
    config: &Config,
    cluster: &ListedCluster,
) -> Result<MemberId, JoinError> {
    let named = &config.cluster.initial_members;
    if named.len() != cluster.members.len() {
        return Err(JoinError::Count { cluster: describe(cluster) });
    }
    let mut found = Vec::new();
    let mut differing = Vec::new();
    let mut left: Vec<&InitialMember> = named.iter().collect();
    for listed in &cluster.members {
        match left.iter().position(|(_, urls)| listed.has_urls(urls)) {
            Some(index) => found.push((listed.id, &left.remove(index).0)),
            None => differing.push(listed),
        }
    }
    // Resolve only URLs that differ as text: the host name of a dead member may no longer resolve.
    let reached = join_all(differing.iter().map(|listed| addresses(listed)));
    let written = join_all(left.iter().map(|(_, urls)| resolve(urls)));
    let (reached, written) = tokio::join!(reached, written);
    let mut left: Vec<_> = left.into_iter().map(|(name, _)| name).zip(written).collect();
    for (listed, reached) in differing.into_iter().zip(reached) {
        let index = left.iter().position(|(_, written)| reached.is_ok() && *written == reached);
        let Some(index) = index else {
            let reasons = left.into_iter().filter_map(|(_, written)| written.err());
            let reason = reached.err().into_iter().chain(reasons).next();
            let id = MemberId(listed.id);
            let urls = listed.peer_urls.join(" ");
            let reason = reason.unwrap_or_else(|| "<nil>".to_owned());
            return Err(JoinError::NoMatch { cluster: describe(cluster), id, urls, reason });
        };
        found.push((listed.id, left.remove(index).0));
    }
    // Every `--initial-cluster` entry was matched, so one of them has this member's name.
    let own = found.into_iter().find(|(_, name)| **name == config.member.name);
    own.map(|(id, _)| MemberId(id)).ok_or_else(|| JoinError::Count { cluster: describe(cluster) })
}

async fn addresses(listed: &ListedMember) -> Result<Vec<String>, String> {
    let urls: Result<Vec<Url>, _> = listed.peer_urls.iter().map(|url| Url::parse(url)).collect();
    resolve(&urls.map_err(|error| error.to_string())?).await
}

/// Formats a cluster on one line, as in etcd's error messages.
fn describe(cluster: &ListedCluster) -> String {
    let member = |listed: &ListedMember| {
        format!(
            "&{{ID:{} Name:{} PeerURLs:[{}]}}",
            MemberId(listed.id),
            listed.name,
            listed.peer_urls.join(" ")
        )
    };
    let members: Vec<String> = cluster.members.iter().map(member).collect();
    let ClusterId(id) = cluster.id;
    format!("{{ClusterID:{id:x} Members:[{}] RemovedMemberIDs:[]}}", members.join(" "))
}

/// Whether this release supports a cluster version as reported on the peer port. That is the stored
/// version, which `--emulated-version` does not affect. An undecided version is accepted.
fn is_supported(cluster: &str) -> bool {
    let bounds = (Minor::read(version::MIN_CLUSTER), Minor::read(version::CLUSTER));
    Minor::read(cluster).is_none_or(|theirs| {
        let (min, max) = bounds;
        min.is_some_and(|min| theirs >= min) && max.is_some_and(|max| theirs <= max)
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    fn listed(id: u64, url: &str) -> ListedMember {
        let name = String::new();
        let client_urls = Vec::new();
        ListedMember { id, peer_urls: vec![url.to_owned()], name, client_urls, is_learner: false }
    }

    fn config(members: &[(&str, &str)]) -> Config {
        let mut config = Config::default();
        config.member.name = "b".into();
        config.cluster.initial_members = members
            .iter()
            .map(|(name, url)| ((*name).to_owned(), vec![Url::parse(url).unwrap()]))
            .collect();
        config
    }

    #[tokio::test]
    async fn the_local_member_is_found_by_its_peer_urls() {
        let members = vec![listed(1, "http://127.0.0.1:1"), listed(2, "http://127.0.0.1:2")];
        let cluster = ListedCluster { id: ClusterId(7), members, witness: None };
        let flags = config(&[("other", "http://127.0.0.1:1"), ("b", "http://127.0.0.1:2")]);
        assert_eq!(find_local_member(&flags, &cluster).await, Ok(MemberId(2)));
        let fewer = config(&[("b", "http://127.0.0.1:2")]);
        let cause = find_local_member(&fewer, &cluster).await.unwrap_err().to_string();
        assert!(cause.ends_with("member count is unequal"), "{cause}");
        let moved = config(&[("other", "http://127.0.0.1:9"), ("b", "http://127.0.0.1:2")]);
        let cause = find_local_member(&moved, &cluster).await.unwrap_err().to_string();
        assert!(cause.contains("no match found for existing member (1, "), "{cause}");
    }

    /// Joining must skip the DNS lookup of a dead member's host, which would take half a minute.
    #[tokio::test]
    async fn the_name_of_a_dead_member_is_not_looked_up() {
        let members = vec![listed(1, "http://gone.invalid:1"), listed(2, "http://127.0.0.1:2")];
        let cluster = ListedCluster { id: ClusterId(7), members, witness: None };
        let flags = config(&[("b", "http://localhost:2"), ("gone", "http://gone.invalid:1")]);
        let limit = Duration::from_secs(20);
        assert_eq!(timeout(limit, find_local_member(&flags, &cluster)).await, Ok(Ok(MemberId(2))));
    }

    #[test]
    fn cluster_versions_outside_the_peer_protocol_are_unsupported() {
        for (version, supported) in
            [("3.5.0", true), ("3.0.0", true), ("3.6.0", false), ("2.3.0", false), ("", true)]
        {
            assert_eq!(is_supported(version), supported, "{version}");
        }
    }
}
