//! The machines of a life, their disks and their abstract logs.

use std::collections::BTreeSet;

use super::entries::Entries;
use super::events::Accident;
use super::pods::{Markers, Release};
use crate::history::HistoryId;
use crate::origin::Origin;
use crate::{Caller, ClusterRecord, HistoryRecord};
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::{ClusterId, MemberId};

pub(super) const MAX_MACHINES: usize = 5;

/// How the machines are configured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setup {
    /// All are founders, by their flags.
    Flags,
    AutoRejoin,
    /// The first bootstraps alone, the others are added, and each has a member file.
    Packages,
    Pods,
}

/// A rule of an earlier release, or a lifted refusal, that the search must find fault with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    ConversionForgetsWhoServed,
    StoresHaveNoOrigin,
    SuspicionConvicts,
    FailedStartCountsAsData,
    ForcesWithoutSurvey,
    AppliedEntriesAreReplaced,
    RevisionsAreNotCompared,
    ContentsAreNotCompared,
    ClaimsAreNotRead,
    SurvivorIsNotCompared,
    EmptyRecordConfirms,
    RestoreWaitsForNobody,
    FirstCopyRefills,
    ForcedMemberPollsNobody,
    RefusalOutlastsData,
    ServedMemberBeginsAnew,
    SilenceCountsAsEmpty,
    ConversionCountsAsSilence,
}

/// A set of machines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Group(pub(super) u8);

impl Group {
    pub(super) fn of(machines: impl Iterator<Item = usize>) -> Self {
        Self(machines.fold(0, |bits, machine| bits | 1 << machine))
    }

    pub(super) fn iter(self) -> impl Iterator<Item = usize> + Clone {
        (0..MAX_MACHINES).filter(move |machine| self.has(*machine))
    }

    pub(super) fn has(self, machine: usize) -> bool {
        self.0 & 1 << machine != 0
    }

    pub(super) fn with(self, machine: usize) -> Self {
        Self(self.0 | 1 << machine)
    }

    pub(super) fn without(self, machine: usize) -> Self {
        Self(self.0 & !(1 << machine))
    }

    pub(super) fn subsets(self) -> impl Iterator<Item = Self> {
        (0..=self.0).filter(move |bits| bits & !self.0 == 0).map(Self)
    }
}

/// Which beginning some data really descends from. The product never sees this.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Line {
    Bootstrapped(u64),
    Forced(u64),
    Restored(Snapshot),
    Go,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Snapshot {
    /// Stands for its revision too.
    pub(super) has_write: bool,
    /// Whether it has other keys than the cluster had at that revision.
    pub(super) is_foreign: bool,
}

impl Snapshot {
    pub(super) fn own(has_write: bool) -> Self {
        Self { has_write, is_foreign: false }
    }
}

/// The member at one machine's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Seat {
    pub(super) id: MemberId,
    pub(super) is_learner: bool,
    /// The incarnation of the store that has published under this ID.
    pub(super) publisher: Option<u64>,
}

/// A committed log, and the state that follows from it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Log {
    /// `None` until there has been a leader.
    pub(super) line: Option<Line>,
    /// Stands for term and index: 0 for a member that joins, and 1 for a founder.
    pub(super) position: u64,
    pub(super) entries: Entries,
    /// What a restore has put before the entries. A forced start keeps it.
    pub(super) snapshot: Option<Snapshot>,
    pub(super) has_write: bool,
    pub(super) history: Option<HistoryId>,
    /// A bit for each history that it has had since the last recovery or restore, and the history
    /// and the members that such a recovery has given up. The product never sees these.
    pub(super) histories: u128,
    pub(super) recovered_from: Option<(HistoryId, Vec<MemberId>)>,
    pub(super) seats: [Option<Seat>; MAX_MACHINES],
    pub(super) removed: Vec<MemberId>,
}

impl Log {
    pub(super) fn of_founders(count: usize) -> Self {
        let seat = |machine| Seat { id: member_id(machine, 0), is_learner: false, publisher: None };
        let seats = std::array::from_fn(|machine| (machine < count).then(|| seat(machine)));
        Self { position: 1, seats, ..Self::default() }
    }

    pub(super) fn has_data(&self) -> bool {
        self.has_write || matches!(self.line, Some(Line::Restored(_) | Line::Go))
    }

    /// Whether this log has all data of `other`.
    pub(super) fn covers(&self, other: &Self) -> bool {
        !other.has_data() || self.line == other.line && (self.has_write || !other.has_write)
    }

    /// Whether this log has all entries and data of `other`. A forced start keeps those of the Go etcd.
    pub(super) fn continues(&self, other: &Self) -> bool {
        let is_forced_from =
            matches!((self.line, other.line), (Some(Line::Forced(_)), Some(Line::Go)))
                && self.snapshot == other.snapshot
                && (self.has_write || !other.has_write);
        self.entries.starts_with(other.entries) && (self.covers(other) || is_forced_from)
    }

