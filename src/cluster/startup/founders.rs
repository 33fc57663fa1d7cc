//! Derives the IDs of a new cluster and of its first members from the flags, as etcd does.

use super::{discovery, resolve};
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::{ClusterId, MemberId};
use etcd_config::{Cluster, Config};
use etcd_consensus::{Founding, Member};
use etcd_lifecycle::Refusal;

/// Why a member cannot start with its bootstrap flags.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// `--initial-cluster` does not match this member; the message is etcd's.
    #[error("{0}")]
    Founding(String),
    /// Two members have the same id because they have the same URLs.
    #[error("member exists with identical ID {0}")]
    SameId(MemberId),
    #[error("failed to join discovery cluster ({0})")]
    Discovery(#[from] discovery::DiscoveryError),
    #[error(transparent)]
    Refused(#[from] Refusal),
}

/// Derives this member's identity and all initial members from the flags alone.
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
