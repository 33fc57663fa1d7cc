//! Applies entries of the Go etcd's WAL to our state machine.
//!
//! That WAL also holds the requests that were refused, and does not say which. Where our rules may
//! decide otherwise than the release that wrote it, the replay fails instead of guessing.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crate::MigrationError;
use crate::go::auth::{self, Change, GoAuth};
use crate::go::entry::{plain_password, request};
use crate::go::log::Entry;
use etcd_consensus::RestorePoint;
use etcd_proto::authpb::{Permission, Role};
use etcd_proto::etcdserverpb::TxnRequest;
use etcd_proto::etcdserverpb::request_op::Request as TxnOp;
use etcd_proto::internal::request::Op;
use etcd_proto::internal::{ProposalBatch, Request};
use etcd_snapshot::SnapshotError;
use etcd_snapshot::contents::Contents;
use etcd_snapshot::fill::{fill, open_at};
use etcd_snapshot::offline::{self, Purpose};
use etcd_state::auth::{Caller, ROOT};
use etcd_state::{self as state, ApplyError, Demand, Machine, Payload, Reader, StateMetadata};
use etcd_storage::encryption::Cipher;

/// Number of WAL entries applied per batch.
const BATCH_ENTRIES: usize = 256;

/// An entry of the Go etcd, with its request in our form.
pub(crate) struct Translated {
    pub(crate) term: u64,
    pub(crate) index: u64,
    request: Option<Request>,
    /// The password that it sets, if the WAL has that in plain text.
    password: String,
}

impl Translated {
    pub(crate) fn of(entry: &Entry) -> Result<Self, MigrationError> {
        let request = request(entry).map_err(|why| SnapshotError::Unknown {
            what: format!("entry {} of the log cannot be read ({why})", entry.index),
        })?;
        let change = request.as_ref().filter(|request| auth::is_change(request));
        let password = change.and_then(|_| plain_password(entry)).unwrap_or_default();
        Ok(Self { term: entry.term, index: entry.index, request, password })
    }

    /// The request as a batch of our log; `None` for a blank entry.
    pub(crate) fn batch(&self) -> Option<ProposalBatch> {
        Some(ProposalBatch { origin: 0, id: 0, requests: vec![self.request.clone()?] })
    }

    /// A transaction of another user than root, and what etcd up to 3.5.27 checks of it, if that is
    /// less: neither nested transactions, nor the lease or the previous value of a put.
    fn lenient_check(&self) -> Option<(Caller, &TxnRequest, TxnRequest)> {
        let request = self.request.as_ref().filter(|request| request.user != ROOT)?;
        let Some(Op::Txn(txn)) = &request.op else { return None };
        let mut checked = txn.clone();
        for op in checked.success.iter_mut().chain(&mut checked.failure) {
            match &mut op.request {
                Some(TxnOp::RequestPut(put)) => {
                    put.lease = 0;
                    put.prev_kv = false;
                }
                Some(TxnOp::RequestTxn(_)) => op.request = None,
                _ => {}
            }
        }
        (checked != *txn).then(|| (Caller::of(request), txn, checked))
    }

    /// The role and the permission, if this grants one.
    fn grant(&self) -> Option<(&str, &Permission)> {
        let Some(Op::RoleGrantPermission(grant)) = &self.request.as_ref()?.op else { return None };
        Some((&grant.name, grant.perm.as_ref()?))
    }

    /// The role after a grant with which the Go etcd lists a range twice, where we would replace it.
    fn role_with_repeated_range(&self, reader: &Reader) -> Option<Role> {
        let (name, granted) = self.grant()?;
        reader.authorize(&Caller::of(self.request.as_ref()?), Demand::Administer).ok()?;
        let mut role = reader.auth().role(name)?.clone();
        auth::grant(&mut role.key_permission, granted).then_some(role)
    }

    fn enables_auth(&self) -> bool {
        matches!(self.request, Some(Request { op: Some(Op::AuthEnable(_)), .. }))
    }
}

/// Blanks the entries up to `committed` that a release before 3.5 has applied to its database `state`
/// without storing their index. Those of leases and compactions do no harm if they are repeated.
pub(crate) fn skip_applied(entries: &mut [Translated], state: &StateMetadata, committed: u64) {
    let requests = entries.iter().filter_map(|entry| Some((entry, entry.request.as_ref()?)));
    // A request with the stored revision was made after the last stored change.
    let earlier = requests.take_while(|(_, it)| it.auth_revision < state.auth_revision.max(1));
    let logged: Vec<_> = earlier.filter(|(_, request)| auth::is_change(request)).collect();
    let changes =
        logged.iter().map(|(entry, request)| Change::new(request, &entry.password, state));
    let applied = &logged[..GoAuth::of(state).count_applied(&changes.collect::<Vec<_>>())];
    let last = applied.last().map_or(0, |(entry, _)| entry.index).min(committed);
    // Writes before this one were refused, or the index would be newer. Now they would be allowed.
    let disabling = applied
        .iter()
        .rfind(|(_, it)| matches!(it.op, Some(Op::AuthDisable(_))) && !it.user.is_empty());
    let disabled = disabling.filter(|_| !state.auth_enabled).map_or(0, |(entry, _)| entry.index);
    for entry in entries.iter_mut().take_while(|entry| entry.index <= last) {
        entry.request.take_if(|request| entry.index < disabled || auth::is_change(request));
    }
}

