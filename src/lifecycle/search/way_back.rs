//! The commands that the messages and the manual advise, until the cluster is healthy.

use super::properties::{Checked, Violation};
use super::raft::Proposal;
use super::world::{Group, Setup, World};
use crate::{Obstacle, Recovery};

/// Each round starts all machines, and then takes one piece of advice.
const MAX_ROUNDS: usize = 8;

impl World {
    /// What the commands violate on the way is found where the search takes the same steps.
    pub(super) fn find_way_back(mut self) -> Checked {
        self.in_flight = None;
        self.config_map.replicas = self.machines.len() as u32;
        for round in 0..MAX_ROUNDS {
            self.follow_record(self.all())?;
            self.release.requests_new_cas = self.newest_cas().is_none();
            self.start_all();
            self.follow_secret(self.all())?;
            let elected = self.elect_anyone();
            self.compare(self.all())?;
            if round == 0 {
                self.check_refusals()?;
            }
            match elected {
                Some((leader, _))
                    if self.setup == Setup::Pods && self.config_map.history.is_none() =>
                {
                    self.choose_history(leader)?
                }
                // Pods refill the Secret without an operator.
                _ if self.lacks_cas() => {}
                Some((_, quorum)) if quorum == self.all() => return Ok(()),
                Some((leader, _)) if self.is_undecided(leader) => {
                    self.go_on_with(leader);
                }
                Some((_, quorum)) => self.bring_back(Group(self.all().0 & !quorum.0)),
                None => self.recover_quorum(),
            }
        }
        Err(Violation::NoWayBack)
    }

    /// With all pods up, an operator has to record a history only if the volumes have several.
    fn choose_history(&mut self, leader: usize) -> Checked {
        // The first pods decide again once the last ones have reported.
        self.follow_record(self.all())?;
        self.follow_record(self.all())?;
        if self.config_map.history.is_some() || self.config_map.request.is_some() {
            return Ok(());
        }
        let own = self.history_of(leader);
        if self.all().iter().filter_map(|it| self.history_of(it)).all(|id| Some(id) == own) {
            return Err(Violation::FalseVerdict);
        }
        self.record_history(leader);
        Ok(())
    }

    /// Starts and adds members, until each machine has one that has served.
    pub(super) fn grow(&mut self) {
        for machine in self.all().iter().skip(1).chain([0]) {
            let adds = self.setup == Setup::Packages;
            let proposal = if adds { Proposal::Add(machine) } else { Proposal::Nothing };
            self.gather(self.all(), proposal).unwrap();
        }
        assert_eq!(self.quorum_of(0, self.running()), Some(self.all()));
    }

    /// The first pod bootstraps only once the others have said that they are empty.
    pub(super) fn start_all(&mut self) {
        for machine in self.all().iter().chain(self.all().iter()) {
            if !self.machines[machine].runs {
                let _ = self.start(machine, self.responding(self.all()));
            }
        }
        let _ = self.give_way(self.all());
        for from in self.all().iter() {
            for to in self.all().without(from).iter() {
                if self.machines[from].runs && self.machines[to].runs {
                    let _ = self.call(from, to);
                }
            }
        }
    }

    /// The leader with the most followers, and its quorum.
    pub(super) fn elect_anyone(&mut self) -> Option<(usize, Group)> {
        let mut groups: Vec<Group> = self.running().subsets().collect();
        groups.sort_by_key(|group| std::cmp::Reverse(group.iter().count()));
        for group in groups {
            for leader in group.iter() {
                let followers = group.without(leader);
                if !self.could_elect(leader, followers) {
                    continue;
                }
                let mut next = self.clone();
                let _ = next.lead(leader, followers, Proposal::Nothing);
                if next.running().0 & group.0 == group.0
                    && next.quorum_of(leader, group) == Some(group)
                {
                    *self = next;
                    return Some((leader, group));
                }
            }
        }
        None
    }

    /// `etcd rejoin` on each. A pod needs that, or an empty volume, only if it has kept a store.
    fn bring_back(&mut self, outside: Group) {
        let is_stuck =
            |machine: &usize| self.setup != Setup::Pods || self.contents(*machine).holds_data();
        let stuck = Group::of(outside.iter().filter(is_stuck));
        outside.iter().for_each(|machine| self.machines[machine].runs = false);
        for machine in stuck.iter() {
            let advises_to_leave = |obstacle: &Obstacle| {
                matches!(obstacle, Obstacle::OtherCluster { .. } | Obstacle::OtherHistory { .. })
            };
            if matches!(self.rejoin(machine), Err(Some(it)) if advises_to_leave(&it)) {
                self.wipe(machine);
                self.machines[machine].file = None;
                let _ = self.rejoin(machine);
            }
        }
    }

    /// Whether a listed member differs without being marked, so that `etcd rejoin` finds no fault.
    fn is_undecided(&self, leader: usize) -> bool {
        let is_listed = |other| self.store(leader).log.seat(self.store(other).id()).is_some();
        self.dissenter(leader, self.running()).is_some_and(is_listed)
    }

    fn go_on_with(&mut self, survivor: usize) {
        if self.setup == Setup::Pods {
            return self.request(Recovery::Survivor(format!("m{survivor}")));
        }
        self.machines.iter_mut().for_each(|machine| machine.runs = false);
        let _ = self.force(survivor, Group(0));
    }

    /// Forces the store with the newest log, or begins empty on purpose if there is none. A store
    /// that a recovery has replaced comes last.
    fn recover_quorum(&mut self) {
        let rank = |machine: usize| {
            let disk = &self.machines[machine].disk;
            let log = disk.log().filter(|log| log.line.is_some())?;
            log.seat(disk.member()?)?;
            let is_replaced = self.contents(machine).store().is_some_and(|store| store.is_replaced);
            Some((!is_replaced, log.rank(), machine))
        };
        let survivor = self.all().iter().filter_map(rank).max().map(|(.., machine)| machine);
        match survivor {
            Some(machine) => self.go_on_with(machine),
            None => {
                self.all().iter().for_each(|machine| self.wipe(machine));
                self.machines.iter_mut().for_each(|machine| machine.file = None);
                self.config_map.history = None;
                self.config_map.request = None;
            }
        }
    }
}
