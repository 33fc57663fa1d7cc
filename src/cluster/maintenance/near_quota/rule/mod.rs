//! Decides how far to compact near the quota, and when `NOSPACE` begins and ends.

#[cfg(test)]
mod tests;

use etcd_state::reader::Occupancy;

#[derive(Clone, Copy, Debug)]
pub(super) struct Facts<'a> {
    pub(super) quota: u64,
    pub(super) occupancy: &'a Occupancy,
    /// The cost of the largest write that waits for room; zero if none does.
    pub(super) waiting: u64,
    pub(super) max_request_bytes: u64,
    /// Whether `NOSPACE` is raised.
    pub(super) has_alarm: bool,
    /// The highest compaction that leaves the archive's agent what it needs; `None` for any.
    pub(super) spared: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Nothing,
    Compact(i64),
    RaiseAlarm,
    EndAlarm,
}

/// Up to this use, only a waiting write or the alarm causes an action. It is below the 85 % from
/// which the alerts and `etcdctl doctor` warn.
pub(super) const fn threshold(quota: u64) -> u64 {
    quota / 5 * 4
}

pub(super) fn decide(facts: &Facts<'_>) -> Action {
    let Facts { quota, occupancy, has_alarm, .. } = *facts;
    let used = occupancy.used;
    let live = occupancy.live();
    // With less room, the write that has raised the alarm would raise it again at once.
    let margin = (quota / 20).max(facts.max_request_bytes.min(quota / 4));
    if has_alarm && used.saturating_add(margin) < quota {
        return Action::EndAlarm;
    }
    if live >= quota {
        return if has_alarm { Action::Nothing } else { Action::RaiseAlarm };
    }
    let room = quota - live;
    let wanted = if has_alarm { margin } else { facts.waiting };
    // No history is given up for a write that would not fit without it either.
    let ceiling = quota - 1 - if wanted < room { wanted } else { 0 };
    // History may always take half of what live data leaves, or a full store would keep none.
    let usual = threshold(quota).max(live + room / 2);
    let high = usual.min(ceiling);
    let urgent = (quota - (quota - usual) / 4).min(ceiling);
    if used <= high {
        return Action::Nothing;
    }
    // Each compaction walks the whole index, so it frees a good part of the history at once.
    let portion = (high - live) / 4;
    let history = &occupancy.history;
    let Some(enough) = history.iter().find(|step| step.bytes >= used - high + portion) else {
        return Action::Nothing;
    };
    let Some(spared) = facts.spared.filter(|spared| *spared < enough.revision) else {
        return Action::Compact(enough.revision);
    };
    match history.iter().rfind(|step| step.revision <= spared) {
        Some(step) if used > urgent && step.bytes >= used - urgent => {
            Action::Compact(step.revision)
        }
        _ if used > urgent => Action::Compact(enough.revision),
        Some(step) if step.bytes >= portion / 4 => Action::Compact(step.revision),
        _ => Action::Nothing,
    }
}
