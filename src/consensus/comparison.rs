//! Compares this member with all others, before it serves and from then on, and stops it once a
//! majority holds other data. The rules are those of [`etcd_lifecycle`].

use std::time::{Duration, Instant};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::node::Node;
use super::peers::{Compared, Depth, Findings};
use etcd_base::tasks::blocking::run_blocking;
use etcd_base::tasks::{Stop, until_tick};
use etcd_base::telemetry::metrics::{IntGauge, Registry};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::ids::MemberId;
use etcd_lifecycle::origin::Origin;
use etcd_lifecycle::{Arrival, Exclusion, Finding, Outvoted, outvoted};
use etcd_state::{Passwords, Reader, baseline_request};

/// The interval of comparisons, unless a peer is new or a finding is open.
const INTERVAL: Duration = Duration::from_secs(2);
const OPEN_INTERVAL: Duration = Duration::from_millis(250);
/// The shortest pause between two rounds.
const MIN_PAUSE: Duration = Duration::from_millis(20);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// How this member stands among members that differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dissent {
    /// Nobody differs from it, or a majority agrees with it.
    None,
    Outvoted,
    /// A member differs from it, and no majority agrees with either.
    Undecided,
}

/// The state of a member's comparisons.
pub(super) struct Comparison {
    dissent: watch::Sender<Dissent>,
    same: IntGauge,
    differing: IntGauge,
    quiet: RateLimitedLog,
}

impl Comparison {
    pub(super) fn new(registry: &Registry) -> Self {
        let same =
            "Number of other members whose data matched this member's data in the last comparison.";
        let differing = "Number of other members whose data differs from this member's data.";
        Self {
            dissent: watch::Sender::new(Dissent::None),
            same: registry.gauge("etcd_rs_peers_with_same_data", same),
            differing: registry.gauge("etcd_rs_peers_with_different_data", differing),
            quiet: RateLimitedLog::once_in(LOG_INTERVAL),
        }
    }
}

impl Node {
    fn findings(&self) -> &Findings {
        self.history.findings()
    }

    /// While `leaves` is set, a member that has applied the same entries to other data stays in Raft,
    /// and [`Self::dissent`] reports it. A forked log always stops it.
    pub fn leave_content_to_checks(&self, leaves: bool) {
        self.findings().leave_content_to_checks(leaves);
    }

    pub fn dissent(&self) -> watch::Receiver<Dissent> {
        self.comparison.dissent.subscribe()
    }

    /// Waits until this member may serve clients; see [`Arrival`]. Call it once it has caught up.
    pub async fn compared(&self, state: &Reader, is_filled: bool) {
        loop {
            let voters = self.voters();
            let leader = self.status().leader;
            let arrival = Arrival { own: self.id, leader, voters: &voters, is_filled };
            let mut comparisons = self.compare_all();
            let mut found = Vec::new();
            loop {
                if arrival.may_serve(&found) {
                    return;
                }
                let Some((member, compared)) = comparisons.next().await else { break };
                // A member that has never published may hold no data of this history yet.
                let counts = |it: &Finding| {
                    *it != Finding::NotCompared || state.members().get(member).is_some()
                };
                found.extend(compared.map(|it| it.finding).filter(counts).map(|it| (member, it)));
                self.findings().hurry();
            }
            sleep(MIN_PAUSE).await;
        }
    }

    fn voters(&self) -> Vec<MemberId> {
        self.members().into_iter().filter(|it| !it.is_learner).map(|it| it.id).collect()
    }

    fn compare_all(&self) -> FuturesUnordered<impl Future<Output = (MemberId, Option<Compared>)>> {
        let compare = async |member| (member, self.comparer.compare(member, Depth::Hashes).await);
        self.links.all().into_iter().map(|(member, _)| compare(member)).collect()
    }

    /// Compares the members, and reads the baselines that they request, until `stop`.
    pub(super) async fn keep_comparing(self, reader: Reader, stop: Stop) {
        let rounds = async {
            loop {
                let is_open = self.compare_round().await;
                sleep(MIN_PAUSE).await;
                let interval = if is_open { OPEN_INTERVAL } else { INTERVAL };
                let _ = timeout(until_tick(interval), self.findings().hurried()).await;
            }
        };
        let baselines = async {
            loop {
                read_baseline(&reader, &stop).await;
                self.findings().hurry();
            }
        };
        tokio::select! {
            biased;
            () = stop.stopped() => {}
            () = rounds => {}
            () = baselines => {}
        }
    }

