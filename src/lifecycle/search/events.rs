//! What can happen next in a life: ordinary steps, and accidents.

use std::fmt;

use super::pods::{ACCIDENTS_OF_CAS, Markers};
use super::properties::Checked;
use super::raft::Proposal;
use super::world::{Bug, Disk, Group, Setup, Snapshot, World};
use crate::history::History;
use crate::{Contents, MemberDir, Remains};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Accident {
    Wipe,
    WipeAll,
    /// A copy is taken, and may be put back at any later step. Only other copies come before it.
    Copy,
    /// The same, but the original may return after it, and both may run at once. It is the only
    /// accident of its life.
    Clone,
    Damage,
    Restore,
    RestoreOlder,
    RestoreAll,
    /// From a snapshot with the revision of an earlier restore, and with other keys.
    RestoreForeign,
    /// `--force-new-cluster`, on purpose or left over; for a pod, `recover-from`.
    Force,
    Recover,
    Revert,
    FailedFirstStart,
    LostMemberFile,
    LostConfigMap,
    /// The same, while the release still has the ID of a restore.
    RestoreRequestedAgain,
    /// The Secret of the CAs is emptied, and all pods restart.
    LostSecret,
    /// The CAs are replaced while only one of the replicas is up.
    RotatedCas,
    /// All pods stop, so that they can miss a request.
    Outage,
    FewerReplicas,
}

/// How long the ordinary steps are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Grain {
    /// Each start, call and election is a step, and a call may arrive long after it was signed.
    Fine,
    /// In one step a group of machines starts, meets and elects.
    Coarse,
}

/// Which lives a search plays.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    pub(super) grain: Grain,
    pub(super) max_accidents: usize,
    /// Of the ordinary steps before, between and after the accidents. The way back comes on top of them.
    pub(super) max_steps: usize,
    /// The same, while a life with several accidents has a copy or has not got over one: if all its
    /// accidents are copies, and if not. All machines then meet, for as long as that changes anything.
    pub(super) max_steps_of_copies: usize,
    pub(super) max_steps_beside_copy: usize,
}

/// A group is the other machines that are up and reachable.
#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    Start(usize, Group),
    StartWithoutApi(usize),
    Call(usize, usize),
    Sign(usize, usize),
    Deliver,
    Lead(usize, Group, Proposal),
    Usurp(usize),
    Compare(Group),
    Gather(Group, Proposal),
    GoWrite(Group),
    Rejoin(usize, Grain),
    UseSpare(usize),
    RunBeside(usize),
    MoreReplicas,
    Strike(Accident, usize, Group),
}

impl Event {
    pub(super) fn needs_no_operator(self) -> bool {
        matches!(
            self,
            Self::Start(..)
                | Self::Call(..)
                | Self::Deliver
                | Self::Lead(..)
                | Self::Compare(..)
                | Self::Gather(..)
        )
    }
}

impl World {
    pub(super) fn events(&self, bounds: Bounds) -> Vec<Event> {
        let mut events = if self.steps >= bounds.max_steps {
            Vec::new()
        } else if self.has_spent_steps_with_copy(bounds) {
            vec![Event::Gather(self.all(), Proposal::Nothing)]
        } else {
            self.ordinary_steps(bounds.grain)
        };
        let has_room = self.accidents.len() < bounds.max_accidents
            && !self.accidents.contains(&Accident::Clone);
        if has_room && self.in_flight.is_none() {
            self.all().iter().for_each(|index| self.add_accidents(index, &mut events));
        }
        if self.release.has_cas {
            events.retain(|event| match event {
                Event::Strike(accident, ..) => ACCIDENTS_OF_CAS.contains(accident),
                other => !matches!(other, Event::StartWithoutApi(_)),
            });
        }
        events
    }

    fn has_only_copies(&self) -> bool {
        self.accidents.iter().all(|accident| *accident == Accident::Copy)
    }

    fn has_spent_steps_with_copy(&self, bounds: Bounds) -> bool {
        let has_copy = self.machines.iter().any(|it| it.swaps > 0 || it.has_gone_back);
        let limit = if self.has_only_copies() {
            bounds.max_steps_of_copies
        } else {
            bounds.max_steps_beside_copy
        };
        has_copy && self.accidents.len() > 1 && self.steps >= limit
    }

