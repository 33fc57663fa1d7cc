//! What must hold in every life, and the named exceptions of `docs/reference/guarantees.md`.
//!
//! - **One lineage**: A member never follows a leader that lacks some of the member's data. A
//!   member of the old cluster stops when it contacts the member on which `etcd recover` ran.
//! - **Nothing lost**: Every acknowledged write is still served, or is kept on disk in a location
//!   that etcd reports. A write is lost only if every copy is destroyed, or if an operator discards
//!   it, as `--force-new-cluster` and a rolled-back data directory can.
//! - **Never empty**: Machines never bootstrap an empty cluster if one of them knows that the
//!   cluster already had data.
//! - **No false verdict**: A member is marked as faulty only after losing data, diverging from the
//!   majority, or running as two processes at once. If nothing has failed, no member is rejected
//!   and no member's data is replaced.
//! - **No needless refusal**: When all machines are up, a member with an empty data directory is
//!   rejected only if accepting it would endanger data on another machine.
//! - **A way back**: The repair commands that etcd recommends always lead to a healthy cluster.

use super::events::Accident;
use super::world::{Disk, Group, Line, Log, Setup, World};
use crate::incarnation::FIRST_COUNTED;
use etcd_base::types::ids::MemberId;

pub(super) type Checked<T = ()> = Result<T, Violation>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Violation {
    /// One lineage: a member follows a leader that lacks some of its data or of its entries.
    Differs,
    /// One lineage: a member continues, although it has met a quorum that differs from it.
    Unnoticed,
    /// The same, where it is no voter of that cluster.
    UnnoticedByStrangers,
    /// One lineage: a member that `etcd recover` has removed runs on beside the recovered one.
    OutlivesRecovery,
    /// Nothing lost: a leader lacks an acknowledged write that some disk still has, and nobody in its
    /// quorum has gone back to a copy.
    LostWrite,
    /// The same, where nobody in its quorum has applied a publication of a store that is gone.
    LostWriteUnwitnessed,
    /// Nothing lost: without an operator, a store yields to a cluster that lacks its data, and would
    /// not outvote it.
    DataYields,
    /// Never empty: an empty cluster serves, although one of its members knows of data.
    Empty,
    /// The same, where none of them knows.
    SecondHistory,
    /// A pod would make new CAs, although a volume has data.
    NewCas,
    /// The Secret gets older CAs than a volume has.
    OutdatedCas,
    /// A restore is carried out again, although a volume has the history that it has begun.
    RepeatedRestore,
    /// An emptied ConfigMap gets another history than its last one, which a volume still has.
    LeftHistory,
    /// A member is refused, marked or set aside, although nothing has happened to it.
    FalseVerdict,
    /// A member without data stays refused while all machines are up, and that protects nothing.
    NeedlessRefusal,
    /// The advised commands do not lead to a healthy cluster.
    NoWayBack,
    EndlessStart,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Exception {
    UnreachableData,
    NoWitness,
    /// A rolled-back member compares its data only with the members of its outdated list that still
    /// list it. It stops only if at least half of that group, which includes itself, differs.
    ForgottenMembers,
}

impl Exception {
    pub(super) const ALL: [Self; 3] =
        [Self::UnreachableData, Self::NoWitness, Self::ForgottenMembers];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::UnreachableData => "unreachable data",
            Self::NoWitness => "no witness",
            Self::ForgottenMembers => "forgotten members",
        }
    }

    pub(super) fn covering(violation: Violation, world: &World) -> Option<Self> {
        match violation {
            _ if world.accidents.is_empty() => None,
            Violation::SecondHistory => {
                let has_copy = world.accidents.contains(&Accident::Copy);
                (world.setup != Setup::Pods || has_copy).then_some(Self::UnreachableData)
            }
            Violation::LostWriteUnwitnessed => Some(Self::NoWitness),
            Violation::UnnoticedByStrangers => {
                let is_copy = |it: &Accident| matches!(it, Accident::Copy | Accident::Clone);
                world.accidents.iter().any(is_copy).then_some(Self::ForgottenMembers)
            }
            _ => None,
        }
    }
}

impl World {
    /// Checks a leader that has its votes, before anybody takes its log.
    pub(super) fn check_election(&self, leader: usize, followers: Group) -> Checked {
        let log = &self.store(leader).log;
        let quorum = followers.with(leader);
        if !followers.iter().all(|it| log.continues(&self.store(it).log)) {
            return Err(Violation::Differs);
        }
        // Nobody in such a quorum can know of the write. The other checks keep the store that has it.
        let has_gone_back = quorum.iter().any(|it| self.machines[it].has_gone_back);
        if self.lacks_the_write(log) && !has_gone_back {
            // No exception covers a loss for which only stores that were let in again can be blamed.
            let mut new_stores = quorum
                .iter()
                .map(|it| self.store(it))
                .filter(|it| self.may_have_forgotten_the_write(it.id()));
            let is_witnessed = quorum.iter().any(|it| self.has_witness_against(it, quorum))
                || new_stores.clone().next().is_some()
                    && new_stores.all(|it| it.incarnation() >= Some(FIRST_COUNTED));
            return Err(if is_witnessed {
                Violation::LostWrite
            } else {
                Violation::LostWriteUnwitnessed
            });
        }
        match log.line {
            None if quorum.iter().any(|it| self.store(it).knows_of_data) => Err(Violation::Empty),
            None if self.logs().any(Log::has_data) => Err(Violation::SecondHistory),
            _ => Ok(()),
        }
    }

