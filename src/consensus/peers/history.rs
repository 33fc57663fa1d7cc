//! Keeps members of different histories apart, and a member that has lost data out of Raft.
//!
//! Every peer call carries the caller's lineage and origin. The receiver refuses a [`Conflict`];
//! otherwise it stores what is new to it before the call reaches Raft.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tonic::Status;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};

use super::admission::is_second_process_error;
use super::findings::Findings;
use super::outdated;
use crate::applying::apply::Durable;
use crate::applying::trail::SharedTrail;
use crate::error::ConsensusError;
use crate::settings::{Bootstrap, Parts};
use etcd_base::tasks::Supervisor;
use etcd_base::telemetry::metrics::IntCounter;
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::MemberId;
use etcd_base::types::opaque::Opaque;
use etcd_lifecycle::history::{History, HistoryId, Lineage};
use etcd_lifecycle::{
    Beginning, Caller, Conflict, Departure, Exclusion, HistoryRecord, Roster, Witness, supersedes,
};
use etcd_state::Reader;
use etcd_storage::history_file::HistoryFile;

/// Header that names those of `caller` and `receiver` that have served, by the caller's state.
const SERVED: &str = "x-etcd-rs-served";

/// Header of the error for a caller that `--force-new-cluster` has removed.
const FORCED: &str = "x-etcd-rs-forced";

/// Prefixes of the errors for a caller of another history, and for one that has lost data.
pub(super) const OTHER_HISTORY: &str = "history mismatch";
pub(super) const CALLER_LOST_DATA: &str = "the caller has lost data";
/// The whole error for a caller whose loss is certain. The prefix alone states only a suspicion.
pub(super) const CALLER_HAD_ANOTHER_STORE: &str = "the caller has lost data: it had another store";
/// The error message by which a member learns that it was removed.
pub(super) const REMOVED: &str = "the member has been permanently removed from the cluster";

/// This member's lineage. Clones share it.
#[derive(Clone)]
pub(crate) struct HistoryGuard(Opaque<Inner>);

struct Inner {
    member: MemberId,
    file: HistoryFile,
    kept: Mutex<Kept>,
    /// Repeats the record's mark, so that streams can check it without the lock.
    is_lost: AtomicBool,
    /// What was damaged at the start, such as the file by which the others know this store.
    damage: Option<String>,
    findings: Findings,
    disowned: Notify,
    reader: Reader,
    supervisor: Supervisor,
    refusals: IntCounter,
    quiet: RateLimitedLog,
}

struct Kept {
    record: HistoryRecord,
    headers: Vec<(&'static str, AsciiMetadataValue)>,
    /// False while a full disk keeps the record out of the file.
    is_saved: bool,
}

impl HistoryGuard {
    /// Reads or begins the record of a starting member. Fails if the member has lost data.
    /// `leaves_others` says whether `--force-new-cluster` is about to remove other members.
    pub(crate) fn open(
        parts: &Parts,
        state: &Durable,
        leaves_others: bool,
    ) -> Result<Self, ConsensusError> {
        let stored = parts.history.read()?;
        let record = record_at_start(parts, state, stored.clone(), leaves_others)?;
        let is_saved = Some(&record) == stored.as_ref()
            || match parts.history.write(&record) {
                Err(error) if error.is_no_space() => false,
                written => written.map(|()| true)?,
            };
        let trail = SharedTrail::default();
        // In a store that a tool has filled, nobody has published.
        let is_exact = parts.reader.members().get(parts.identity.member).is_some();
        trail.load(&parts.machine, is_exact).map_err(ConsensusError::Log)?;
        let findings = Findings::new(random()?, trail, &parts.registry);
        findings.leave_content_to_checks(parts.settings.leaves_content_to_checks);
        let help = "Peer requests rejected because the sender has lost data, or was bootstrapped or \
             restored separately from this member.";
        Ok(Self(Opaque::new(Inner {
            member: parts.identity.member,
            file: parts.history.clone(),
            kept: Mutex::new(Kept { headers: headers(&record), record, is_saved }),
            is_lost: AtomicBool::new(false),
            damage: parts.history.recorded_damage(),
            findings,
            disowned: Notify::new(),
            reader: parts.reader.clone(),
            supervisor: parts.supervisor.clone(),
            refusals: parts.registry.counter("etcd_rs_peer_history_refusals_total", help),
            quiet: RateLimitedLog::default(),
        })))
    }

    pub(crate) fn findings(&self) -> &Findings {
        &self.0.findings
    }

    pub(crate) fn lineage(&self) -> Lineage {
        self.0.kept.lock().record.lineage.clone()
    }

