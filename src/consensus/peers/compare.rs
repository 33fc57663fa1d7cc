//! The call by which a member compares its data with that of another one.

use tokio::time::timeout;
use tonic::metadata::MetadataMap;

use super::connections::{Links, PeerChannel};
use super::findings::{Findings, Responder};
use super::key_hash::{HASH_KV_TIMEOUT, comparable_keys};
use super::network::Network;
use etcd_base::tasks::blocking::run_blocking;
use etcd_base::types::ids::MemberId;
use etcd_lifecycle::{Baseline, Content, Finding, Report, Route, Trail};
use etcd_proto::peer::checks_client::ChecksClient;
use etcd_proto::peer::raft_client::RaftClient;
use etcd_proto::peer::{
    Agreement, CompareAnswer, CompareQuestion, ForkReport, KvHashQuestion, Standing, compare_answer,
};
use etcd_state::Reader;

/// The result of comparing this member with one other.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Compared {
    pub(crate) finding: Finding,
    pub(crate) needs_baseline: bool,
}

/// How far a comparison goes for two members without a common baseline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Depth {
    /// It reads no file.
    Hashes,
    /// It reads the keys of a member that has no baseline, because a snapshot is about to replace them.
    Keys,
}

/// Compares this member with others.
#[derive(Clone)]
pub(crate) struct Comparer {
    links: Links,
    reader: Reader,
}

impl Network {
    pub(crate) fn comparer(&self) -> Comparer {
        Comparer { links: self.links.clone(), reader: self.reader.clone() }
    }
}

impl Comparer {
    /// Compares this member with `member`, and records the finding. `None` if it does not respond.
    pub(crate) async fn compare(&self, member: MemberId, depth: Depth) -> Option<Compared> {
        let history = self.links.history()?;
        let findings = history.findings();
        let channel = self.links.to(member.0)?;
        let earlier = findings.begun(member);
        let was_tunnelled = self.links.is_tunnelled(member);
        let fork = match findings.compared(member) {
            Some((process, Finding::Forked(index))) => {
                Some(ForkReport { process, index, standing: Some(standing(findings)) })
            }
            _ => None,
        };
        let Content { applied, since, .. } = self.reader.content_at(0);
        let question = CompareQuestion { applied, since, fork };
        let mut client = RaftClient::new(channel.clone());
        let limit = 2 * self.links.identity().ping_timeout;
        let response = match timeout(limit, client.compare(question)).await {
            Ok(Ok(response)) => response.into_inner(),
            failed => {
                if let Ok(Err(status)) = failed {
                    history.heed_refusal(member, &status);
                }
                findings.missed(member);
                return None;
            }
        };
        let is_tunnelled = was_tunnelled || self.links.is_tunnelled(member);
        let route = if is_tunnelled { Route::Tunnel } else { Route::Listed };
        let mut compared = judge(findings, &self.reader, &response);
        if depth == Depth::Keys
            && compared.finding == Finding::Pending
            && content_of(&response).baseline == Baseline::Missing
            && self.has_other_keys(channel, response.revision).await
        {
            compared.finding = Finding::Differs(response.index);
        }
        findings.set_baselines(member, [since, response.since]);
        let responder = Responder { process: response.process, route, earlier };
        let report = report(member, compared.finding, response.standing);
        Some(Compared { finding: findings.record(&responder, report), ..compared })
    }

    /// Whether both members can hash their keys up to the other's `revision`, with different results.
    async fn has_other_keys(&self, channel: PeerChannel, revision: i64) -> bool {
        let revision = revision.min(self.reader.revision());
        let reader = self.reader.clone();
        let mut client = ChecksClient::new(channel);
        let (own, theirs) = tokio::join!(
            run_blocking(move || reader.hash_kv(revision)),
            timeout(HASH_KV_TIMEOUT, client.kv_hash(KvHashQuestion { revision })),
        );
        let (Ok(Ok(own)), Ok(Ok(theirs))) = (own, theirs) else { return false };
        comparable_keys(&own, theirs.get_ref()).is_ok_and(|theirs| theirs != own.hash)
    }
}

fn report(member: MemberId, finding: Finding, standing: Option<Standing>) -> Report {
    let Standing { voters, agreed } = standing.unwrap_or_default();
    let agreed = agreed.iter().map(|it| (MemberId(it.member), it.index)).collect();
    Report { member, finding, agreed, voters: voters.into_iter().map(MemberId).collect() }
}

fn standing(findings: &Findings) -> Standing {
    let agreement = |report: Report| match report.finding {
        Finding::Same(index) => Some(Agreement { member: report.member.0, index }),
        _ => None,
    };
    Standing {
        voters: findings.voters().iter().map(|id| id.0).collect(),
        agreed: findings.reports().into_iter().filter_map(agreement).collect(),
    }
}

fn judge(findings: &Findings, reader: &Reader, response: &CompareAnswer) -> Compared {
    let own = reader.content_at(response.index);
    let theirs = content_of(response);
    let trail = Trail::parse(&response.trail);
    let fork = trail.and_then(|theirs| findings.trail().with(|own| own.fork_from(&theirs)));
    let found = fork.map_or_else(|| own.compare(&theirs, response.index), Finding::Forked);
    let finding = match response.caller {
        Some(compare_answer::Caller::ForkedAt(index)) => Finding::Forked(index),
        Some(compare_answer::Caller::DiffersAt(index)) => Finding::Differs(index).then(found),
        None => found,
    };
    let needs_baseline = finding == Finding::Pending && own.needs_baseline_with(&theirs);
    Compared { finding, needs_baseline }
}

fn content_of(response: &CompareAnswer) -> Content {
    let baseline = match response.baseline {
        Some(compare_answer::Baseline::Known(hash)) => Baseline::Known(hash),
        Some(compare_answer::Baseline::Reading(true)) => Baseline::Reading,
        Some(compare_answer::Baseline::Reading(false)) => Baseline::Unreadable,
        None => Baseline::Missing,
    };
    Content { applied: response.applied, since: response.since, baseline, hash: response.hash }
}

/// What this member says to the caller `from`.
pub(super) fn respond(
    findings: &Findings,
    reader: &Reader,
    from: MemberId,
    metadata: &MetadataMap,
    question: CompareQuestion,
) -> CompareAnswer {
    let index = question.applied.min(reader.applied_index());
    let Content { applied, since, baseline, hash } = reader.content_at(index);
    findings.set_baselines(from, [since, question.since]);
    if let Some(fork) = question.fork.filter(|fork| fork.process == findings.process()) {
        findings.record_caller(metadata, report(from, Finding::Forked(fork.index), fork.standing));
    }
    CompareAnswer {
        process: findings.process(),
        index,
        applied,
        revision: reader.revision(),
        trail: findings.trail().with(|trail| trail.excerpt(question.applied)).to_string(),
        since,
        hash,
        baseline: match baseline {
            Baseline::Known(hash) => Some(compare_answer::Baseline::Known(hash)),
            Baseline::Reading => Some(compare_answer::Baseline::Reading(true)),
            Baseline::Unreadable => Some(compare_answer::Baseline::Reading(false)),
            Baseline::Missing => None,
        },
        caller: match findings.of_caller(from, metadata) {
            Some(Finding::Forked(index)) => Some(compare_answer::Caller::ForkedAt(index)),
            Some(Finding::Differs(index)) => Some(compare_answer::Caller::DiffersAt(index)),
            _ => None,
        },
        standing: Some(standing(findings)),
    }
}
