//! Tells the deletions of an undo from a mistake, so that a second undo does not revert the first.
//!
//! An undo deletes the keys that the mistaken revision created, and so becomes the newest deletion
//! itself. It leaves no mark in the cluster, and is known only by what it changed.

use super::deletion::{Revision, read};
use super::{Undo, UndoError};
use etcd_proto::mvccpb::KeyValue;

/// The longest run of revisions that revert each other which is followed back.
const MAX_REVERSALS: usize = 32;

/// The earlier deletion of which `last` is an undo, if it is one.
pub(super) async fn undone_by(
    undo: &Undo,
    last: &Revision,
    newest: i64,
) -> Result<Option<Revision>, UndoError> {
    let Some(mistake) = reverted_by(undo, last, newest).await? else { return Ok(None) };
    // To delete a key that a transaction created is, by itself, just another deletion.
    let only_deletes = last.keys.values().all(|step| step.after.is_none());
    if only_deletes && !is_coming_back(undo, &mistake, newest).await? {
        return Ok(None);
    }
    // What reverts an undo is the mistake again, so the two alternate.
    let mut before = reverted_by(undo, &mistake, newest).await?;
    for reversals in 0..MAX_REVERSALS {
        let Some(revision) = before else {
            return Ok(reversals.is_multiple_of(2).then_some(mistake));
        };
        before = reverted_by(undo, &revision, newest).await?;
    }
    Err(UndoError::Alternating { revision: last.number })
}

/// The revision with a deletion that created the keys which `later` deletes, if `later` does nothing
/// but give keys the values that they had before it.
async fn reverted_by(
    undo: &Undo,
    later: &Revision,
    newest: i64,
) -> Result<Option<Revision>, UndoError> {
    let deleted = later.keys.values().filter(|step| step.after.is_none());
    let mut created = deleted.filter_map(|step| Some(step.before.as_ref()?.create_revision));
    let Some(number) = created.next().filter(|first| created.all(|other| other == *first)) else {
        return Ok(None);
    };
    Ok(read(undo, number, newest).await?.filter(|earlier| {
        earlier.has_deletion
            && later.keys.iter().all(|(key, step)| {
                earlier.keys.get(key).is_some_and(|first| {
                    first.before.as_ref().map(|pair| &pair.value)
                        == step.after.as_ref().map(|pair| &pair.value)
                })
            })
    }))
}

/// Whether a key that `mistake` deleted has its value again, or an undo would recreate none.
async fn is_coming_back(undo: &Undo, mistake: &Revision, newest: i64) -> Result<bool, UndoError> {
    let deleted =
        |key: &[u8]| mistake.keys.get(key).filter(|step| step.after.is_none())?.before.as_ref();
    let all = mistake.keys.keys().filter_map(|key| deleted(key));
    let mut missing = all.filter(|pair| pair.lease == 0).count();
    let mut is_back = false;
    let compare = |current: KeyValue| {
        if let Some(before) = deleted(&current.key) {
            is_back |= before.value == current.value;
            missing -= usize::from(before.lease == 0);
        }
    };
    undo.scan(&undo.range, newest, compare).await?;
    Ok(is_back || missing == 0)
}