    fn ordinary_steps(&self, grain: Grain) -> Vec<Event> {
        let mut events = Vec::new();
        let running = self.running();
        let is_pods = self.setup == Setup::Pods;
        if grain == Grain::Coarse {
            let proposals = self.proposals();
            for group in self.all().subsets().skip(1) {
                events.extend(proposals.iter().map(|proposal| Event::Gather(group, *proposal)));
            }
        }
        for index in self.all().iter() {
            let machine = &self.machines[index];
            let others = running.without(index);
            // Otherwise a restart finds its store, asks nobody, and changes nothing.
            let may_mend = is_pods || self.setup == Setup::AutoRejoin;
            if grain == Grain::Fine && (!machine.runs || may_mend) {
                let groups = self.responding(self.all().without(index)).subsets();
                events.extend(groups.map(|reached| Event::Start(index, reached)));
            }
            if grain == Grain::Coarse && machine.runs && may_mend {
                events.push(Event::Start(index, others));
            }
            if grain == Grain::Fine && machine.runs {
                self.add_events_of_member(index, &mut events);
            }
            if machine.disk == Disk::Empty(None) && self.converting() != Group(0) {
                events.push(Event::Start(index, self.converting()));
            }
            if !machine.runs && is_pods {
                events.push(Event::StartWithoutApi(index));
            }
            if !is_pods && !machine.runs && !self.accidents.is_empty() {
                events.push(Event::Rejoin(index, grain));
            }
            self.add_events_of_copies(index, &mut events);
        }
        if grain == Grain::Fine && !self.accidents.is_empty() {
            events.extend(running.subsets().map(Event::Compare));
        }
        events.extend(self.in_flight.as_ref().map(|_| Event::Deliver));
        if !self.keeps_write() {
            let go = self.converting();
            events.extend(go.subsets().filter(|group| group.0 != 0).map(Event::GoWrite));
        }
        if (self.config_map.replicas as usize) < self.machines.len() {
            events.push(Event::MoreReplicas);
        }
        events
    }

    fn add_events_of_copies(&self, index: usize, events: &mut Vec<Event>) {
        let machine = &self.machines[index];
        if machine.spare.is_some() && !machine.has_failed_start {
            events.push(Event::UseSpare(index));
        }
        let clone =
            machine.spare.as_ref().filter(|_| machine.swaps > 1).and_then(|disk| disk.log());
        let is_called =
            |peer: usize| clone.is_some_and(|log| log.seat(self.store(peer).id()).is_some());
        if machine.runs && self.running().without(index).iter().any(is_called) {
            events.push(Event::RunBeside(index));
        }
        if machine.runs && self.machines.iter().any(|it| it.has_gone_back) {
            events.push(Event::Usurp(index));
        }
    }

    fn add_events_of_member(&self, index: usize, events: &mut Vec<Event>) {
        let others = self.running().without(index);
        events.extend(others.iter().map(|to| Event::Call(index, to)));
        // Only a store without a named history says something that is wrong a moment later.
        let is_new = self.store(index).record.lineage.history == History::Blank;
        if is_new && self.accidents.is_empty() && self.in_flight.is_none() {
            events.extend(others.iter().map(|to| Event::Sign(index, to)));
        }
        let proposals = self.proposals();
        for quorum in others.subsets().filter(|quorum| self.could_elect(index, *quorum)) {
            events.extend(proposals.iter().map(|proposal| Event::Lead(index, quorum, *proposal)));
        }
    }

    fn proposals(&self) -> Vec<Proposal> {
        let mut proposals = vec![Proposal::Nothing];
        proposals.extend((!self.keeps_write()).then_some(Proposal::Write));
        if self.setup == Setup::Packages {
            let is_new = |machine: &usize| {
                self.logs().all(|log| log.seats[*machine].is_none())
                    && self.machines[*machine].disk == Disk::Empty(None)
            };
            proposals.extend(self.all().iter().find(is_new).map(Proposal::Add));
        }
        proposals
    }