    /// Returns whether a finding is open.
    async fn compare_round(&self) -> bool {
        let listed: Vec<MemberId> = self.links.all().into_iter().map(|(id, _)| id).collect();
        self.findings().set_members(self.voters(), |id| listed.contains(&id));
        let mut comparisons = self.compare_all();
        let mut needs_baseline = false;
        while let Some((_, compared)) = comparisons.next().await {
            self.conclude();
            if compared.is_some_and(|it| it.needs_baseline) && !needs_baseline {
                needs_baseline = true;
                self.request_baseline().await;
            }
        }
        self.conclude();
        let reports = self.findings().reports();
        reports.iter().any(|it| !matches!(it.finding, Finding::Same(_) | Finding::NotCompared))
    }

    /// Only the leader requests a baseline, unless it cannot be compared itself.
    async fn request_baseline(&self) {
        let Some(leader) = self.status().leader else { return };
        let reports = self.findings().reports();
        let is_mute =
            reports.iter().any(|it| it.member == leader && it.finding == Finding::NotCompared);
        if leader != self.id && !is_mute {
            return;
        }
        let passwords = match self.witness().origin {
            Some(Origin::Bootstrapped | Origin::Restored { .. } | Origin::Recovered { .. }) => {
                Passwords::Compared
            }
            Some(Origin::Converted { .. }) | None => Passwords::Ignored,
        };
        let proposer = self.proposer();
        // The next round repeats a request that has failed.
        let limit = 2 * self.shared.limits.election;
        let _ = timeout(limit, proposer.propose(baseline_request(passwords))).await;
    }

    /// Publishes the findings, and acts on a difference.
    fn conclude(&self) {
        let comparison = &self.comparison;
        let reports = self.findings().reports();
        let same = reports.iter().filter(|it| matches!(it.finding, Finding::Same(_))).count();
        let differing = reports.iter().filter(|it| it.finding.difference().is_some());
        let differing: Vec<MemberId> = differing.map(|it| it.member).collect();
        comparison.same.set(i64::try_from(same).unwrap_or(i64::MAX));
        comparison.differing.set(i64::try_from(differing.len()).unwrap_or(i64::MAX));
        let voters = self.voters();
        let verdict = outvoted(self.id, &voters, &reports);
        match &verdict {
            Some(verdict) if self.findings().separates(verdict.finding) => {
                self.history.exclude(Exclusion::Differs, &describe(verdict));
            }
            _ if differing.is_empty() => {}
            _ => comparison.quiet.log(|hidden| {
                tracing::error!(
                    "local-member-id" = %self.id,
                    "remote-peer-ids" = listed(&differing),
                    hidden,
                    "this member and a peer hold different data; the member that differs from a \
                     majority stops. If neither member stops, start the missing members, or \
                     start the member that has the right data with --force-new-cluster, and run \
                     `etcd rejoin` on the others"
                );
            }),
        }
        let found: Vec<_> = reports.iter().map(|it| (it.member, it.finding)).collect();
        let own = Arrival { own: self.id, leader: None, voters: &voters, is_filled: false };
        let dissent = match verdict {
            Some(_) => Dissent::Outvoted,
            None if differing.is_empty() || own.may_serve(&found) => Dissent::None,
            None => Dissent::Undecided,
        };
        comparison.dissent.send_if_modified(|it| std::mem::replace(it, dissent) != dissent);
    }
}

fn listed(members: &[MemberId]) -> String {
    members.iter().map(MemberId::to_string).collect::<Vec<_>>().join(", ")
}

fn describe(verdict: &Outvoted) -> String {
    let members = listed(&verdict.by);
    let index = verdict.finding.difference().unwrap_or_default();
    if let Finding::Forked(_) = verdict.finding {
        format!(
            "the members {members} have applied different entries up to entry {index}, which can \
             happen if a data directory was restored from a copy"
        )
    } else {
        format!("the members {members} have different keys, leases or users at entry {index}")
    }
}

/// Waits until an entry requests a baseline, and reads it.
async fn read_baseline(reader: &Reader, stop: &Stop) {
    let source = reader.requested_baseline().await;
    let index = source.index();
    let began = Instant::now();
    let reader = reader.clone();
    let stop = stop.clone();
    let read = run_blocking(move || reader.read_baseline(&source, || stop.is_stopped())).await;
    match read.and_then(|read| read.map_err(std::io::Error::other)) {
        Ok(true) => {
            let took = Instant::now() - began;
            tracing::info!(index, ?took, "hashed the store to compare it with the other members");
        }
        Ok(false) => {}
        Err(error) => tracing::error!(index, %error, "failed to read the store for a comparison"),
    }
}
