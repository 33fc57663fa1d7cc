//! Partial network partitions: a connected quorum must make progress soon and keep a stable leader.
//!
//! Every topology is tried, up to renaming the followers. Whether a link is cut in one direction or
//! both, and which end of a working link can dial, is random.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;

use super::member::{ELECTION, Running};
use super::run::Cluster;
use super::world::World;
use crate::testing::put;

/// How long clients of a connected quorum may wait. A silent connection is dropped after two
/// election timeouts, and an election takes one or two.
const SOON: Duration = ELECTION.saturating_mul(10);
/// Time for members to notice dead connections and elect another leader.
const LEARNT: Duration = ELECTION.saturating_mul(4);
/// How long the leader must stay in office once a partitioned cluster has settled.
const STEADY: Duration = ELECTION.saturating_mul(10);
/// Timeout of one request by a simulated client.
const TIMEOUT: Duration = ELECTION.saturating_mul(2);

/// The pairs of members that are connected; member 0 is the leader.
type Edges = BTreeSet<(usize, usize)>;

/// Runs every `lanes`-th topology of `count` members, starting at `lane`, and returns a summary.
pub(super) async fn play(
    seed: u64,
    dir: &Path,
    count: usize,
    lane: usize,
    lanes: usize,
) -> Result<String, String> {
    let world = Arc::new(World::new(seed));
    let played = async {
        let mut cluster = Cluster::new(&world, count, dir);
        cluster.start_all().await;
        let mut played = 0;
        for edges in networks(count).iter().skip(lane).step_by(lanes) {
            cluster.wait_healthy().await?;
            cluster
                .check_topology(edges)
                .await
                .map_err(|what| format!("{edges:?} of {count}: {what}"))?;
            played += 1;
        }
        Ok(format!("{played} networks of {count} in {:?}", world.now()))
    };
    tokio::select! {
        biased;
        what = world.failed() => Err(what),
        played = played => played,
    }
}

/// All topologies of `count` members, up to renaming the followers.
fn networks(count: usize) -> Vec<Edges> {
    let pairs: Vec<(usize, usize)> =
        (0..count).flat_map(|one| (one + 1..count).map(move |other| (one, other))).collect();
    let orders = orders(&(1..count).collect::<Vec<_>>());
    let mut known = BTreeSet::new();
    let edges = |chosen: usize| -> Edges {
        let chosen = pairs.iter().enumerate().filter(|(at, _)| chosen & (1 << at) != 0);
        chosen.map(|(_, pair)| *pair).collect()
    };
    let is_new = |edges: &Edges| {
        let renamed = orders.iter().map(|order| {
            let name = |index: usize| if index == 0 { 0 } else { order[index - 1] };
            let pair = |(one, other): &(usize, usize)| {
                let one = name(*one);
                let other = name(*other);
                (one.min(other), one.max(other))
            };
            edges.iter().map(pair).collect::<Edges>()
        });
        known.insert(renamed.min())
    };
    (0..1 << pairs.len()).map(edges).filter(is_new).collect()
}

fn orders(indexes: &[usize]) -> Vec<Vec<usize>> {
    if indexes.is_empty() {
        return vec![Vec::new()];
    }
    let begun_with = |at: usize| {
        let mut rest = indexes.to_vec();
        let first = rest.remove(at);
        orders(&rest).into_iter().map(move |order| [vec![first], order].concat())
    };
    (0..indexes.len()).flat_map(begun_with).collect()
}

impl Cluster {
    /// Heals the network and waits until all members serve and have applied the same entries.
    async fn wait_healthy(&self) -> Result<(), String> {
        self.network.heal();
        self.has_leader().await?;
        let everybody: Vec<usize> = self.indexes();
        let level = async {
            while !self.serve(&everybody).await {}
            let applied = |index: &usize| self.running(*index).unwrap().node.status().applied;
            while everybody.iter().any(|index| applied(index) != applied(&everybody[0])) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(SOON, level).await.map_err(|_| "members lag behind".to_owned())
    }

    /// Cuts all links but `edges`, and checks that a connected quorum serves under a stable leader.
    async fn check_topology(&mut self, edges: &Edges) -> Result<(), String> {
        let leader = self.leader().ok_or("no leader")?;
        let mut names = vec![leader];
        names.extend(self.others(leader));
        self.world.note(format_args!("only {edges:?} are open, of {names:?}"));
        for one in 0..names.len() {
            for other in one + 1..names.len() {
                self.shape(names[one], names[other], edges.contains(&(one, other)));
            }
        }
        let near = |index: usize| -> Vec<usize> {
            let is_near = |one: &usize| {
                let way = (index.min(*one), index.max(*one));
                *one == index || edges.contains(&way)
            };
            (0..names.len()).filter(is_near).map(|one| names[one]).collect()
        };
        let needed = names.len() / 2 + 1;
        let near: BTreeMap<usize, Vec<usize>> =
            (0..names.len()).map(|one| (names[one], near(one))).collect();
        let able: BTreeMap<usize, Vec<usize>> =
            near.into_iter().filter(|(_, near)| near.len() >= needed).collect();
        if able.is_empty() {
            return Ok(());
        }
        self.wait_for_leader(&able).await?;
        // The leader may notice dead connections only now, so allow one more leader change.
        tokio::time::sleep(LEARNT).await;
        let leader = self.wait_for_leader(&able).await?;
        let status = || self.running(leader).unwrap().node.status();
        let before = status();
        tokio::time::sleep(STEADY).await;
        let after = status();
        if !after.is_leader || after.term != before.term {
            return Err(format!("the leader did not stay: {before:?}, {after:?}"));
        }
        self.serve(&able[&leader]).await.then_some(()).ok_or_else(|| "they stopped".to_owned())
    }

    /// Waits until a member that reaches a quorum leads, and all members connected to it serve.
    async fn wait_for_leader(&self, able: &BTreeMap<usize, Vec<usize>>) -> Result<usize, String> {
        let leads = |index: usize| self.running(index).unwrap().node.status().is_leader;
        let settled = async {
            loop {
                if let Some((leader, near)) = able.iter().find(|(index, _)| leads(**index))
                    && self.serve(near).await
                    && leads(*leader)
                {
                    return *leader;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let settled = tokio::time::timeout(SOON, settled).await;
        settled.map_err(|_| format!("no leader serves all near it within {SOON:?}: {able:?}"))
    }

    /// Whether a write and a linearizable read through each of these members succeed.
    pub(super) async fn serve(&self, indexes: &[usize]) -> bool {
        let members: Vec<_> = indexes.iter().filter_map(|index| self.running(*index)).collect();
        let served = join_all(members.iter().map(|member| serves(member))).await;
        served.len() == indexes.len() && served.into_iter().all(|serves| serves)
    }

    /// Leaves a link working, with one or both ends able to dial, or cuts it in one or both
    /// directions.
    fn shape(&self, one: usize, other: usize, is_open: bool) {
        match (is_open, self.world.below(3)) {
            (true, 0) => {}
            (true, 1) => self.network.block_dialing(one, other),
            (true, _) => self.network.block_dialing(other, one),
            (false, 0) => self.partition(one, other),
            (false, 1) => self.network.cut(one, other),
            (false, _) => self.network.cut(other, one),
        }
    }
}

async fn serves(member: &Running) -> bool {
    let probe = async {
        let written = member.node.proposer().propose(put("cut", "1")).await.is_ok();
        written && member.node.linear().read_index().await.is_ok()
    };
    tokio::time::timeout(TIMEOUT, probe).await.unwrap_or(false)
}
