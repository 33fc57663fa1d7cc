//! Loads the whole state from storage.

use std::fs;
use std::ops::{Bound, ControlFlow};
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::Arc;
use std::thread;

use bytes::Bytes;

use crate::alarm::Alarms;
use crate::apply::Tables;
use crate::auth::Auth;
use crate::error::StateError;
use crate::hash::rolling::RollingHash;
use crate::lease::{Lease, Leases};
use crate::limits::{self, Limits};
use crate::membership::Members;
use crate::metrics::OpTotals;
use crate::mvcc::cache::ValueCache;
use crate::mvcc::index::{Index, Root};
use crate::mvcc::rebuild_index::{self, Origin, Reopened, has_records};
use crate::mvcc::record::Records;
use crate::mvcc::write::{Start, Writer};
use crate::persistence::progress;
use crate::persistence::progress::{Compactions, Progress, V2Trim};
use etcd_base::files;
use etcd_base::types::ids::LeaseId;
use etcd_base::types::range::KeyRange;
use etcd_storage::StorageError;
use etcd_storage::encryption::Cipher;
use etcd_storage::engine::{Engine, Space, View};

/// How far the Raft log is applied, with the rolling hash and the membership at that point.
#[derive(Clone)]
pub(crate) struct LogState {
    pub(crate) progress: Progress,
    pub(crate) rolling: RollingHash,
    /// Whether any Raft entry was ever applied.
    pub(crate) started: bool,
    /// The newest membership, as consensus encodes it.
    pub(crate) membership: Option<Bytes>,
    /// Log ID of the last snapshot installed from another member, as consensus encodes it.
    pub(crate) received: Option<Bytes>,
}

/// A state loaded from storage and checked for consistency.
pub(crate) struct Loaded {
    pub(crate) log_state: LogState,
    pub(crate) origin: Origin,
    compactions: Compactions,
    v2_trim: V2Trim,
    /// Bytes of all records that compactions have deleted.
    freed: u64,
    index: Index,
    leases: Leases,
    alarms: Alarms,
    members: Members,
    auth: Auth,
    limits: Limits,
}

impl Loaded {
    /// Loads the state from the engine that `open` returns, starting the index from `checkpoint` if
    /// that is usable. The checkpoint is read meanwhile, since either can take seconds.
    pub(crate) fn open<E: From<StateError>>(
        open: impl FnOnce() -> Result<Engine, E>,
        checkpoint: Option<&Path>,
        cipher: Option<&Cipher>,
    ) -> Result<(Engine, Self), E> {
        let read = || checkpoint.and_then(|path| rebuild_index::read_checkpoint(path, cipher));
        let (engine, index) = thread::scope(|scope| {
            let named = thread::Builder::new().name("index-load".to_owned());
            let reading = checkpoint.and_then(|_| named.spawn_scoped(scope, read).ok());
            let engine = open();
            let index = reading.map_or_else(read, |reading| {
                reading.join().unwrap_or_else(|panic| resume_unwind(panic))
            });
            (engine, index)
        });
        let engine = engine?;
        let loaded = Self::around(&engine, |progress, compactions, v2_trim| {
            let mut usable = None;
            if let Some((path, (index, chain))) = checkpoint.zip(index) {
                let stamp = chain.stamp;
                let fits = rebuild_index::fits(&engine, stamp, progress, compactions, v2_trim)?;
                if fits && has_records(&engine, index.view(), stamp, compactions, v2_trim)? {
                    usable = Some((index, chain));
                } else if fits || stamp.revision > progress.revision {
                    remove_checkpoint(path)?;
                }
            }
            rebuild_index::reopen(&engine, usable, progress, compactions, v2_trim)
        })?;
        Ok((engine, loaded))
    }

    /// As [`Self::open`], for an engine that is open already.
    #[cfg(test)]
    pub(crate) fn load(engine: &Engine, checkpoint: Option<&Path>) -> Result<Self, StateError> {
        Self::open(|| Ok(engine.clone()), checkpoint, engine.cipher()).map(|(_, loaded)| loaded)
    }

    /// Loads the state from an engine whose `records` records are all in `index` already.
    pub(crate) fn with_index(
        engine: &Engine,
        index: Index,
        records: u64,
    ) -> Result<Self, StateError> {
        let origin = Origin { replayed: records, ..Origin::default() };
        Self::around(engine, |_, _, _| Ok(Reopened { index, origin }))
    }

