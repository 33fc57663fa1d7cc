//! Random faults of a simulation, one at a time and sometimes two at once.

use std::time::Duration;

use super::member::{Crash, DiskLatency, ELECTION};
use super::network::Conditions;
use super::run::Cluster;

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    OneDies,
    LeaderDies,
    MajorityDies,
    AllDie,
    PowerFails,
    DiesAgainAndAgain,
    LeaderIsCutOff,
    LeaderIsDeaf,
    LeaderIsMute,
    LeaderIsWalled,
    WaysAreCut,
    NetworkIsSplit,
    NetworkIsBad,
    DiskIsSlow,
    LeadershipMoves,
    LeaderStops,
    MemberLeaves,
    MemberIsReplaced,
}

pub(super) const ALL: [Fault; 18] = [
    Fault::OneDies,
    Fault::LeaderDies,
    Fault::MajorityDies,
    Fault::AllDie,
    Fault::PowerFails,
    Fault::DiesAgainAndAgain,
    Fault::LeaderIsCutOff,
    Fault::LeaderIsDeaf,
    Fault::LeaderIsMute,
    Fault::LeaderIsWalled,
    Fault::WaysAreCut,
    Fault::NetworkIsSplit,
    Fault::NetworkIsBad,
    Fault::DiskIsSlow,
    Fault::LeadershipMoves,
    Fault::LeaderStops,
    Fault::MemberLeaves,
    Fault::MemberIsReplaced,
];

/// The faults that may strike during joint consensus.
const MEANWHILE: [Fault; 10] = [
    Fault::OneDies,
    Fault::LeaderDies,
    Fault::MajorityDies,
    Fault::AllDie,
    Fault::PowerFails,
    Fault::LeaderIsCutOff,
    Fault::LeaderIsMute,
    Fault::NetworkIsSplit,
    Fault::LeadershipMoves,
    Fault::LeaderStops,
];

const BAD_NETWORK: Conditions = Conditions { delay: (0, 40), loss: 30 };
const SLOW_DISK: DiskLatency = DiskLatency { usual: (5, 60), stalls: 100, stall: (200, 900) };

impl Cluster {
    /// One round: injects faults, lets them last a while, then heals everything.
    pub(super) async fn fault(&mut self) {
        let faults = if self.world.chance(300) { 2 } else { 1 };
        for _ in 0..faults {
            let fault = self.world.pick(&ALL);
            self.world.note(format_args!("trouble: {fault:?}"));
            self.begin(fault).await;
            let is_replacement = matches!(fault, Fault::MemberIsReplaced);
            if is_replacement && self.world.chance(600) && self.is_joint().await {
                let fault = self.world.pick(&MEANWHILE);
                self.world.note(format_args!("trouble meanwhile: {fault:?}"));
                self.begin(fault).await;
            }
            self.pause(20, 400).await;
        }
        self.pause(0, 1200).await;
        self.end_faults().await;
    }

    /// Heals everything, starts all members, and completes the changes of membership.
    pub(super) async fn end_faults(&mut self) {
        self.world.note(format_args!("the trouble is over"));
        self.heal();
        self.start_all().await;
        self.finish_exchange().await;
        self.finish_removals().await;
    }

