//! Decides whether to found a cluster, join one, or restart. The checks and messages are etcd's.

use std::time::Duration;

use super::member_file::{self, MemberFileError};
use super::probe::{Dialer, ListedCluster};
use super::{discovery, join, lost_data, probe, resolve};
use crate::config::{Cluster, ClusterState, Config, MemberFile};
use crate::consensus::{Bootstrap, Founding, Member};
use crate::telemetry::rate_limited_log::RateLimitedLog;
use crate::transport::Credentials;
use crate::types::identity::{Identity, IdentityError};
use crate::types::ids::{ClusterId, MemberId};

/// Pause before a peer that has refused a probe is probed again, and between the warnings of that.
const RETRY: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// How a member starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Plan {
    Found {
        identity: Identity,
        founders: Vec<Member>,
    },
    /// Join a running cluster to which this member has already been added.
    Join {
        identity: Identity,
        /// Peer URLs of the members, from the member list of one of them.
        peers: Vec<(MemberId, Vec<String>)>,
    },
    /// Restart with the stored identity, ignoring the `--initial-*` flags.
    Restart {
        identity: Identity,
    },
}

impl Plan {
    /// The member and cluster IDs that this member has or will have.
    pub fn identity(&self) -> Identity {
        match self {
            Self::Found { identity, .. }
            | Self::Join { identity, .. }
            | Self::Restart { identity } => *identity,
        }
    }

    /// Peer URLs of the members of the cluster that this node joins.
    pub fn peers(&self) -> &[(MemberId, Vec<String>)] {
        match self {
            Self::Join { peers, .. } => peers,
            Self::Found { .. } | Self::Restart { .. } => &[],
        }
    }

    /// Whether the member and cluster IDs are new and must be stored in the data directory.
    pub fn is_new(&self) -> bool {
        !matches!(self, Self::Restart { .. })
    }

    /// Plans again from the flags if a stored identity has an `empty` log. Such a member was
    /// interrupted in its first start or never heard from a leader, so it has acknowledged nothing.
    pub async fn with_log(
        self,
        empty: bool,
        config: &Config,
        credentials: Option<&Credentials>,
    ) -> Result<Self, PlanError> {
        match self {
            Self::Restart { .. } if empty => plan(config, None, credentials).await,
            known => Ok(known),
        }
    }

    /// How Raft starts under this plan.
    pub fn bootstrap(self, config: &Config) -> Bootstrap {
        match self {
            Self::Found { founders, .. } => Bootstrap::Found(founders),
            Self::Join { .. } => Bootstrap::Join,
            Self::Restart { .. } if config.cluster.force_new => Bootstrap::Alone,
            Self::Restart { .. } => Bootstrap::Resume,
        }
    }
}

impl From<join::Joined> for Plan {
    fn from((identity, peers): join::Joined) -> Self {
        Self::Join { identity, peers }
    }
}

