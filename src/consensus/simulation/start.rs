//! Feeds `lifecycle::decide` with the facts of a simulated machine, and takes its steps.

use std::sync::Arc;

use super::member::{Arrival, Log, Running, Slot, founder, founders};
use super::neighbours::{Neighbours, url};
use super::network::address;
use crate::{Bootstrap, ConsensusError};
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::ClusterId;
use etcd_lifecycle::{Facts, Flags, Initial, ListedCluster, OpenStore, Step, Survey, decide};
use etcd_storage::datadir;

pub(super) const CLUSTER: ClusterId = ClusterId(7);

/// Why a member is not running after its start.
#[derive(Debug)]
pub(super) enum NoStart {
    /// A refusal, a wait or a repair, which is left to the caller.
    Decided(Box<Step>),
    Failed(ConsensusError),
    Damaged(String),
}

impl NoStart {
    /// A simulated store may fail to open only with an error that the daemon would repair.
    pub(super) fn damaged(is_damage: bool, error: &impl ToString) -> Self {
        let error = error.to_string();
        assert!(is_damage, "{error}");
        Self::Damaged(error)
    }
}

impl Slot {
    /// Starts the member on the data that its last run left.
    pub(super) async fn start(&self, neighbours: &Neighbours) -> Result<Arc<Running>, NoStart> {
        self.world.note(format_args!("{} starts", self.index));
        let mut facts = self.facts(neighbours);
        let mut log: Option<Log> = None;
        let stored = facts.contents.store().map(|store| store.identity);
        let arrival = loop {
            match decide(&facts) {
                Step::OpenStore => {
                    let recovered = &log.insert(self.open_log()?).recovered;
                    let is_log_empty = recovered.last.is_none() && recovered.vote.is_none();
                    let identity = stored.unwrap();
                    facts.open = Some(OpenStore { identity, is_log_empty, members: Vec::new() });
                }
                Step::ReadInitialCluster => facts.initial = Some(self.initial()),
                Step::ListMembers => facts.lists = Some(self.lists(neighbours)),
                Step::SurveyStandings => facts.standings = Some(neighbours.standings().await),
                Step::Resume(_) => {
                    let identity = stored.unwrap();
                    break Arrival { identity, bootstrap: Bootstrap::Resume, witness: None };
                }
                Step::Bootstrap { identity, witness } => {
                    let bootstrap = Bootstrap::Found(founders(self.founders.unwrap()));
                    break Arrival { identity, bootstrap, witness };
                }
                Step::Join { member, cluster, .. } => {
                    let identity = Identity { member, cluster: cluster.id };
                    let witness = cluster.witness;
                    break Arrival { identity, bootstrap: Bootstrap::Join, witness };
                }
                other => {
                    self.world.note(format_args!("{} stays down: {other}", self.index));
                    return Err(NoStart::Decided(Box::new(other)));
                }
            }
        };
        let log = log.map_or_else(|| self.open_log(), Ok)?;
        self.launch(arrival, log).await
    }

    /// What this machine knows before it has opened its store or called anybody.
    pub(super) fn facts(&self, neighbours: &Neighbours) -> Facts {
        let flags = Flags {
            name: format!("m{}", self.index),
            peer_urls: vec![url(self.index)],
            initial_size: self.founders.unwrap_or(neighbours.count() + 1),
            joins: self.founders.is_none(),
            auto_rejoin: self.auto_rejoin,
            ..Flags::default()
        };
        let contents = match &self.fatal_damage {
            Some(error) => datadir::inspect_damaged(&self.dir, None, error),
            None => datadir::inspect(&self.dir, None),
        };
        Facts::new(flags, contents.unwrap())
    }

    fn initial(&self) -> Initial {
        match self.founders {
            Some(_) => Initial::Founder(Identity { member: founder(self.index), cluster: CLUSTER }),
            None => Initial::Joiner,
        }
    }

    /// Simulated members publish themselves only before an accident. Without a client URL, an earlier
    /// member at this address would look expected in the list of a neighbour that lags.
    fn lists(&self, neighbours: &Neighbours) -> Survey<ListedCluster> {
        let mut lists = neighbours.lists();
        let own = address(self.index);
        for member in lists.views.iter_mut().flat_map(|(_, cluster)| &mut cluster.members) {
            if !self.auto_rejoin && member.id != self.id.0 && member.peer_urls.contains(&own) {
                member.client_urls = vec![own.clone()];
            }
        }
        lists
    }
}
