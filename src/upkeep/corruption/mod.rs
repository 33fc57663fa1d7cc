//! Members compare what they hold. Where a quorum agrees and a member does not, an alarm names that member;
//! writes are refused until the alarm is disarmed, and the member itself stops answering reads (`api::grpc`).
//!
//! Two things can be compared. The hash over everything applied (`state::rolling`) is kept anyway, covers
//! leases, alarms and members too, and finds a member that went another way; it knows nothing of what
//! happened to a record since, nor of what a restore put there. The hash over all keys (`HashKV`) is read from the
//! records, which takes as long as reading them all, and finds that too. Every check reads them; the compact hash check
//! does so once for each compaction.

mod ask;
mod initial;
mod quorum_verdict;
mod remote;

use std::collections::BTreeSet;
use std::time::Duration;

use super::alarm;
use crate::config::Comparisons;
use crate::consensus::{Node, PeerService, Proposer};
use crate::proto::etcdserverpb::AlarmType;
use crate::proto::peer::checks_server::ChecksServer;
use crate::state::Reader;
use crate::tasks::{Stage, Supervisor};
use crate::types::ids::MemberId;
use crate::upkeep::corruption::ask::{HashPeers, Round};
use crate::upkeep::corruption::quorum_verdict::Verdict;

pub use initial::Differs;
pub use remote::CheckService;

/// Member 0: the alarm when it is unknown which member is wrong, as in etcd.
const NOBODY: MemberId = MemberId(0);

/// What the log says after a comparison.
const CHECKED: &str = "finished corruption check";
const COMPACTION_CHECKED: &str = "finished compaction hash check";

/// What comparing needs.
pub struct ComparisonParts {
    /// The members, and who leads them.
    pub node: Node,
    /// What this member holds.
    pub reader: Reader,
    /// Takes the alarm.
    pub proposer: Proposer,
    /// When to compare.
    pub when: Comparisons,
    /// Starts the tasks.
    pub supervisor: Supervisor,
}

/// How much is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum What {
    /// The hashes that are kept, and the records after each compaction.
    Kept,
    /// These, and those over all keys.
    Everything,
}

/// The members whose records were compared since the compaction at `revision`.
#[derive(Default)]
struct CheckedCompaction {
    revision: i64,
    members: BTreeSet<MemberId>,
}

/// Compares what members hold. Clones share nothing that changes.
#[derive(Clone)]
pub struct Comparing {
    asker: HashPeers,
    proposer: Proposer,
}

impl Comparing {
    /// Starts comparing now and then, as the configuration says; only the leader does.
    pub fn start(parts: ComparisonParts) -> Self {
        let ComparisonParts { node, reader, proposer, when, supervisor } = parts;
        let comparing = Self { asker: HashPeers { node, reader }, proposer };
        let start = |name, what, pause: Duration| {
            let stop = supervisor.stop_token(Stage::Upkeep);
            let own = comparing.clone();
            supervisor.spawn(name, Stage::Upkeep, async move {
                tokio::select! {
                    () = stop.stopped() => {}
                    () = own.repeat(what, pause) => {}
                }
            });
        };
        if !when.everything.is_zero() {
            start("compare-everything", What::Everything, when.everything);
        }
        if when.kept {
            start("compare-kept", What::Kept, when.kept_pause);
        }
        comparing
    }

    /// Answers the members that compare; `peers` decides which of them may ask.
    pub fn server(&self, peers: PeerService) -> ChecksServer<CheckService> {
        ChecksServer::new(CheckService::new(self.asker.reader.clone(), peers))
    }

    async fn repeat(self, what: What, pause: Duration) {
        let id = self.asker.node.id();
        tracing::info!(
            "local-member-id" = %id,
            interval = ?pause,
            compares = ?what,
            "enabled corruption checking"
        );
        let mut checked = CheckedCompaction::default();
        loop {
            tokio::time::sleep(pause).await;
            if !self.asker.node.status().is_leader {
                continue;
            }
            match what {
                What::Kept => {
                    self.compare_positions(COMPACTION_CHECKED).await;
                    self.compare_compaction(&mut checked).await;
                }
                What::Everything => {
                    self.compare_positions(CHECKED).await;
                    self.compare_records().await;
                }
            }
        }
    }

    /// Compares what members know without reading a record.
    async fn compare_positions(&self, check: &str) {
        self.conclude(&self.asker.applied().await, check).await;
        let revisions = self.asker.revisions().await;
        // Busy members cannot be compared this way, which is not worth a warning: their rolling hashes cover revisions.
        let differ = match revisions.verdict() {
            Verdict::Same => false,
            Verdict::Apart(_) => true,
            Verdict::Unclear => revisions.skipped.is_empty(),
        };
        if differ {
            self.conclude(&revisions, check).await;
        }
    }

    async fn compare_records(&self) {
        self.asker.caught_up().await;
        self.conclude_records(self.asker.keys().await, CHECKED).await;
        if self.asker.reader.compacted() > 0 {
            self.conclude_records(self.asker.compacted_keys().await, CHECKED).await;
        }
    }

    /// Compares the records that the last compaction kept, and again when a member that missed that is back.
    async fn compare_compaction(&self, checked: &mut CheckedCompaction) {
        let revision = self.asker.reader.compacted();
        if revision < 1 || !self.asker.reader.alarms().list(AlarmType::Corrupt).is_empty() {
            return;
        }
        if checked.revision != revision {
            *checked = CheckedCompaction { revision, members: BTreeSet::new() };
        }
        let members = self.asker.caught_up().await;
        if members.iter().all(|member| checked.members.contains(member)) {
            return;
        }
        if self.conclude_records(self.asker.compacted_keys().await, COMPACTION_CHECKED).await {
            checked.members.extend(members);
        }
    }

    /// Returns whether the records were compared and are equal.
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

    /// Tells what a comparison found, and raises the alarms it calls for.
    async fn conclude(&self, round: &Round, check: &str) {
        skipped(round);
        let what = round.what;
        let corrupt = match round.verdict() {
            Verdict::Same => {
                let (compared, members) = (round.held.len(), round.members());
                tracing::info!(%what, compared, members, "{check}; no difference");
                return;
            }
            Verdict::Apart(members) => members,
            Verdict::Unclear => vec![NOBODY],
        };
        tracing::error!(%what, held = %round, ?corrupt, "members hold different data");
        for member in corrupt {
            if !self.asker.reader.alarms().is_raised(member.0, AlarmType::Corrupt) {
                alarm::raise(&self.proposer, member, AlarmType::Corrupt).await;
            }
        }
    }
}

/// Tells of members that a comparison had to go without.
fn skipped(round: &Round) {
    for (member, reason) in &round.skipped {
        tracing::warn!("remote-peer-id" = %member, reason, "Skipped peer's hash");
    }
}
