//! Lists the deletions before the one that a plan reverts, so that the operator can undo them too.

use std::collections::{BTreeSet, HashSet};

use bytes::Bytes;

use super::search::{Deletion, Search};
use super::{Namespace, Origin, Plan, Undo, UndoError};
use etcd_base::types::range::{KeyRange, next_key};

const MAX_LISTED: usize = 5;
/// A quick search opens no further window once it has read this many revisions.
const QUICK_REVISIONS: i64 = 50_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Depth {
    /// For a plan that waits to be applied.
    Quick,
    WholeHistory,
}

#[derive(Default)]
pub(crate) struct Older {
    /// The newest comes first.
    pub(crate) deletions: Vec<OlderDeletion>,
    pub(crate) end: ListEnd,
}

/// Why the list goes no further back.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ListEnd {
    #[default]
    Complete,
    Full,
    /// This revision and the earlier ones were not searched.
    Unsearched(i64),
}

/// A deletion of keys without a lease that are still missing.
pub(crate) struct OlderDeletion {
    pub(crate) revision: i64,
    pub(crate) first_key: Bytes,
    pub(crate) key_count: usize,
    /// The Kubernetes namespace among the keys, which can only come back with its objects.
    pub(crate) namespace: Option<Namespace>,
}

/// The list is empty unless the plan reverts a deletion in the cluster's history.
pub(crate) async fn list(undo: &Undo, plan: &Plan, depth: Depth) -> Result<Older, UndoError> {
    let mut older = Older::default();
    let (Some(chosen), Origin::History) = (&plan.deletion, plan.origin) else { return Ok(older) };
    let end = chosen.undone_by.unwrap_or(chosen.revision) - 1;
    let mut search = Search::new(undo, end, undo.header().await?.revision);
    // A key counts only for its newest deletion.
    let mut counted: HashSet<Bytes> = plan.changes.iter().map(|one| one.key.clone()).collect();
    while let Some(mut deletions) = search.next_window().await? {
        for deletion in &mut deletions {
            deletion.keys.retain(|one| one.lease == 0 && counted.insert(one.key.clone()));
        }
        let missing = missing_keys(undo, &deletions).await?;
        for Deletion { revision, mut keys } in deletions {
            keys.retain(|one| missing.contains(&one.key));
            let Some(first_key) = keys.first().map(|one| one.key.clone()) else { continue };
            if older.deletions.len() == MAX_LISTED {
                return Ok(Older { end: ListEnd::Full, ..older });
            }
            let key_count = keys.len();
            let namespace = keys.into_iter().find_map(|one| one.namespace);
            older.deletions.push(OlderDeletion { revision, first_key, key_count, namespace });
        }
        if let Some(revision) = search.unsearched()
            && depth == Depth::Quick
            && end - revision >= QUICK_REVISIONS
        {
            return Ok(Older { end: ListEnd::Unsearched(revision), ..older });
        }
    }
    Ok(older)
}

/// The deleted keys that have not been created again.
async fn missing_keys(undo: &Undo, deletions: &[Deletion]) -> Result<BTreeSet<Bytes>, UndoError> {
    let deleted = deletions.iter().flat_map(|deletion| &deletion.keys);
    let mut missing: BTreeSet<Bytes> = deleted.map(|one| one.key.clone()).collect();
    if let Some((first, last)) = missing.first().zip(missing.last()) {
        let range = KeyRange::Between(first.clone(), next_key(last));
        undo.scan_current_keys(&range, |pair| _ = missing.remove(&pair.key)).await?;
    }
    Ok(missing)
}
