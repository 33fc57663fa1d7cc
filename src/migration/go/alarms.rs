//! The alarms under which a release before 3.5 applied the entries after its stored index.
//!
//! It stores that index only with a change of keys. So its database may lack an alarm that a later
//! entry has cleared, and a replay without that alarm would accept the writes that it refused.

use std::collections::{BTreeMap, BTreeSet};

use super::entry::alarm_change;
use super::log::GoLog;
use etcd_proto::etcdserverpb::AlarmType;

/// A member's ID and the kind of its alarm.
pub(crate) type Alarm = (u64, AlarmType);

/// The alarms that were raised at the entry `applied`, and that later entries clear.
pub(crate) fn cleared_after(log: &GoLog, applied: u64) -> BTreeSet<Alarm> {
    let entries = log.entries.range(log.complete_from..);
    cleared(entries.filter_map(|(index, entry)| Some((*index, alarm_change(entry)?))), applied)
}

fn cleared(changes: impl Iterator<Item = (u64, (Alarm, bool))>, applied: u64) -> BTreeSet<Alarm> {
    let mut at_applied = BTreeMap::new();
    let mut cleared = BTreeSet::new();
    for (index, (alarm, is_raised)) in changes {
        if index <= applied {
            at_applied.insert(alarm, is_raised);
        } else if !is_raised && at_applied.get(&alarm) == Some(&true) {
            cleared.insert(alarm);
        }
    }
    cleared
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A change of an alarm, or a write.
    type Step = Option<(Alarm, bool)>;

    /// Returns the alarms afterwards, and the indexes of the writes that were accepted.
    fn apply(mut alarms: BTreeSet<Alarm>, log: &[(u64, Step)]) -> (BTreeSet<Alarm>, Vec<u64>) {
        let mut written = Vec::new();
        for (index, step) in log {
            match step {
                Some((alarm, true)) => _ = alarms.insert(*alarm),
                Some((alarm, false)) => _ = alarms.remove(alarm),
                None => written.extend(alarms.is_empty().then_some(index)),
            }
        }
        (alarms, written)
    }

    #[test]
    fn wherever_the_database_stands_a_replay_accepts_the_same_writes() {
        for seed in 0..300 {
            let mut random = fastrand::Rng::with_seed(seed);
            let log = Vec::from_iter((1..=12).map(|index| {
                let change = ((random.u64(..2), AlarmType::Nospace), random.u8(..3) == 0);
                (index, random.bool().then_some(change))
            }));
            for stored in 0..=log.len() {
                let (database, written) = apply(BTreeSet::new(), &log[..stored]);
                // A deletion stores the index even under an alarm.
                for applied in written.last().copied().unwrap_or(0)..=stored as u64 {
                    let (before, after) = log.split_at(usize::try_from(applied).unwrap());
                    let changes = log.iter().filter_map(|(index, step)| Some((*index, (*step)?)));
                    assert_eq!(
                        apply(&database | &cleared(changes, applied), after),
                        apply(apply(BTreeSet::new(), before).0, after),
                        "seed {seed}: index {applied}, effects up to {stored}"
                    );
                }
            }
        }
    }
}
