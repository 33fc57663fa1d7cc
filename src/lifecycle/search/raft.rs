//! Calls between members, elections and writes.

use super::properties::{Checked, Violation};
use super::world::{
    Bug, Disk, Group, Line, Log, MAX_MACHINES, MemberFile, Seat, Setup, Stored, World, machine_of,
    member_id,
};
use crate::history::{History, HistoryId};
use crate::{Caller, Conflict, Roster, is_surplus};
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::MemberId;

/// What a leader commits, besides the publications of its quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Proposal {
    Nothing,
    Write,
    /// `member add` for this machine.
    Add(usize),
}

impl World {
    /// `None` unless the caller knows the receiver under its IDs.
    pub(super) fn sign(&self, from: usize, to: usize) -> Option<Caller> {
        let Stored { record, log, .. } = self.store(from);
        let receiver = self.store(to).record.identity;
        log.seat(receiver.member).filter(|_| receiver.cluster == record.identity.cluster)?;
        Some(Caller {
            member: record.identity.member,
            store: record.witness(),
            has_published: log.has_published(record.identity.member),
            saw_receiver_publish: log.has_published(receiver.member),
        })
    }

    /// Returns whether the call is admitted.
    pub(super) fn call(&mut self, from: usize, to: usize) -> Checked<bool> {
        let Some(caller) = self.sign(from, to) else { return Ok(false) };
        if self.store(from).log.has_data()
            && self.store(to).record.lineage.history == History::Blank
        {
            self.store_mut(to).knows_of_data = true;
        }
        Ok(self.deliver(&caller, to)? && !self.are_at_odds(to, from)?)
    }

    pub(super) fn conflict(&self, caller: &Caller, to: usize) -> Option<Conflict> {
        let Stored { record, log, .. } = self.store(to);
        let roster = Roster {
            has_published: log.has_published(record.identity.member),
            saw_caller_publish: log.has_published(caller.member),
            has_removed_caller: log.removed.contains(&caller.member),
            is_alone: log.seats.iter().flatten().count() == 1,
        };
        let is_lifted = |conflict: &Conflict| {
            self.has_bug(Bug::ServedMemberBeginsAnew)
                && matches!(conflict, Conflict::LostData(_) | Conflict::Suspected(_))
        };
        record.conflict_with(caller, roster).filter(|conflict| !is_lifted(conflict))
    }

    pub(super) fn deliver(&mut self, caller: &Caller, to: usize) -> Checked<bool> {
        let from = machine_of(caller.member);
        if !self.machines[to].runs || !self.machines[from].runs {
            return Ok(false);
        }
        let mut caller = caller.clone();
        caller.store.origin.take_if(|_| self.has_bug(Bug::StoresHaveNoOrigin));
        let conflict = self.conflict(&caller, to);
        let Stored { record, log, .. } = self.store_mut(to);
        let Some(conflict) = conflict else {
            record.learn(&caller.store, |id| !log.removed.contains(&id));
            return Ok(true);
        };
        record.heed(&caller.store);
        let refuser = record.witness();
        if conflict == Conflict::OtherHistory && !self.has_bug(Bug::StoresHaveNoOrigin) {
            self.store_mut(from).record.heed(&refuser);
        }
        if self.accidents.is_empty() && !matches!(conflict, Conflict::Suspected(_)) {
            return Err(Violation::FalseVerdict);
        }
        if conflict == Conflict::Removed {
            self.machines[from].runs = false;
        }
        for machine in [from, to] {
            let record = &self.store(machine).record;
            let identity = record.identity;
            let is_suspected = conflict == Conflict::Suspected(identity.member);
            if record.is_convicted_by(conflict)
                || is_suspected && self.has_bug(Bug::SuspicionConvicts)
            {
                self.mark_lost(machine, identity)?;
            }
        }
        Ok(false)
    }

    pub(super) fn mark_lost(&mut self, index: usize, identity: Identity) -> Checked {
        let machine = &mut self.machines[index];
        machine.runs = false;
        match &mut machine.disk {
            Disk::Store(store) if store.record.identity == identity => store.record.lost = true,
            _ => drop(self.replace_disk(index, Disk::Empty(Some(identity)))),
        }
        if self.forgetful.contains(&identity.member) {
            Ok(())
        } else {
            Err(Violation::FalseVerdict)
        }
    }

