//! Corruption checks: members compare hashes of their data. A member that differs from a quorum is
//! named by the `CORRUPT` alarm; the cluster then refuses writes, and that member refuses reads.
//!
//! These checks are etcd's, and off by default. With them, the comparison that always runs
//! (`consensus/comparison.rs`) raises the alarm too, instead of stopping the member.
//!
//! There are two hashes. The rolling hash of all applied changes is always kept, also covers
//! leases, alarms and members, and finds a member that applied differently; it misses later damage
//! to a record and what a restore put there. The hash over all keys (`HashKV`) reads every record
//! and finds those too. Every check uses both; the compact hash check reads the records once per
//! compaction.

mod compare;
mod initial;
mod quorum_verdict;
mod remote;

use std::collections::BTreeSet;
use std::time::Duration;

use super::alarm;
use compare::{HashPeers, Round};
use etcd_base::tasks::{Stage, Supervisor, until_tick};
use etcd_base::types::ids::MemberId;
use etcd_config::CorruptionChecks;
use etcd_consensus::{Dissent, Node, PeerService, Proposer};
use etcd_proto::etcdserverpb::AlarmType;
use etcd_proto::peer::checks_server::ChecksServer;
use etcd_state::Reader;
use quorum_verdict::Verdict;

pub use initial::HashMismatch;
pub use remote::CheckService;

/// The alarm names member 0 when it is unknown which member is corrupt, as in etcd.
const UNKNOWN_MEMBER: MemberId = MemberId(0);

/// How often a member that differs looks whether the alarm is raised.
const ALARM_INTERVAL: Duration = Duration::from_millis(500);
/// How long it waits for a majority to form, and for its alarm to be committed.
const DISSENT_TIMEOUT: Duration = Duration::from_secs(10);

/// The log messages after a periodic check and after a compact hash check.
const CHECKED: &str = "finished corruption check";
const COMPACTION_CHECKED: &str = "finished compaction hash check";

pub struct CorruptionCheckerParts {
    pub node: Node,
    pub reader: Reader,
    pub proposer: Proposer,
    /// Which corruption checks are enabled, and their intervals.
    pub checks: CorruptionChecks,
    pub supervisor: Supervisor,
}

/// What a periodic corruption check compares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    /// Compare the members' rolling hashes, and their `HashKV` once after each compaction.
    CompactHash,
    /// Compare the members' rolling hashes and their hashes over all keys (`HashKV`).
    Everything,
}

/// The members whose `HashKV` was compared since the compaction at `revision`.
#[derive(Default)]
struct CheckedCompaction {
    revision: i64,
    members: BTreeSet<MemberId>,
}

/// Compares this member's data with that of the other members.
#[derive(Clone)]
pub struct CorruptionChecker {
    peers: HashPeers,
    proposer: Proposer,
}

impl CorruptionChecker {
    /// Starts the configured periodic checks, which run only while this member leads.
    pub fn start(parts: CorruptionCheckerParts) -> Self {
        let CorruptionCheckerParts { node, reader, proposer, checks, supervisor } = parts;
        let corruption_checker = Self { peers: HashPeers { node, reader }, proposer };
        let start = |name, what, pause: Duration| {
            let own = corruption_checker.clone();
            supervisor.spawn_until_stop(name, Stage::Maintenance, async move {
                own.repeat(what, pause).await;
            });
        };
        if !checks.everything.is_zero() {
            start("compare-everything", Scope::Everything, checks.everything);
        }
        if checks.kept {
            start("compare-kept", Scope::CompactHash, checks.kept_pause);
        }
        if checks.is_periodic() {
            let own = corruption_checker.clone();
            supervisor.spawn_until_stop("dissent", Stage::Maintenance, async move {
                own.raise_on_dissent().await;
            });
        }
        corruption_checker
    }

    /// Raises the alarm once the constant comparison shows a difference, since the next check may be
    /// hours away.
    async fn raise_on_dissent(self) {
        let mut dissent = self.peers.node.dissent();
        loop {
            let current = *dissent.borrow_and_update();
            tokio::select! {
                // The node keeps the sender alive.
                _ = dissent.changed() => {}
                () = self.keep_raised(current) => {}
            }
        }
    }

    /// Never returns.
    async fn keep_raised(&self, dissent: Dissent) {
        let node = &self.peers.node;
        let named = match dissent {
            Dissent::None => return std::future::pending().await,
            Dissent::Outvoted => node.id(),
            Dissent::Undecided => {
                tokio::time::sleep(DISSENT_TIMEOUT).await;
                UNKNOWN_MEMBER
            }
        };
        let is_raised = || {
            let alarms = self.peers.reader.alarms();
            alarms.is_raised(named.0, AlarmType::Corrupt)
                || named == UNKNOWN_MEMBER && alarms.any(AlarmType::Corrupt)
        };
        loop {
            let raising = async {
                while !is_raised() {
                    alarm::raise(&self.proposer, named, AlarmType::Corrupt).await;
                    tokio::time::sleep(ALARM_INTERVAL).await;
                }
            };
            let raised = tokio::time::timeout(DISSENT_TIMEOUT, raising).await;
            // Members without these checks refuse this one, and so its alarm too.
            if raised.is_err() && dissent == Dissent::Outvoted {
                node.leave_content_to_checks(false);
            }
            tokio::time::sleep(ALARM_INTERVAL).await;
        }
    }

