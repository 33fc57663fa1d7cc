//! Requests to the other members of a Go etcd's cluster: before a conversion, and after it.

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};

use super::probe::{self, Dialer};
use super::programs::{TIMEOUT, is_go_etcd, urls};
use super::repair_messages::STANDING_PATH;
use etcd_base::types::identity::Identity;
use etcd_config::Config;
use etcd_consensus::Member;
use etcd_lifecycle::{Failure, ListedCluster, Standing};
use etcd_net::transport::Credentials;

/// Yields a [`GoLogEnd`], if the member has not served since its conversion when it starts.
pub const GO_LOG_PATH: &str = "/members/go-log";

/// Where the Go etcd's log of a converted member ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GoLogEnd {
    pub identity: Identity,
    /// Term and index.
    pub position: (u64, u64),
    /// Whether clients had used API version 2 by then.
    pub has_v2: bool,
}

impl GoLogEnd {
    /// Whether this stands for a member that works, and has nothing to bring along.
    pub fn is_blank(&self) -> bool {
        self.position == (0, 0)
    }
}

/// The ends of enough other voters to make a majority with `own`; `None` if too few respond.
pub async fn go_log_ends(
    config: &Config,
    credentials: Option<&Credentials>,
    own: Identity,
    members: &[Member],
) -> Option<Vec<GoLogEnd>> {
    let dialer = Dialer::for_member(config, credentials);
    let voters = members.iter().filter(|member| !member.is_learner).count();
    let mut calls = FuturesUnordered::new();
    for member in members.iter().filter(|it| !it.is_learner && it.id != own.member) {
        calls.push(log_end(member, Identity { member: member.id, ..own }, dialer));
    }
    let counted = voters - calls.len();
    let mut ends: Vec<GoLogEnd> = Vec::new();
    while 2 * (counted + ends.len()) <= voters {
        ends.extend(calls.next().await?);
    }
    // A blank end does not show whether `own` is behind.
    if ends.iter().any(GoLogEnd::is_blank) {
        while let Some(end) = calls.next().await {
            ends.extend(end);
        }
    }
    Some(ends)
}

async fn log_end(member: &Member, identity: Identity, dialer: Dialer<'_>) -> Option<GoLogEnd> {
    for url in urls(member) {
        if let Ok(end) = probe::get::<GoLogEnd>(&url, GO_LOG_PATH, dialer, TIMEOUT).await {
            return Some(end).filter(|end| end.identity == identity);
        }
        // A member that works without that path has nothing to bring along.
        if let Ok(it) = probe::get::<Standing>(&url, STANDING_PATH, dialer, TIMEOUT).await
            && it.has_quorum
            && (it.cluster, it.member) == (identity.cluster.0, identity.member.0)
            && probe::status(&url, GO_LOG_PATH, dialer, TIMEOUT).await
                == Some(http::StatusCode::NOT_FOUND)
        {
            return Some(GoLogEnd { identity, position: (0, 0), has_v2: false });
        }
    }
    None
}

/// Connects to each of `members` as a start would. One that runs the Go etcd yields its cluster.
pub async fn reach(
    config: &Config,
    credentials: Option<&Credentials>,
    members: &[Member],
) -> Vec<Result<Option<ListedCluster>, Failure>> {
    let dialer = Dialer::for_member(config, credentials);
    join_all(members.iter().map(|member| reach_one(member, dialer))).await
}

async fn reach_one(member: &Member, dialer: Dialer<'_>) -> Result<Option<ListedCluster>, Failure> {
    let mut failure = Failure::silence("the member has no valid peer URL".to_owned());
    for url in urls(member) {
        match probe::members_within(&url, dialer, TIMEOUT).await {
            Ok(cluster) => return Ok(is_go_etcd(&url, dialer).await.then_some(cluster)),
            // A member that waits for the others has no list yet.
            Err(_) if probe::status(&url, "/livez", dialer, TIMEOUT).await.is_some() => {
                return Ok(None);
            }
            Err(error) => failure = error,
        }
    }
    Err(failure)
}
