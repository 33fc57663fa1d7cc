//! Which states count as the same: those that differ only in the values of random numbers, in
//! positions of the same order, in what is remembered of members that are gone, or in which machine of equal configuration is which.

use xxhash_rust::xxh3::xxh3_64;

use super::entries::Entries;
use super::world::{Disk, Line, Log, MAX_MACHINES, Machine, Setup, World, machine_of, member_id};
use crate::Recovery;
use crate::history::{History, Lineage};
use crate::incarnation::FIRST_COUNTED;
use crate::origin::Origin;
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::MemberId;

/// Writes a state with its machines in `order`, and its numbers renamed by first use.
struct Writer {
    bytes: Vec<u8>,
    order: Vec<usize>,
    numbers: Vec<u64>,
    /// The counted incarnations, which are written last.
    counts: Vec<u64>,
    /// The lines and positions of all logs.
    positions: Vec<(Option<Line>, u64)>,
    /// The lines and entries of the logs that are written.
    written: Vec<(Option<Line>, Entries)>,
    /// The IDs that a store has or may get. What is remembered of others has no effect.
    live: Vec<MemberId>,
}

impl World {
    pub(super) fn fingerprint(&self) -> u64 {
        let positions = self.logs().map(|log| (log.line, log.position)).collect();
        let seats = self.logs().flat_map(|log| log.seats.iter().flatten().map(|seat| seat.id));
        let founders = if self.setup == Setup::Pods { 1 } else { self.machines.len() };
        let live = seats.chain((0..founders).map(|machine| member_id(machine, 0))).collect();
        let mut order: Vec<usize> = self.all().iter().collect();
        let fixed = match self.setup {
            Setup::Flags | Setup::AutoRejoin => 0,
            Setup::Packages => 1,
            Setup::Pods => order.len(),
        };
        order[fixed..].sort_by_key(|machine| self.outline(*machine));
        let mut out = Writer {
            bytes: Vec::with_capacity(256),
            order,
            numbers: Vec::new(),
            counts: Vec::new(),
            positions,
            written: Vec::new(),
            live,
        };
        for index in 0..self.machines.len() {
            out.machine(&self.machines[out.order[index]]);
        }
        if self.setup == Setup::Pods {
            out.release(self);
        }
        let map = &self.config_map;
        out.number(map.history.map(|id| id.0));
        out.bytes.extend([map.replicas as u8, map.empty.iter().map(|it| 1 << it).sum()]);
        out.bytes.push(map.stopped.keys().map(|it| 1 << it).sum());
        match &map.request {
            Some(Recovery::Survivor(name) | Recovery::Restore(name)) => {
                out.bytes.extend(name.bytes())
            }
            None => out.bytes.push(0),
        }
        if let Some((caller, to)) = &self.in_flight {
            out.member(caller.member);
            out.index(*to);
            out.lineage(&caller.store.lineage, caller.store.origin.as_ref());
        }
        out.bytes.push(u8::MAX);
        out.line(self.acknowledged.filter(|_| self.keeps_write()));
        out.ranks_of_counts();
        xxh3_64(&out.bytes)
    }

    /// What tells a machine from the others, whatever their order. A tie only costs time.
    fn outline(&self, index: usize) -> impl Ord {
        let machine = &self.machines[index];
        let store = match &machine.disk {
            Disk::Store(store) => Some(store),
            _ => None,
        };
        let knows = |other: &&Machine| {
            let Disk::Store(other) = &other.disk else { return false };
            store.is_some_and(|it| other.record.lineage.incarnations.contains_key(&it.id()))
        };
        (
            machine.disk.log().map(Log::rank),
            store.map(|it| {
                (it.record.lineage.incarnations.len(), it.record.lineage.history.id().is_some())
            }),
            self.machines.iter().filter(knows).count(),
            flags(machine),
            store.map(|it| (it.record.lost, it.knows_of_data, it.record.origin.is_some())),
        )
    }
}

fn flags(machine: &Machine) -> [bool; 9] {
    [
        machine.runs,
        machine.is_held,
        machine.names_all,
        machine.has_failed_start,
        machine.spare.is_some(),
        machine.swaps > 1,
        machine.has_gone_back,
        machine.file.is_some(),
        machine.disk == Disk::Empty(None),
    ]
}

impl Writer {
    fn number(&mut self, number: Option<u64>) {
        let Some(number) = number else { return self.bytes.push(u8::MAX) };
        let index = self.numbers.iter().position(|known| *known == number).unwrap_or_else(|| {
            self.numbers.push(number);
            self.numbers.len() - 1
        });
        self.bytes.push(index as u8);
    }

    /// Numbers of different kinds may be equal by chance, which means nothing.
    fn number_of_kind(&mut self, kind: u64, number: Option<u64>) {
        self.number(number.map(|number| number | kind << 32));
    }

    fn incarnation(&mut self, incarnation: Option<u64>) {
        match incarnation.and_then(|it| it.checked_sub(FIRST_COUNTED)) {
            Some(count) => {
                self.bytes.push(u8::MAX - 1);
                self.counts.push(count);
            }
            None => self.number_of_kind(3, incarnation),
        }
    }

    /// An empty machine that alternates between two clusters counts without end, so only the order
    /// of the counts is written.
    fn ranks_of_counts(&mut self) {
        let rank = |count| self.counts.iter().filter(|other| *other < count).count() as u8;
        self.bytes.extend(self.counts.iter().map(rank));
    }

    fn index(&mut self, machine: usize) {
        self.bytes.push(self.order.iter().position(|it| *it == machine).unwrap() as u8);
    }

    fn member(&mut self, id: MemberId) {
        self.index(machine_of(id));
        self.number_of_kind(1, Some(id.0).filter(|id| *id > 8));
    }

