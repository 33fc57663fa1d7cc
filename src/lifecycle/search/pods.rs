//! The ConfigMap, the Secret of the CAs, and what the volumes of pods remember of them.

use std::collections::{BTreeMap, BTreeSet};

use super::events::Accident;
use super::properties::{Checked, Violation};
use super::raft::Proposal;
use super::starts::MAX_STEPS;
use super::world::{Bug, Disk, Group, Log, Setup, Snapshot, World, machine_of};
use crate::history::{History, HistoryId};
use crate::{
    ApiFailure, CaFacts, ClusterRecord, CopyStamp, Facts, LogEnd, PodFacts, PodStage, Recovery,
    RestoreProgress, RunningMember, Step, decide,
};

/// The accidents that change what the rules for the CAs read.
pub(super) const ACCIDENTS_OF_CAS: [Accident; 6] = [
    Accident::Wipe,
    Accident::WipeAll,
    Accident::LostConfigMap,
    Accident::LostSecret,
    Accident::RotatedCas,
    Accident::FewerReplicas,
];

/// The files beside a pod's data directory. The version of the CAs stands for the time of their copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Markers {
    pub(super) restored: Option<u8>,
    pub(super) cas: Option<CopyStamp>,
}

/// What Kubernetes has besides the [`ClusterRecord`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Release {
    /// The ID of the last restore that was requested, and the one that the ConfigMap calls complete.
    pub(super) restore: u8,
    pub(super) restored: Option<u8>,
    /// Whether the pods issue their certificates. Such lives have only [`ACCIDENTS_OF_CAS`].
    pub(super) has_cas: bool,
    /// The version of the CAs in the Secret.
    pub(super) secret: Option<u64>,
    pub(super) copies: BTreeMap<u32, Option<u64>>,
    pub(super) requests_new_cas: bool,
    /// The last history that was recorded, and the one that the last restore has begun. The product
    /// never sees these.
    pub(super) latest: Option<HistoryId>,
    pub(super) of_restore: Option<HistoryId>,
}

fn without_api(facts: &mut Facts) {
    if let Some(pod) = &mut facts.pod {
        pod.record = Err(ApiFailure { error: String::new(), is_lasting: true });
    }
}

impl World {
    /// Pods that have made their CAs, and have a write.
    pub(super) fn with_cas(count: usize) -> Self {
        let mut world = Self::new(Setup::Pods, count);
        world.release.has_cas = true;
        world.grow();
        world.gather(world.all(), Proposal::Write).unwrap();
        world
    }

    pub(super) fn pod_facts(&self, machine: usize) -> PodFacts {
        let forces_restore = self.has_bug(Bug::RestoreWaitsForNobody);
        PodFacts {
            ordinal: machine as u32,
            is_held: self.machines[machine].is_held,
            record: Ok(ClusterRecord {
                unmounted: self.unmounted(),
                forces_restore,
                ..self.config_map.clone()
            }),
            restore: RestoreProgress::Written,
            restored: self.machines[machine].markers.restored.map(|id| id.to_string()),
            stage: PodStage::Store,
        }
    }

    fn facts_at(&self, machine: usize, stage: PodStage) -> Facts {
        let mut facts = self.facts(machine);
        facts.pod.as_mut().unwrap().stage = stage;
        facts
    }

    fn unmounted(&self) -> BTreeSet<u32> {
        let beyond = self.config_map.replicas..self.machines.len() as u32;
        let has_claim = |ordinal: &u32| {
            self.machines[*ordinal as usize].disk != Disk::Empty(None)
                && !self.config_map.empty.contains(ordinal)
        };
        beyond.filter(has_claim).filter(|_| !self.has_bug(Bug::ClaimsAreNotRead)).collect()
    }

    pub(super) fn history_of(&self, machine: usize) -> Option<HistoryId> {
        match &self.machines[machine].disk {
            Disk::Store(store) => store.record.lineage.history.id(),
            Disk::Damaged(record) => record.lineage.history.id(),
            Disk::Empty(_) | Disk::Go(..) => None,
        }
    }

    fn is_on_a_volume(&self, history: Option<HistoryId>) -> bool {
        history.is_some() && self.all().iter().any(|it| self.history_of(it) == history)
    }

