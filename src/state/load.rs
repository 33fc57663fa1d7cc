//! Reading a whole state back from storage.

use std::ops::{Bound, ControlFlow};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::alarm::Alarms;
use super::apply::Tables;
use super::auth::Auth;
use super::error::StateError;
use super::lease::{Lease, Leases};
use super::membership::Members;
use super::metrics::Tally;
use super::mvcc::cache::ValueCache;
use super::mvcc::checkpoint::Stamp;
use super::mvcc::index::{Index, Root};
use super::mvcc::rebuild_index;
use super::mvcc::record::Records;
use super::mvcc::write::{Start, Writer};
use super::progress;
use super::progress::{Compactions, Progress, V2Trim};
use super::rolling_hash::Rolling;
use crate::storage::engine::{Engine, Space, View};
use crate::types::ids::LeaseId;
use crate::types::range::KeyRange;

/// What there is to know of a state beside its tables.
#[derive(Clone)]
pub(super) struct Facts {
    pub(super) progress: Progress,
    pub(super) rolling: Rolling,
    /// Whether anything was ever applied.
    pub(super) started: bool,
    /// The newest membership, opaque.
    pub(super) membership: Option<Bytes>,
    /// The id of the entry at which it was received from another member, opaque.
    pub(super) received: Option<Bytes>,
}

/// A state as it was stored, its parts checked against each other.
pub(super) struct Loaded {
    pub(super) facts: Facts,
    /// What the index checkpoint reflected, if one was used.
    pub(super) stamp: Option<Stamp>,
    /// Records read for the index.
    pub(super) replayed: u64,
    compactions: Compactions,
    v2_trim: V2Trim,
    /// Bytes of all records that compactions have deleted.
    freed: u64,
    index: Index,
    leases: Leases,
    alarms: Alarms,
    members: Members,
    auth: Auth,
}

impl Loaded {
    /// Reads the state in an engine; the index from `checkpoint` as far as that goes.
    ///
    /// # Errors
    /// The store failed or holds what it should not.
    pub(super) fn load(engine: &Engine, checkpoint: Option<&Path>) -> Result<Self, StateError> {
        let view = engine.view();
        let stored = Progress::load(&view)?;
        let started = stored.is_some();
        let progress = stored.unwrap_or_default();
        let mut compactions = Compactions::load(&view)?;
        let v2_trim = V2Trim::load(&view)?;
        let reopened = rebuild_index::reopen(engine, checkpoint, &progress, compactions, v2_trim)?;
        if let Some(stamp) = reopened.stamp {
            // An older sweep than the store's: the index still holds what the store has deleted.
            compactions.finished = compactions.finished.min(stamp.compacted);
        }
        let leases = leases(&view)?;
        attach(reopened.index.view(), &leases)?;
        let facts = Facts {
            rolling: Rolling::load(engine, &progress)?,
            progress,
            started,
            membership: progress::membership(&view)?,
            received: progress::received(&view)?,
        };
        Ok(Self {
            facts,
            stamp: reopened.stamp,
            replayed: reopened.replayed,
            compactions,
            v2_trim,
            freed: progress::freed(&view)?,
            index: reopened.index,
            leases,
            alarms: alarms(&view)?,
            members: members(&view)?,
            auth: auth(&view)?,
        })
    }

    /// Makes it something to work with. Its leases take the place of those in `leases`; `cache_bytes`
    /// are for values, `quota` is in bytes.
    pub(super) fn into_tables(
        self,
        engine: &Engine,
        leases: Arc<Leases>,
        cache_bytes: usize,
        quota: u64,
    ) -> (Facts, Tables) {
        let records = Arc::new(Records::new(engine.clone(), ValueCache::new(cache_bytes)));
        let start = Start {
            index: self.index,
            revision: self.facts.progress.revision,
            compacted: self.compactions.scheduled,
            written: self.facts.progress.written,
            freed: self.freed,
        };
        leases.replace(self.leases);
        let tables = Tables {
            writer: Writer::new(start, Arc::clone(&records)),
            records,
            leases,
            alarms: Arc::new(self.alarms),
            members: Arc::new(self.members),
            auth: Arc::new(self.auth),
            compactions: self.compactions,
            v2_trim: self.v2_trim,
            lease_events: Vec::new(),
            token_events: Vec::new(),
            waiters: Vec::new(),
            tally: Tally::default(),
            quota,
        };
        (self.facts, tables)
    }
}

fn leases(view: &View) -> Result<Leases, StateError> {
    let leases = Leases::default();
    for pair in view.scan(Space::Leases, Bound::Unbounded, Bound::Unbounded) {
        let (key, value) = pair?;
        let lease = Lease::decode(value);
        leases.restore(lease.map_err(|error| damaged("a lease", &key, &error.to_string()))?);
    }
    Ok(leases)
}

pub(super) fn alarms(view: &View) -> Result<Alarms, StateError> {
    let mut alarms = Alarms::default();
    for pair in view.scan(Space::Alarms, Bound::Unbounded, Bound::Unbounded) {
        let (key, _) = pair?;
        if !alarms.restore(&key) {
            return Err(damaged("an alarm", &key, "the key has another length"));
        }
    }
    Ok(alarms)
}

pub(super) fn members(view: &View) -> Result<Members, StateError> {
    let mut members = Members::default();
    for pair in view.scan(Space::Members, Bound::Unbounded, Bound::Unbounded) {
        let (key, value) = pair?;
        if !members.restore(&key, &value) {
            return Err(damaged("a member", &key, "neither attributes nor a version"));
        }
    }
    Ok(members)
}

pub(super) fn auth(view: &View) -> Result<Auth, StateError> {
    let mut auth = Auth::default();
    for pair in view.scan(Space::Auth, Bound::Unbounded, Bound::Unbounded) {
        let (key, value) = pair?;
        if !auth.restore(&key, &value) {
            return Err(damaged(
                "a user or a role",
                &key,
                "neither of them, nor what is beside them",
            ));
        }
    }
    Ok(auth)
}

fn damaged(what: &str, key: &[u8], why: &str) -> StateError {
    StateError::Damaged { what: format!("{what} stored under {key:02x?}"), why: why.into() }
}

/// Hangs every live key on its lease again. A lease takes its keys along when it ends, so that a key
/// without its lease means that leases are lost.
fn attach(root: &Root, leases: &Leases) -> Result<(), StateError> {
    let mut lost = None;
    root.for_each(&KeyRange::From(Bytes::new()), |key, meta| {
        if meta.lease != 0 && !leases.attach(&Bytes::copy_from_slice(key), 0, meta.lease) {
            lost = Some(LeaseId(meta.lease));
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    });
    match lost {
        None => Ok(()),
        Some(id) => {
            Err(StateError::Incomplete(format!("lease {id} has keys but is not there itself")))
        }
    }
}
