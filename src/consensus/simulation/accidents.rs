//! Accidents with the store of one member of a healed cluster, and its way back.

use std::sync::Arc;

use tokio::time::{sleep, timeout};

use super::member::{Crash, Running, Slot};
use super::neighbours::Neighbours;
use super::network::address;
use super::replacement::{RETRY_INTERVAL, TIMEOUT};
use super::run::Cluster;
use super::start::NoStart;
use etcd_base::types::ids::MemberId;
use etcd_lifecycle::{Cause, Repair, Step, diagnose};
use etcd_proto::internal::MemberAttributes;
use etcd_proto::internal::request::Op;
use etcd_state::membership::LEVEL;

/// The counters that the seeds of an ordinary test run must all raise.
pub(super) const COUNTERS: [&str; 6] =
    ["wipes", "copies", "refused_stores", "restores", "damaged_stores", "rejoins"];

#[derive(Clone, Copy, Debug)]
enum Accident {
    Wipe,
    OldCopy,
    Restore,
    FlippedBit,
}

impl Cluster {
    /// One round: an accident, after which all machines are voters again.
    pub(super) async fn accident(&mut self) -> Result<(), String> {
        let accident = self.world.pick(&[
            Accident::Wipe,
            Accident::OldCopy,
            Accident::Restore,
            Accident::FlippedBit,
        ]);
        self.world.note(format_args!("accident: {accident:?}"));
        let mended = timeout(TIMEOUT, self.go_through(accident)).await;
        mended.map_err(|_| format!("{accident:?} is not mended within {TIMEOUT:?}"))?
    }

    async fn go_through(&mut self, accident: Accident) -> Result<(), String> {
        self.publish(self.indexes()).await;
        let victim = self.world.pick(&self.indexes());
        match accident {
            Accident::Wipe => self.wiped(victim).await?,
            Accident::OldCopy => self.put_back_from_a_copy().await?,
            Accident::Restore => self.restored(victim).await?,
            Accident::FlippedBit => self.damaged(victim).await?,
        }
        // The leader promotes the new member by itself.
        while !self.all_vote() {
            sleep(RETRY_INTERVAL).await;
        }
        self.has_leader().await
    }

