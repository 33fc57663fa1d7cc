//! A start and `etcd rejoin`: the facts that they would find, and what their steps do.

use super::properties::{Checked, Violation};
use super::raft::Proposal;
use super::world::{
    Bug, Disk, Group, Line, Log, Seat, Setup, Stored, World, founder, machine_of, member_id,
};
use crate::history::{History, HistoryId};
use crate::{
    Beginning, Contents, Damage, Entry, Facts, Failure, Flags, HistoryRecord, Initial, JoinError,
    ListedCluster, ListedMember, Obstacle, OpenStore, Remains, Remembered, Repair, RestoreProgress,
    Source, Standing, Step, Store, Survey, Witness, decide, diagnose,
};
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::MemberId;
use etcd_base::types::url::{Scheme, Url};

const NAMES: [&str; 5] = ["m0", "m1", "m2", "m3", "m4"];
pub(super) const URLS: [&str; 5] =
    ["http://m0", "http://m1", "http://m2", "http://m3", "http://m4"];
/// No start takes more steps than this.
pub(super) const MAX_STEPS: usize = 16;

fn url(machine: usize) -> Url {
    Url { scheme: Scheme::Http, authority: NAMES[machine].to_owned() }
}

pub(super) fn listed(log: &Log) -> Vec<ListedMember> {
    let member = |seat: &Seat| ListedMember {
        id: seat.id.0,
        peer_urls: vec![URLS[machine_of(seat.id)].to_owned()],
        name: NAMES[machine_of(seat.id)].to_owned(),
        client_urls: seat.publisher.map(|_| String::new()).into_iter().collect(),
        is_learner: seat.is_learner,
    };
    log.seats.iter().flatten().filter(|_| log.position > 0).map(member).collect()
}

impl World {
    pub(super) fn contents(&self, machine: usize) -> Contents {
        let store = |record: &HistoryRecord, damage| {
            Contents::Member(Store {
                identity: record.identity,
                lineage: record.lineage.clone(),
                origin: record.origin.clone(),
                is_lost: record.lost,
                exclusion: record.exclusion,
                departure: record.departure.clone(),
                is_replaced: record.replaced_by.is_some(),
                damage,
            })
        };
        match &self.machines[machine].disk {
            Disk::Empty(lost) => Contents::Empty(Remains { lost: *lost, ..Remains::default() }),
            Disk::Go(..) => Contents::GoEtcd,
            Disk::Store(Stored { record, .. }) => store(record, None),
            Disk::Damaged(record) => {
                store(record, Some(Damage { fatal: Some(String::new()), ..Damage::default() }))
            }
        }
    }

    /// The number of members in `--initial-cluster`.
    fn initial_size(&self, machine: usize) -> usize {
        let is_alone = self.setup == Setup::Pods || self.setup == Setup::Packages && machine == 0;
        if is_alone && !self.machines[machine].names_all { 1 } else { self.machines.len() }
    }

    pub(super) fn facts(&self, machine: usize) -> Facts {
        let flags = Flags {
            name: NAMES[machine].to_owned(),
            peer_urls: vec![url(machine)],
            initial_size: self.initial_size(machine),
            joins: self.setup == Setup::Packages && machine > 0,
            auto_rejoin: self.setup == Setup::AutoRejoin,
            rejoins_on_damage: self.setup == Setup::Packages,
            converts: true,
            ..Flags::default()
        };
        let mut facts = Facts::new(flags, self.contents(machine));
        facts.member_file = Ok(self.machines[machine].file.map(|file| Remembered {
            identity: file.identity,
            history: file.history,
            size: file.members.iter().count(),
            others: file.members.without(machine).iter().count(),
            store_elsewhere: None,
            path: "member.json".into(),
            data_dir: "data".into(),
        }));
        facts.pod = (self.setup == Setup::Pods).then(|| self.pod_facts(machine));
        facts
    }

    /// The machines whose addresses a start knows.
    fn known_to(&self, machine: usize, facts: &Facts) -> Group {
        let mut known = match self.setup {
            Setup::Pods => Group::of(0..self.config_map.replicas as usize),
            _ => Group::of(0..self.initial_size(machine)),
        };
        known.0 |= self.machines[machine].file.map_or(0, |file| file.members.0);
        let stored = facts.open.iter().flat_map(|store| &store.members);
        known.0 |= Group::of(stored.map(|member| machine_of(MemberId(member.id)))).0;
        known.without(machine)
    }

