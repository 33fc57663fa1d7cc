//! Changing nodes. Each change is one transaction, which holds only if everything on the way is as it was seen.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use super::Outcome;
use super::event::{Event, IMPLIED, Node, REFRESH, Record, Stored};
use super::fault::{Code, Fault};
use super::form::Form;
use super::path::Path;
use super::store::{Look, Store, unchanged};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RequestOp};
use crate::types::clock::Clock;

/// How often a change is tried that others get in the way of.
const TRIES: usize = 64;

pub(super) async fn put(store: &Store, path: &Path, form: &Form) -> Result<Outcome, Fault> {
    if path.is_root() {
        return Err(Fault::new(Code::RootIsReadOnly, path));
    }
    with_lease(store, form.ttl, async |lease| {
        for _ in 0..TRIES {
            let look = store.look(path)?;
            let record = changed(path, form, &look)?;
            if let Some(told) = set(store, path, look, record, lease).await? {
                return Ok(quiet(told, form));
            }
        }
        Err(contested(path))
    })
    .await
}

/// Stores a record whatever was there.
pub(super) async fn store(store: &Store, path: &Path, record: Record) -> Result<(), Fault> {
    for _ in 0..TRIES {
        if set(store, path, store.look(path)?, record.clone(), 0).await?.is_some() {
            return Ok(());
        }
    }
    Err(contested(path))
}

/// Stores a record unless there is one.
pub(super) async fn create(store: &Store, path: &Path, record: Record) -> Result<(), Fault> {
    for _ in 0..TRIES {
        let look = store.look(path)?;
        if look.node.is_some() || set(store, path, look, record.clone(), 0).await?.is_some() {
            return Ok(());
        }
    }
    Err(contested(path))
}

/// Removes a directory with all that is in it.
pub(super) async fn remove(store: &Store, path: &Path) -> Result<(), Fault> {
    let form = Form { recursive: true, ..Form::default() };
    match delete(store, path, &form).await {
        Err(fault) if fault.code != Code::KeyNotFound => Err(fault),
        _ => Ok(()),
    }
}

/// Removes a directory with all that is in it, unless `witness` was changed after the revision `modified`.
pub(super) async fn remove_unless_changed(
    store: &Store,
    dir: &Path,
    witness: &Path,
    modified: i64,
) -> Result<(), Fault> {
    let deletions = [(dir.key(), Bytes::new()), dir.below()].map(|(key, range_end)| {
        op(Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, ..Default::default() }))
    });
    store.commit(vec![unchanged(witness.key(), modified)], deletions.into()).await.map(drop)
}

/// Creates a node whose name is its index, so that names are in the order of their creation.
pub(super) async fn post(store: &Store, dir: &Path, form: &Form) -> Result<Outcome, Fault> {
    with_lease(store, form.ttl, async |lease| {
        for _ in 0..TRIES {
            let index = store.numbering().index(store.revision() + 1);
            let path = dir.child(format!("{index:020}"));
            let look = store.look(&path)?;
            if look.node.is_some() {
                continue;
            }
            let record = record("create", form, 0);
            if let Some(told) = set(store, &path, look, record, lease).await? {
                return Ok(quiet(told, form));
            }
        }
        Err(contested(dir))
    })
    .await
}

/// Does something with a lease for what is to end after a time, and ends the lease if nothing came of it.
async fn with_lease(
    store: &Store,
    ttl: Option<u64>,
    work: impl AsyncFnOnce(i64) -> Result<Outcome, Fault>,
) -> Result<Outcome, Fault> {
    let lease = match ttl.filter(|ttl| *ttl > 0) {
        Some(ttl) => store.grant(ttl).await?,
        None => 0,
    };
    let done = work(lease).await;
    // A write that timed out may be applied, and then its node must last as long as its TTL says.
    let may_be_applied =
        |fault: &Fault| matches!(fault.code, Code::RaftInternal | Code::DuringElection);
    if lease != 0 && done.as_ref().is_err_and(|fault| !may_be_applied(fault)) {
        store.forget(lease).await;
    }
    done
}

fn contested(path: &Path) -> Fault {
    Fault::new(Code::RaftInternal, format!("others keep changing {path}"))
}

fn quiet(mut told: Outcome, form: &Form) -> Outcome {
    if form.no_value_on_success {
        (told.event.node, told.event.prev) = (None, None);
    }
    told
}

/// What is to be stored, if the conditions of the request hold.
fn changed(path: &Path, form: &Form, look: &Look) -> Result<Record, Fault> {
    let missing = || Fault::new(Code::KeyNotFound, look.missing.as_ref().unwrap_or(path));
    if form.prev_value.is_some() || form.prev_index.is_some() {
        let node = look.node.as_ref().ok_or_else(missing)?;
        compare(node, form)?;
        let record = record("compareAndSwap", form, node.created());
        return Ok(keep_value(record, node, form));
    }
    match (form.prev_exist, &look.node) {
        (Some(false), Some(_)) => Err(Fault::new(Code::KeyExists, path)),
        (Some(false), None) => Ok(record("create", form, 0)),
        (Some(true), None) => Err(missing()),
        (Some(true), Some(node)) if node.record.dir => {
            if form.value.as_deref().is_some_and(|value| !value.is_empty()) {
                return Err(Fault::new(Code::NotAFile, path));
            }
            Ok(Record { dir: true, ..record("update", form, node.created()) })
        }
        (Some(true), Some(node)) => {
            let record = Record { dir: false, ..record("update", form, node.created()) };
            Ok(keep_value(record, node, form))
        }
        (None, Some(node)) if node.record.dir => Err(Fault::new(Code::NotAFile, path)),
        (None, _) => Ok(record("set", form, 0)),
    }
}