    pub(super) fn append(&mut self, number: u64) {
        self.position = number;
        self.entries.push(number);
    }

    /// Whether no further entries can make the two equal.
    pub(super) fn differs_from(&self, other: &Self) -> bool {
        let has_two_sources =
            self.line.and(other.line).is_some() && self.snapshot != other.snapshot;
        has_two_sources || self.entries.has_forked_from(other.entries)
    }

    /// The order of Raft's elections. A restore begins far beyond every earlier index.
    pub(super) fn rank(&self) -> (bool, u64) {
        (matches!(self.line, Some(Line::Restored(_))), self.position)
    }

    pub(super) fn seat(&self, id: MemberId) -> Option<Seat> {
        self.seats[machine_of(id)].filter(|seat| seat.id == id)
    }

    pub(super) fn has_published(&self, id: MemberId) -> bool {
        self.seat(id).is_some_and(|seat| seat.publisher.is_some())
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = MemberId> {
        self.seats.iter().flatten().filter(|seat| !seat.is_learner).map(|seat| seat.id)
    }

    pub(super) fn is_majority(&self, ids: impl Iterator<Item = MemberId>) -> bool {
        let votes = ids.filter(|id| self.seat(*id).is_some_and(|seat| !seat.is_learner)).count();
        2 * votes > self.voters().count()
    }

    pub(super) fn remove(&mut self, machine: usize) {
        self.removed.extend(self.seats[machine].take().map(|seat| seat.id));
    }
}

/// Generation 0 is a founder's.
pub(super) fn member_id(machine: usize, generation: u64) -> MemberId {
    MemberId(8 * generation + machine as u64 + 1)
}

pub(super) fn machine_of(id: MemberId) -> usize {
    (id.0 % 8) as usize - 1
}

/// The IDs that `count` founders derive from their flags.
pub(super) fn founder(machine: usize, count: usize) -> Identity {
    Identity { member: member_id(machine, 0), cluster: ClusterId(count as u64) }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) record: HistoryRecord,
    pub(super) log: Log,
    /// Whether it has been in touch with data while it had none. The product never sees this.
    pub(super) knows_of_data: bool,
}

impl Stored {
    pub(super) fn id(&self) -> MemberId {
        self.record.identity.member
    }

    /// Whether it has the history of `other`, or would take its name when they meet.
    pub(super) fn is_fellow_of(&self, other: &Self) -> bool {
        let history = self.record.lineage.history;
        let origins = self.record.origin.as_ref().zip(other.record.origin.as_ref());
        history == other.record.lineage.history
            || history.id().is_none()
                && origins.is_some_and(|(own, theirs)| own.agrees_with(theirs))
    }

