use fastrand::Rng;

use super::{Action, Facts, decide, threshold};
use etcd_state::mvcc::index::Reclaimable;
use etcd_state::reader::Occupancy;

const QUOTA: u64 = 1000;

/// A store in which each revision from 1 on has made one of `sizes` obsolete.
fn store(live: u64, sizes: impl IntoIterator<Item = u64>) -> Occupancy {
    let mut store = Occupancy { used: live, ..Occupancy::default() };
    for size in sizes {
        store.revision += 1;
        store.used += size;
        store.history.push(Reclaimable { revision: store.revision, bytes: store.used - live });
    }
    store
}

fn compacted(store: &Occupancy, at: i64) -> Occupancy {
    let freed = store.history.iter().find(|step| step.revision == at).unwrap().bytes;
    let kept = store.history.iter().filter(|step| step.revision > at);
    let history = kept.map(|step| Reclaimable { bytes: step.bytes - freed, ..*step }).collect();
    Occupancy { revision: store.revision, used: store.used - freed, history }
}

fn quiet(occupancy: &Occupancy) -> Facts<'_> {
    Facts {
        quota: QUOTA,
        occupancy,
        waiting: 0,
        max_request_bytes: 100,
        has_alarm: false,
        spared: None,
    }
}

#[test]
fn the_oldest_quarter_goes_above_four_fifths_and_a_watcher_is_spared_up_to_95_percent() {
    for (live, revisions, spared, expected) in [
        (0, 80, None, Action::Nothing),
        (0, 81, None, Action::Compact(21)),
        (0, 81, Some(10), Action::Compact(10)),
        (0, 95, Some(1), Action::Nothing),
        (0, 96, Some(1), Action::Compact(1)),
        (0, 97, Some(1), Action::Compact(37)),
        (900, 5, None, Action::Nothing),
        (900, 6, None, Action::Compact(3)),
        (1000, 6, None, Action::RaiseAlarm),
    ] {
        let store = store(live, vec![10; revisions]);
        assert_eq!(decide(&Facts { spared, ..quiet(&store) }), expected, "{live} {revisions}");
    }
}

#[test]
fn the_alarm_ends_without_a_quota() {
    let store = store(1 << 40, [5]);
    let facts = Facts { quota: u64::MAX, has_alarm: true, ..quiet(&store) };
    assert_eq!(decide(&facts), Action::EndAlarm);
}

/// Asserts what a compaction must achieve, and what it must leave.
fn check_compaction(facts: &Facts<'_>, revision: i64, seed: u64) {
    let before = facts.occupancy;
    let after = compacted(before, revision);
    let is_short = facts.has_alarm || before.used + facts.waiting >= QUOTA;
    assert!(is_short || before.used > threshold(QUOTA), "seed {seed}: far from the quota");
    let next = decide(&Facts { occupancy: &after, ..*facts });
    let is_spared = facts.spared.is_some_and(|spared| revision <= spared);
    assert!(is_spared || !matches!(next, Action::Compact(_)), "seed {seed}: one is not enough");
    if facts.has_alarm {
        assert_eq!(next == Action::EndAlarm, before.live() + 100 < QUOTA, "seed {seed}");
    } else if before.live() + facts.waiting < QUOTA {
        assert!(after.used + facts.waiting < QUOTA, "seed {seed}: the write still waits");
    }
    if facts.spared.is_some_and(|spared| revision > spared) {
        assert!(is_short || before.used > QUOTA / 100 * 95, "seed {seed}: overtaken too early");
    }
    if !is_short && let Some(older) = before.history.iter().rfind(|it| it.revision < revision) {
        let left = before.used - older.bytes;
        assert!(left > QUOTA / 5 * 3, "seed {seed}: a lower revision would have done");
    }
}

#[test]
fn history_never_stops_a_write_and_is_given_up_only_for_room() {
    let mut counts = [0; 4];
    for seed in 0..50_000 {
        let mut random = Rng::with_seed(seed);
        let live = random.u64(..1100);
        let sizes: Vec<u64> = (0..random.usize(..40)).map(|_| random.u64(1..60)).collect();
        let store = store(live, sizes);
        let facts = Facts {
            waiting: if random.bool() { random.u64(..400) } else { 0 },
            has_alarm: random.u8(..4) == 0,
            spared: random.bool().then(|| random.i64(0..40)),
            ..quiet(&store)
        };
        let has_room = store.used + 100 < QUOTA;
        let action = decide(&facts);
        assert_eq!(action == Action::EndAlarm, facts.has_alarm && has_room, "seed {seed}");
        assert_eq!(action == Action::RaiseAlarm, !facts.has_alarm && live >= QUOTA, "seed {seed}");
        match action {
            Action::Nothing => {
                let wanted = if facts.has_alarm { 100 } else { facts.waiting };
                let is_stopped = store.used + wanted >= QUOTA;
                assert!(!is_stopped || live + wanted >= QUOTA, "seed {seed}: history stops writes");
                counts[0] += 1;
            }
            Action::Compact(revision) => {
                check_compaction(&facts, revision, seed);
                counts[1] += 1;
            }
            Action::RaiseAlarm => counts[2] += 1,
            Action::EndAlarm => counts[3] += 1,
        }
    }
    assert!(counts.iter().all(|count| *count > 1000), "{counts:?}");
}