/// A refresh changes the TTL of a node without an event for watchers.
fn keep_value(record: Record, node: &Stored, form: &Form) -> Record {
    if !form.refresh {
        return record;
    }
    Record { value: node.record.value.clone(), action: REFRESH.into(), ..record }
}

fn record(action: &str, form: &Form, created: i64) -> Record {
    let ttl = form.ttl.filter(|ttl| *ttl > 0).map(Duration::from_secs);
    let ends = ttl.map_or(0, |ttl| Clock.unix().saturating_add(ttl).as_nanos());
    Record {
        action: action.into(),
        dir: form.dir,
        value: form.value.clone().filter(|_| !form.dir).unwrap_or_default(),
        created,
        expires: u64::try_from(ends).unwrap_or(u64::MAX),
        modified: 0,
    }
}

/// Whether a node is as the request says it was; the cause names what is not.
fn compare(node: &Stored, form: &Form) -> Result<(), Fault> {
    if node.record.dir {
        return Err(Fault::new(Code::NotAFile, &node.path));
    }
    let value = form.prev_value.as_ref().filter(|value| **value != node.record.value);
    let index = form.prev_index.filter(|index| *index != node.index());
    let value = value.map(|value| format!("[{value} != {}]", node.record.value));
    let index = index.map(|index| format!("[{index} != {}]", node.index()));
    let causes: Vec<String> = value.into_iter().chain(index).collect();
    if causes.is_empty() { Ok(()) } else { Err(Fault::new(Code::CompareFailed, causes.join(" "))) }
}

/// Stores a record, with the directories that lead to it; `None` if something has changed since the look.
async fn set(
    store: &Store,
    path: &Path,
    look: Look,
    record: Record,
    lease: i64,
) -> Result<Option<Outcome>, Fault> {
    if let Some(missing) = &look.missing
        && !store.nodes(missing.below().0, missing.below().1, look.revision)?.is_empty()
    {
        // A directory has ended by its time to live, and what was in it is left.
        let (key, range_end) = missing.below();
        let clear = Request::RequestDeleteRange(DeleteRangeRequest {
            key,
            range_end,
            ..Default::default()
        });
        store.commit(vec![unchanged(missing.key(), 0)], vec![op(clear)]).await?;
        return Ok(None);
    }
    let mut compare = seen(&look);
    let mut changes = Vec::new();
    for above in path.above().skip(look.above.len()) {
        compare.push(unchanged(above.key(), 0));
        let implied = Record { action: IMPLIED.into(), dir: true, ..Record::default() };
        changes.push(store_record(above.key(), &implied, 0));
    }
    compare.push(unchanged(path.key(), look.node.as_ref().map_or(0, |node| node.modified)));
    changes.push(store_record(path.key(), &record, lease));
    let Some(revision) = store.commit(compare, changes).await? else { return Ok(None) };
    if let Some(before) = look.node.as_ref().map(|node| node.lease).filter(|lease| *lease != 0) {
        store.forget(before).await;
    }
    let action = if record.action == REFRESH { "update".to_owned() } else { record.action.clone() };
    let numbering = store.numbering();
    let node = Stored { path: path.clone(), record, modified: revision, lease, numbering };
    let event =
        Event { action, node: Some(node.told()), prev: look.node.as_ref().map(Stored::told) };
    Ok(Some(Outcome { is_new: look.node.is_none(), index: revision, event }))
}

/// That the directories on the way are there.
fn seen(look: &Look) -> Vec<Compare> {
    look.above.iter().map(|above| unchanged(above.path.key(), above.modified)).collect()
}

fn store_record(key: Bytes, record: &Record, lease: i64) -> RequestOp {
    let value = Bytes::from(record.encode_to_vec());
    op(Request::RequestPut(PutRequest { key, value, lease, ..PutRequest::default() }))
}

fn op(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

pub(super) async fn delete(store: &Store, path: &Path, form: &Form) -> Result<Outcome, Fault> {
    if path.is_root() {
        return Err(Fault::new(Code::RootIsReadOnly, path));
    }
    for _ in 0..TRIES {
        let look = store.look(path)?;
        let Some(node) = &look.node else {
            return Err(Fault::new(Code::KeyNotFound, look.missing.as_ref().unwrap_or(path)));
        };
        let compares = form.prev_value.is_some() || form.prev_index.is_some();
        if compares {
            compare(node, form)?;
        } else if node.record.dir && !form.dir && !form.recursive {
            return Err(Fault::new(Code::NotAFile, path));
        }
        let (key, range_end) = path.below();
        let is_empty = !node.record.dir
            || store.nodes(key.clone(), range_end.clone(), look.revision)?.is_empty();
        if !is_empty && !form.recursive {
            return Err(Fault::new(Code::DirectoryNotEmpty, path));
        }
        let mut conditions = vec![unchanged(path.key(), node.modified)];
        let own = DeleteRangeRequest { key: path.key(), ..DeleteRangeRequest::default() };
        let mut changes = vec![op(Request::RequestDeleteRange(own))];
        if node.record.dir {
            let all = DeleteRangeRequest {
                key: key.clone(),
                range_end: range_end.clone(),
                ..Default::default()
            };
            changes.push(op(Request::RequestDeleteRange(all)));
            if !form.recursive {
                conditions.push(Compare { range_end, ..unchanged(key, 0) });
            }
        }
        let Some(revision) = store.commit(conditions, changes).await? else { continue };
        if node.lease != 0 {
            store.forget(node.lease).await;
        }
        let action = if compares { "compareAndDelete" } else { "delete" };
        let (gone, before): (Node, Node) = (node.deleted(revision), node.told());
        let event = Event { action: action.into(), node: Some(gone), prev: Some(before) };
        return Ok(quiet(Outcome { is_new: false, index: revision, event }, form));
    }
    Err(contested(path))
}
