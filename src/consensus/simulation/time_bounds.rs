//! How soon a cluster has a leader and serves. The tests of real processes only wait for that, since
//! real time depends on the machine.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::client::Clients;
use super::faults;
use super::member::{Crash, DiskLatency, ELECTION, HEARTBEAT};
use super::network::Conditions;
use super::run::{Cluster, LEADER};
use super::world::World;
use crate::testing::put;
use etcd_base::tasks::Stage;

/// The earliest that an election timer can run out, since the last heartbeat may be an interval old.
const BEFORE_TIMEOUT: Duration = ELECTION.saturating_sub(HEARTBEAT);

/// Runs `count` members through every kind of fault, while a client reads and writes.
pub(super) async fn play_faults(seed: u64, dir: &Path, count: usize) -> Result<String, String> {
    let world = Arc::new(World::new(seed));
    let played = async {
        let mut cluster = Cluster::new(&world, count, dir);
        cluster.start_all().await;
        cluster.agreed_leader(&cluster.indexes(), LEADER, "the start").await?;
        let clients = Arc::new(Clients::new(&world, &cluster.members));
        cluster.owner.spawn("client", Stage::Serving, clients.work(0));
        for fault in faults::ALL {
            cluster.begin(fault).await;
            cluster.pause(20, 1600).await;
            cluster.end_faults().await;
            cluster.agreed_leader(&cluster.indexes(), LEADER, &format!("{fault:?}")).await?;
        }
        Ok(format!("{:?}", world.now()))
    };
    tokio::select! {
        biased;
        what = world.failed() => Err(what),
        played = played => played,
    }
}

/// Runs three members through faults during which they must serve.
pub(super) async fn play_service(seed: u64, dir: &Path) -> Result<String, String> {
    let world = Arc::new(World::new(seed));
    let played = async {
        let mut cluster = Cluster::new(&world, 3, dir);
        cluster.slots.values().for_each(|slot| *slot.pace.lock() = DiskLatency::STEADY);
        cluster.start_all().await;
        cluster.transfers_take_no_election_timeout().await?;
        cluster.lost_follower_delays_no_write().await?;
        cluster.killed_leader_is_replaced().await?;
        cluster.leader_that_cannot_be_dialled_serves_all().await?;
        cluster.leader_that_nobody_acknowledges_reports_no_leader().await?;
        Ok(format!("{:?}", world.now()))
    };
    tokio::select! {
        biased;
        what = world.failed() => Err(what),
        played = played => played,
    }
}

impl Cluster {
    /// The leader among `indexes` on which they must agree within `limit` after `event`.
    async fn agreed_leader(
        &self,
        indexes: &[usize],
        limit: Duration,
        event: &str,
    ) -> Result<usize, String> {
        let status = |index: usize| self.running(index).unwrap().node.status();
        let is_agreed = |leader: &usize| {
            let own = status(*leader);
            let follows = |index: &usize| {
                let other = status(*index);
                other.leader == own.leader && other.term == own.term
            };
            own.is_leader && indexes.iter().all(follows)
        };
        let agreed = async {
            loop {
                if let Some(leader) = indexes.iter().copied().find(is_agreed) {
                    return leader;
                }
                sleep(Duration::from_millis(1)).await;
            }
        };
        let agreed = timeout(limit, agreed).await;
        agreed.map_err(|_| format!("{indexes:?} agree on no leader within {limit:?} of {event}"))
    }

    async fn all_serve_soon(&self, event: &str) -> Result<(), String> {
        let served = async {
            while !self.serve(&self.indexes()).await {
                sleep(Duration::from_millis(5)).await;
            }
        };
        let served = timeout(LEADER, served).await;
        served.map_err(|_| format!("not all members serve within {LEADER:?} of {event}"))
    }

    /// Ends all faults, and returns the leader once the members have reconnected and serve.
    async fn settled_leader(&self) -> Result<usize, String> {
        self.network.heal();
        self.start_all().await;
        self.all_serve_soon("the end of a fault").await?;
        sleep(4 * ELECTION).await;
        self.agreed_leader(&self.indexes(), LEADER, "the end of a fault").await
    }

    async fn transfers_take_no_election_timeout(&self) -> Result<(), String> {
        for is_stopping in [false, true] {
            let leader = self.settled_leader().await?;
            let others = self.others(leader);
            let transfer = async {
                if is_stopping {
                    self.running(leader).unwrap().node.hand_over().await;
                } else {
                    self.move_leader(leader, others[0]).await;
                }
            };
            let successor = self.agreed_leader(&others, BEFORE_TIMEOUT, "a transfer");
            tokio::join!(transfer, successor).1?;
        }
        Ok(())
    }

    /// The follower is cut off, loses its power, or is killed. A write that waited for it would take
    /// as long as the connection timeout.
    async fn lost_follower_delays_no_write(&mut self) -> Result<(), String> {
        for crash in [None, Some(Crash::Power), Some(Crash::Process)] {
            let leader = self.settled_leader().await?;
            let lost = self.others(leader)[0];
            let rest = self.others(lost);
            match crash {
                Some(crash) => self.crash(lost, crash),
                None => rest.iter().for_each(|other| self.partition(lost, *other)),
            }
            let mut latencies = Vec::new();
            for index in rest.iter().cycle().take(80) {
                let member = self.running(*index).unwrap();
                let began = self.world.now();
                let written = member.node.proposer().propose(put("quick", "1")).await;
                written.map_err(|error| format!("{crash:?}: {error}"))?;
                latencies.push(self.world.now() - began);
            }
            latencies.sort_unstable();
            let median = latencies[latencies.len() / 2];
            let longest = latencies[latencies.len() - 1];
            if median >= HEARTBEAT || longest >= ELECTION {
                return Err(format!("{crash:?}: writes took {median:?}, and up to {longest:?}"));
            }
        }
        Ok(())
    }

    async fn killed_leader_is_replaced(&mut self) -> Result<(), String> {
        let leader = self.settled_leader().await?;
        self.crash(leader, Crash::Process);
        self.agreed_leader(&self.others(leader), LEADER, "the leader's death").await.map(drop)
    }

    /// The new leader is cut off between its election and the first response to its first entry.
    async fn leader_that_nobody_acknowledges_reports_no_leader(&self) -> Result<(), String> {
        let leader = self.settled_leader().await?;
        let successor = self.others(leader)[0];
        let node = &self.running(successor).unwrap().node;
        let reports = async |expected| {
            while node.status().leader != expected {
                sleep(Duration::from_millis(1)).await;
            }
        };
        self.network.set_conditions(Conditions { delay: (10, 10), loss: 0 });
        let isolated = async {
            reports(Some(node.id())).await;
            self.others(successor).iter().for_each(|other| self.partition(successor, *other));
            reports(None).await;
        };
        let (_, isolated) =
            tokio::join!(self.move_leader(leader, successor), timeout(LEADER, isolated));
        isolated.map_err(|_| format!("a leader without a quorum reports {:?}", node.status()))
    }

    async fn leader_that_cannot_be_dialled_serves_all(&self) -> Result<(), String> {
        let leader = self.settled_leader().await?;
        self.others(leader).iter().for_each(|other| self.network.block_dialing(*other, leader));
        self.all_serve_soon("a firewall before the leader").await?;
        self.network.heal();
        self.all_serve_soon("the firewall's end").await
    }
}