    /// Writes something of each member, in the order of the machines.
    fn members(
        &mut self,
        ids: impl Iterator<Item = MemberId> + Clone,
        more: impl Fn(&mut Self, MemberId),
    ) {
        for (index, ids) in std::iter::repeat_n(ids, self.order.len()).enumerate() {
            let machine = self.order[index];
            for id in ids.filter(|id| machine_of(*id) == machine) {
                if self.live.contains(&id) {
                    self.member(id);
                    more(self, id);
                }
            }
        }
        self.bytes.push(MAX_MACHINES as u8);
    }

    fn identity(&mut self, identity: Identity) {
        self.member(identity.member);
        self.bytes.push(identity.cluster.0 as u8);
    }

    fn line(&mut self, line: Option<Line>) {
        match line {
            None => self.bytes.push(0),
            Some(Line::Go) => self.bytes.push(1),
            Some(Line::Restored(snapshot)) => {
                self.bytes.extend([2, snapshot.has_write.into(), snapshot.is_foreign.into()]);
            }
            Some(Line::Bootstrapped(number) | Line::Forced(number)) => {
                self.bytes.push(3);
                self.number_of_kind(2, Some(number));
            }
        }
    }

    fn log(&mut self, log: &Log) {
        self.line(log.line);
        let is_behind = |it: &&(Option<Line>, u64)| it.0 == log.line && it.1 < log.position;
        let behind = self.positions.iter().filter(is_behind).count();
        self.bytes.extend([behind as u8, log.position.min(2) as u8, log.has_write.into()]);
        self.line(log.snapshot.map(Line::Restored));
        let related = self.written.iter().filter(|(line, _)| *line == log.line);
        self.bytes.extend(related.map(|(_, other)| u8::from(log.entries.has_forked_from(*other))));
        self.written.push((log.line, log.entries));
        self.number(log.history.map(|id| id.0));
        self.members(log.seats.iter().flatten().map(|seat| seat.id), |out, id| {
            let seat = log.seat(id).unwrap();
            out.bytes.push(seat.is_learner.into());
            out.incarnation(seat.publisher);
        });
        self.members(log.removed.iter().copied(), |_, _| ());
    }

    fn lineage(&mut self, lineage: &Lineage, origin: Option<&Origin>) {
        self.bytes.push((lineage.history == History::Blank).into());
        self.number(lineage.history.id().map(|id| id.0));
        self.members(lineage.incarnations.keys().copied(), |out, id| {
            out.incarnation(Some(lineage.incarnations[&id]));
        });
        for replaced in origin.iter().flat_map(|origin| origin.replaced()) {
            self.number(Some(replaced.0));
        }
        match origin {
            None => self.bytes.push(0),
            Some(Origin::Bootstrapped) => self.bytes.push(1),
            Some(Origin::Restored { revision } | Origin::Recovered { revision, .. }) => {
                self.bytes.extend([2, *revision as u8])
            }
            Some(Origin::Converted { served, .. }) => {
                self.bytes.push(3);
                self.members(served.iter().copied(), |_, _| ());
            }
        }
    }

    fn disk(&mut self, disk: &Disk) {
        match disk {
            Disk::Empty(None) => self.bytes.push(0),
            Disk::Empty(Some(lost)) => {
                self.bytes.push(1);
                self.identity(*lost);
            }
            Disk::Damaged(record) => {
                self.bytes.extend([2, record.lost.into()]);
                self.identity(record.identity);
                self.lineage(&record.lineage, record.origin.as_ref());
            }
            Disk::Go(identity, log) => {
                self.bytes.push(3);
                self.identity(*identity);
                self.log(log);
            }
            Disk::Store(store) => {
                let record = &store.record;
                self.bytes.extend([4, record.lost.into(), store.knows_of_data.into()]);
                self.identity(record.identity);
                self.bytes.push(record.exclusion.map_or(0, |it| 1 + it as u8));
                self.number(record.previous.map(|id| id.0));
                record.departure.histories.iter().for_each(|id| self.number(Some(id.0)));
                self.bytes.push(record.replaced_by.is_some().into());
                self.lineage(&record.lineage, record.origin.as_ref());
                self.log(&store.log);
            }
        }
    }

    fn release(&mut self, world: &World) {
        let release = &world.release;
        let is_last = |id: Option<u8>| id == Some(release.restore);
        let version = |time: Option<u64>| time.unwrap_or(0) as u8;
        self.bytes.extend([
            version(release.secret),
            is_last(release.restored).into(),
            world.config_map.is_recovered.into(),
        ]);
        self.number(release.latest.map(|id| id.0));
        self.number(release.of_restore.map(|id| id.0));
        for (ordinal, machine) in (0..).zip(&world.machines) {
            let cas = machine.markers.cas.unwrap_or_default();
            self.bytes.extend([
                cas.time as u8,
                cas.replicas as u8,
                is_last(machine.markers.restored).into(),
                (machine.runs && machine.is_current && world.config_map.history.is_none()).into(),
                release.copies.get(&ordinal).map_or(u8::MAX, |time| version(*time)),
            ]);
            let store = world.config_map.stores.get(&ordinal);
            self.number(store.map(|history| history.id().map_or(0, |id| id.0)));
        }
    }

    fn machine(&mut self, machine: &Machine) {
        self.bytes.extend(flags(machine).map(u8::from));
        self.disk(&machine.disk);
        if let Some(spare) = &machine.spare {
            self.disk(spare);
        }
        if let Some(file) = machine.file {
            self.identity(file.identity);
            self.number(file.history.map(|id| id.0));
            let listed =
                self.order.iter().map(|it| u8::from(file.members.with(*it) == file.members));
            self.bytes.extend(listed);
        }
    }
}