    fn add_accidents(&self, index: usize, events: &mut Vec<Event>) {
        let machine = &self.machines[index];
        let is_pods = self.setup == Setup::Pods;
        let has_led = matches!(&machine.disk, Disk::Store(store) if store.log.line.is_some());
        let is_empty = machine.disk == Disk::Empty(None);
        let is_first = index == 0;
        let is_replica = index < self.config_map.replicas as usize;
        let possible = [
            (Accident::Wipe, !is_empty),
            (Accident::WipeAll, is_first && self.logs().count() > 1),
            (Accident::Copy, has_led && machine.spare.is_none() && self.has_only_copies()),
            (Accident::Clone, has_led && self.accidents.is_empty()),
            (Accident::Damage, has_led),
            (Accident::Restore, !is_pods),
            (Accident::RestoreOlder, !is_pods && self.keeps_write()),
            (Accident::RestoreAll, is_first),
            (Accident::RestoreForeign, !is_pods && self.restored_snapshot().is_some()),
            (Accident::Force, has_led && is_pods),
            (Accident::Revert, has_led && !is_pods),
            (Accident::FailedFirstStart, is_empty && !is_pods && !machine.has_failed_start),
            (Accident::LostMemberFile, machine.file.is_some()),
            (Accident::LostConfigMap, is_first && self.config_map.history.is_some()),
            (Accident::RestoreRequestedAgain, is_first && self.release.restored.is_some()),
            (Accident::LostSecret, is_first && self.release.secret.is_some()),
            (Accident::RotatedCas, machine.runs && is_replica && self.release.secret.is_some()),
            (Accident::Outage, is_pods && is_first),
            (Accident::FewerReplicas, is_pods && index > 0),
        ];
        let possible = possible.into_iter().filter(|(_, is_possible)| *is_possible);
        events.extend(possible.map(|(accident, _)| Event::Strike(accident, index, Group(0))));
        if !is_pods && has_led {
            let groups = [Group(0), self.running().without(index)];
            events.extend(groups.map(|reached| Event::Strike(Accident::Recover, index, reached)));
        }
        if is_pods && has_led {
            events.push(Event::Strike(Accident::Force, index, self.running().without(index)));
        }
        if !is_pods && machine.disk.log().is_some_and(|log| log.line.is_some()) {
            let groups = self.running().without(index).subsets();
            events.extend(groups.map(|reached| Event::Strike(Accident::Force, index, reached)));
        }
    }

    /// An event that turns out to be impossible may leave the effects of its calls.
    pub(super) fn play(&mut self, event: Event) -> Checked {
        match event {
            Event::Start(machine, reached) => return self.start(machine, reached),
            Event::StartWithoutApi(machine) => return self.start_without_api(machine),
            Event::Call(from, to) => return self.call(from, to).map(drop),
            Event::Sign(from, to) => self.in_flight = self.sign(from, to).map(|call| (call, to)),
            Event::Deliver => {
                if let Some((caller, to)) = self.in_flight.take() {
                    self.deliver(&caller, to)?;
                }
            }
            Event::Lead(leader, quorum, proposal) => return self.lead(leader, quorum, proposal),
            Event::Usurp(leader) => return self.usurp(leader),
            Event::Compare(group) => {
                return self.give_way(group).and_then(|()| self.compare(group));
            }
            Event::Gather(group, proposal) => return self.gather(group, proposal),
            Event::GoWrite(group) => self.write_to_go_etcd(group),
            Event::Rejoin(machine, grain) => {
                // The command starts the member, and waits until it votes.
                if self.rejoin(machine).is_ok() && grain == Grain::Coarse {
                    return self.gather(self.running().with(machine), Proposal::Nothing);
                }
            }
            Event::UseSpare(index) => self.use_spare(index),
            Event::RunBeside(index) => return self.run_beside(index),
            Event::MoreReplicas => self.config_map.replicas = self.machines.len() as u32,
            Event::Strike(accident, machine, reached) => {
                self.accidents.push(accident);
                self.accidents.sort_unstable();
                return self.strike(accident, machine, reached);
            }
        }
        Ok(())
    }

    fn use_spare(&mut self, index: usize) {
        let spare = self.machines[index].spare.take().unwrap();
        let kept = spare.log().map(|log| log.entries).unwrap_or_default();
        let old = self.replace_disk(index, *spare);
        let machine = &mut self.machines[index];
        // A disk without a log may have lost one that was newer than the copy.
        let forgets =
            old.log().is_none_or(|log| log.line.is_none() || !kept.starts_with(log.entries));
        machine.has_gone_back |= machine.swaps > 0 && forgets;
        // A copy is from before all other accidents.
        machine.markers.restored = None;
        machine.swaps = machine.swaps.saturating_sub(1);
        machine.spare = (machine.swaps > 0).then(|| Box::new(old));
    }

    pub(super) fn replace_disk(&mut self, index: usize, disk: Disk) -> Disk {
        let machine = &mut self.machines[index];
        machine.runs = false;
        self.forgetful.extend(machine.disk.member());
        std::mem::replace(&mut machine.disk, disk)
    }

    pub(super) fn wipe(&mut self, index: usize) {
        self.replace_disk(index, Disk::Empty(None));
        self.machines[index].is_held = false;
        self.machines[index].markers = Markers::default();
        self.machines[index].has_failed_start = false;
    }

