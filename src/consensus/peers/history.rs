//! Keeps members of different histories apart, and a member that has lost data out of Raft.
//!
//! Every peer call carries the caller's [`Lineage`]. The receiver refuses a [`Conflict`]; otherwise
//! it stores what is new to it before the call reaches Raft. Earlier releases send no lineage.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tonic::Status;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};

use crate::consensus::applying::apply::Durable;
use crate::consensus::error::ConsensusError;
use crate::consensus::settings::{Bootstrap, Parts};
use crate::state::Reader;
use crate::storage::history_file::{HistoryFile, HistoryRecord};
use crate::tasks::Supervisor;
use crate::telemetry::metrics::IntCounter;
use crate::telemetry::rate_limited_log::RateLimitedLog;
use crate::types::history::{Conflict, History, HistoryId, Lineage, Party};
use crate::types::identity::Identity;
use crate::types::ids::MemberId;

/// Header with the caller's lineage.
const LINEAGE: &str = "x-etcd-rs-lineage";
/// Header that names those of `caller` and `receiver` that have served, by the caller's state.
const SERVED: &str = "x-etcd-rs-served";

/// Prefixes of the errors for a caller of another history, and for one that has lost data.
pub(super) const OTHER_HISTORY: &str = "history mismatch";
pub(super) const CALLER_LOST_DATA: &str = "the caller has lost data";

/// This member's lineage. Clones share it.
#[derive(Clone)]
pub(crate) struct HistoryGuard(Arc<Inner>);

struct Inner {
    member: MemberId,
    file: HistoryFile,
    kept: Mutex<Kept>,
    /// Repeats the record's mark, so that streams can check it without the lock.
    is_lost: AtomicBool,
    reader: Reader,
    supervisor: Supervisor,
    refusals: IntCounter,
    quiet: RateLimitedLog,
}

struct Kept {
    record: HistoryRecord,
    header: Option<AsciiMetadataValue>,
    /// False while a full disk keeps the record out of the file.
    is_saved: bool,
}

impl HistoryGuard {
    /// Reads or begins the record of a starting member. Fails if the member has lost data.
    pub(crate) fn open(parts: &Parts, state: &Durable) -> Result<Self, ConsensusError> {
        let stored = parts.history.read()?;
        let record = record_at_start(parts, state, stored.clone())?;
        let is_saved = Some(&record) == stored.as_ref()
            || match parts.history.write(&record) {
                Err(error) if error.is_no_space() => false,
                written => written.map(|()| true)?,
            };
        let help = "Calls of peers that were refused for another history or for lost data.";
        Ok(Self(Arc::new(Inner {
            member: parts.identity.member,
            file: parts.history.clone(),
            kept: Mutex::new(Kept { header: header(&record), record, is_saved }),
            is_lost: AtomicBool::new(false),
            reader: parts.reader.clone(),
            supervisor: parts.supervisor.clone(),
            refusals: parts.registry.counter("etcd_rs_peer_history_refusals_total", help),
            quiet: RateLimitedLog::default(),
        })))
    }

    pub(crate) fn lineage(&self) -> Lineage {
        self.0.kept.lock().record.lineage.clone()
    }

    pub(crate) fn history(&self) -> History {
        self.0.kept.lock().record.lineage.history
    }

    /// Gives the history its ID, unless it has one.
    pub(crate) fn name(&self, id: HistoryId) {
        if self.history().id().is_none() {
            self.update(&mut self.0.kept.lock(), |record| name(record, id));
        }
    }

    /// Notes that the store is about to take entries or a snapshot from a leader.
    pub(super) fn follow(&self) {
        let mut kept = self.0.kept.lock();
        if kept.record.lineage.history == History::Blank {
            self.update(&mut kept, |record| record.lineage.history = History::Unnamed);
        }
    }

    /// Repeats a write that found the disk full.
    pub(crate) fn save(&self) {
        let mut kept = self.0.kept.lock();
        if !kept.is_saved {
            self.update(&mut kept, |_| ());
        }
    }

    /// Ends this member's part in Raft at once and for every later start, and stops the process.
    pub(super) fn lose(&self, error: String) {
        if !self.0.is_lost.swap(true, Ordering::Relaxed) {
            self.update(&mut self.0.kept.lock(), |record| record.lost = true);
            self.0.supervisor.fail("consensus", error);
        }
    }