    /// Loads everything but the index, which `reopen` provides.
    fn around(
        engine: &Engine,
        reopen: impl FnOnce(&Progress, Compactions, V2Trim) -> Result<Reopened, StateError>,
    ) -> Result<Self, StateError> {
        let view = engine.view();
        let stored = Progress::load(&view)?;
        let started = stored.is_some();
        let progress = stored.unwrap_or_default();
        let mut compactions = Compactions::load(&view)?;
        let v2_trim = V2Trim::load(&view)?;
        let reopened = reopen(&progress, compactions, v2_trim)?;
        if let Some(chain) = reopened.origin.chain {
            // The index checkpoint may predate the last compaction and still list deleted records;
            // compact again from the checkpoint's compacted revision.
            compactions.finished = compactions.finished.min(chain.stamp.compacted);
        }
        let leases = leases(&view)?;
        attach(reopened.index.view(), &leases)?;
        let (auth, limits) = auth_and_limits(&view)?;
        let log_state = LogState {
            rolling: RollingHash::load(engine, &progress)?,
            progress,
            started,
            membership: progress::membership(&view)?,
            received: progress::received(&view)?,
        };
        Ok(Self {
            log_state,
            origin: reopened.origin,
            compactions,
            v2_trim,
            freed: progress::freed(&view)?,
            index: reopened.index,
            leases,
            alarms: alarms(&view)?,
            members: members(&view)?,
            auth,
            limits,
        })
    }

    /// Converts the loaded state to the tables that apply works on. The loaded leases replace the
    /// contents of `leases`; `quota` is in bytes.
    pub(crate) fn into_tables(
        self,
        engine: &Engine,
        leases: Arc<Leases>,
        cache_bytes: usize,
        quota: u64,
    ) -> (LogState, Tables) {
        let records = Arc::new(Records::new(engine.clone(), ValueCache::new(cache_bytes)));
        let start = Start {
            index: self.index,
            revision: self.log_state.progress.revision,
            compacted: self.compactions.scheduled,
            written: self.log_state.progress.written,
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
            limits: Arc::new(self.limits),
            compactions: self.compactions,
            retained: self.compactions.scheduled,
            v2_trim: self.v2_trim,
            lease_events: Vec::new(),
            token_events: Vec::new(),
            waiters: Vec::new(),
            op_totals: OpTotals::default(),
            quota,
            tolerates_excess: false,
        };
        (self.log_state, tables)
    }
}

/// Removes an index checkpoint that is ahead of the records, as one that is left over beside an older
/// copy of them. It would seem to fit once other writes have reached its revision, or once a flush
/// has put a gap into the tables.
fn remove_checkpoint(path: &Path) -> Result<(), StorageError> {
    let removed =
        fs::remove_file(path).and_then(|()| path.parent().map_or(Ok(()), files::sync_dir));
    removed.map_err(StorageError::io("remove", path))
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

pub(crate) fn alarms(view: &View) -> Result<Alarms, StateError> {
    let mut alarms = Alarms::default();
    for pair in view.scan(Space::Alarms, Bound::Unbounded, Bound::Unbounded) {
        let (key, _) = pair?;
        if !alarms.restore(&key) {
            return Err(damaged("an alarm", &key, "the key has the wrong length"));
        }
    }
    Ok(alarms)
}

pub(crate) fn members(view: &View) -> Result<Members, StateError> {
    let mut members = Members::default();
    for pair in view.scan(Space::Members, Bound::Unbounded, Bound::Unbounded) {
        let (key, value) = pair?;
        if !members.restore(&key, &value) {
            return Err(damaged(
                "a member",
                &key,
                "the record holds neither member attributes nor a cluster version",
            ));
        }
    }
    Ok(members)
}

pub(crate) fn auth_and_limits(view: &View) -> Result<(Auth, Limits), StateError> {
    let mut auth = Auth::default();
    let mut limits = Limits::default();
    for pair in view.scan(Space::Auth, Bound::Unbounded, Bound::Unbounded) {
        let (key, value) = pair?;
        if key.starts_with(limits::KEY_PREFIX) {
            if !limits.restore(&key, &value) {
                return Err(damaged(
                    "a limit",
                    &key,
                    "the stored limit is not valid for its user, certificate or prefix",
                ));
            }
        } else if !auth.restore(&key, &value) {
            return Err(damaged("a user or a role", &key, "not a valid authentication record"));
        }
    }
    Ok((auth, limits))
}

fn damaged(what: &str, key: &[u8], why: &str) -> StateError {
    StateError::Damaged { what: format!("{what} stored under {key:02x?}"), why: why.into() }
}

/// Reattaches every live key to its lease. Revoking a lease deletes its keys, so a key without its
/// lease means lost data.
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
        Some(id) => Err(StateError::Incomplete(format!("lease {id} has keys but does not exist"))),
    }
}
