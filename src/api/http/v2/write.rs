//! Writes to `/v2/keys`. Each is one transaction, conditional on the node and its ancestors being
//! unchanged since they were read.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use super::Outcome;
use super::error::{Code, V2Error};
use super::event::{Event, IMPLIED, Node, REFRESH, Record, Stored};
use super::form::Form;
use super::limits::check_path;
use super::path::Path;
use super::store::{Lookup, Store, unchanged};
use etcd_base::types::clock::unix_time;
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RequestOp};

/// Max attempts of a v2 write that conflicts with concurrent writes.
const TRIES: usize = 64;

pub(super) async fn put(store: &Store, path: &Path, form: &Form) -> Result<Outcome, V2Error> {
    if path.is_root() {
        return Err(V2Error::new(Code::RootIsReadOnly, path));
    }
    check_path(store, path)?;
    with_lease(store, form.ttl, async |lease| {
        for _ in 0..TRIES {
            let lookup = store.lookup(path)?;
            let record = changed(path, form, &lookup)?;
            if let Some(outcome) = set(store, path, lookup, record, lease).await? {
                return Ok(quiet(outcome, form));
            }
        }
        Err(contested(path))
    })
    .await
}

/// Stores a v2 node at `path`, replacing any existing one.
pub(super) async fn store(store: &Store, path: &Path, record: Record) -> Result<(), V2Error> {
    for _ in 0..TRIES {
        if set(store, path, store.lookup(path)?, record.clone(), 0).await?.is_some() {
            return Ok(());
        }
    }
    Err(contested(path))
}

/// Stores a v2 node at `path` unless one exists.
pub(super) async fn create(store: &Store, path: &Path, record: Record) -> Result<(), V2Error> {
    for _ in 0..TRIES {
        let lookup = store.lookup(path)?;
        if lookup.node.is_some() || set(store, path, lookup, record.clone(), 0).await?.is_some() {
            return Ok(());
        }
    }
    Err(contested(path))
}

/// Removes a directory recursively.
pub(super) async fn remove(store: &Store, path: &Path) -> Result<(), V2Error> {
    let form = Form { recursive: true, ..Form::default() };
    match delete(store, path, &form).await {
        Err(error) if error.code != Code::KeyNotFound => Err(error),
        _ => Ok(()),
    }
}

/// Removes a v2 directory recursively, unless the node `witness` changed after revision `modified`.
pub(super) async fn remove_unless_changed(
    store: &Store,
    dir: &Path,
    witness: &Path,
    modified: i64,
) -> Result<(), V2Error> {
    let deletions = [(dir.key(), Bytes::new()), dir.below()].map(|(key, range_end)| {
        op(Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, ..Default::default() }))
    });
    store.commit(vec![unchanged(witness.key(), modified)], deletions.into()).await.map(drop)
}

/// Creates an in-order key: its name is its index, so names sort by creation.
pub(super) async fn post(store: &Store, dir: &Path, form: &Form) -> Result<Outcome, V2Error> {
    let path_at = |index: i64| dir.child(&format!("{index:020}"));
    check_path(store, &path_at(0))?;
    with_lease(store, form.ttl, async |lease| {
        for _ in 0..TRIES {
            let path = path_at(store.numbering().index(store.revision() + 1));
            let lookup = store.lookup(&path)?;
            if lookup.node.is_some() {
                continue;
            }
            let record = record("create", form, 0);
            if let Some(outcome) = set(store, &path, lookup, record, lease).await? {
                return Ok(quiet(outcome, form));
            }
        }
        Err(contested(dir))
    })
    .await
}

/// Runs `work` with a lease for the TTL, and revokes the lease if the write certainly failed.
async fn with_lease(
    store: &Store,
    ttl: Option<u64>,
    work: impl AsyncFnOnce(i64) -> Result<Outcome, V2Error>,
) -> Result<Outcome, V2Error> {
    let lease = match ttl.filter(|ttl| *ttl > 0) {
        Some(ttl) => store.grant(ttl).await?,
        None => 0,
    };
    let done = work(lease).await;
    // A write that timed out may be applied, and then its node must last as long as its TTL says.
    if lease != 0 && done.as_ref().is_err_and(|error| !error.may_be_applied) {
        store.forget(lease).await;
    }
    done
}

fn contested(path: &Path) -> V2Error {
    V2Error::new(Code::RaftInternal, format!("other clients keep changing {path}"))
}

fn quiet(mut outcome: Outcome, form: &Form) -> Outcome {
    if form.no_value_on_success {
        outcome.event.node = None;
        outcome.event.prev = None;
    }
    outcome
}