    pub(super) fn ids(&self, group: Group) -> impl Iterator<Item = MemberId> {
        group.iter().map(|machine| self.store(machine).id())
    }

    /// The machines of `reached` that serve together with this one, if they are a majority.
    pub(super) fn quorum_of(&self, machine: usize, reached: Group) -> Option<Group> {
        let own = self.store(machine);
        let serves = |other: &usize| {
            let other = self.store(*other);
            let publisher = other.log.seat(other.id()).and_then(|seat| seat.publisher);
            other.log == own.log
                && other.record.lineage.history == own.record.lineage.history
                && publisher == other.incarnation()
        };
        let quorum = Group::of(reached.iter().filter(serves));
        (serves(&machine) && own.log.is_majority(self.ids(quorum))).then_some(quorum)
    }

    /// Whether Raft alone lets these machines elect the leader and follow it.
    pub(super) fn could_elect(&self, leader: usize, followers: Group) -> bool {
        let log = &self.store(leader).log;
        let follows = |follower: usize| {
            let follower = self.store(follower);
            log.seat(follower.id()).is_some() && follower.log.rank() <= log.rank()
        };
        log.seat(self.store(leader).id()).is_some_and(|seat| !seat.is_learner)
            && followers.iter().all(follows)
            && log.is_majority(self.ids(followers.with(leader)))
    }

    /// An election, after which pods fill an emptied ConfigMap.
    pub(super) fn lead(&mut self, leader: usize, followers: Group, proposal: Proposal) -> Checked {
        let elected = self.elect(leader, followers, proposal);
        if self.config_map.history.is_none() {
            self.follow_record(followers.with(leader))?;
        }
        elected
    }

    /// The leader calls each follower once, and these call back to publish. So a follower applies
    /// the publication of a later one without having heard of its store, as over an open stream.
    pub(super) fn elect(&mut self, leader: usize, followers: Group, proposal: Proposal) -> Checked {
        for follower in followers.iter() {
            let is_empty = self.store(leader).log.line.is_none();
            if !self.call(leader, follower)?
                || self.refuses_append(follower, leader)
                || is_empty && !self.store(follower).record.may_elect_an_empty_log()
            {
                return Ok(());
            }
        }
        let checked = self.check_election(leader, followers);
        let quorum = followers.with(leader);
        let history = self.store(leader).record.lineage.history;
        for machine in quorum.iter() {
            let has_no_origin = self.has_bug(Bug::StoresHaveNoOrigin);
            let record = &mut self.store_mut(machine).record;
            record.fill(if machine == leader { History::Blank } else { history });
            record.origin.take_if(|_| has_no_origin);
        }
        self.commit(leader, quorum, proposal);
        for follower in followers.iter() {
            if self.machines[follower].runs && self.machines[leader].runs {
                self.call(follower, leader)?;
            }
        }
        checked
    }

    /// Beside a copy, a member can get an entry of a later term that is never committed. That wins
    /// it the votes of members that have applied more.
    pub(super) fn usurp(&mut self, leader: usize) -> Checked {
        let log = &self.store(leader).log;
        let follows = |other: &usize| {
            log.seat(self.store(*other).id()).is_some() && !self.refuses_append(*other, leader)
        };
        let followers = Group::of(self.running().without(leader).iter().filter(follows));
        let is_ahead = |other: usize| self.store(other).log.entries.is_ahead_of(log.entries);
        if followers.iter().any(is_ahead) && log.is_majority(self.ids(followers.with(leader))) {
            return self.lead(leader, followers, Proposal::Nothing);
        }
        Ok(())
    }

    /// The machines of `group` are up for a while: they start, all call each other, and the newest
    /// log that can win an election leads those that follow it. Then they compare each other.
    pub(super) fn gather(&mut self, group: Group, proposal: Proposal) -> Checked {
        let up = |world: &Self| Group(world.running().0 & group.0);
        // The first pod bootstraps only once the others have said that they are empty.
        for machine in group.iter().chain(group.iter().take(1)) {
            if !self.machines[machine].runs {
                self.start(machine, self.responding(group))?;
            }
        }
        self.follow_secret(group)?;
        self.give_way(group)?;
        let mut admits = [Group(0); MAX_MACHINES];
        for from in group.iter() {
            for to in group.without(from).iter() {
                if self.machines[from].runs && self.machines[to].runs && self.call(from, to)? {
                    admits[from] = admits[from].with(to);
                }
            }
        }
        let followers_of = |leader: usize| {
            let reached = Group(admits[leader].0 & up(self).0).iter();
            let rank = self.store(leader).log.rank();
            Group::of(reached.filter(|other| self.store(*other).log.rank() <= rank))
        };
        let electable = up(self).iter().filter(|it| self.could_elect(*it, followers_of(*it)));
        if let Some(leader) = electable.max_by_key(|leader| self.store(*leader).log.rank()) {
            let led = self.lead(leader, followers_of(leader), proposal);
            self.compare(group)?;
            return led.and_then(|()| self.check_noticed(leader, up(self)));
        }
        self.compare(group)
    }

