//! The peer ports of the other members, as a machine that starts or rejoins finds them. The responses
//! come from the members' handles, without delay, so that they disturb no scenario's timing.

use std::sync::Arc;

use futures::future::join_all;
use tokio::time::timeout;

use super::member::{ELECTION, Running};
use super::network::address;
use super::run::Cluster;
use super::start::CLUSTER;
use crate::{Change, ChangeError, Member};
use etcd_base::types::ids::MemberId;
use etcd_base::types::url::Url;
use etcd_lifecycle::{
    Contact, Entry, Failure, ListedCluster, ListedMember, Standing, Survey, Witness,
};

/// The default is a machine that knows nobody.
#[derive(Default)]
pub(super) struct Neighbours {
    reached: Vec<(Url, Arc<Running>)>,
    silent: Vec<Url>,
}

pub(super) fn url(index: usize) -> Url {
    Url::parse(&address(index)).unwrap()
}

impl Cluster {
    pub(super) fn neighbours(&self, index: usize) -> Neighbours {
        let mut neighbours = Neighbours::default();
        for other in self.others(index) {
            match self.running(other).filter(|_| self.network.can_call(index, other)) {
                Some(running) => neighbours.reached.push((url(other), running)),
                None => neighbours.silent.push(url(other)),
            }
        }
        neighbours
    }
}

impl Neighbours {
    pub(super) fn count(&self) -> usize {
        self.reached.len() + self.silent.len()
    }

    pub(super) fn lists(&self) -> Survey<ListedCluster> {
        let lists = self.reached.iter().map(|(_, running)| ListedCluster {
            id: CLUSTER,
            members: listed(running, running.node.members()),
            witness: Some(running.node.witness()),
        });
        self.survey(lists.collect())
    }

    pub(super) async fn standings(&self) -> Survey<Standing> {
        let standings = self.reached.iter().map(|(_, running)| standing(running));
        self.survey(join_all(standings).await)
    }

    fn survey<T>(&self, responses: Vec<T>) -> Survey<T> {
        let urls = self.reached.iter().map(|(url, _)| url.clone());
        let failure = |url: &Url| {
            let reason = format!("{url} does not respond");
            (url.clone(), Failure::silence(reason))
        };
        let failures = self.silent.iter().map(failure).collect();
        Survey { views: urls.zip(responses).collect(), failures }
    }

    /// Makes the cluster expect a new member at the address of machine `index`, and returns its ID.
    pub(super) async fn enter(
        &self,
        index: usize,
        contact: &Contact,
        entry: Entry,
    ) -> Result<MemberId, ChangeError> {
        let (_, via) = self.reached.iter().find(|(url, _)| *url == contact.url).unwrap();
        let changes = via.node.changes();
        let peer_urls = vec![address(index)];
        let learner = match entry {
            Entry::Listed { id, is_learner: false } => return Ok(id),
            Entry::Listed { id, is_learner: true } => id,
            Entry::ReplaceVoter(id) => {
                return changes.change(Change::Replace { id, peer_urls }).await;
            }
            Entry::ReplaceLearner(old) => {
                changes.change(Change::Remove(old)).await?;
                changes.change(Change::Add { peer_urls, is_learner: true }).await?
            }
            Entry::Standby(_) => panic!("no simulated member has --standby"),
            Entry::Add => changes.change(Change::Add { peer_urls, is_learner: true }).await?,
        };
        changes.change(Change::PromoteLater(learner)).await
    }
}

async fn standing(running: &Running) -> Standing {
    let node = &running.node;
    let confirmed = async {
        node.status().leader?;
        node.linear().read_index().await.ok()?;
        node.members_now().await.ok()
    };
    let confirmed = timeout(ELECTION, confirmed).await.ok().flatten();
    let Witness { lineage, origin } = node.witness();
    let state = running.reader.members();
    Standing {
        cluster: CLUSTER.0,
        member: node.id().0,
        lineage,
        origin,
        has_quorum: confirmed.is_some(),
        is_damaged: running.reader.damage().found().is_some(),
        members: listed(running, confirmed.unwrap_or_else(|| node.members())),
        removed: state.removed().map(|id| id.0).collect(),
        promotions: node.changes().promotions().into_iter().map(|id| id.0).collect(),
        position: None,
    }
}

fn listed(running: &Running, members: Vec<Member>) -> Vec<ListedMember> {
    let published = running.reader.members();
    let describe = |member: Member| {
        let own = published.get(member.id);
        ListedMember {
            id: member.id.0,
            peer_urls: member.peer_urls,
            name: own.map_or(member.name, |own| own.name.clone()),
            client_urls: own.map(|own| own.client_urls.clone()).unwrap_or_default(),
            is_learner: member.is_learner,
        }
    };
    members.into_iter().map(describe).collect()
}