    /// Like [`Self::lose`], because `witness` knows this member with another store.
    pub(super) fn lose_by(&self, witness: MemberId) {
        let member = self.0.member;
        let advice = self.0.member.replacement_advice();
        self.lose(format!(
            "member {member} has lost data: member {witness} knows it with another store. If \
             --data-dir is wrong, correct it. {advice}"
        ));
    }

    /// Fails once this member is known to have lost data.
    pub(super) fn check_intact(&self) -> Result<(), Status> {
        if self.0.is_lost.load(Ordering::Relaxed) {
            return Err(Status::unavailable("the member has lost data"));
        }
        Ok(())
    }

    /// Adds this member's lineage to a call to the member `to`.
    pub(super) fn sign(&self, to: MemberId, metadata: &mut MetadataMap) -> Result<(), Status> {
        self.check_intact()?;
        let members = self.0.reader.members();
        let served = match [self.0.member, to].map(|id| members.get(id).is_some()) {
            [true, true] => "caller receiver",
            [true, false] => "caller",
            [false, true] => "receiver",
            [false, false] => "neither",
        };
        metadata.insert(SERVED, AsciiMetadataValue::from_static(served));
        if let Some(header) = self.0.kept.lock().header.clone() {
            metadata.insert(LINEAGE, header);
        }
        Ok(())
    }

    /// Whether the caller's history is neither this member's nor the one that it continues. That
    /// this member's history has removed such a caller's ID says nothing about the caller.
    pub(super) fn is_unrelated(&self, metadata: &MetadataMap) -> bool {
        let record = &self.0.kept.lock().record;
        history_in(metadata).is_some_and(|history| {
            history.differs_from(record.lineage.history) && history.id() != record.previous
        })
    }

    /// Refuses a caller that conflicts with this member, and learns from any other.
    pub(super) fn admit(&self, from: MemberId, metadata: &MetadataMap) -> Result<(), Status> {
        let Some(theirs) = lineage_in(metadata) else { return Ok(()) };
        let served = text(metadata, SERVED).unwrap_or("");
        let members = self.0.reader.members();
        let caller = Party {
            member: from,
            lineage: &theirs,
            has_served: served.contains("caller"),
            saw_other_serve: served.contains("receiver"),
        };
        let mut kept = self.0.kept.lock();
        let own = Party {
            member: self.0.member,
            lineage: &kept.record.lineage,
            has_served: members.get(self.0.member).is_some(),
            saw_other_serve: members.get(from).is_some(),
        };
        if let Some(conflict) = own.conflict_with(caller) {
            drop(kept);
            return Err(self.refuse(from, theirs.history, conflict));
        }
        let is_present = |id: &MemberId| *id == self.0.member || !members.is_removed(*id);
        let is_new = |id: &MemberId| !own.lineage.incarnations.contains_key(id) && is_present(id);
        let id = theirs.history.id().filter(|_| own.lineage.history.id().is_none());
        if id.is_some() || theirs.incarnations.keys().any(is_new) {
            self.update(&mut kept, |record| {
                id.into_iter().for_each(|id| name(record, id));
                let known = &mut record.lineage.incarnations;
                for (member, incarnation) in &theirs.incarnations {
                    known.entry(*member).or_insert(*incarnation);
                }
                known.retain(|id, _| is_present(id));
            });
        }
        Ok(())
    }

    /// Counts and logs the refusal of a caller, and returns the error to send back.
    pub(super) fn refuse(&self, from: MemberId, theirs: History, conflict: Conflict) -> Status {
        self.0.refusals.inc();
        let member = self.0.member;
        let own = self.history();
        match conflict {
            Conflict::LostData(lost) if lost == member => {
                self.lose_by(from);
                Status::unavailable("the member has lost data")
            }
            Conflict::LostData(lost) => {
                let error = format!("member {lost} has lost data. {}", lost.replacement_advice());
                self.0.quiet.log(|hidden| tracing::error!(error, hidden, "a member has lost data"));
                Status::failed_precondition(CALLER_LOST_DATA)
            }
            Conflict::OtherHistory => {
                let reason = format!("{OTHER_HISTORY}: caller has {theirs}, receiver has {own}");
                self.log_other_history(from, &reason);
                Status::failed_precondition(reason)
            }
        }
    }