/// Why a member cannot start with its bootstrap flags.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// `--initial-cluster` does not match this member; the message is etcd's.
    #[error("{0}")]
    Founding(String),
    /// Two members have the same id because they have the same URLs.
    #[error("member exists with identical ID {0}")]
    SameId(MemberId),
    /// The cluster already runs, and this member has served in it before but has no data.
    #[error(
        "member {0} has already been bootstrapped, and its data directory is empty. If --data-dir is wrong, \
         correct it. {advice}",
        advice = .0.replacement_advice()
    )]
    AlreadyBootstrapped(MemberId),
    #[error("failed to join discovery cluster ({0})")]
    Discovery(#[from] discovery::DiscoveryError),
    #[error(transparent)]
    Join(#[from] join::JoinError),
    #[error(transparent)]
    MemberFile(#[from] MemberFileError),
    /// The identity stored in the data directory cannot be parsed.
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

/// Decides how a member starts. `stored` is the identity in its data directory, if any;
/// `credentials` are for querying other members.
pub async fn plan(
    config: &Config,
    stored: Option<&[u8]>,
    credentials: Option<&Credentials>,
) -> Result<Plan, PlanError> {
    if let Some(text) = stored {
        return Ok(Plan::Restart { identity: Identity::from_text(text)? });
    }
    let plan = match member_file::read(config)? {
        Some(file) => return_to_cluster(config, &file, credentials).await?,
        None => first_start(config, credentials).await?,
    };
    let Identity { member, .. } = plan.identity();
    match plan {
        _ if !lost_data::is_marked(config, plan.identity()) => Ok(plan),
        Plan::Found { .. } => Err(PlanError::AlreadyBootstrapped(member)),
        _ => Err(join::JoinError::LostData(member).into()),
    }
}

/// A machine that has been a member never founds. It joins a cluster that expects it under another
/// ID than it had.
async fn return_to_cluster(
    config: &Config,
    file: &MemberFile,
    credentials: Option<&Credentials>,
) -> Result<Plan, PlanError> {
    member_file::check_data_dir(config, file)?;
    let urls = probe::sources(config, Some(file));
    let dialer = Dialer::for_member(config, credentials);
    let new_id = |cluster: &ListedCluster| {
        let id = cluster.expected_member(config)?.id;
        (id != file.member && cluster.has_served()).then_some(MemberId(id))
    };
    let survey =
        probe::clusters(&urls, dialer, probe::JOIN_TIMEOUT, |it| new_id(it).is_some()).await;
    if let Some(((url, cluster), id)) =
        survey.views.iter().find_map(|it| Some((it, new_id(&it.1)?)))
    {
        return Ok(join::enter(config, dialer, url.clone(), cluster.clone(), id).await?.into());
    }
    let wants_to_join = config.cluster.initial_cluster_state == ClusterState::Existing;
    if file.others().next().is_none() && (urls.is_empty() || !wants_to_join) {
        return Err(member_file::only_member(config).into());
    }
    let reason = match survey.reasons().filter(|_| survey.views.is_empty()) {
        Some(reasons) => format!("no other member can be asked ({reasons})"),
        None => "the cluster expects no new member at its peer URLs".to_owned(),
    };
    Err(member_file::not_expected(config, file, reason).into())
}

async fn first_start(
    config: &Config,
    credentials: Option<&Credentials>,
) -> Result<Plan, PlanError> {
    let discovered = discovery::discover(config).await?;
    let is_new = discovered.as_ref().is_some_and(|discovered| discovered.is_new);
    let config = discovered.as_ref().map_or(config, |discovered| &discovered.config);
    let limit = if is_new { probe::NEW_MEMBER_TIMEOUT } else { probe::RESTART_TIMEOUT };
    if let Err(error) = config.check_initial_members() {
        // A cluster that expects this member needs no entry for it in `--initial-cluster`.
        let urls = probe::sources(config, None);
        let dialer = Dialer::for_member(config, credentials);
        let expects = |cluster: &ListedCluster| cluster.expected_member(config).is_some();
        let survey = probe::clusters(&urls, dialer, limit, expects).await;
        if !survey.views.iter().any(|(_, cluster)| expects(cluster) && cluster.has_served()) {
            return Err(PlanError::Founding(error));
        }
    } else if config.cluster.initial_cluster_state == ClusterState::New
        && let Some(plan) = found(config, credentials, limit).await?
    {
        return Ok(plan);
    }
    Ok(join::join(config, credentials).await?.into())
}

/// Founds a cluster unless the other initial members show that it exists; `None` to join it.
/// Members that are silent for `limit` are ignored, since they do not serve before they have
/// founded. One that refuses to respond may belong to a running cluster, and is waited for.
async fn found(
    config: &Config,
    credentials: Option<&Credentials>,
    limit: Duration,
) -> Result<Option<Plan>, PlanError> {
    let Founding { identity, members: founders } = founders(config).await?;
    let urls = probe::sources(config, None);
    let dialer = Dialer::for_member(config, credentials);
    let had_served = |cluster: &ListedCluster| {
        cluster.members.iter().any(|member| member.id == identity.member.0 && member.has_served())
    };
    let quiet = RateLimitedLog::once_in(LOG_INTERVAL);
    loop {
        let survey =
            probe::clusters(&urls, dialer, limit, |it| it.has_served() && !had_served(it)).await;
        let mut views = survey.views.iter().map(|(_, cluster)| cluster);
        if views.clone().any(|cluster| was_replaced(config, identity, cluster)) {
            return Ok(None);
        }
        if views.clone().any(had_served) {
            lost_data::mark(config, identity);
            return Err(PlanError::AlreadyBootstrapped(identity.member));
        }
        let refusal = survey.failures.iter().find(|(_, failure)| failure.is_refusal);
        let Some((url, failure)) = refusal.filter(|_| !views.any(ListedCluster::has_served)) else {
            return Ok(Some(Plan::Found { identity, founders }));
        };
        quiet.log(|hidden| {
            tracing::warn!(
                address = %url,
                error = failure.reason,
                hidden,
                "a peer refuses to say whether the cluster exists, so this member does not found it \
                 yet; check the peer certificates and what listens at that address"
            );
        });
        tokio::time::sleep(RETRY).await;
    }
}

/// Whether a running cluster has another member than this founder at its peer URLs. The pods of a StatefulSet share
/// their flags, so one that was replaced or added still says `--initial-cluster-state=new`.
fn was_replaced(config: &Config, founder: Identity, cluster: &ListedCluster) -> bool {
    cluster.local_member(config).is_some_and(|member| {
        let is_added = cluster.has_served() && (member.is_learner || config.cluster.auto_rejoin);
        member.id != founder.member.0 && (cluster.id == founder.cluster || is_added)
    })
}

/// Derives this member's identity and all founding members from the flags alone.
pub async fn founders(config: &Config) -> Result<Founding, PlanError> {
    config.check_initial_members().map_err(PlanError::Founding)?;
    resolve::check_advertised(config).await.map_err(PlanError::Founding)?;
    let founders = members(&config.cluster)?;
    let ids: Vec<MemberId> = founders.iter().map(|founder| founder.id).collect();
    let own = founders.iter().find(|founder| founder.name == config.member.name);
    let Some(member) = own.map(|own| own.id) else {
        let name = &config.member.name;
        return Err(PlanError::Founding(format!(
            "couldn't find local name {name:?} in the initial cluster configuration"
        )));
    };
    let identity = Identity { member, cluster: ClusterId::derive(&ids) };
    Ok(Founding { identity, members: founders })
}

fn members(cluster: &Cluster) -> Result<Vec<Member>, PlanError> {
    let mut members: Vec<Member> = Vec::with_capacity(cluster.initial_members.len());
    for (name, urls) in &cluster.initial_members {
        let peer_urls: Vec<String> = urls.iter().map(ToString::to_string).collect();
        let id = MemberId::derive(&peer_urls, &cluster.token, None);
        if members.iter().any(|member| member.id == id) {
            return Err(PlanError::SameId(id));
        }
        members.push(Member { id, name: name.clone(), peer_urls, is_learner: false });
    }
    Ok(members)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::url::Url;

    #[tokio::test]
    async fn all_defaults_give_etcds_ids() {
        let found = plan(&Config::default(), None, None).await.unwrap().identity();
        assert_eq!(found.member.to_string(), "8e9e05c52164694d");
        assert_eq!(found.cluster.to_string(), "cdf818194e3a8c32");
    }

    #[tokio::test]
    async fn several_founders_give_etcds_ids() {
        let mut config = Config::default();
        config.cluster.token = "etcd-cluster-1".into();
        config.member.name = "infra2".into();
        let urls = |port: u32| vec![Url::parse(&format!("http://127.0.0.1:{port}")).unwrap()];
        config.cluster.initial_members = [(1, 12380), (2, 22380), (3, 32380)]
            .map(|(n, port)| (format!("infra{n}"), urls(port)))
            .to_vec();
        config.member.initial_advertise_peer_urls = urls(22380);
        let Ok(Plan::Found { identity, founders }) = plan(&config, None, None).await else {
            panic!("no cluster is founded");
        };
        assert_eq!(identity.cluster.to_string(), "ef37ad9dc622a7c4");
        assert_eq!(identity.member.to_string(), "91bc3c398fb3c146");
        let ids: Vec<String> = founders.iter().map(|founder| founder.id.to_string()).collect();
        assert_eq!(ids, ["8211f1d0f64f3269", "91bc3c398fb3c146", "fd422379fda50e48"]);
    }

    #[tokio::test]
    async fn a_remembered_identity_wins_over_every_flag() {
        let identity = Identity { member: MemberId(1), cluster: ClusterId(2) };
        let text = identity.to_text();
        let mut config = Config::default();
        config.cluster.initial_members.clear();
        let planned = plan(&config, Some(text.as_bytes()), None).await;
        assert_eq!(planned, Ok(Plan::Restart { identity }));
        assert!(matches!(plan(&config, Some(b"?"), None).await, Err(PlanError::Identity(_))));
        assert!(matches!(plan(&config, None, None).await, Err(PlanError::Founding(_))));
    }

    #[tokio::test]
    async fn a_stored_identity_without_a_log_bootstraps_again() {
        let text = Identity { member: MemberId(1), cluster: ClusterId(2) }.to_text();
        let config = Config::default();
        let fresh = plan(&config, None, None).await.unwrap();
        let stored = plan(&config, Some(text.as_bytes()), None).await.unwrap();
        assert_eq!(stored.with_log(true, &config, None).await.as_ref(), Ok(&fresh));
        assert_eq!(fresh.clone().with_log(true, &config, None).await, Ok(fresh));
    }

    #[tokio::test]
    async fn joining_without_other_members_fails() {
        let mut config = Config::default();
        config.cluster.initial_cluster_state = ClusterState::Existing;
        assert!(matches!(plan(&config, None, None).await, Err(PlanError::Join(_))));
    }
}
