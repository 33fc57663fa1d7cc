//! Joining a running cluster: who we are there, and whether the flags describe it.

use futures::future::join_all;

use super::probe::{self, ListedCluster, ListedMember};
use super::resolve::resolve;
use crate::config::{Config, InitialMember};
use crate::transport::Credentials;
use crate::types::identity::Identity;
use crate::types::ids::{ClusterId, MemberId};
use crate::types::url::Url;
use crate::types::version::{self, Minor};

/// Why a cluster cannot be joined; the sentences are etcd's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    /// No member answered with the member list.
    #[error(
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from the \
         given URLs"
    )]
    NoAnswer,
    /// The one that answered knows no members.
    #[error(
        "cannot fetch cluster info from peer urls: failed to get raft cluster member(s) from the \
         given URLs"
    )]
    Empty,
    /// `--initial-cluster` names more or fewer members than there are.
    #[error("error validating peerURLs {cluster}: member count is unequal")]
    Count {
        /// The cluster as one of its members describes it.
        cluster: String,
    },
    /// A member of the cluster is missing in `--initial-cluster`.
    #[error(
        "error validating peerURLs {cluster}: PeerURLs: no match found for existing member ({id}, \
         [{urls}]), last resolver error ({reason})"
    )]
    NoMatch {
        /// The cluster as one of its members describes it.
        cluster: String,
        /// The member.
        id: MemberId,
        /// Where it is reached.
        urls: String,
        /// Why a name was not resolved, if one was not.
        reason: String,
    },
    /// This node has no data, and the cluster knows it as one that has served. It would vote again in terms in which it
    /// has voted.
    #[error(
        "member {0} has lost data: it has served in this cluster, and its data directory is empty. If --data-dir \
         is wrong, correct it. {advice}",
        advice = .0.replacement_advice()
    )]
    LostData(MemberId),
    /// The members work at a version this node does not speak.
    #[error("incompatible with current running cluster: it works at version {0}")]
    Version(String),
    /// `--initial-cluster` gives another member the name of this one.
    #[error(
        "{fault}; --initial-cluster calls {url} {name:?} too, and this member is not advertised there: \
         if another one is, give this one a name of its own, in --name and in --initial-cluster"
    )]
    SameName {
        /// What came of it.
        fault: Box<JoinError>,
        /// The name.
        name: String,
        /// Where the other one is.
        url: String,
    },
}

/// Asks the other members of `--initial-cluster` who belongs to their cluster, and finds this node among
/// them by its addresses. Tells where all of them are, too.
pub(super) async fn join(
    config: &Config,
    credentials: Option<&Credentials>,
) -> Result<(Identity, Vec<(MemberId, Vec<String>)>), JoinError> {
    let joined = join_listed_cluster(config, credentials).await;
    joined.map_err(|fault| match stray(config) {
        Some(url) => {
            let (fault, name) = (Box::new(fault), config.member.name.clone());
            JoinError::SameName { fault, name, url: url.to_string() }
        }
        None => fault,
    })
}

/// An address that `--initial-cluster` has under this node's name, and that is not this node's.
fn stray(config: &Config) -> Option<&Url> {
    let advertised = &config.member.initial_advertise_peer_urls;
    config.own_initial_urls().ok()?.iter().find(|url| !advertised.contains(url))
}

async fn join_listed_cluster(
    config: &Config,
    credentials: Option<&Credentials>,
) -> Result<(Identity, Vec<(MemberId, Vec<String>)>), JoinError> {
    let others = probe::others(config);
    let listed = probe::first_cluster(&others, credentials).await;
    let (url, cluster) = listed.ok_or(JoinError::NoAnswer)?;
    if cluster.members.is_empty() {
        return Err(JoinError::Empty);
    }
    let own = matched(config, &cluster).await?;
    if cluster.members.iter().any(|listed| listed.id == own.0 && listed.has_served()) {
        return Err(JoinError::LostData(own));
    }
    let name = &config.member.name;
    if let Some(other) = cluster.members.iter().find(|it| it.name == *name && it.id != own.0) {
        let other = MemberId(other.id);
        tracing::warn!(name, "remote-peer-id" = %other, "another member has the name of this one");
    }
    match probe::versions(&url, credentials).await {
        Ok(versions) if !is_spoken(&versions.cluster) => {
            return Err(JoinError::Version(versions.cluster));
        }
        Ok(versions) => {
            let (server, cluster) = (versions.server, versions.cluster);
            tracing::info!(address = %url, server, cluster, "joining a running cluster");
        }
        Err(error) => tracing::warn!(address = %url, %error, "failed to get version"),
    }
    let members = cluster.members.into_iter().map(|listed| (MemberId(listed.id), listed.peer_urls));
    Ok((Identity { member: own, cluster: cluster.id }, members.collect()))
}