    pub(super) fn incarnation(&self) -> Option<u64> {
        self.record.lineage.incarnations.get(&self.id()).copied()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Disk {
    /// With the member that a start has found to have lost data.
    Empty(Option<Identity>),
    Go(Identity, Log),
    Store(Stored),
    /// A store that cannot be opened, with the record that can still be read.
    Damaged(HistoryRecord),
}

impl Disk {
    pub(super) fn member(&self) -> Option<MemberId> {
        match self {
            Self::Go(identity, _) => Some(identity.member),
            Self::Store(store) => Some(store.id()),
            Self::Empty(_) | Self::Damaged(_) => None,
        }
    }

    pub(super) fn log(&self) -> Option<&Log> {
        match self {
            Self::Go(_, log) | Self::Store(Stored { log, .. }) => Some(log),
            Self::Empty(_) | Self::Damaged(_) => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MemberFile {
    pub(super) identity: Identity,
    pub(super) history: Option<HistoryId>,
    pub(super) members: Group,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Machine {
    pub(super) disk: Disk,
    /// A copy, a clone, or a restored store that the start does not find.
    pub(super) spare: Option<Box<Disk>>,
    /// How often the spare may still take the place of the disk.
    pub(super) swaps: u8,
    /// Whether a copy has made it forget entries, and another store still has some that it lacks.
    pub(super) has_gone_back: bool,
    pub(super) file: Option<MemberFile>,
    /// Whether its last start has succeeded, so that it can be up at any step.
    pub(super) runs: bool,
    pub(super) is_held: bool,
    pub(super) markers: Markers,
    /// Whether the running pod has followed the ConfigMap since its history was confirmed.
    pub(super) is_current: bool,
    /// Whether an operator has named all members in its `--initial-cluster`.
    pub(super) names_all: bool,
    /// Whether a failed first start has left what counts as data in the default directory.
    pub(super) has_failed_start: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct World {
    pub(super) setup: Setup,
    pub(super) bug: Option<Bug>,
    pub(super) machines: Vec<Machine>,
    pub(super) config_map: ClusterRecord,
    pub(super) release: Release,
    /// The line on which the write was acknowledged. One write is enough to show a loss.
    pub(super) acknowledged: Option<Line>,
    /// The IDs of which a store has left its machine, so that a verdict on them may be true.
    pub(super) forgetful: BTreeSet<MemberId>,
    pub(super) accidents: Vec<Accident>,
    /// The steps since the last accident.
    pub(super) steps: usize,
    /// A call that is on its way, and the machine that it is for.
    pub(super) in_flight: Option<(Caller, usize)>,
    /// The last number that has stood for a random one, or for a position.
    pub(super) counter: u64,
}

impl World {
    pub(super) fn new(setup: Setup, count: usize) -> Self {
        let machine = Machine {
            disk: Disk::Empty(None),
            spare: None,
            swaps: 0,
            has_gone_back: false,
            file: None,
            runs: false,
            is_held: false,
            markers: Markers::default(),
            is_current: false,
            names_all: false,
            has_failed_start: false,
        };
        Self {
            setup,
            bug: None,
            machines: vec![machine; count],
            config_map: ClusterRecord { replicas: count as u32, ..ClusterRecord::default() },
            release: Release::default(),
            acknowledged: None,
            forgetful: BTreeSet::new(),
            accidents: Vec::new(),
            steps: 0,
            in_flight: None,
            counter: 1,
        }
    }

    /// A cluster of the Go etcd, all of whose members have served.
    pub(super) fn of_go_etcd(setup: Setup, count: usize) -> Self {
        let mut world = Self::new(setup, count);
        let mut log = Log { line: Some(Line::Go), ..Log::of_founders(count) };
        log.append(world.counter);
        log.seats.iter_mut().flatten().for_each(|seat| seat.publisher = Some(0));
        for (index, machine) in world.machines.iter_mut().enumerate() {
            machine.disk = Disk::Go(founder(index, count), log.clone());
        }
        world
    }

    pub(super) fn next_number(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    pub(super) fn all(&self) -> Group {
        Group::of(0..self.machines.len())
    }

    pub(super) fn running(&self) -> Group {
        Group::of(self.all().iter().filter(|machine| self.machines[*machine].runs))
    }

    /// The store of a machine that is known to have one.
    pub(super) fn store(&self, machine: usize) -> &Stored {
        let Disk::Store(store) = &self.machines[machine].disk else { panic!("no store") };
        store
    }

    pub(super) fn store_mut(&mut self, machine: usize) -> &mut Stored {
        let Disk::Store(store) = &mut self.machines[machine].disk else { panic!("no store") };
        store
    }

    /// The logs on all disks, in use or not.
    pub(super) fn logs(&self) -> impl Iterator<Item = &Log> {
        let disks = self.machines.iter().flat_map(|it| [Some(&it.disk), it.spare.as_deref()]);
        disks.flatten().filter_map(Disk::log)
    }

    pub(super) fn has_bug(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// A store as a tool or a conversion leaves it, in which nobody has published.
    pub(super) fn filled(&self, identity: Identity, mut log: Log, origin: Origin) -> Disk {
        let mut record = HistoryRecord::filled(identity, origin);
        if self.has_bug(Bug::StoresHaveNoOrigin) {
            record.origin = None;
        }
        log.history = None;
        log.histories = 0;
        log.recovered_from = None;
        log.seats.iter_mut().flatten().for_each(|seat| seat.publisher = None);
        Disk::Store(Stored { record, log, knows_of_data: false })
    }

    pub(super) fn convert(&mut self, machine: usize) {
        let Disk::Go(identity, log) = self.machines[machine].disk.clone() else { return };
        let published = log.seats.iter().flatten().filter(|seat| seat.publisher.is_some());
        let mut served: BTreeSet<MemberId> = published.map(|seat| seat.id).collect();
        if self.has_bug(Bug::ConversionForgetsWhoServed) {
            served.clear();
        }
        let origin = Origin::Converted { cluster: identity.cluster, served };
        self.machines[machine].disk = self.filled(identity, log, origin);
    }

    /// The restored store of one of `count` founders.
    pub(super) fn restored(&self, machine: usize, count: usize, snapshot: Snapshot) -> Disk {
        let has_write = snapshot.has_write;
        let revision = (has_write && !self.has_bug(Bug::RevisionsAreNotCompared)).into();
        let log = Log {
            line: Some(Line::Restored(snapshot)),
            snapshot: Some(snapshot),
            has_write,
            ..Log::of_founders(count)
        };
        self.filled(founder(machine, count), log, Origin::Restored { revision })
    }

    /// Whether a snapshot that is taken now can have the write.
    pub(super) fn keeps_write(&self) -> bool {
        self.logs().any(|log| log.has_write)
    }
}