/// Fails if an entry that stays in the log, where our rules apply, would repeat a range of a role.
pub(crate) fn check_grants(reader: &Reader, tail: &[Translated]) -> Result<(), MigrationError> {
    let stored = reader.auth();
    let mut roles = BTreeMap::new();
    for entry in tail {
        let Some((name, granted)) = entry.grant() else { continue };
        let before = || stored.role(name).map(|it| it.key_permission.clone()).unwrap_or_default();
        if auth::grant(roles.entry(name).or_insert_with(before), granted) {
            let why = "this possibly uncommitted entry sets a role's permission on a key range for \
                 which the role already has a permission";
            return Err(MigrationError::Undecided { index: entry.index, why });
        }
    }
    Ok(())
}

/// Applies `entries`, and advances `origin` to the last of them.
pub(crate) fn replay(
    machine: &mut Machine,
    reader: &Reader,
    entries: &[Translated],
    origin: &mut RestorePoint,
) -> Result<(), MigrationError> {
    // An entry that needs a check begins a batch, so that the state is current for it.
    let runs = entries.chunk_by(|_, next| next.lenient_check().is_none() && next.grant().is_none());
    for batch in runs.flat_map(|run| run.chunks(BATCH_ENTRIES)) {
        if let Some(first) = batch.first()
            && let Some((caller, whole, checked)) = first.lenient_check()
            && reader.authorize(&caller, Demand::Txn(whole)).is_err()
            && reader.authorize(&caller, Demand::Txn(&checked)).is_ok()
        {
            let why = "the user's permissions are sufficient for the request only in etcd 3.5.27 and \
                 earlier";
            return Err(MigrationError::Undecided { index: first.index, why });
        }
        let role = batch.first().and_then(|first| first.role_with_repeated_range(reader));
        let is_stored = role.map(|role| machine.import_role(role)).transpose()?.is_some();
        let ours = batch.iter().map(|entry| {
            origin.term = entry.term;
            origin.position = entry.index;
            let requests = entry.batch().filter(|_| !(is_stored && entry.grant().is_some()));
            let payload = requests.map(Arc::new).map_or(Payload::Blank, Payload::Batch);
            state::Entry { log_id: origin.log_id(), index: entry.index, payload }
        });
        for (entry, outcomes) in batch.iter().zip(machine.apply(ours.collect())?) {
            let mut results = outcomes.into_iter().flatten().map(|outcome| outcome.result);
            if results.any(|result| matches!(result, Err(ApplyError::PrefixQuota))) {
                let why = "the request exceeds a stored limit, which the Go etcd does not enforce";
                return Err(MigrationError::Undecided { index: entry.index, why });
            }
        }
    }
    Ok(())
}

/// Whether [`replay`] may fail on one of `checked`, which end the entries `all` that follow a state.
pub(crate) fn may_fail(state: &StateMetadata, all: &[Translated], checked: &[Translated]) -> bool {
    let has_auth = state.auth_enabled || all.iter().any(Translated::enables_auth);
    checked.iter().any(|entry| {
        has_auth && entry.lenient_check().is_some()
            || !state.limits.is_empty() && entry.request.is_some()
    })
}

/// Replays `entries` on a state that is built in the new directory `scratch`, and removed again.
pub(crate) fn rehearse(
    contents: &Contents,
    metadata: &StateMetadata,
    mut origin: RestorePoint,
    entries: &[Translated],
    scratch: &Path,
    cipher: Option<&Cipher>,
    stop: &AtomicBool,
) -> Result<(), MigrationError> {
    DirBuilder::new().mode(0o700).create(scratch).map_err(SnapshotError::io("create", scratch))?;
    let mut run = || {
        fill(&open_at(scratch, cipher.cloned())?, contents, metadata, stop)?;
        let engine = open_at(scratch, cipher.cloned())?;
        let (mut machine, reader) =
            offline::open_machine(engine, Purpose::Replay { checkpoint: None })?;
        replay(&mut machine, &reader, entries, &mut origin)
    };
    let outcome = run();
    let removed = fs::remove_dir_all(scratch).map_err(SnapshotError::io("remove", scratch));
    outcome.and(removed.map_err(MigrationError::from))
}
