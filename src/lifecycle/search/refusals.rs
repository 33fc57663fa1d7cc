//! Machines whose start waits or is refused, and what such a refusal must protect.

use std::ptr;

use super::properties::{Checked, Violation};
use super::world::{Bug, Disk, Group, Log, Setup, World, machine_of};
use crate::Starting;
use crate::history::History;
use etcd_base::types::ids::MemberId;

/// A member may learn of its former store in one round, and see the others' quorum in the next.
const RESTARTS: usize = 2;

impl World {
    /// The machines that would convert their directory.
    pub(super) fn converting(&self) -> Group {
        Group::of(self.all().iter().filter(|it| matches!(self.machines[*it].disk, Disk::Go(..))))
    }

    /// The member that a machine without data is refused as.
    fn refused(&self, machine: usize) -> Option<MemberId> {
        let lost = match &self.machines[machine].disk {
            Disk::Empty(lost) => (*lost)?,
            Disk::Store(store) if store.record.lost => store.record.identity,
            _ => return None,
        };
        self.facts(machine).has_nothing().then_some(lost.member)
    }

    /// The machines of `up` that run, or wait without data.
    pub(super) fn responding(&self, up: Group) -> Group {
        let rejoins = self.setup == Setup::AutoRejoin && !self.accidents.is_empty();
        let waits = |machine| {
            self.refused(machine).is_some() || rejoins && !self.contents(machine).holds_data()
        };
        Group::of(up.iter().filter(|it| self.machines[*it].runs || waits(*it)))
    }

    /// What a start hears from a machine that gives it no member list.
    pub(super) fn starting(&self, machine: usize, reached: Group) -> Option<Starting> {
        match self.bug {
            Some(Bug::SilenceCountsAsEmpty) => Some(Starting::Empty),
            Some(Bug::RefusalOutlastsData | Bug::ConversionCountsAsSilence) => None,
            _ if !reached.has(machine) => None,
            _ if self.converting().has(machine) => Some(Starting::WithData),
            _ => Some(Starting::Empty),
        }
    }

    /// With all machines up, a member without data is refused only while another disk has a history
    /// that it has served in or was removed from, or has data that it cannot ask about, or while its
    /// vote would decide between different stores. A store that has only heard of data counts too,
    /// because no empty cluster may form beside it.
    pub(super) fn check_refusals(&self) -> Checked {
        if !self.has_needless_refusal() {
            return Ok(());
        }
        let mut later = self.clone();
        for _ in 0..RESTARTS {
            later.start_all();
            later.elect_anyone();
        }
        if later.has_needless_refusal() { Err(Violation::NeedlessRefusal) } else { Ok(()) }
    }

    fn has_needless_refusal(&self) -> bool {
        let mut refused = self
            .all()
            .iter()
            .filter_map(|machine| self.refused(machine))
            .filter(|it| self.is_listed(*it));
        refused.any(|member| !self.all().iter().any(|other| self.is_protected_from(other, member)))
    }

    /// A member that no other store lists has to be added first, as in etcd. Beside a history, the
    /// list of an empty store that cannot start does not count: the two could only form a second one.
    fn is_listed(&self, member: MemberId) -> bool {
        let has_history = self.logs().any(|log| log.line.is_some());
        let is_void = |machine: &usize| {
            let is_idle = !self.machines[*machine].runs && self.facts(*machine).has_nothing();
            *machine == machine_of(member) || has_history && is_idle
        };
        let void = self.all().iter().filter(is_void).filter_map(|it| self.machines[it].disk.log());
        let void: Vec<&Log> = void.collect();
        self.logs()
            .any(|log| log.seat(member).is_some() && !void.iter().any(|it| ptr::eq(*it, log)))
    }

    fn is_protected_from(&self, machine: usize, member: MemberId) -> bool {
        if !self.machines[machine].runs {
            return !self.facts(machine).has_nothing();
        }
        let store = self.store(machine);
        let is_rival = |other: usize| {
            let other = self.store(other);
            other.record.lineage.history != History::Blank
                && (other.log != store.log || !other.is_fellow_of(store))
        };
        let could_admit = |other: usize| {
            self.store(other).log.seat(member).is_some()
                && self.quorum_of(other, self.running()).is_some()
        };
        let has_rival = store.record.lineage.history != History::Blank
            && !self.running().iter().any(could_admit)
            && self.running().iter().any(is_rival);
        let knows_of_data = store.log.line.is_none() && !store.record.may_elect_an_empty_log();
        has_rival
            || knows_of_data
            || store.log.has_published(member)
            || store.log.removed.contains(&member)
            || store.record.origin.as_ref().is_some_and(|origin| origin.has_served(member))
    }
}
