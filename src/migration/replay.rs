//! Applies entries of the Go etcd's WAL to our state machine.
//!
//! That WAL also holds the requests that were refused, and does not say which. Where our rules may
//! decide otherwise than the release that wrote it, the replay fails instead of guessing.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use super::go::entry::request;
use super::go::log::Entry;
use crate::backup::BackupError;
use crate::backup::contents::Contents;
use crate::backup::fill::{fill, open_at};
use crate::consensus::RestorePoint;
use crate::proto::etcdserverpb::TxnRequest;
use crate::proto::etcdserverpb::request_op::Request as TxnOp;
use crate::proto::internal::request::Op;
use crate::proto::internal::{ProposalBatch, Request};
use crate::state::auth::{Caller, ROOT};
use crate::state::{self, ApplyError, Demand, Machine, Payload, Reader, StateMetadata};
use crate::storage::encryption::Cipher;
use crate::storage::engine::Engine;
use crate::telemetry::metrics::Registry;

/// Number of WAL entries applied per batch.
const BATCH_ENTRIES: usize = 256;

/// An entry of the Go etcd, with its request in our form.
pub(super) struct Translated {
    pub(super) term: u64,
    pub(super) index: u64,
    request: Option<Request>,
}

impl Translated {
    pub(super) fn of(entry: &Entry) -> Result<Self, BackupError> {
        let request = request(entry).map_err(|why| BackupError::Unknown {
            what: format!("entry {} of the log cannot be read ({why})", entry.index),
        })?;
        Ok(Self { term: entry.term, index: entry.index, request })
    }

    /// The request as a batch of our log; `None` for a blank entry.
    pub(super) fn batch(&self) -> Option<ProposalBatch> {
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

    fn enables_auth(&self) -> bool {
        matches!(self.request, Some(Request { op: Some(Op::AuthEnable(_)), .. }))
    }
}

/// Opens a state for a replay. The quota is off: the WAL's own alarms say which writes it refused.
pub(super) fn open_machine(
    engine: Engine,
    checkpoint: Option<PathBuf>,
) -> Result<(Machine, Reader), BackupError> {
    let options = state::Options { quota: -1, checkpoint, ..state::Options::default() };
    Ok(Machine::open(engine, &options, &Registry::new())?)
}

/// Applies `entries`, and advances `origin` to the last of them.
pub(super) fn replay(
    machine: &mut Machine,
    reader: &Reader,
    entries: &[Translated],
    origin: &mut RestorePoint,
) -> Result<(), BackupError> {
    // An entry that needs the permission check begins a batch, so that the state is current for it.
    let runs = entries.chunk_by(|_, next| next.lenient_check().is_none());
    for batch in runs.flat_map(|run| run.chunks(BATCH_ENTRIES)) {
        if let Some(first) = batch.first()
            && let Some((caller, whole, checked)) = first.lenient_check()
            && reader.authorize(&caller, Demand::Txn(whole)).is_err()
            && reader.authorize(&caller, Demand::Txn(&checked)).is_ok()
        {
            let why = "its user has the permissions for it only up to etcd 3.5.27";
            return Err(BackupError::Undecided { index: first.index, why });
        }
        let ours = batch.iter().map(|entry| {
            origin.term = entry.term;
            origin.position = entry.index;
            let payload = entry.batch().map(Arc::new).map_or(Payload::Blank, Payload::Batch);
            state::Entry { log_id: origin.log_id(), index: entry.index, payload }
        });
        for (entry, outcomes) in batch.iter().zip(machine.apply(ours.collect())?) {
            let mut results = outcomes.into_iter().flatten().map(|outcome| outcome.result);
            if results.any(|result| matches!(result, Err(ApplyError::PrefixQuota))) {
                let why = "it exceeds a stored limit, which the Go etcd does not enforce";
                return Err(BackupError::Undecided { index: entry.index, why });
            }
        }
    }
    Ok(())
}

/// Whether [`replay`] may fail on one of `checked`, which end the entries `all` that follow a state.
pub(super) fn may_fail(state: &StateMetadata, all: &[Translated], checked: &[Translated]) -> bool {
    let has_auth = state.auth_enabled || all.iter().any(Translated::enables_auth);
    checked.iter().any(|entry| {
        has_auth && entry.lenient_check().is_some()
            || !state.limits.is_empty() && entry.request.is_some()
    })
}

/// Replays `entries` on a state that is built in the new directory `scratch`, and removed again.
pub(super) fn rehearse(
    contents: &Contents,
    metadata: &StateMetadata,
    mut origin: RestorePoint,
    entries: &[Translated],
    scratch: &Path,
    cipher: Option<&Cipher>,
    stop: &AtomicBool,
) -> Result<(), BackupError> {
    DirBuilder::new().mode(0o700).create(scratch).map_err(BackupError::io("create", scratch))?;
    let mut run = || {
        fill(&open_at(scratch, cipher.cloned())?, contents, metadata, stop)?;
        let (mut machine, reader) = open_machine(open_at(scratch, cipher.cloned())?, None)?;
        replay(&mut machine, &reader, entries, &mut origin)
    };
    let outcome = run();
    let removed = fs::remove_dir_all(scratch).map_err(BackupError::io("remove", scratch));
    outcome.and(removed)
}