    /// Counts and logs that `by` has refused a call of this member for its history.
    pub(super) fn was_refused(&self, by: MemberId, reason: &str) {
        self.0.refusals.inc();
        self.log_other_history(by, reason);
    }

    fn log_other_history(&self, peer: MemberId, reason: &str) {
        self.0.quiet.log(|hidden| {
            tracing::error!(
                "local-member-id" = %self.0.member,
                "remote-peer-id" = %peer,
                reason,
                hidden,
                "a peer has another history: one of the two was founded, restored or forced anew \
                 without the other, and they refuse each other; find out which has the right data, \
                 and run `etcd rejoin` on the other one, or add it again with an empty data directory"
            );
        });
    }

    /// Changes the record and writes it. On a full disk it holds in memory until [`Self::save`].
    fn update(&self, kept: &mut Kept, change: impl FnOnce(&mut HistoryRecord)) {
        change(&mut kept.record);
        kept.header = header(&kept.record);
        let written = self.0.file.write(&kept.record);
        kept.is_saved = written.is_ok();
        if let Some(error) = written.err().filter(|error| !error.is_no_space()) {
            self.0.supervisor.fail("history", error.to_string());
        }
    }
}

fn record_at_start(
    parts: &Parts,
    state: &Durable,
    stored: Option<HistoryRecord>,
) -> Result<HistoryRecord, ConsensusError> {
    let identity = Identity { member: parts.identity.member, cluster: parts.identity.cluster };
    let is_own = |record: &HistoryRecord| {
        record.identity() == Some(identity)
            && record.lineage.incarnations.contains_key(&identity.member)
    };
    let mut record = match stored.filter(is_own) {
        Some(record) => record,
        None => {
            let is_new = matches!(parts.bootstrap, Bootstrap::Found(_) | Bootstrap::Join);
            let history = if is_new { History::Blank } else { History::Unnamed };
            let mut record = HistoryRecord::new(identity, history);
            record.lineage.incarnations.insert(identity.member, random()?);
            record
        }
    };
    // An earlier release may have filled the store meanwhile.
    if record.lineage.history == History::Blank && state.applied.is_some() {
        record.lineage.history = History::Unnamed;
    }
    if let Some(id) = parts.reader.members().history() {
        name(&mut record, id);
    }
    let leaves_others = state.membership.nodes().any(|(id, _)| *id != identity.member.0);
    match &parts.bootstrap {
        Bootstrap::Found(founders) if founders.len() == 1 => {
            name(&mut record, HistoryId(random()?))
        }
        // The operator declares this store's data to be all there is.
        Bootstrap::Alone if leaves_others => {
            record.previous = record.lineage.history.id();
            record.lineage.history = History::Named(HistoryId(random()?));
            record.lost = false;
        }
        _ => {}
    }
    if record.lost { Err(ConsensusError::LostData(identity.member)) } else { Ok(record) }
}

fn name(record: &mut HistoryRecord, id: HistoryId) {
    if record.lineage.history.id().is_none() {
        tracing::info!("history-id" = %id, "set the history of this member");
        record.lineage.history = History::Named(id);
    }
}

pub(crate) fn random() -> Result<u64, ConsensusError> {
    getrandom::u64().map_err(|error| ConsensusError::Core(format!("no random numbers: {error}")))
}

/// The text of a lineage is always a valid header value.
fn header(record: &HistoryRecord) -> Option<AsciiMetadataValue> {
    record.lineage.to_string().parse().ok()
}

/// The caller's history; `None` for an earlier release.
pub(super) fn history_in(metadata: &MetadataMap) -> Option<History> {
    lineage_in(metadata).map(|lineage| lineage.history)
}

fn lineage_in(metadata: &MetadataMap) -> Option<Lineage> {
    Lineage::parse(text(metadata, LINEAGE)?)
}

fn text<'a>(metadata: &'a MetadataMap, name: &str) -> Option<&'a str> {
    metadata.get(name)?.to_str().ok()
}
