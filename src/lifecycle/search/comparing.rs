//! How members find out that they differ, and which of them stops.

use super::properties::{Checked, Violation};
use super::world::{Bug, Disk, Group, Log, Snapshot, World};
use crate::{Baseline, Calling, Content, Exclusion, Finding, Processes, Report, Route, outvoted};
use etcd_base::types::ids::MemberId;

fn content(log: &Log, index: u64) -> Content {
    let keys = |it: Snapshot| 1 + u64::from(it.has_write) + 2 * u64::from(it.is_foreign);
    let known = Baseline::Known(log.snapshot.map_or(0, keys));
    let baseline = log.line.map_or(Baseline::Missing, |_| known);
    Content {
        applied: log.entries.count(),
        since: 0,
        baseline,
        hash: Some(log.entries.hash_at(index)),
    }
}

impl World {
    pub(super) fn finding(&self, one: usize, other: usize) -> Finding {
        let [own, theirs] = [one, other].map(|machine| &self.store(machine).log);
        let index = own.entries.count().min(theirs.entries.count());
        if own.entries != theirs.entries {
            let excerpt = theirs.entries.trail().excerpt(own.entries.count());
            if let Some(index) = own.entries.trail().fork_from(&excerpt) {
                return Finding::Forked(index);
            }
        }
        // The contents would make up for a missing origin.
        if matches!(self.bug, Some(Bug::ContentsAreNotCompared | Bug::StoresHaveNoOrigin)) {
            return Finding::Same(index);
        }
        match own.snapshot.zip(theirs.snapshot) {
            // The origins must keep these apart without the help of a common baseline.
            Some((own, theirs)) if own.has_write != theirs.has_write => Finding::Pending,
            _ => content(own, index).compare(&content(theirs, index), index),
        }
    }

    /// Whether two members refuse each other for their data.
    pub(super) fn are_at_odds(&self, one: usize, other: usize) -> Checked<bool> {
        let is_found = self.finding(one, other).difference().is_some();
        if is_found && !self.store(one).log.differs_from(&self.store(other).log) {
            return Err(Violation::FalseVerdict);
        }
        Ok(is_found)
    }

    /// Whether the follower refuses the first entry of a leader that it has voted for.
    pub(super) fn refuses_append(&self, follower: usize, leader: usize) -> bool {
        let logs = [follower, leader].map(|machine| &self.store(machine).log);
        let [own, theirs] = logs.map(|log| log.entries);
        let term = own.count().max(theirs.count()) + 1;
        // The indexes of a restored store do not continue those of another source.
        own != theirs
            && logs[0].snapshot == logs[1].snapshot
            && !self.has_bug(Bug::AppliedEntriesAreReplaced)
            && own.trail().rules_out(term, theirs.count() + 1)
    }

    /// The running machines of `group` compare each other, and those that are outvoted stop.
    pub(super) fn compare(&mut self, group: Group) -> Checked {
        for machine in group.iter() {
            let up = Group(self.running().0 & group.0);
            if up.has(machine) && self.is_outvoted(machine, up)? {
                self.machines[machine].runs = false;
                let record = &mut self.store_mut(machine).record;
                record.lost = true;
                record.exclusion = Some(Exclusion::Differs);
            }
        }
        Ok(())
    }

    fn is_outvoted(&self, machine: usize, up: Group) -> Checked<bool> {
        let own = self.store(machine);
        // `call` checks that no other difference is ever found.
        let differs = |other: &usize| own.log.differs_from(&self.store(*other).log);
        if !up.iter().any(|other| differs(&other)) {
            return Ok(false);
        }
        let report = |(other, finding): (usize, Finding)| {
            let agreed = self.findings(other, up).filter_map(|(third, finding)| match finding {
                Finding::Same(index) => Some((self.store(third).id(), index)),
                _ => None,
            });
            let voters = self.store(other).log.voters().collect();
            Report { member: self.store(other).id(), finding, agreed: agreed.collect(), voters }
        };
        let reports: Vec<Report> = self.findings(machine, up).map(report).collect();
        let voters: Vec<MemberId> = own.log.voters().collect();
        if outvoted(own.id(), &voters, &reports).is_none() {
            return Ok(false);
        }
        let others = Group::of(up.iter().filter(differs));
        let is_majority = |it: usize| self.store(it).log.is_majority(self.ids(others));
        if others.with(machine).iter().any(is_majority) {
            Ok(true)
        } else {
            Err(Violation::FalseVerdict)
        }
    }

    /// A member asks those that it lists, and that have no conflict with it. One that it does not list
    /// reports only a fork.
    fn findings(&self, machine: usize, up: Group) -> impl Iterator<Item = (usize, Finding)> {
        let reaches = |from: usize, to: usize| {
            self.sign(from, to).is_some_and(|call| self.conflict(&call, to).is_none())
        };
        up.without(machine).iter().filter_map(move |other| {
            if reaches(machine, other) {
                return Some((other, self.finding(machine, other)));
            }
            let reported = reaches(other, machine).then(|| self.finding(other, machine));
            reported.filter(|it| matches!(it, Finding::Forked(_))).map(|it| (other, it))
        })
    }

    /// A clone calls a peer, which asks the member's peer URLs and reaches the other process.
    pub(super) fn run_beside(&mut self, machine: usize) -> Checked {
        let [original, clone] = [1, 2];
        let mut seen = Processes::default();
        seen.hear(clone);
        seen.reached(original, Route::Listed, &seen.begun());
        if seen.hear(original) != Calling::Known {
            return Err(Violation::FalseVerdict);
        }
        if seen.hear(clone) != Calling::Second(Route::Listed) {
            return Err(Violation::Unnoticed);
        }
        if let Some(Disk::Store(store)) = self.machines[machine].spare.as_deref_mut() {
            store.record.lost = true;
            store.record.exclusion = Some(Exclusion::SecondProcess);
        }
        Ok(())
    }
}