/// The id of this node in a cluster all of whose members the flags name, by their addresses: names
/// are not compared, as in etcd.
async fn matched(config: &Config, cluster: &ListedCluster) -> Result<MemberId, JoinError> {
    let named = &config.cluster.initial_members;
    if named.len() != cluster.members.len() {
        return Err(JoinError::Count { cluster: describe(cluster) });
    }
    let (mut found, mut differing) = (Vec::new(), Vec::new());
    let mut left: Vec<&InitialMember> = named.iter().collect();
    for listed in &cluster.members {
        match left.iter().position(|(_, urls)| is_written_alike(listed, urls)) {
            Some(place) => found.push((listed.id, &left.remove(place).0)),
            None => differing.push(listed),
        }
    }
    // Nothing else is looked up: the name of a member that is gone may lead nowhere any more.
    let reached = join_all(differing.iter().map(|listed| addresses(listed)));
    let written = join_all(left.iter().map(|(_, urls)| resolve(urls)));
    let (reached, written) = tokio::join!(reached, written);
    let mut left: Vec<_> = left.into_iter().map(|(name, _)| name).zip(written).collect();
    for (listed, reached) in differing.into_iter().zip(reached) {
        let place = left.iter().position(|(_, written)| reached.is_ok() && *written == reached);
        let Some(place) = place else {
            let reasons = left.into_iter().filter_map(|(_, written)| written.err());
            let reason = reached.err().into_iter().chain(reasons).next();
            let (id, urls) = (MemberId(listed.id), listed.peer_urls.join(" "));
            let reason = reason.unwrap_or_else(|| "<nil>".to_owned());
            return Err(JoinError::NoMatch { cluster: describe(cluster), id, urls, reason });
        };
        found.push((listed.id, left.remove(place).0));
    }
    // Every member has a name of its own, so one of them was ours.
    let own = found.into_iter().find(|(_, name)| **name == config.member.name);
    own.map(|(id, _)| MemberId(id)).ok_or_else(|| JoinError::Count { cluster: describe(cluster) })
}

pub(super) fn is_written_alike(listed: &ListedMember, urls: &[Url]) -> bool {
    let mut written: Vec<String> = urls.iter().map(ToString::to_string).collect();
    let mut reached = listed.peer_urls.clone();
    written.sort_unstable();
    reached.sort_unstable();
    written == reached
}

async fn addresses(listed: &ListedMember) -> Result<Vec<String>, String> {
    let urls: Result<Vec<Url>, _> = listed.peer_urls.iter().map(|url| Url::parse(url)).collect();
    resolve(&urls.map_err(|error| error.to_string())?).await
}

/// A cluster on one line, as etcd prints it.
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

/// Whether this node speaks a cluster's version; one that is not decided yet is no hindrance.
fn is_spoken(cluster: &str) -> bool {
    let bounds = (Minor::read(version::MIN_CLUSTER), Minor::read(version::CLUSTER));
    Minor::read(cluster).is_none_or(|theirs| {
        let (least, most) = bounds;
        least.is_some_and(|least| theirs >= least) && most.is_some_and(|most| theirs <= most)
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    fn listed(id: u64, url: &str) -> ListedMember {
        let (name, client_urls) = (String::new(), Vec::new());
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
    async fn we_are_who_is_reached_where_we_are() {
        let members = vec![listed(1, "http://127.0.0.1:1"), listed(2, "http://127.0.0.1:2")];
        let cluster = ListedCluster { id: ClusterId(7), members };
        let flags = config(&[("other", "http://127.0.0.1:1"), ("b", "http://127.0.0.1:2")]);
        assert_eq!(matched(&flags, &cluster).await, Ok(MemberId(2)));
        let fewer = config(&[("b", "http://127.0.0.1:2")]);
        let fault = matched(&fewer, &cluster).await.unwrap_err().to_string();
        assert!(fault.ends_with("member count is unequal"), "{fault}");
        let moved = config(&[("other", "http://127.0.0.1:9"), ("b", "http://127.0.0.1:2")]);
        let fault = matched(&moved, &cluster).await.unwrap_err().to_string();
        assert!(fault.contains("no match found for existing member (1, "), "{fault}");
    }

    /// A look-up would take half a minute.
    #[tokio::test]
    async fn the_name_of_a_dead_member_is_not_looked_up() {
        let members = vec![listed(1, "http://gone.invalid:1"), listed(2, "http://127.0.0.1:2")];
        let cluster = ListedCluster { id: ClusterId(7), members };
        let flags = config(&[("b", "http://localhost:2"), ("gone", "http://gone.invalid:1")]);
        let limit = Duration::from_secs(20);
        assert_eq!(timeout(limit, matched(&flags, &cluster)).await, Ok(Ok(MemberId(2))));
    }

    #[test]
    fn versions_above_ours_are_not_spoken() {
        for (version, spoken) in
            [("3.5.0", true), ("3.0.0", true), ("3.6.0", false), ("2.3.0", false), ("", true)]
        {
            assert_eq!(is_spoken(version), spoken, "{version}");
        }
    }
}
