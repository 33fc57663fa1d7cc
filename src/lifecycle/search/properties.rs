//! What must hold in every life, and the named exceptions of `docs/guarantees.md`.

use super::events::Accident;
use super::world::{Disk, Group, Line, Log, World};

pub(super) type Checked<T = ()> = Result<T, Violation>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Violation {
    /// One history: a member follows a leader that lacks some of its data.
    Differs,
    /// The same, for two stores that were restored, or converted, from different data.
    SourcesDiffer,
    /// Nothing lost: a leader lacks an acknowledged write that some disk still has.
    LostWrite,
    /// The same, where nobody in its quorum has applied a publication of a store that is gone.
    LostWriteUnwitnessed,
    /// Nothing lost: without an operator, a store yields to a cluster that lacks its data.
    DataYields,
    /// Never empty: an empty cluster serves, although one of its members knows of data.
    Empty,
    /// The same, where none of them knows.
    SecondHistory,
    /// A member is refused, marked or set aside, although nothing has happened to it.
    FalseVerdict,
    /// The advised commands do not lead to a healthy cluster.
    NoWayBack,
    EndlessStart,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Exception {
    UnreachableData,
    NoWitness,
    PreviousRelease,
    // These are open: members that differ are not noticed yet.
    OlderCopy,
    Clone,
    DifferentSources,
}

impl Exception {
    pub(super) const ALL: [Self; 6] = [
        Self::UnreachableData,
        Self::NoWitness,
        Self::PreviousRelease,
        Self::OlderCopy,
        Self::Clone,
        Self::DifferentSources,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::UnreachableData => "unreachable data",
            Self::NoWitness => "no witness",
            Self::PreviousRelease => "previous release",
            Self::OlderCopy => "older copy",
            Self::Clone => "clone",
            Self::DifferentSources => "different sources",
        }
    }

    /// The exception that covers any loss in the rest of a life.
    pub(super) fn of_life(world: &World) -> Option<Self> {
        world.accidents.iter().find_map(|accident| match accident {
            Accident::Copy => Some(Self::OlderCopy),
            Accident::Clone => Some(Self::Clone),
            Accident::PreviousRelease if world.accidents.len() > 1 => Some(Self::PreviousRelease),
            _ => None,
        })
    }

    pub(super) fn covering(violation: Violation, world: &World) -> Option<Self> {
        let is_marked_itself = |machine: usize| {
            let is_lost = world.contents(machine).lost().is_some();
            is_lost && world.machines[machine].is_previous_release
        };
        let of_life = Self::of_life(world);
        match violation {
            _ if world.accidents.is_empty() => None,
            Violation::EndlessStart => None,
            Violation::FalseVerdict => {
                world.all().iter().any(is_marked_itself).then_some(Self::PreviousRelease)
            }
            Violation::SecondHistory => Some(Self::UnreachableData),
            Violation::SourcesDiffer => Some(Self::DifferentSources),
            _ if of_life.is_some() => of_life,
            Violation::LostWriteUnwitnessed => Some(Self::NoWitness),
            _ => None,
        }
    }
}

impl World {
    /// Checks a leader that has its votes, before anybody takes its log.
    pub(super) fn check_election(&self, leader: usize, followers: Group) -> Checked {
        let log = &self.store(leader).log;
        let quorum = followers.with(leader);
        if let Some(other) = followers.iter().find(|it| !log.covers(&self.store(*it).log)) {
            return Err(self.difference(leader, other).unwrap_or(Violation::Differs));
        }
        if self.lacks_the_write(log) {
            let is_witnessed = quorum.iter().any(|it| self.has_witness_against(it, quorum));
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

    fn difference(&self, one: usize, other: usize) -> Option<Violation> {
        let [one, other] = [one, other].map(|machine| self.store(machine));
        let (own, theirs) = one.record.origin.as_ref().zip(other.record.origin.as_ref())?;
        let is_alike = own.has_data() && own.agrees_with(theirs);
        let has_two_lines =
            one.log.line.zip(other.log.line).is_some_and(|(own, theirs)| own != theirs);
        (is_alike && has_two_lines).then_some(Violation::SourcesDiffer)
    }

    fn lacks_the_write(&self, log: &Log) -> bool {
        let is_kept = self.logs().any(|other| other.line == log.line && other.has_write);
        !log.has_write && is_kept && self.acknowledged == log.line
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
        if self.accidents.contains(&Accident::Revert) {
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
                log.covers(&store.log) || matches!(log.line, Some(Line::Forced(_)))
            }
            None => {
                self.accidents.iter().any(|it| matches!(it, Accident::Force | Accident::RestoreAll))
            }
        };
        if is_wanted || !store.log.has_data() {
            return Ok(());
        }
        // A pod cannot know whether the record was emptied on purpose while it was scaled away.
        if contact.is_none() && self.accidents.contains(&Accident::LostConfigMap) {
            return Err(Violation::SecondHistory);
        }
        Err(contact
            .and_then(|contact| self.difference(machine, contact))
            .unwrap_or(Violation::DataYields))
    }
}