    pub(crate) fn witness(&self) -> Witness {
        self.0.kept.lock().record.witness()
    }

    /// Forgets the departure for good once the cluster has enough voters.
    pub(crate) fn departure(&self, voters: usize) -> Departure {
        let mut kept = self.0.kept.lock();
        let departure = kept.record.departure.clone().among(voters);
        if departure != kept.record.departure {
            self.update(&mut kept, |record| record.departure = departure.clone());
        }
        departure
    }

    pub(crate) fn history(&self) -> History {
        self.0.kept.lock().record.lineage.history
    }

    /// Gives the history its ID, unless it has one.
    pub(crate) fn name(&self, id: HistoryId) {
        if self.history().id().is_none() {
            self.update(&mut self.0.kept.lock(), |record| record.name(id));
        }
    }

    /// The newest store that this member knows of `member`.
    pub(super) fn incarnation_of(&self, member: MemberId) -> Option<u64> {
        self.0.kept.lock().record.lineage.incarnations.get(&member).copied()
    }

    /// Notes that the store is about to take entries or a snapshot from the caller. Fails while the
    /// caller would hold this store to the acknowledgements of a former one.
    pub(super) fn follow(&self, from: MemberId, metadata: &MetadataMap) -> Result<(), Status> {
        let leader = caller(from, metadata)?;
        let own = self.0.member;
        let known = leader.store.lineage.incarnations.get(&own);
        if self.incarnation_of(own).zip(known).is_some_and(|(new, old)| supersedes(new, *old)) {
            return Err(Status::unavailable(
                "this member has a new data directory, and rejects the leader's requests until \
                 the leader has recorded that change",
            ));
        }
        self.fill(leader.history());
        Ok(())
    }

    /// Notes that this member leads.
    pub(crate) fn lead(&self) {
        self.fill(History::Blank);
    }

    fn fill(&self, leader: History) {
        let mut kept = self.0.kept.lock();
        if kept.record.lineage.history == History::Blank {
            self.update(&mut kept, |record| record.fill(leader));
        }
    }

    pub(super) fn may_elect_an_empty_log(&self) -> bool {
        self.0.kept.lock().record.may_elect_an_empty_log()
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
        self.end(error, |record| record.exclusion = None);
    }

    /// Like [`Self::lose`], for a store that has lost nothing.
    pub(crate) fn exclude(&self, exclusion: Exclusion, evidence: &str) {
        let member = self.0.member;
        let advice = exclusion.advice();
        let error = format!("member {member} {exclusion}: {evidence}. {advice}");
        self.end(error, |record| record.exclusion = Some(exclusion));
    }

    /// Like [`Self::lose`], for a store whose history `etcd recover` has replaced.
    pub(crate) fn give_way_to(&self, successor: HistoryId) {
        let error = ConsensusError::Replaced(self.0.member).to_string();
        self.end(error, |record| record.give_way_to(successor));
    }

    /// Notified when a call fails because its receiver does not count this member as a peer.
    pub(crate) fn disowned(&self) -> &Notify {
        &self.0.disowned
    }

    /// Excludes this store if the error of a call to `by` says that it runs in a second process.
    pub(super) fn heed_refusal(&self, by: MemberId, status: &Status) {
        if is_second_process_error(status) {
            let evidence = format!(
                "member {by} reports that another process with this member's ID responds at \
                     this member's peer URLs"
            );
            self.exclude(Exclusion::SecondProcess, &evidence);
        }
    }

    fn end(&self, error: String, note_reason: impl FnOnce(&mut HistoryRecord)) {
        if !self.0.is_lost.swap(true, Ordering::Relaxed) {
            self.update(&mut self.0.kept.lock(), |record| {
                record.lost = true;
                note_reason(record);
            });
            self.0.supervisor.fail("consensus", error);
        }
    }

    /// Like [`Self::lose`], if what `witness` holds against this member proves a loss.
    pub(super) fn judge(&self, witness: MemberId, conflict: Conflict) {
        if !self.0.kept.lock().record.is_convicted_by(conflict) {
            return;
        }
        let member = self.0.member;
        if let Some(damage) = self.0.damage.clone() {
            return self.lose(ConsensusError::Unrecognised(member, damage).to_string());
        }
        let advice = self.0.member.replacement_advice();
        self.lose(format!(
            "member {member} has lost data: member {witness} has a different store on \
             record for that member. If --data-dir is wrong, correct it. {advice}"
        ));
    }

