//! Compares the earlier state with the cluster's, key by key.

use super::earlier::{Earlier, Effect};
use super::{Change, Plan, Reason, Undo, UndoError};
use etcd_base::types::range::{KeyRange, next_key};
use etcd_proto::mvccpb::KeyValue;

/// A change, before it is known whether its lease still exists.
struct Candidate {
    change: Change,
    /// Whether the key has its earlier value already, without a lease.
    lacks_only_lease: bool,
    /// The lease that the key is on now; 0 for none.
    current_lease: i64,
}

pub(super) async fn plan(undo: &Undo, mut earlier: Earlier) -> Result<Plan, UndoError> {
    let candidates = differences(undo, &mut earlier).await?;
    let ended = undo.ended_leases(candidates.iter().map(|one| one.change.lease())).await?;
    let Earlier { origin, revision, point, .. } = earlier;
    let changes = Vec::new();
    let left = Vec::new();
    let mut plan = Plan { origin, revision, point, deletion: None, changes, left };
    for Candidate { mut change, lacks_only_lease, current_lease } in candidates {
        change.is_expired = ended.contains(&change.lease());
        if change.is_expired && lacks_only_lease {
            continue;
        }
        // A key on a live lease may be a lock. Its holder does not notice if the key is taken away,
        // and one that has released it would hold it again.
        change.is_conflict |= change.lease() != current_lease;
        if change.is_expired && !undo.restore_expired {
            plan.left.push((change.key, Reason::Expired));
        } else if change.is_conflict && !undo.force {
            plan.left.push((change.key, Reason::Conflict));
        } else {
            plan.changes.push(change);
        }
    }
    Ok(plan)
}

/// The keys that differ, in order. Takes the keys out of `earlier`.
async fn differences(undo: &Undo, earlier: &mut Earlier) -> Result<Vec<Candidate>, UndoError> {
    let mut keys = std::mem::take(&mut earlier.keys);
    // All keys of the range help to tell whether an archive has the cluster's history.
    let narrowed = earlier.only.as_ref().filter(|_| earlier.verify.is_none());
    let range = match narrowed.and_then(|only| only.keys().next().zip(only.keys().next_back())) {
        Some((first, last)) => KeyRange::Between(first.clone(), next_key(last)),
        None => undo.range.clone(),
    };
    let is_reverted = |key: &[u8]| earlier.only.as_ref().is_none_or(|only| only.contains_key(key));
    let mut found = Vec::new();
    let mut is_same_history = true;
    let compare = |current: KeyValue| {
        let before = keys.remove(&current.key);
        is_same_history &= can_follow(before.as_ref(), &current, earlier.revision);
        if is_reverted(&current.key) {
            found.extend(difference(earlier, before, &current));
        }
    };
    undo.scan(&range, earlier.newest, compare).await?;
    if let Some(timeline) = earlier.verify.filter(|_| !is_same_history) {
        let why = "whose keys do not match the cluster's history, so the cluster may have been \
             restored or recreated";
        return Err(UndoError::OtherHistory { timeline, why });
    }
    found.extend(keys.into_iter().filter(|(key, _)| is_reverted(key)).map(|(key, before)| {
        let was_deleted_later = effect_on(earlier, &key) == Some(Effect::Written);
        let change = Change::new(key, Some(before), None);
        let change = Change { is_conflict: was_deleted_later, ..change };
        Candidate { change, lacks_only_lease: false, current_lease: 0 }
    }));
    found.sort_by(|one, other| one.change.key.cmp(&other.change.key));
    Ok(found)
}

/// Whether a key that was `before` at `revision` can have become `current` within the same history.
fn can_follow(before: Option<&KeyValue>, current: &KeyValue, revision: i64) -> bool {
    if current.mod_revision <= revision {
        return before == Some(current);
    }
    current.create_revision > revision
        || before.is_some_and(|before| before.create_revision == current.create_revision)
}

/// What the reverted revision did to a key. `None` if all later revisions are reverted.
fn effect_on(earlier: &Earlier, key: &[u8]) -> Option<Effect> {
    earlier.only.as_ref()?.get(key).copied()
}

fn difference(
    earlier: &Earlier,
    before: Option<KeyValue>,
    current: &KeyValue,
) -> Option<Candidate> {
    let reverted = earlier.revision + 1;
    let is_conflict = match effect_on(earlier, &current.key) {
        // The key that the revision created is gone, and this is another one.
        Some(_) if before.is_none() && current.create_revision != reverted => return None,
        Some(Effect::Deleted) => true,
        Some(Effect::Written) => current.mod_revision != reverted,
        None => {
            before.as_ref().is_some_and(|before| before.create_revision != current.create_revision)
        }
    };
    let lacks_only_lease =
        current.lease == 0 && before.as_ref().is_some_and(|before| before.value == current.value);
    // Copy the bytes, so that the plan does not keep the whole page in memory.
    let key = current.key.to_vec().into();
    let change = Change { is_conflict, ..Change::new(key, before, Some(current)) };
    let current_lease = current.lease;
    (!change.is_met_by(Some(current))).then_some(Candidate {
        change,
        lacks_only_lease,
        current_lease,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_another_history_are_noticed() {
        let pair = |create_revision, mod_revision, value: &'static str| KeyValue {
            create_revision,
            mod_revision,
            value: value.into(),
            ..KeyValue::default()
        };
        let before = pair(3, 5, "a");
        for (before, current, expected) in [
            (Some(&before), pair(3, 5, "a"), true),
            (Some(&before), pair(3, 11, "b"), true),
            (Some(&before), pair(11, 11, "b"), true),
            (None, pair(11, 12, "b"), true),
            (Some(&before), pair(3, 5, "b"), false),
            (Some(&before), pair(4, 11, "a"), false),
            (None, pair(10, 11, "a"), false),
        ] {
            assert_eq!(can_follow(before, &current, 10), expected, "{before:?}, {current:?}");
        }
    }
}
