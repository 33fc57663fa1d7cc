//! What comparisons have shown of the other members, and the refusals that follow from it.
//!
//! Two members that differ never work together. Every peer call therefore names the caller's process
//! and the end of its trail.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tonic::Status;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};

use super::outdated;
use crate::applying::trail::SharedTrail;
use etcd_base::telemetry::metrics::{IntCounter, Registry};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::ids::MemberId;
use etcd_lifecycle::{Calling, Finding, Processes, Report, Route, Trail};

pub(super) const PROCESS: &str = "x-etcd-rs-process";
const TRAIL: &str = "x-etcd-rs-trail";

/// The error for a caller beside which another process responds at the member's peer URLs.
pub(super) const SECOND_PROCESS: &str = "another process runs under the caller's ID";
const DIFFERS: &str = "the two members hold different data";

/// Clones share the findings.
#[derive(Clone)]
pub(crate) struct Findings(Arc<Inner>);

struct Inner {
    /// The random number of this process.
    process: u64,
    trail: SharedTrail,
    peers: Mutex<BTreeMap<MemberId, Peer>>,
    voters: Mutex<Vec<MemberId>>,
    leaves_content_to_checks: AtomicBool,
    is_due: Notify,
    second_processes: IntCounter,
    quiet: RateLimitedLog,
}

#[derive(Default)]
struct Peer {
    was_listed: bool,
    processes: Processes,
    /// Whether the process that was probed last is too old to work with.
    is_outdated: bool,
    /// The newest comparison, and the process that took part in it.
    compared: Option<(u64, Report)>,
    /// The newest known indexes of this member's baseline, and of the peer's.
    baselines: [u64; 2],
}

/// A process that has responded to a comparison.
pub(super) struct Responder {
    pub(super) process: u64,
    pub(super) route: Route,
    /// The result of [`Findings::begun`] before the request.
    pub(super) earlier: Vec<u64>,
}

impl Findings {
    pub(super) fn new(process: u64, trail: SharedTrail, registry: &Registry) -> Self {
        let help =
            "Peer requests rejected because another process runs with the sender's member ID.";
        Self(Arc::new(Inner {
            process,
            trail,
            peers: Mutex::default(),
            voters: Mutex::default(),
            leaves_content_to_checks: AtomicBool::new(false),
            is_due: Notify::new(),
            second_processes: registry.counter("etcd_rs_peer_second_process_refusals_total", help),
            quiet: RateLimitedLog::default(),
        }))
    }

    pub(super) fn process(&self) -> u64 {
        self.0.process
    }

    pub(crate) fn trail(&self) -> &SharedTrail {
        &self.0.trail
    }

    /// Whether etcd's corruption checks deal with a member that has applied the same entries to other
    /// data. Their alarm needs that member in Raft.
    pub(crate) fn leave_content_to_checks(&self, leaves: bool) {
        self.0.leaves_content_to_checks.store(leaves, Ordering::Relaxed);
    }

    /// Whether two members with this finding refuse each other.
    pub(crate) fn separates(&self, finding: Finding) -> bool {
        match finding {
            Finding::Forked(_) => true,
            Finding::Differs(_) => !self.0.leaves_content_to_checks.load(Ordering::Relaxed),
            Finding::Same(_) | Finding::Pending | Finding::NotCompared => false,
        }
    }

    /// Has the members compared now, instead of at the next interval.
    pub(crate) fn hurry(&self) {
        self.0.is_due.notify_one();
    }

    pub(crate) async fn hurried(&self) {
        self.0.is_due.notified().await;
    }

    pub(super) fn sign(&self, metadata: &mut MetadataMap) {
        metadata.insert(PROCESS, AsciiMetadataValue::from(self.0.process));
        let trail = self.0.trail.with(|trail| trail.excerpt(u64::MAX));
        // The text of a trail is always a valid header value.
        if let Ok(value) = trail.to_string().parse() {
            metadata.insert(TRAIL, value);
        }
    }

    /// Refuses the call of a second process under the ID `from`, and names its `address`.
    pub(super) fn check_process(
        &self,
        from: MemberId,
        metadata: &MetadataMap,
        address: Option<&str>,
    ) -> Result<(), Status> {
        let process = process_of(metadata).ok_or_else(|| outdated::refusal(from))?;
        let calling = self.0.peers.lock().entry(from).or_default().processes.hear(process);
        let Calling::Second(route) = calling else {
            if calling == Calling::New {
                // The member may have been upgraded since the last probe.
                self.set_outdated(from, false);
                self.hurry();
            }
            return Ok(());
        };
        self.0.second_processes.inc();
        self.0.quiet.log(|hidden| {
            tracing::error!(
                "remote-peer-id" = %from,
                "remote-addr" = address,
                hidden,
                "refused a second process with the ID of a running member; stop the process that \
                 runs on a copy of the member's data directory"
            );
        });
        Err(match route {
            Route::Listed => Status::failed_precondition(SECOND_PROCESS),
            Route::Tunnel => Status::failed_precondition("the caller's ID is in use in a tunnel"),
        })
    }

    /// Refuses a caller that is outdated, or differs from this member.
    pub(super) fn check_caller(
        &self,
        from: MemberId,
        metadata: &MetadataMap,
    ) -> Result<(), Status> {
        self.check_release(from)?;
        let trail = metadata.get(TRAIL).and_then(|value| Trail::parse(value.to_str().ok()?));
        if trail.is_some_and(|theirs| self.0.trail.with(|own| own.fork_from(&theirs)).is_some()) {
            self.hurry();
            return Err(Status::failed_precondition(DIFFERS));
        }
        match self.of_caller(from, metadata) {
            Some(finding) if self.separates(finding) => Err(Status::failed_precondition(DIFFERS)),
            _ => Ok(()),
        }
    }