    /// Fails once this member is known to have lost data.
    pub(super) fn check_intact(&self) -> Result<(), Status> {
        if self.0.is_lost.load(Ordering::Relaxed) {
            return Err(Status::unavailable("the member has lost data"));
        }
        Ok(())
    }

    /// Fails once this member must not work with `peer` any more, as over an open stream.
    pub(super) fn check_peer(&self, peer: MemberId) -> Result<(), Status> {
        self.check_intact()?;
        self.0.findings.check_peer(peer)
    }

    /// Adds this member's lineage, process and trail to a call to the member `to`.
    pub(super) fn sign(&self, to: MemberId, metadata: &mut MetadataMap) -> Result<(), Status> {
        self.check_intact()?;
        self.0.findings.sign(metadata);
        self.add_lineage(to, metadata);
        Ok(())
    }

    pub(super) fn add_lineage(&self, to: MemberId, metadata: &mut MetadataMap) {
        let members = self.0.reader.members();
        let served = match [self.0.member, to].map(|id| members.get(id).is_some()) {
            [true, true] => "caller receiver",
            [true, false] => "caller",
            [false, true] => "receiver",
            [false, false] => "neither",
        };
        metadata.insert(SERVED, AsciiMetadataValue::from_static(served));
        for (name, value) in &self.0.kept.lock().headers {
            metadata.insert(*name, value.clone());
        }
    }

    /// Refuses a caller that conflicts with this member, and learns from any other. `has_peers` says
    /// whether this member knows the address of another one.
    pub(super) fn admit(
        &self,
        from: MemberId,
        metadata: &MetadataMap,
        has_peers: impl Fn() -> bool,
    ) -> Result<(), Status> {
        let caller = caller(from, metadata)?;
        let members = self.0.reader.members();
        let roster = Roster {
            has_published: members.get(self.0.member).is_some(),
            saw_caller_publish: members.get(from).is_some(),
            has_removed_caller: members.is_removed(from),
            is_alone: members.present().eq([self.0.member]) && !has_peers(),
        };
        let mut kept = self.0.kept.lock();
        if let Some(conflict) = kept.record.conflict_with(&caller, roster) {
            self.heed(&mut kept, &caller);
            drop(kept);
            return Err(self.refuse(&caller, conflict));
        }
        let is_present = |id| !members.is_removed(id);
        if kept.record.can_learn(&caller.store, is_present) {
            self.update(&mut kept, |record| record.learn(&caller.store, is_present));
        }
        Ok(())
    }

    /// Keeps what a blank store must know of a peer that it cannot work with.
    fn heed(&self, kept: &mut Kept, peer: &Caller) {
        if kept.record.heed(&peer.store) {
            self.update(kept, |_| ());
        }
    }

    /// Counts and logs the refusal of a caller, and returns the error to send back.
    fn refuse(&self, caller: &Caller, conflict: Conflict) -> Status {
        let from = caller.member;
        if conflict != Conflict::Removed && conflict != Conflict::Suspected(from) {
            self.0.refusals.inc();
        }
        match conflict {
            Conflict::Removed => {
                let mut status = Status::permission_denied(REMOVED);
                if caller.history().differs_from(self.history()) {
                    status.metadata_mut().insert(FORCED, AsciiMetadataValue::from_static("true"));
                }
                status
            }
            Conflict::LostData(lost) | Conflict::Suspected(lost) if lost == self.0.member => {
                self.judge(from, conflict);
                Status::unavailable("the member has lost data")
            }
            Conflict::Suspected(_) => Status::failed_precondition(CALLER_LOST_DATA),
            Conflict::LostData(lost) => {
                let error = format!(
                    "member {lost} has lost data, or the identity file in its data directory \
                     (member/history) was damaged. {}",
                    lost.replacement_advice()
                );
                self.0.quiet.log(|hidden| tracing::error!(error, hidden, "a member has lost data"));
                Status::failed_precondition(CALLER_HAD_ANOTHER_STORE)
            }
            Conflict::OtherHistory => {
                let own = describe(&self.witness());
                let theirs = describe(&caller.store);
                let reason = format!("{OTHER_HISTORY}: caller has {theirs}, receiver has {own}");
                self.log_other_history(from, &reason);
                let mut status = Status::failed_precondition(reason);
                // This member may stop before it makes a call of its own.
                self.add_lineage(from, status.metadata_mut());
                status
            }
        }
    }

