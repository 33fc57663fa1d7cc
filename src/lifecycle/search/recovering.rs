//! `etcd recover`, and the former members that must stop for it.

use super::properties::{Checked, Violation};
use super::raft::Proposal;
use super::starts::{URLS, listed};
use super::world::{Bug, Disk, Group, Line, Seat, Stored, World};
use crate::history::HistoryId;
use crate::{Departure, Objection, Position, RecoveryFacts, plan_recovery};
use etcd_base::types::ids::MemberId;

/// Beyond the revision of every snapshot.
const BUMPED_REVISION: i64 = 2;

impl World {
    /// `etcd recover --force` from the machine's own store, which starts afterwards.
    pub(super) fn recover(&mut self, machine: usize, reached: Group) -> Checked {
        let mut log = self.store(machine).log.clone();
        let facts = RecoveryFacts {
            start: self.facts(machine),
            survey: self.standings(self.all().without(machine), reached),
            stored: Some((Position::default(), listed(&log))),
            committed: log.history,
            backup: None,
            backup_members: Vec::new(),
            is_repeated: false,
        };
        let plan = plan_recovery(&facts).unwrap();
        if plan.is_done || !plan.objections.iter().all(Objection::can_be_forced) {
            return Ok(());
        }
        let number = self.next_number();
        let identity = plan.identity.unwrap();
        let record = plan.record(identity, HistoryId(number), BUMPED_REVISION);
        let members = log.seats.iter().flatten().map(|seat| seat.id).collect();
        log.recovered_from = log.history.take().zip(Some(members));
        log.histories = 0;
        log.seats = Default::default();
        log.seats[machine] = Some(Seat { id: identity.member, is_learner: false, publisher: None });
        log.removed = plan.removed.iter().map(|member| MemberId(member.id)).collect();
        log.line = Some(Line::Forced(number));
        log.append(number);
        self.replace_disk(machine, Disk::Store(Stored { record, log, knows_of_data: false }));
        self.gather(Group(0).with(machine), Proposal::Nothing)
    }

    /// Each running machine of `group` asks the others that it knows for a successor of its history.
    pub(super) fn give_way(&mut self, group: Group) -> Checked {
        let up = Group(self.running().0 & group.0);
        let has_replaced = |machine: &usize| {
            self.store(*machine).record.origin.as_ref().is_some_and(|it| !it.replaced().is_empty())
        };
        for recovered in Group::of(up.iter().filter(has_replaced)).iter() {
            for former in up.without(recovered).iter() {
                if let Some(successor) = self.successor(former, recovered) {
                    self.store_mut(former).record.give_way_to(successor);
                    self.machines[former].runs = false;
                }
            }
            let mut left = Group(self.running().0 & up.0).iter();
            if left.any(|former| self.was_given_up(former, recovered)) {
                return Err(Violation::OutlivesRecovery);
            }
        }
        Ok(())
    }

    fn successor(&self, machine: usize, other: usize) -> Option<HistoryId> {
        let Stored { record, log, .. } = self.store(machine);
        let departure = match self.bug {
            Some(Bug::ForcedMemberPollsNobody) => Departure::default(),
            _ => record.departure.clone().among(log.voters().count()),
        };
        let is_known =
            log.seats[other].is_some() || departure.peer_urls.iter().any(|url| url == URLS[other]);
        let witness = is_known.then(|| self.store(other).record.witness())?;
        departure.with(record.lineage.history).find_map(|history| witness.succeeds(history))
    }

    /// Whether a recovery has removed this member, which has served beside the recovered one.
    fn was_given_up(&self, former: usize, recovered: usize) -> bool {
        let [former, recovered] = [former, recovered].map(|machine| self.store(machine));
        let were_acquainted = former.log.seat(recovered.id()).is_some()
            || former.log.removed.contains(&recovered.id());
        let Some((history, members)) = &recovered.log.recovered_from else { return false };
        // A store keeps the first ID that it hears, even if a reverted leader commits another.
        let has_that_id = former.record.previous.is_some()
            || former.record.lineage.history.id() == Some(*history);
        were_acquainted
            && has_that_id
            && members.contains(&former.id())
            && former.log.histories & 1 << history.0 != 0
    }
}