    pub(super) fn take_pod_step(&mut self, machine: usize, step: &Step) -> Checked {
        let ordinal = machine as u32;
        match step {
            Step::TakeRestore(_) if self.is_on_a_volume(self.release.of_restore) => {
                return Err(Violation::RepeatedRestore);
            }
            Step::TakeRestore(_) => {
                let snapshot = Snapshot::own(self.keeps_write());
                self.replace_disk(machine, self.restored(machine, 1, snapshot));
            }
            Step::RefuseRecovery { .. } => self.end_request(),
            Step::Hold => self.machines[machine].is_held = true,
            Step::RecordEmpty => {
                self.config_map.empty.insert(ordinal);
                self.config_map.stores.remove(&ordinal);
            }
            Step::RecordStore(history) => {
                self.config_map.empty.remove(&ordinal);
                self.config_map.stores.insert(ordinal, *history);
            }
            Step::RecordRestored(id) => {
                self.release.restored = id.parse().ok();
                self.end_request();
            }
            Step::RecordCopy(time) => drop(self.release.copies.insert(ordinal, *time)),
            other => panic!("no life has the step {other:?}"),
        }
        Ok(())
    }

    pub(super) fn read_restored(&mut self, machine: usize) {
        let marker = &mut self.machines[machine].markers.restored;
        *marker = self.release.restored.or(*marker);
    }

    pub(super) fn lacks_cas(&self) -> bool {
        self.release.has_cas && self.release.secret.is_none()
    }

    pub(super) fn newest_cas(&self) -> Option<u64> {
        self.machines.iter().filter_map(|it| Some(it.markers.cas?.time)).max()
    }

    /// Returns whether the pod has CAs to start with.
    pub(super) fn find_cas(&mut self, machine: usize) -> Checked<bool> {
        for _ in 0..MAX_STEPS {
            if let Some(time) = self.release.secret {
                let replicas = self.config_map.replicas;
                self.machines[machine].markers.cas = Some(CopyStamp { time, replicas });
                self.release.copies.clear();
                return Ok(true);
            }
            let copy = self.machines[machine].markers.cas;
            let own = copy.map(|copy| copy.time);
            let cas = CaFacts {
                copy,
                is_current: self.has_bug(Bug::FirstCopyRefills),
                reports: self.release.copies.clone(),
                is_overdue: true,
                requests_copy: false,
                requests_new: self.release.requests_new_cas,
            };
            match decide(&self.facts_at(machine, PodStage::Cas(cas))) {
                Step::RefillCas if own < self.newest_cas() => return Err(Violation::OutdatedCas),
                Step::RefillCas => self.release.secret = own,
                Step::CreateCas => {
                    self.check_new_cas(machine)?;
                    self.release.secret = Some(self.newest_cas().unwrap_or(0) + 1);
                }
                Step::Wait(_) => return Ok(copy.is_some()),
                other => self.take_pod_step(machine, &other)?,
            }
        }
        Err(Violation::EndlessStart)
    }

    /// Any start may find neither CAs nor a copy, as on volumes from before the copies.
    pub(super) fn check_new_cas(&self, machine: usize) -> Checked {
        let stage = PodStage::Cas(CaFacts { is_overdue: true, ..CaFacts::default() });
        if self.setup == Setup::Pods
            && self.machines.iter().filter_map(|it| it.disk.log()).any(Log::has_data)
            && !self.accidents.contains(&Accident::Copy)
            && decide(&self.facts_at(machine, stage)) == Step::CreateCas
        {
            return Err(Violation::NewCas);
        }
        Ok(())
    }

    /// The running pods of `group` try again to fill an empty Secret.
    pub(super) fn follow_secret(&mut self, group: Group) -> Checked {
        if self.lacks_cas() {
            for machine in Group(self.running().0 & group.0).iter() {
                self.find_cas(machine)?;
            }
        }
        Ok(())
    }

    pub(super) fn empty_secret(&mut self) {
        self.release.secret = None;
        self.stop_all_but(Group(0));
    }

    pub(super) fn rotate_cas(&mut self, machine: usize) {
        let time = self.release.secret.unwrap() + 1;
        self.release.secret = Some(time);
        self.machines[machine].markers.cas =
            Some(CopyStamp { time, replicas: self.config_map.replicas });
        self.stop_all_but(Group(0).with(machine));
    }

    pub(super) fn stop_all_but(&mut self, up: Group) {
        self.all().iter().for_each(|machine| self.machines[machine].runs &= up.has(machine));
    }

    fn step_of_member(&self, machine: usize, reached: Group, adapt: fn(&mut Facts)) -> Step {
        let store = self.store(machine);
        let ids =
            store.log.seats.iter().flatten().map(|seat| seat.id).filter(|_| store.log.position > 0);
        let member = RunningMember {
            id: store.id().0,
            history: store.record.lineage.history,
            previous: store.record.previous,
            has_quorum: self.quorum_of(machine, reached).is_some(),
            members: ids.clone().map(|id| id.0).collect(),
            pods: ids.map(|id| machine_of(id) as u32).collect(),
            is_current: self.machines[machine].is_current || self.has_bug(Bug::EmptyRecordConfirms),
        };
        let mut facts = self.facts_at(machine, PodStage::Running(member));
        adapt(&mut facts);
        let step = decide(&facts);
        if step != Step::SurveyStandings {
            return step;
        }
        facts.standings = Some(self.standings(self.all(), reached));
        decide(&facts)
    }