    /// Checks machines that have compared each other: none that differs from the leader's quorum runs.
    pub(super) fn check_noticed(&self, leader: usize, up: Group) -> Checked {
        let Some(other) = self.dissenter(leader, up) else { return Ok(()) };
        let [own, theirs] = [leader, other].map(|machine| self.store(machine));
        let are_acquainted = own.log.voters().any(|id| id == theirs.id());
        Err(if are_acquainted { Violation::Unnoticed } else { Violation::UnnoticedByStrangers })
    }

    /// A machine of `up` that runs in the history of a leader that serves, and differs from it.
    pub(super) fn dissenter(&self, leader: usize, up: Group) -> Option<usize> {
        let own = up.has(leader).then(|| self.store(leader))?;
        let dissents = |other: &usize| {
            let other = self.store(*other);
            other.log.differs_from(&own.log)
                && other.record.lineage.history == own.record.lineage.history
        };
        up.iter().find(dissents).filter(|_| self.quorum_of(leader, up).is_some())
    }

    fn lacks_the_write(&self, log: &Log) -> bool {
        let is_kept = self.logs().any(|other| other.line == log.line && other.has_write);
        !log.has_write && is_kept && self.acknowledged == log.line
    }

    /// A member that was added or promoted on the other side of a split has never been asked for the
    /// write, so the write would be lost even if that member had kept its store.
    fn may_have_forgotten_the_write(&self, id: MemberId) -> bool {
        let knows_member = |log: &Log| log.voters().any(|it| it == id) || log.removed.contains(&id);
        let has_write = |log: &&Log| log.has_write && log.line == self.acknowledged;
        self.forgetful.contains(&id) && self.logs().filter(has_write).any(knows_member)
    }

    /// Whether a member of `quorum` has the word of another store under this machine's ID. What the
    /// Go etcd had published counts against a store that began empty, until a revert drops it.
    fn has_witness_against(&self, machine: usize, quorum: Group) -> bool {
        let accused = self.store(machine);
        quorum.iter().map(|it| &self.store(it).log).any(|log| {
            let publisher = log.seat(accused.id()).and_then(|seat| seat.publisher);
            let is_of_go = log.line == Some(Line::Go)
                && accused.id().0 < 8
                && !self.accidents.contains(&Accident::Revert);
            publisher.is_some_and(|it| Some(it) != accused.incarnation())
                || is_of_go && accused.log.line.is_none()
        })
    }

    /// A forced start gives up only what no reachable majority of its own history serves. A revert
    /// leaves that history, and a forced start is then the only way to serve its data.
    pub(super) fn check_force(&self, machine: usize, reached: Group) -> Checked {
        let own = &self.store(machine).log;
        let has_more = |other: usize| {
            let log = &self.store(other).log;
            let is_own =
                log.line == own.line && own.history.is_none_or(|id| Some(id) == log.history);
            is_own && !own.covers(log) && self.quorum_of(other, reached).is_some()
        };
        let stopped = self.config_map.stopped.keys().map(|it| &self.machines[*it as usize].disk);
        if self.accidents.len() == 1 && stopped.filter_map(Disk::log).any(|log| !own.covers(log)) {
            return Err(Violation::LostWrite);
        }
        // For a sole member this is an ordinary start.
        if self.accidents.contains(&Accident::Revert) || own.seats.iter().flatten().count() == 1 {
            return Ok(());
        }
        if reached.iter().any(has_more) { Err(Violation::LostWrite) } else { Ok(()) }
    }

    /// Checks a store that is set aside without an operator, for the cluster of `contact` or for
    /// the history in the ConfigMap.
    pub(super) fn check_set_aside(&self, machine: usize, contact: Option<usize>) -> Checked {
        let Disk::Store(store) = &self.machines[machine].disk else { return Ok(()) };
        if self.accidents.is_empty() {
            return Err(Violation::FalseVerdict);
        }
        let is_wanted = match contact {
            Some(contact) => {
                let log = &self.store(contact).log;
                let is_outvoted =
                    store.is_fellow_of(self.store(contact)) && log.differs_from(&store.log);
                log.covers(&store.log) || is_outvoted || matches!(log.line, Some(Line::Forced(_)))
            }
            None => {
                self.accidents.iter().any(|it| matches!(it, Accident::Force | Accident::RestoreAll))
            }
        };
        if is_wanted || !store.log.has_data() || store.record.exclusion.is_some() {
            return Ok(());
        }
        Err(Violation::DataYields)
    }
}