    /// Waits until the `CORRUPT` alarm names this member, or says that no member can be named.
    pub async fn alarmed(&self) {
        let named = [self.peers.node.id(), UNKNOWN_MEMBER];
        while !named.iter().any(|id| self.peers.reader.alarms().is_raised(id.0, AlarmType::Corrupt))
        {
            tokio::time::sleep(until_tick(ALARM_INTERVAL)).await;
        }
    }

    /// The peer service that returns this member's hashes; `peers` admits the callers.
    pub fn server(&self, peers: PeerService) -> ChecksServer<CheckService> {
        ChecksServer::new(CheckService::new(self.peers.reader.clone(), peers))
    }

    async fn repeat(self, what: Scope, pause: Duration) {
        let id = self.peers.node.id();
        tracing::info!(
            "local-member-id" = %id,
            interval = ?pause,
            compares = ?what,
            "enabled corruption checking"
        );
        let mut checked = CheckedCompaction::default();
        loop {
            tokio::time::sleep(pause).await;
            if !self.peers.node.status().is_leader {
                continue;
            }
            match what {
                Scope::CompactHash => {
                    self.compare_positions(COMPACTION_CHECKED).await;
                    self.compare_compaction(&mut checked).await;
                }
                Scope::Everything => {
                    self.compare_positions(CHECKED).await;
                    self.compare_records().await;
                }
            }
        }
    }

    /// Compares the members' rolling hashes and revisions, which reads no MVCC records.
    async fn compare_positions(&self, check: &str) {
        self.conclude(&self.peers.applied().await, check).await;
        let revisions = self.peers.revisions().await;
        // Busy members cannot be compared by revision. That needs no warning, as rolling hashes
        // cover it.
        let differ = match revisions.verdict() {
            Verdict::Same => false,
            Verdict::Diverged(_) => true,
            Verdict::Unclear => revisions.skipped.is_empty(),
        };
        if differ {
            self.conclude(&revisions, check).await;
        }
    }

    async fn compare_records(&self) {
        self.peers.caught_up().await;
        self.conclude_records(self.peers.keys().await, CHECKED).await;
        if self.peers.reader.compacted() > 0 {
            self.conclude_records(self.peers.compacted_keys().await, CHECKED).await;
        }
    }

    /// Compares the members' `HashKV` once per compaction, and again when an absent member is back.
    async fn compare_compaction(&self, checked: &mut CheckedCompaction) {
        let revision = self.peers.reader.compacted();
        if revision < 1 || !self.peers.reader.alarms().list(AlarmType::Corrupt).is_empty() {
            return;
        }
        if checked.revision != revision {
            *checked = CheckedCompaction { revision, members: BTreeSet::new() };
        }
        let members = self.peers.caught_up().await;
        if members.iter().all(|member| checked.members.contains(member)) {
            return;
        }
        if self.conclude_records(self.peers.compacted_keys().await, COMPACTION_CHECKED).await {
            checked.members.extend(members);
        }
    }

    /// Acts on a `HashKV` comparison; returns whether it ran and the hashes are equal.
    async fn conclude_records(&self, round: Result<Round, String>, check: &str) -> bool {
        match round {
            Ok(round) => {
                self.conclude(&round, check).await;
                round.verdict() == Verdict::Same
            }
            Err(error) => {
                tracing::warn!(error, "failed to check hash KV");
                false
            }
        }
    }

    /// Logs the result of a comparison and raises a `CORRUPT` alarm for each member that differs.
    async fn conclude(&self, round: &Round, check: &str) {
        skipped(round);
        let what = round.what;
        let corrupt = match round.verdict() {
            Verdict::Same => {
                let compared = round.held.len();
                let members = round.members();
                tracing::info!(%what, compared, members, "{check}; no difference");
                return;
            }
            Verdict::Diverged(members) => members,
            Verdict::Unclear => vec![UNKNOWN_MEMBER],
        };
        tracing::error!(%what, held = %round, ?corrupt, "members hold different data");
        for member in corrupt {
            if !self.peers.reader.alarms().is_raised(member.0, AlarmType::Corrupt) {
                alarm::raise(&self.proposer, member, AlarmType::Corrupt).await;
            }
        }
    }
}

/// Logs the members that could not be compared.
fn skipped(round: &Round) {
    for (member, reason) in &round.skipped {
        tracing::warn!("remote-peer-id" = %member, reason, "Skipped peer's hash");
    }
}