    fn survey<T>(&self, known: Group, reached: Group, view: impl Fn(usize) -> T) -> Survey<T> {
        let responding = Group(known.0 & reached.0 & self.running().0);
        let failure = |machine: usize| {
            let starting = self.starting(machine, reached);
            (url(machine), Failure { starting, ..Failure::silence(String::new()) })
        };
        Survey {
            views: responding.iter().map(|it| (url(it), view(it))).collect(),
            failures: Group(known.0 & !responding.0).iter().map(failure).collect(),
        }
    }

    fn standing(&self, machine: usize, reached: Group) -> Standing {
        let Stored { record, log, .. } = self.store(machine);
        let learners = log.seats.iter().flatten().filter(|seat| seat.is_learner);
        Standing {
            cluster: record.identity.cluster.0,
            member: record.identity.member.0,
            lineage: record.lineage.clone(),
            origin: record.origin.clone(),
            has_quorum: self.quorum_of(machine, reached).is_some(),
            is_damaged: false,
            members: listed(log),
            removed: log.removed.iter().map(|id| id.0).collect(),
            promotions: learners.map(|seat| seat.id.0).collect(),
            position: None,
        }
    }

    /// The known members pass on the addresses of the rest.
    pub(super) fn standings(&self, known: Group, reached: Group) -> Survey<Standing> {
        let running = Group(reached.0 & self.running().0);
        let seats = Group(known.0 & running.0).iter().flat_map(|it| self.store(it).log.seats);
        let listed = Group::of(seats.flatten().map(|seat| machine_of(seat.id)));
        self.survey(Group(known.0 | listed.0 & running.0), reached, |it| self.standing(it, running))
    }

    fn list(&self, machine: usize) -> ListedCluster {
        let Stored { record, log, .. } = self.store(machine);
        let witness = (!self.has_bug(Bug::StoresHaveNoOrigin)).then(|| record.witness());
        ListedCluster { id: record.identity.cluster, members: listed(log), witness }
    }

    pub(super) fn start(&mut self, machine: usize, reached: Group) -> Checked {
        self.start_with(machine, reached, |_| ())
    }

    pub(super) fn force(&mut self, machine: usize, reached: Group) -> Checked {
        self.start_with(machine, reached, |facts| facts.flags.force_new = true)
    }

    pub(super) fn start_with(
        &mut self,
        machine: usize,
        reached: Group,
        adapt: impl Fn(&mut Facts),
    ) -> Checked {
        self.machines[machine].runs = false;
        self.in_flight.take_if(|(caller, _)| machine_of(caller.member) == machine);
        let mut facts = self.facts(machine);
        adapt(&mut facts);
        if facts.pod.as_ref().is_some_and(|pod| pod.record.is_ok()) {
            self.read_restored(machine);
            if self.release.has_cas && !self.find_cas(machine)? {
                return Ok(());
            }
            facts.pod = Some(self.pod_facts(machine));
        }
        for _ in 0..MAX_STEPS {
            let step = decide(&facts);
            if self.find_out(machine, reached, &step, &mut facts) {
                continue;
            }
            self.check_new_cas(machine)?;
            if self.end_start(machine, reached, &step, &facts)? {
                return Ok(());
            }
            let mut changed = self.facts(machine);
            adapt(&mut changed);
            changed.is_converted = facts.is_converted || matches!(step, Step::Convert { .. });
            changed.standings = facts.standings.filter(|_| changed.is_converted);
            if let (Some(pod), Step::TakeRestore(_)) = (&mut changed.pod, step) {
                pod.restore = RestoreProgress::Taken;
            }
            facts = changed;
        }
        Err(Violation::EndlessStart)
    }