    /// Warns if the cluster that has removed this member was forced without it.
    pub(super) fn was_removed(&self, by: MemberId, status: &Status) {
        if status.metadata().contains_key(FORCED) {
            self.0.quiet.log(|_| {
                tracing::error!(
                    "remote-peer-id" = %by,
                    "`etcd recover` or --force-new-cluster on a peer has removed this member \
                     from the cluster. This member may have writes that the peer lacks: keep \
                     this data directory, or save it with `etcdutl snapshot save`, until you \
                     know that those writes are not needed, even if the log says that the \
                     directory must be removed"
                );
            });
        }
    }

    /// Notes that `by` has refused a call of this member for its history.
    pub(super) fn was_refused(&self, by: MemberId, status: &Status) {
        if let Ok(refuser) = caller(by, status.metadata()) {
            self.heed(&mut self.0.kept.lock(), &refuser);
        }
        self.0.refusals.inc();
        self.log_other_history(by, status.message());
    }

    fn log_other_history(&self, peer: MemberId, reason: &str) {
        self.0.quiet.log(|hidden| {
            tracing::error!(
                "local-member-id" = %self.0.member,
                "remote-peer-id" = %peer,
                reason,
                hidden,
                "a peer has another history (its data comes from a different cluster), so the \
                 peer and this member reject each other: one of the two was bootstrapped, \
                 restored, converted or started with --force-new-cluster separately; find out \
                 which member has the right data, and run `etcd rejoin` on the other member, or \
                 add that member again with an empty data directory"
            );
        });
    }

    /// Changes the record and writes it. On a full disk it holds in memory until [`Self::save`].
    fn update(&self, kept: &mut Kept, change: impl FnOnce(&mut HistoryRecord)) {
        let before = kept.record.lineage.history;
        change(&mut kept.record);
        log_if_named(before, &kept.record);
        kept.headers = headers(&kept.record);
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
    leaves_others: bool,
) -> Result<HistoryRecord, ConsensusError> {
    let identity = Identity { member: parts.identity.member, cluster: parts.identity.cluster };
    let before = stored.as_ref().map_or(History::Blank, |record| record.lineage.history);
    let beginning = Beginning {
        identity,
        is_new: matches!(parts.bootstrap, Bootstrap::Found(_) | Bootstrap::Join),
        witness: parts.identity.witness.as_ref(),
        is_sole_founder: matches!(&parts.bootstrap, Bootstrap::Found(all) if all.len() == 1),
        is_forced: parts.bootstrap == Bootstrap::Alone,
        has_others: leaves_others,
        peers_to_leave: parts.identity.peers_to_leave.as_deref(),
        has_applied: state.applied.is_some(),
        committed: parts.reader.members().history(),
        incarnation: random()?,
        history: HistoryId(random()?),
    };
    let record = HistoryRecord::at_start(stored, &beginning);
    log_if_named(before, &record);
    match (record.lost, record.exclusion) {
        (false, _) => Ok(record),
        _ if record.replaced_by.is_some() => Err(ConsensusError::Replaced(identity.member)),
        (true, None) => Err(match parts.history.recorded_damage() {
            Some(damage) => ConsensusError::Unrecognised(identity.member, damage),
            None => ConsensusError::LostData(identity.member),
        }),
        (true, Some(exclusion)) => Err(ConsensusError::Excluded(identity.member, exclusion)),
    }
}

fn log_if_named(before: History, record: &HistoryRecord) {
    if let Some(id) = record.lineage.history.id().filter(|id| before.id() != Some(*id)) {
        let origin = record.origin.as_ref().map(ToString::to_string);
        tracing::info!("history-id" = %id, origin, "recorded the ID that distinguishes this \
            member's cluster from a restored or recreated cluster");
    }
}

fn describe(store: &Witness) -> String {
    let history = store.lineage.history;
    store.origin.as_ref().map_or(history.to_string(), |origin| format!("{history} ({origin})"))
}

pub(crate) fn random() -> Result<u64, ConsensusError> {
    getrandom::u64()
        .map_err(|error| ConsensusError::Core(format!("cannot generate random numbers: {error}")))
}

/// The texts of a lineage and of an origin are always valid header values.
fn headers(record: &HistoryRecord) -> Vec<(&'static str, AsciiMetadataValue)> {
    record.witness().headers().filter_map(|(name, text)| Some((name, text.parse().ok()?))).collect()
}

fn caller(member: MemberId, metadata: &MetadataMap) -> Result<Caller, Status> {
    let header = |name: &str| metadata.get(name)?.to_str().ok();
    let served = header(SERVED).unwrap_or("");
    Ok(Caller {
        member,
        store: Witness::from_headers(header).ok_or_else(|| outdated::refusal(member))?,
        has_published: served.contains("caller"),
        saw_receiver_publish: served.contains("receiver"),
    })
}