    fn strike(&mut self, accident: Accident, index: usize, reached: Group) -> Checked {
        let is_pods = self.setup == Setup::Pods;
        let newest = Snapshot::own(self.keeps_write());
        let machine = &mut self.machines[index];
        match accident {
            Accident::Wipe => self.wipe(index),
            Accident::WipeAll => self.all().iter().for_each(|index| self.wipe(index)),
            Accident::Copy | Accident::Clone => {
                machine.spare = Some(Box::new(machine.disk.clone()));
                machine.swaps = if accident == Accident::Clone { 2 } else { 1 };
            }
            Accident::Damage => {
                self.replace_disk(index, Disk::Damaged(self.store(index).record.clone()));
            }
            Accident::Restore => self.restore(index, newest),
            Accident::RestoreOlder => self.restore(index, Snapshot::own(false)),
            Accident::RestoreForeign => {
                let snapshot = self.restored_snapshot().unwrap();
                self.restore(index, Snapshot { is_foreign: true, ..snapshot });
            }
            Accident::RestoreAll if is_pods => self.request_restore(),
            Accident::RestoreAll => self.all().iter().for_each(|index| self.restore(index, newest)),
            Accident::Force if is_pods => self.recover_from(index, reached),
            Accident::Force => return self.force(index, reached),
            Accident::Recover => return self.recover(index, reached),
            Accident::Revert => {
                let store = self.store(index).clone();
                self.replace_disk(index, Disk::Go(store.record.identity, store.log));
            }
            Accident::FailedFirstStart => {
                let remains = Remains { member_dir: MemberDir::Begun, ..Remains::default() };
                let counts = Contents::Empty(remains).holds_data()
                    || self.has_bug(Bug::FailedStartCountsAsData);
                self.machines[index].has_failed_start = counts;
            }
            Accident::LostMemberFile => machine.file = None,
            Accident::LostConfigMap => self.replace_config_map(None),
            Accident::RestoreRequestedAgain => self.replace_config_map(Some(self.last_restore())),
            Accident::Outage => self.stop_all_but(Group(0)),
            Accident::LostSecret => self.empty_secret(),
            Accident::RotatedCas => self.rotate_cas(index),
            Accident::FewerReplicas => self.config_map.replicas = index as u32,
        }
        Ok(())
    }

    fn restored_snapshot(&self) -> Option<Snapshot> {
        self.logs().find_map(|log| log.snapshot)
    }

    /// After a failed first start, the restore goes into another directory beside the default one.
    fn restore(&mut self, index: usize, snapshot: Snapshot) {
        let restored = self.restored(index, self.machines.len(), snapshot);
        let machine = &mut self.machines[index];
        if machine.has_failed_start && machine.disk == Disk::Empty(None) {
            machine.spare = Some(Box::new(restored));
        } else {
            self.replace_disk(index, restored);
        }
    }
}

impl fmt::Display for Group {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<String> = self.iter().map(|machine| format!("m{machine}")).collect();
        out.write_str(&if names.is_empty() { "nobody".to_owned() } else { names.join(" and ") })
    }
}

impl fmt::Display for Event {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Start(machine, reached) => {
                write!(out, "m{machine} starts, and reaches {reached}")
            }
            Self::StartWithoutApi(machine) => {
                write!(out, "m{machine} starts while the API is down")
            }
            Self::Call(from, to) => write!(out, "m{from} calls m{to}"),
            Self::Sign(from, to) => write!(out, "m{from} signs a call to m{to}"),
            Self::Deliver => write!(out, "that call arrives"),
            Self::Lead(leader, quorum, proposal) => {
                write!(out, "m{leader} leads {quorum}, and commits {proposal:?}")
            }
            Self::Gather(group, proposal) => {
                write!(out, "{group} are up, and a leader would commit {proposal:?}")
            }
            Self::Usurp(leader) => write!(out, "m{leader} is elected for an uncommitted entry"),
            Self::Compare(group) => write!(out, "{group} compare each other"),
            Self::GoWrite(group) => write!(out, "the Go etcd acknowledges a write on {group}"),
            Self::Rejoin(machine, _) => write!(out, "`etcd rejoin` runs on m{machine}"),
            Self::UseSpare(machine) => write!(out, "m{machine} goes on with its copy"),
            Self::RunBeside(machine) => write!(out, "the clone of m{machine} runs beside it"),
            Self::MoreReplicas => write!(out, "the StatefulSet gets all its replicas again"),
            Self::Strike(accident @ (Accident::Force | Accident::Recover), machine, reached) => {
                write!(out, "ACCIDENT {accident:?} at m{machine}, which reaches {reached}")
            }
            Self::Strike(accident, machine, _) => {
                write!(out, "ACCIDENT {accident:?} at m{machine}")
            }
        }
    }
}