    pub(super) async fn begin(&mut self, fault: Fault) {
        let indexes = self.indexes();
        let count = indexes.len();
        let first = self.world.below(indexes.len());
        let chosen = indexes[first];
        let leader = self.leader().unwrap_or(chosen);
        match fault {
            Fault::OneDies => self.die(chosen).await,
            Fault::LeaderDies => self.die(leader).await,
            Fault::MajorityDies => {
                self.all_die((0..=count / 2).map(|next| indexes[(first + next) % count])).await;
            }
            Fault::AllDie => self.all_die(indexes.into_iter()).await,
            Fault::PowerFails => self.power_fails(leader).await,
            Fault::DiesAgainAndAgain => {
                for _ in 0..3 {
                    self.die(chosen).await;
                    self.pause(0, 150).await;
                    self.start(chosen).await;
                    self.pause(0, 150).await;
                }
            }
            Fault::LeaderIsCutOff => {
                self.others(leader).into_iter().for_each(|other| self.partition(leader, other));
            }
            Fault::LeaderIsDeaf => {
                self.others(leader).into_iter().for_each(|other| self.network.cut(other, leader));
            }
            Fault::LeaderIsMute => {
                self.others(leader).into_iter().for_each(|other| self.network.cut(leader, other));
            }
            Fault::LeaderIsWalled => {
                self.others(leader)
                    .into_iter()
                    .for_each(|other| self.network.block_dialing(other, leader));
            }
            Fault::WaysAreCut => self.cut_ways(),
            Fault::NetworkIsSplit => self.split(first),
            Fault::LeadershipMoves => self.move_leader(leader, chosen).await,
            Fault::LeaderStops => self.stop(leader).await,
            Fault::MemberLeaves => self.request_removal(chosen),
            Fault::MemberIsReplaced => self.request_replacement(chosen).await,
            Fault::NetworkIsBad => self.network.set_conditions(BAD_NETWORK),
            Fault::DiskIsSlow => *self.slots[&chosen].pace.lock() = SLOW_DISK,
        }
    }

    /// Cuts or blocks random links, each in one direction.
    fn cut_ways(&self) {
        for from in self.indexes() {
            for to in self.others(from) {
                match self.world.below(10) {
                    0..3 => self.network.cut(from, to),
                    3 => self.network.block_dialing(from, to),
                    _ => {}
                }
            }
        }
    }

    /// Partitions the simulated members into two sides; one side starts with member number `first`.
    fn split(&self, first: usize) {
        let mut indexes = self.indexes();
        indexes.rotate_left(first);
        let (one, other) = indexes.split_at(1 + self.world.below(indexes.len() - 1));
        for near in one {
            other.iter().for_each(|far| self.partition(*near, *far));
        }
    }

    /// Tries to transfer leadership from one member to another.
    pub(super) async fn move_leader(&self, from: usize, to: usize) {
        if let Some(running) = self.running(from) {
            let moved = running.node.move_leader(self.slots[&to].id);
            let moved = tokio::time::timeout(2 * ELECTION, moved).await;
            self.world.note(format_args!("leadership moves from {from} to {to}: {moved:?}"));
        }
    }

    /// Stops a member gracefully, as on SIGTERM.
    pub(super) async fn stop(&mut self, index: usize) {
        if let Some(running) = self.running(index) {
            running.node.hand_over().await;
            running.stop().await;
            self.crash(index, Crash::Process);
        }
    }

    /// Kills a member or cuts its power, the latter preferably during a WAL write.
    pub(super) async fn die(&mut self, index: usize) {
        let death = if self.world.chance(600) { Crash::Power } else { Crash::Process };
        if matches!(death, Crash::Power) && self.world.chance(800) {
            self.writes(index).await;
        }
        self.crash(index, death);
    }

    /// Cuts the power of all members at once, while `writer` writes to its WAL.
    pub(super) async fn power_fails(&mut self, writer: usize) {
        self.writes(writer).await;
        self.indexes().into_iter().for_each(|index| self.crash(index, Crash::Power));
    }

    /// Waits up to an election timeout for a member to be writing to its WAL.
    async fn writes(&self, index: usize) {
        let Some(running) = self.running(index) else { return };
        let writes = async {
            while !running.is_writing() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        let _ = tokio::time::timeout(ELECTION, writes).await;
    }

    async fn all_die(&mut self, indexes: impl Iterator<Item = usize>) {
        for index in indexes {
            self.die(index).await;
        }
    }

    pub(super) fn partition(&self, one: usize, other: usize) {
        self.network.cut(one, other);
        self.network.cut(other, one);
    }

    pub(super) fn others(&self, index: usize) -> Vec<usize> {
        self.indexes().into_iter().filter(|other| *other != index).collect()
    }

    /// Heals the network and makes all disks fast again.
    pub(super) fn heal(&self) {
        self.network.heal();
        self.slots.values().for_each(|slot| *slot.pace.lock() = DiskLatency::FAST);
    }

    pub(super) async fn pause(&self, from: usize, to: usize) {
        let pause: Duration = self.world.millis(from, to);
        tokio::time::sleep(pause).await;
    }
}