    /// Real members do this at every start. It also waits until each has caught up.
    async fn publish(&self, indexes: Vec<usize>) {
        for index in indexes {
            let running = self.running(index).unwrap();
            let op = Op::MemberAttributes(MemberAttributes {
                member_id: running.node.id().0,
                name: format!("m{index}"),
                client_urls: vec![address(index)],
                level: LEVEL,
            });
            while running.node.proposer().propose(op.clone()).await.is_err() {
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    async fn wiped(&mut self, victim: usize) -> Result<(), String> {
        self.die(victim).await;
        let count = self.slots.len();
        let slot = self.slot(victim);
        slot.discard_store();
        slot.founders = Some(count);
        self.world.count("wipes", 1);
        self.pause(0, 300).await;
        self.rejoin_by_itself(victim).await
    }

    /// Only the leader that has seen the acknowledgements can notice their loss, so it must stay.
    async fn put_back_from_a_copy(&mut self) -> Result<(), String> {
        self.has_leader().await?;
        let leads = self.leader().unwrap();
        let leader = self.running(leads).unwrap();
        let term = leader.node.status().term;
        let victim = self.world.pick(&self.others(leads));
        self.crash(victim, Crash::Process);
        let copy = self.slots[&victim].copy_store();
        if self.world.chance(800) {
            self.start(victim).await;
            self.pause(50, 300).await;
            catches_up(&self.running(victim).unwrap(), &leader).await;
            self.die(victim).await;
        }
        self.pause(0, 100).await;
        let now = leader.node.status();
        if !now.is_leader || now.term != term {
            self.start(victim).await;
            return Ok(());
        }
        self.slot(victim).put_back(copy);
        self.world.count("copies", 1);
        self.catch_up_or_rejoin(victim, &leader).await
    }

    async fn damaged(&mut self, victim: usize) -> Result<(), String> {
        self.crash(victim, Crash::Process);
        self.slots[&victim].flip_a_bit();
        // Damage in the very last write looks like a torn one, so the others must have that entry.
        let other = self.running(self.others(victim)[0]).unwrap();
        self.publish(self.others(victim)).await;
        self.catch_up_or_rejoin(victim, &other).await
    }

    /// Starts a machine whose store may be usable. Otherwise it must come back under another ID.
    async fn catch_up_or_rejoin(&mut self, victim: usize, other: &Running) -> Result<(), String> {
        let running = self.start_with_auto_rejoin(victim).await?;
        self.slot(victim).id = running.node.id();
        let failure = tokio::select! {
            biased;
            failure = running.failure() => failure,
            () = catches_up(&running, other) => {
                self.adopt(victim, Arc::clone(&running));
                return Ok(());
            }
        };
        if !failure.contains("has lost data") {
            return Err(format!("member {victim}: {failure}"));
        }
        self.world.count("refused_stores", 1);
        self.slot(victim).crash(&running, Crash::Process);
        self.rejoin_by_itself(victim).await
    }

    async fn restored(&mut self, victim: usize) -> Result<(), String> {
        let members = self.running(victim).unwrap().node.members();
        self.die(victim).await;
        self.slot(victim).restore_store(members);
        self.world.count("restores", 1);
        let running = self.start_with_auto_rejoin(victim).await?;
        let node = &running.node;
        let before = (node.status().applied, node.last_entry().await.ok());
        self.pause(300, 600).await;
        let after = (node.status().applied, node.last_entry().await.ok());
        if after != before
            || node.status().leader.is_some()
            || node.lineage().history.id().is_some()
        {
            return Err(format!("restored member {victim} takes part: {before:?}, then {after:?}"));
        }
        self.slot(victim).crash(&running, Crash::Process);
        let id = self.rejoin_by_operator(victim).await;
        self.slot(victim).id = id;
        self.keep_starting(victim).await;
        Ok(())
    }

    /// `etcd rejoin` on a machine with another history. Returns the ID under which it is expected.
    async fn rejoin_by_operator(&mut self, index: usize) -> MemberId {
        loop {
            let neighbours = self.neighbours(index);
            let facts = self.slots[&index].facts(&neighbours);
            let found = diagnose(&facts, &neighbours.standings().await);
            if let Ok(repair @ Repair::Rejoin { cause: Cause::OtherHistory, .. }) = &found
                && let Some(id) = self.repair(index, &neighbours, repair).await
            {
                return id;
            }
            self.world.note(format_args!("{index} does not rejoin yet: {found:?}"));
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Starts a machine without usable data, which must come back under another ID.
    async fn rejoin_by_itself(&mut self, index: usize) -> Result<(), String> {
        let running = self.start_with_auto_rejoin(index).await?;
        let id = running.node.id();
        if std::mem::replace(&mut self.slot(index).id, id) == id {
            return Err(format!("member {id} has lost data, and starts under its old ID"));
        }
        self.adopt(index, running);
        Ok(())
    }

    /// No client uses the member, and its failure does not end the run, until it is adopted.
    async fn start_with_auto_rejoin(&mut self, index: usize) -> Result<Arc<Running>, String> {
        self.slot(index).auto_rejoin = true;
        loop {
            let neighbours = self.neighbours(index);
            let started = self.slots[&index].start(&neighbours).await;
            let step = match started {
                Ok(running) => {
                    // Later restarts are ordinary ones, which take no time.
                    self.slot(index).auto_rejoin = false;
                    return Ok(running);
                }
                Err(NoStart::Decided(step)) => *step,
                Err(NoStart::Damaged(error)) => {
                    self.world.count("damaged_stores", 1);
                    if let Some(error) = self.slot(index).fatal_damage.replace(error) {
                        return Err(format!("member {index} opens a damaged store again: {error}"));
                    }
                    continue;
                }
                Err(NoStart::Failed(error)) => {
                    return Err(format!("member {index} does not start: {error}"));
                }
            };
            match step {
                Step::Repair(repair @ Repair::Rejoin { .. }) => {
                    self.repair(index, &neighbours, &repair).await;
                }
                Step::Wait(_) => {}
                other => return Err(format!("member {index} does not rejoin: {other}")),
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// The store stays until the cluster has agreed. After a failure, the next diagnosis finds what
    /// is left to do.
    async fn repair(
        &mut self,
        index: usize,
        neighbours: &Neighbours,
        repair: &Repair,
    ) -> Option<MemberId> {
        let Repair::Rejoin { contact, entry, .. } = repair else { return None };
        let entered = neighbours.enter(index, contact, *entry).await;
        self.world.note(format_args!("{index} rejoins by {entry:?}: {entered:?}"));
        let id = entered.ok()?;
        self.slot(index).discard_store();
        self.world.count("rejoins", 1);
        Some(id)
    }

    fn all_vote(&self) -> bool {
        let mut ids: Vec<MemberId> = self.slots.values().map(|slot| slot.id).collect();
        ids.sort_unstable();
        let knows = |running: Arc<Running>| {
            let voters = running.node.members().into_iter().filter(|member| !member.is_learner);
            voters.map(|member| member.id).eq(ids.iter().copied())
        };
        self.slots.keys().all(|index| self.running(*index).is_some_and(knows))
    }

    fn slot(&mut self, index: usize) -> &mut Slot {
        self.slots.get_mut(&index).unwrap()
    }
}

/// Waits until `member` has applied what is now in the leader's log.
async fn catches_up(member: &Running, leader: &Running) {
    let (_, last) = leader.node.last_entry().await.unwrap();
    member.node.applied(last).await;
}