/// Checks the request's conditions against the existing node, and returns the record to store.
fn changed(path: &Path, form: &Form, lookup: &Lookup) -> Result<Record, V2Error> {
    let missing = || V2Error::new(Code::KeyNotFound, lookup.missing.as_ref().unwrap_or(path));
    if form.prev_value.is_some() || form.prev_index.is_some() {
        let node = lookup.node.as_ref().ok_or_else(missing)?;
        compare(node, form)?;
        let record = record("compareAndSwap", form, node.created());
        return Ok(keep_value(record, node, form));
    }
    match (form.prev_exist, &lookup.node) {
        (Some(false), Some(_)) => Err(V2Error::new(Code::KeyExists, path)),
        (Some(false), None) => Ok(record("create", form, 0)),
        (Some(true), None) => Err(missing()),
        (Some(true), Some(node)) if node.record.dir => {
            if form.value.as_deref().is_some_and(|value| !value.is_empty()) {
                return Err(V2Error::new(Code::NotAFile, path));
            }
            Ok(Record { dir: true, ..record("update", form, node.created()) })
        }
        (Some(true), Some(node)) => {
            let record = Record { dir: false, ..record("update", form, node.created()) };
            Ok(keep_value(record, node, form))
        }
        (None, Some(node)) if node.record.dir => Err(V2Error::new(Code::NotAFile, path)),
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
    let ends = ttl.map_or(0, |ttl| unix_time().saturating_add(ttl).as_nanos());
    Record {
        action: action.into(),
        dir: form.dir,
        value: form.value.clone().filter(|_| !form.dir).unwrap_or_default(),
        created,
        expires: u64::try_from(ends).unwrap_or(u64::MAX),
        modified: 0,
    }
}

/// Checks a v2 node against `prevValue` and `prevIndex`. The error's `cause` lists the mismatches.
fn compare(node: &Stored, form: &Form) -> Result<(), V2Error> {
    if node.record.dir {
        return Err(V2Error::new(Code::NotAFile, &node.path));
    }
    let value = form.prev_value.as_ref().filter(|value| **value != node.record.value);
    let index = form.prev_index.filter(|index| *index != node.index());
    let value = value.map(|value| format!("[{value} != {}]", node.record.value));
    let index = index.map(|index| format!("[{index} != {}]", node.index()));
    let causes: Vec<String> = value.into_iter().chain(index).collect();
    if causes.is_empty() {
        Ok(())
    } else {
        Err(V2Error::new(Code::CompareFailed, causes.join(" ")))
    }
}

/// Stores a v2 node and creates its missing ancestors; `None` if the node or an ancestor has
/// changed since `lookup` read them.
async fn set(
    store: &Store,
    path: &Path,
    lookup: Lookup,
    record: Record,
    lease: i64,
) -> Result<Option<Outcome>, V2Error> {
    if let Some(missing) = &lookup.missing
        && store.has_descendants(missing, lookup.revision)?
    {
        // An expired directory leaves its children behind; delete them before it is recreated.
        let (key, range_end) = missing.below();
        let clear = Request::RequestDeleteRange(DeleteRangeRequest {
            key,
            range_end,
            ..Default::default()
        });
        store.commit(vec![unchanged(missing.key(), 0)], vec![op(clear)]).await?;
        return Ok(None);
    }
    let mut compare = seen(&lookup);
    let mut changes = Vec::new();
    for above in path.above().skip(lookup.above.len()) {
        compare.push(unchanged(above.key(), 0));
        let implied = Record { action: IMPLIED.into(), dir: true, ..Record::default() };
        changes.push(store_record(above.key(), &implied, 0));
    }
    compare.push(unchanged(path.key(), lookup.node.as_ref().map_or(0, |node| node.modified)));
    changes.push(store_record(path.key(), &record, lease));
    let Some(revision) = store.commit(compare, changes).await? else { return Ok(None) };
    if let Some(before) = lookup.node.as_ref().map(|node| node.lease).filter(|lease| *lease != 0) {
        store.forget(before).await;
    }
    let action = if record.action == REFRESH { "update".to_owned() } else { record.action.clone() };
    let numbering = store.numbering();
    let node = Stored { path: path.clone(), record, modified: revision, lease, numbering };
    let event = Event {
        action,
        node: Some(node.to_node()),
        prev: lookup.node.as_ref().map(Stored::to_node),
    };
    Ok(Some(Outcome { is_new: lookup.node.is_none(), index: revision, event }))
}

/// Transaction conditions that a v2 node's existing ancestors are unchanged since `lookup`.
fn seen(lookup: &Lookup) -> Vec<Compare> {
    lookup.above.iter().map(|above| unchanged(above.path.key(), above.modified)).collect()
}

fn store_record(key: Bytes, record: &Record, lease: i64) -> RequestOp {
    let value = Bytes::from(record.encode_to_vec());
    op(Request::RequestPut(PutRequest { key, value, lease, ..PutRequest::default() }))
}

fn op(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

pub(super) async fn delete(store: &Store, path: &Path, form: &Form) -> Result<Outcome, V2Error> {
    if path.is_root() {
        return Err(V2Error::new(Code::RootIsReadOnly, path));
    }
    for _ in 0..TRIES {
        let lookup = store.lookup(path)?;
        let Some(node) = &lookup.node else {
            return Err(V2Error::new(Code::KeyNotFound, lookup.missing.as_ref().unwrap_or(path)));
        };
        let compares = form.prev_value.is_some() || form.prev_index.is_some();
        if compares {
            compare(node, form)?;
        } else if node.record.dir && !form.dir && !form.recursive {
            return Err(V2Error::new(Code::NotAFile, path));
        }
        let (key, range_end) = path.below();
        if node.record.dir && !form.recursive && store.has_descendants(path, lookup.revision)? {
            return Err(V2Error::new(Code::DirectoryNotEmpty, path));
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
        let gone: Node = node.deleted(revision);
        let before: Node = node.to_node();
        let event = Event { action: action.into(), node: Some(gone), prev: Some(before) };
        return Ok(quiet(Outcome { is_new: false, index: revision, event }, form));
    }
    Err(contested(path))
}