    pub(super) fn set_outdated(&self, member: MemberId, is_outdated: bool) {
        self.0.peers.lock().entry(member).or_default().is_outdated = is_outdated;
    }

    pub(super) fn is_outdated(&self, member: MemberId) -> bool {
        self.0.peers.lock().get(&member).is_some_and(|peer| peer.is_outdated)
    }

    fn check_release(&self, member: MemberId) -> Result<(), Status> {
        if self.is_outdated(member) { Err(outdated::refusal(member)) } else { Ok(()) }
    }

    /// Fails if the process that responds for `member` is outdated, or differs from this member.
    pub(super) fn check_peer(&self, member: MemberId) -> Result<(), Status> {
        self.check_release(member)?;
        match self.compared(member) {
            Some((_, finding)) if self.separates(finding) => {
                Err(Status::failed_precondition(DIFFERS))
            }
            _ => Ok(()),
        }
    }

    /// Logs that a current leader wants to replace an applied entry, and returns its error.
    pub(super) fn refuse_entry(&self, leader: MemberId, index: u64) -> Status {
        self.hurry();
        self.0.quiet.log(|hidden| {
            tracing::error!(
                "remote-peer-id" = %leader,
                index,
                hidden,
                "refused a leader that lacks entries which this member has applied; a member's \
                 data directory was probably restored from a copy"
            );
        });
        Status::failed_precondition(DIFFERS)
    }

    /// The finding about the process that has sent a call.
    pub(super) fn of_caller(&self, from: MemberId, metadata: &MetadataMap) -> Option<Finding> {
        let (process, finding) = self.compared(from)?;
        (Some(process) == process_of(metadata)).then_some(finding)
    }

    /// The newest finding about `member`, and the process that it is about.
    pub(super) fn compared(&self, member: MemberId) -> Option<(u64, Finding)> {
        let peers = self.0.peers.lock();
        peers.get(&member)?.compared.as_ref().map(|(process, report)| (*process, report.finding))
    }

    /// The processes of `member` that are known to have begun.
    pub(super) fn begun(&self, member: MemberId) -> Vec<u64> {
        self.0.peers.lock().get(&member).map(|peer| peer.processes.begun()).unwrap_or_default()
    }

    /// Records a comparison, and returns what is known of that member now.
    pub(super) fn record(&self, responder: &Responder, mut report: Report) -> Finding {
        let mut peers = self.0.peers.lock();
        let peer = peers.entry(report.member).or_default();
        peer.was_listed = true;
        peer.processes.reached(responder.process, responder.route, &responder.earlier);
        let before = peer.compared.take().filter(|(process, _)| *process == responder.process);
        let finding = before.map_or(report.finding, |(_, it)| it.finding.then(report.finding));
        report.finding = finding;
        peer.compared = Some((responder.process, report));
        finding
    }

    /// Notes the indexes of this member's baseline and of that of `member`, before they are compared.
    pub(super) fn set_baselines(&self, member: MemberId, baselines: [u64; 2]) {
        let mut peers = self.0.peers.lock();
        let peer = peers.entry(member).or_default();
        if std::mem::replace(&mut peer.baselines, baselines) != baselines
            && let Some((_, report)) = &mut peer.compared
        {
            report.finding = report.finding.after_new_baseline();
        }
    }

    /// Records a fork that a caller reports.
    pub(super) fn record_caller(&self, metadata: &MetadataMap, report: Report) {
        let Some(process) = process_of(metadata) else { return };
        let mut peers = self.0.peers.lock();
        let compared = &mut peers.entry(report.member).or_default().compared;
        // Each round makes such calls, so only news may hurry the next one.
        if compared.replace((process, report)).is_none() {
            self.hurry();
        }
    }

    /// Records that `member` does not respond. A difference stands; nothing else is current any more.
    pub(super) fn missed(&self, member: MemberId) {
        if let Some(peer) = self.0.peers.lock().get_mut(&member) {
            peer.processes.missed();
            peer.compared.take_if(|(_, report)| report.finding.difference().is_none());
        }
    }

    /// Takes over the present voters. It forgets the members that `is_listed` denies, except those that
    /// have reported a fork and that this member has never listed.
    pub(crate) fn set_members(&self, voters: Vec<MemberId>, is_listed: impl Fn(MemberId) -> bool) {
        *self.0.voters.lock() = voters;
        self.0.peers.lock().retain(|id, peer| {
            peer.was_listed |= is_listed(*id);
            is_listed(*id) || !peer.was_listed && peer.compared.is_some()
        });
    }

    pub(super) fn voters(&self) -> Vec<MemberId> {
        self.0.voters.lock().clone()
    }

    pub(crate) fn reports(&self) -> Vec<Report> {
        let peers = self.0.peers.lock();
        peers.values().filter_map(|peer| Some(peer.compared.as_ref()?.1.clone())).collect()
    }
}

fn process_of(metadata: &MetadataMap) -> Option<u64> {
    metadata.get(PROCESS)?.to_str().ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outdated_member_is_refused_until_a_new_process_calls() {
        let findings = Findings::new(1, SharedTrail::default(), &Registry::new());
        let member = MemberId(2);
        let call = |process: u64| {
            let mut metadata = MetadataMap::new();
            metadata.insert(PROCESS, process.into());
            findings.check_process(member, &metadata, None)?;
            findings.check_caller(member, &metadata)
        };
        let nameless = findings.check_process(member, &MetadataMap::new(), None);
        call(7).unwrap();
        findings.set_outdated(member, true);
        for refused in [nameless, call(7), findings.check_peer(member)] {
            assert!(refused.unwrap_err().message().ends_with("upgrade it to 1.0.2 first"));
        }
        call(8).unwrap();
        findings.check_peer(member).unwrap();
    }
}