    pub(super) fn start_without_api(&mut self, machine: usize) -> Checked {
        self.start_with(machine, Group(0), without_api)?;
        if !self.machines[machine].runs || self.accidents.len() > 1 {
            return Ok(());
        }
        let history = self.store(machine).record.lineage.history;
        let serves = |reached| self.step_of_member(machine, reached, without_api) == Step::Serve;
        let is_left =
            self.config_map.history.is_some_and(|id| history.differs_from(History::Named(id)));
        if is_left && self.running().without(machine).subsets().any(serves) {
            return Err(Violation::Unnoticed);
        }
        Ok(())
    }

    /// The running pods of `group` read the ConfigMap.
    pub(super) fn follow_record(&mut self, group: Group) -> Checked {
        if self.setup == Setup::Pods {
            for machine in Group(self.running().0 & group.0).iter() {
                self.read_restored(machine);
                self.reconcile(machine, Group(self.running().0 & group.0))?;
            }
        }
        Ok(())
    }

    fn reconcile(&mut self, machine: usize, up: Group) -> Checked {
        for _ in 0..MAX_STEPS {
            match self.step_of_member(machine, up, |_| ()) {
                Step::Stop => {
                    self.machines[machine].runs = false;
                    self.machines[machine].is_held = true;
                }
                Step::RecordHistory => {
                    let latest = self.release.latest;
                    if self.history_of(machine) != latest && self.is_on_a_volume(latest) {
                        return Err(Violation::LeftHistory);
                    }
                    self.record_history(machine);
                }
                Step::Serve => self.machines[machine].is_current = true,
                Step::Wait(_) => {}
                other => {
                    self.take_pod_step(machine, &other)?;
                    continue;
                }
            }
            return Ok(());
        }
        Err(Violation::EndlessStart)
    }

    pub(super) fn record_history(&mut self, machine: usize) {
        let history = self.history_of(machine);
        if let Some(Recovery::Restore(id)) = &self.config_map.request {
            self.release.restored = id.parse().ok();
            self.release.of_restore = history;
            self.read_restored(machine);
        }
        self.release.latest = history;
        self.config_map.history = history;
        self.config_map.is_recovered = self.config_map.request.is_some();
        self.config_map.empty.clear();
        self.config_map.stores.clear();
        self.end_request();
    }

    fn end_request(&mut self) {
        self.config_map.request = None;
        self.config_map.stopped.clear();
    }

    pub(super) fn replace_config_map(&mut self, request: Option<Recovery>) {
        // A restart afterwards stands for a pod that had not read the record yet.
        let recorded = self.config_map.history;
        for machine in self.all().iter().filter(|_| recorded.is_some()) {
            self.machines[machine].is_current = self.history_of(machine) == recorded;
        }

        let replicas = self.config_map.replicas;
        self.config_map = ClusterRecord { replicas, request, ..ClusterRecord::default() };
        self.release.restored = None;
        self.release.copies.clear();
    }

    pub(super) fn last_restore(&self) -> Recovery {
        Recovery::Restore(self.release.restore.to_string())
    }

    pub(super) fn request_restore(&mut self) {
        self.release.restore += 1;
        self.release.of_restore = None;
        self.request(self.last_restore());
    }

    /// The `reached` pods say where their logs end. Without any, the request is as good as forced.
    pub(super) fn recover_from(&mut self, survivor: usize, reached: Group) {
        self.request(Recovery::Survivor(format!("m{survivor}")));
        let own = self.store(survivor).log.position;
        for other in reached.iter() {
            let store = self.store(other);
            let last_entry = (0, store.log.position);
            // The other ends would only multiply the states.
            let history = store.record.lineage.history.id().filter(|_| store.log.position > own);
            let end = history.map(|history| (other as u32, LogEnd { history, last_entry }));
            self.config_map.stopped.extend(end);
        }
    }

    /// Every running pod reads the request, holds itself and stops.
    pub(super) fn request(&mut self, recovery: Recovery) {
        self.config_map.request = Some(recovery);
        self.config_map.stopped.clear();
        for machine in self.machines.iter_mut().filter(|machine| machine.runs) {
            machine.runs = false;
            machine.is_held = true;
        }
    }
}