    fn commit(&mut self, leader: usize, quorum: Group, proposal: Proposal) {
        let number = self.counter + 1;
        let Stored { record, log: before, .. } = self.store(leader);
        let mut log = before.clone();
        let line = *log.line.get_or_insert(Line::Bootstrapped(number));
        let history = record.lineage.history.id().or(log.history).unwrap_or(HistoryId(number));
        log.history = Some(history);
        log.histories |= 1 << history.0;
        for store in quorum.iter().map(|machine| self.store(machine)) {
            let seat = Seat { id: store.id(), is_learner: false, publisher: store.incarnation() };
            log.seats[machine_of(seat.id)] = Some(seat);
        }
        match proposal {
            Proposal::Add(machine) if log.seats[machine].is_some() => {}
            Proposal::Nothing => {}
            Proposal::Write => log.has_write = true,
            Proposal::Add(machine) => {
                let id = member_id(machine, number);
                log.seats[machine] = Some(Seat { id, is_learner: true, publisher: None });
            }
        }
        // The leader removes one member at a time, and only while the rest has a quorum.
        let is_surplus = |machine: &usize| is_surplus(*machine as u32, self.config_map.replicas);
        let seated = self.all().iter().filter(|it| *it != leader && log.seats[*it].is_some());
        if let Some(surplus) = seated.filter(is_surplus).last() {
            let mut smaller = log.clone();
            smaller.remove(surplus);
            if smaller.is_majority(self.ids(quorum)) {
                log = smaller;
            }
        }
        // Every leader adds an entry, but that matters only where another log has one already.
        let is_ahead = |it: &Log| it.line == log.line && it.entries.is_ahead_of(log.entries);
        if log != *before || self.logs().any(is_ahead) {
            log.append(self.next_number());
        }
        self.acknowledged.take_if(|it| *it == line && !log.has_write);
        self.acknowledged = (proposal == Proposal::Write).then_some(line).or(self.acknowledged);
        self.apply(&log, history, quorum);
    }

    fn apply(&mut self, log: &Log, history: HistoryId, quorum: Group) {
        let members = Group::of(log.seats.iter().flatten().map(|seat| machine_of(seat.id)));
        let has_all =
            self.logs().all(|it| it.line != log.line || log.entries.starts_with(it.entries));
        for index in quorum.iter() {
            let store = self.store_mut(index);
            store.record.name(history);
            store.log.clone_from(log);
            store.knows_of_data = false;
            let identity = store.record.identity;
            let file = MemberFile { identity, history: store.record.lineage.history.id(), members };
            self.machines[index].file = (self.setup == Setup::Packages).then_some(file);
            self.machines[index].runs = log.seat(identity.member).is_some();
            self.machines[index].has_gone_back &= !has_all;
        }
    }

    /// The Go etcd elects the longest log of the group, if the group is a majority of it.
    pub(super) fn write_to_go_etcd(&mut self, group: Group) {
        let members = group.iter().filter_map(|machine| match &self.machines[machine].disk {
            Disk::Go(identity, log) => Some((identity.member, log)),
            _ => None,
        });
        let Some((_, newest)) = members.clone().max_by_key(|(_, log)| log.rank()) else { return };
        let agree =
            members.clone().all(|(id, log)| newest.seat(id).is_some() && log.line == newest.line);
        if !agree || !newest.is_majority(members.map(|(id, _)| id)) {
            return;
        }
        let mut next = newest.clone();
        next.has_write = true;
        next.append(self.next_number());
        self.acknowledged = next.line;
        for machine in group.iter() {
            if let Disk::Go(_, log) = &mut self.machines[machine].disk {
                log.clone_from(&next);
            }
        }
    }
}