    /// Returns whether the step only finds out a fact.
    fn find_out(&self, machine: usize, reached: Group, step: &Step, facts: &mut Facts) -> bool {
        let known = self.known_to(machine, facts);
        match step {
            Step::OpenStore => {
                let (identity, log) = match &self.machines[machine].disk {
                    Disk::Go(identity, log) => (*identity, log),
                    _ => (self.store(machine).record.identity, &self.store(machine).log),
                };
                let surveys = facts.flags.force_new && !self.has_bug(Bug::ForcesWithoutSurvey);
                let members = if surveys { listed(log) } else { Vec::new() };
                facts.open = Some(OpenStore { identity, is_log_empty: log.position == 0, members });
                let term = u64::from(self.has_bug(Bug::SurvivorIsNotCompared));
                // A filled store has a founder's position here, and a real one is beyond that.
                let is_filled = facts.pod.is_none() && log.line.is_some();
                facts.last_entry = Some((term, log.position + u64::from(is_filled)));
            }
            Step::ReadInitialCluster if facts.flags.joins => facts.initial = Some(Initial::Joiner),
            Step::ReadInitialCluster => {
                facts.initial =
                    Some(Initial::Founder(founder(machine, self.initial_size(machine))));
            }
            Step::ListMembers if self.has_bug(Bug::ServedMemberBeginsAnew) => {
                facts.lists = Some(self.survey(known, Group(0), |it| self.list(it)));
            }
            Step::ListMembers => {
                facts.lists = Some(self.survey(known, reached, |it| self.list(it)))
            }
            Step::MatchUrls(_) => facts.matched = Some(Err(JoinError::Empty)),
            Step::SurveyStandings => facts.standings = Some(self.standings(known, reached)),
            Step::AwaitCall => facts.is_called = Some(true),
            _ => return false,
        }
        true
    }

    /// Takes a step, and returns whether it ends the start. One that waits counts as ended.
    fn end_start(
        &mut self,
        machine: usize,
        reached: Group,
        step: &Step,
        facts: &Facts,
    ) -> Checked<bool> {
        let reached = Group(reached.0 & self.known_to(machine, facts).0);
        match step {
            Step::Resume(_) => self.run(machine, facts, None, step)?,
            Step::ForceNew => {
                self.check_force(machine, Group(reached.0 & self.running().0))?;
                self.run(machine, facts, None, step)?;
            }
            Step::Bootstrap { identity, witness } => {
                self.begin_store(*identity, Log::of_founders(self.initial_size(machine)), reached);
                self.run(machine, facts, witness.as_ref(), step)?;
            }
            Step::Join { member, cluster, .. } => {
                let mut log = Log::default();
                for id in cluster.members.iter().map(|listed| MemberId(listed.id)) {
                    log.seats[machine_of(id)] =
                        Some(Seat { id, is_learner: true, publisher: None });
                }
                self.begin_store(Identity { member: *member, cluster: cluster.id }, log, reached);
                self.run(machine, facts, cluster.witness.as_ref(), step)?;
            }
            Step::Refuse(_) | Step::Wait(_) => {
                if let Some(lost) = step.lost() {
                    self.mark_lost(machine, lost)?;
                }
            }
            other => return self.change_facts(machine, other).map(|()| false),
        }
        Ok(true)
    }

    fn change_facts(&mut self, machine: usize, step: &Step) -> Checked {
        match step {
            Step::Convert { .. } => self.convert(machine),
            Step::Repair(Repair::Rejoin { contact, entry, .. }) => {
                let contact = NAMES.iter().position(|name| *name == contact.url.authority).unwrap();
                self.check_set_aside(machine, Some(contact))?;
                self.repair(machine, contact, *entry);
            }
            Step::SetAside => {
                self.check_set_aside(machine, None)?;
                self.replace_disk(machine, Disk::Empty(None));
            }
            other => return self.take_pod_step(machine, other),
        }
        Ok(())
    }

    /// A store that has begun under these IDs before keeps its record.
    fn begin_store(&mut self, identity: Identity, log: Log, reached: Group) {
        let index = machine_of(identity.member);
        let has_data = |other: usize| match &self.machines[other].disk {
            Disk::Store(it) => it.record.identity.cluster == identity.cluster && it.log.has_data(),
            disk => disk.log().is_some(),
        };
        // A member that hears of its former store has to reckon with the data of every machine.
        let has_met = |other: usize| {
            let known = self.store(other).record.lineage.incarnations.get(&identity.member);
            known.is_some()
                && !matches!(&self.machines[index].disk, Disk::Store(own) if own.incarnation() == known.copied())
        };
        let had_store = self.contents(index).lost() == Some(identity)
            || Group(reached.0 & self.running().0).iter().any(has_met);
        let reached = if had_store { self.all() } else { reached };
        let machine = &self.machines[index];
        let is_hidden = machine.has_failed_start && machine.spare.is_some();
        let is_recorded = machine.file.is_some() || self.config_map.history.is_some();
        let knows_of_data = reached.iter().any(has_data) || is_hidden || is_recorded;
        let record = match &machine.disk {
            Disk::Store(store) if store.record.identity == identity => store.record.clone(),
            _ => HistoryRecord::new(identity, History::Blank),
        };
        let is_kept = matches!(&machine.disk, Disk::Store(store) if store.record == record);
        let disk = Disk::Store(Stored { record, log, knows_of_data });
        if is_kept {
            self.machines[index].disk = disk;
        } else {
            self.replace_disk(index, disk);
        }
    }

    /// Starts Raft on the machine's store.
    fn run(
        &mut self,
        machine: usize,
        facts: &Facts,
        witness: Option<&Witness>,
        step: &Step,
    ) -> Checked {
        let number = self.next_number();
        let has_no_origin = self.has_bug(Bug::StoresHaveNoOrigin);
        let Stored { record, log, .. } = self.store_mut(machine);
        let others =
            Group::of(log.seats.iter().flatten().map(|it| machine_of(it.id))).without(machine);
        let peers_to_leave = facts.peers_to_leave();
        let beginning = Beginning {
            identity: record.identity,
            is_new: matches!(step, Step::Bootstrap { .. } | Step::Join { .. }),
            witness: witness.filter(|_| !has_no_origin),
            is_sole_founder: log.line.is_none() && log.position == 1 && others.0 == 0,
            is_forced: *step == Step::ForceNew,
            has_others: others.0 != 0,
            peers_to_leave: peers_to_leave.as_deref(),
            has_applied: log.line.is_some(),
            committed: log.history,
            incarnation: number,
            history: HistoryId(number),
        };
        let before = record.clone();
        *record = HistoryRecord::at_start(Some(before.clone()), &beginning);
        if before.leaves_others(&beginning) {
            others.iter().for_each(|other| log.remove(other));
            log.seats[machine] =
                Some(Seat { id: record.identity.member, is_learner: false, publisher: None });
            log.line = Some(Line::Forced(number));
            log.append(number);
        }
        record.origin.take_if(|_| has_no_origin);
        let is_unchanged = *record == before;
        self.machines[machine].runs = !record.lost;
        self.machines[machine].is_held = false;
        // A restart that has changed nothing leads back to the very same state.
        self.counter -= u64::from(is_unchanged);
        let Some(pod) = &facts.pod else { return Ok(()) };
        self.machines[machine].is_current = pod.starts_current(&facts.contents);
        if !matches!(pod.source(), Source::Existing(_)) {
            let elected = self.elect(machine, Group(0), Proposal::Nothing);
            self.record_history(machine);
            return elected;
        }
        Ok(())
    }

    /// The quorum around `contact` changes the members, and the machine's store is set aside.
    fn repair(&mut self, machine: usize, contact: usize, entry: Entry) {
        let quorum = self.quorum_of(contact, self.running().without(machine)).unwrap();
        if !matches!(entry, Entry::Listed { .. }) {
            let number = self.next_number();
            for member in quorum.iter() {
                let log = &mut self.store_mut(member).log;
                log.remove(machine);
                let id = member_id(machine, number);
                log.seats[machine] = Some(Seat { id, is_learner: true, publisher: None });
                log.append(number);
            }
        }
        self.replace_disk(machine, Disk::Empty(None));
    }

    /// `etcd rejoin`, with all members named in `--initial-cluster`. The error is its refusal,
    /// or `None` for a directory of the Go etcd.
    pub(super) fn rejoin(&mut self, machine: usize) -> Result<(), Option<Obstacle>> {
        let facts = self.facts(machine);
        if facts.contents == Contents::GoEtcd {
            return Err(None);
        }
        let others = self.all().without(machine);
        if self.setup == Setup::Packages && machine == 0 {
            self.machines[0].names_all = true;
        }
        match diagnose(&facts, &self.standings(others, self.running().without(machine))) {
            Ok(Repair::Rejoin { contact, entry, .. }) => {
                let contact = NAMES.iter().position(|name| *name == contact.url.authority).unwrap();
                self.repair(machine, contact, entry);
                Ok(())
            }
            found => found.map(drop).map_err(Some),
        }
    }
}
