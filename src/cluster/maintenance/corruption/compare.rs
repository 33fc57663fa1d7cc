//! Collects the hashes of all members at an index or revision that all of them have reached.

use std::time::Duration;

use futures::future::join_all;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Response, Status};

use super::quorum_verdict::{MemberHash, Verdict, judge};
use etcd_base::types::ids::MemberId;
use etcd_consensus::{HASH_KV_TIMEOUT, Node, PeerChannel, comparable_keys};
use etcd_proto::peer::checks_client::ChecksClient;
use etcd_proto::peer::{AppliedHashAnswer, AppliedHashQuestion, KvHashQuestion};
use etcd_state::{AppliedHash, Reader};

/// Timeout for a hash that a member already has in memory.
const CACHED_HASH_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval between polls of members that have yet to apply an entry.
const CATCH_UP_POLL: Duration = Duration::from_millis(50);

/// Each other member's response to a hash request, or the reason why there is none.
type Responses<T> = Vec<(MemberId, Result<T, String>)>;

/// The result of one hash comparison between members.
#[derive(Debug)]
pub(super) struct Round {
    pub(super) what: Compared,
    /// The hash of each compared member, starting with this one.
    pub(super) held: Vec<MemberHash>,
    /// Members that could not be compared, and why.
    pub(super) skipped: Vec<(MemberId, String)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Compared {
    /// The members' rolling hashes of all applied changes were compared at this log index.
    Applied(u64),
    /// The members' `HashKV` results were compared at this revision.
    Keys(i64),
    /// The members' store revisions were compared at this log index.
    Revisions(u64),
}

impl std::fmt::Display for Compared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Applied(index) => write!(f, "everything applied up to entry {index}"),
            Self::Keys(revision) => write!(f, "all keys at revision {revision}"),
            Self::Revisions(index) => write!(f, "the revision after entry {index}"),
        }
    }
}

impl std::fmt::Display for Round {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        for (position, held) in self.held.iter().enumerate() {
            let before = if position == 0 { "" } else { ", " };
            write!(f, "{before}{held}")?;
        }
        Ok(())
    }
}

impl Round {
    /// Which members, if any, differ from a quorum.
    pub(super) fn verdict(&self) -> Verdict {
        judge(&self.held, self.members())
    }

    pub(super) fn members(&self) -> usize {
        self.held.len() + self.skipped.len()
    }

    fn enter(&mut self, member: MemberId, hash: Result<u64, String>) {
        match hash {
            Ok(hash) => self.held.push(MemberHash { member, hash }),
            Err(reason) => self.skipped.push((member, reason)),
        }
    }
}

/// Requests hashes from the other members and compares them with the local ones.
#[derive(Clone)]
pub(super) struct HashPeers {
    pub(super) node: Node,
    pub(super) reader: Reader,
}

impl HashPeers {
    /// Compares the rolling hashes that members keep while applying, which reads no records.
    pub(super) async fn applied(&self) -> Round {
        let newest = self.applied_hashes(0).await;
        // Start at log index 1: an empty member has nothing to compare, and 0 means the newest
        // hash.
        let oldest = self.reader.oldest_applied_hash().max(1);
        let own = self.reader.applied_hash().applied;
        let at = common_position(own, oldest, &newest, |response| response.index);
        let what = Compared::Applied(at);
        let mut round = Round { what, held: Vec::new(), skipped: Vec::new() };
        let Some(ours) = self.reader.applied_hash_at(at) else {
            let reason = "this member no longer has its hash at that entry: it has applied too \
                many entries since, or installed a snapshot";
            round.skipped =
                newest.into_iter().map(|(member, _)| (member, reason.to_owned())).collect();
            return round;
        };
        round.enter(self.node.id(), Ok(ours.hash));
        for (member, response) in self.applied_hashes(at).await {
            round.enter(member, response.and_then(|response| comparable(&ours, &response)));
        }
        round
    }

    /// Compares the hashes over all keys, for which every member reads all records. Fails if this
    /// member cannot compute its own.
    pub(super) async fn keys(&self) -> Result<Round, String> {
        let newest = self.applied_hashes(0).await;
        let oldest = self.reader.compacted().max(1);
        let at =
            common_position(self.reader.revision(), oldest, &newest, |response| response.revision);
        self.keys_at(at).await
    }

    /// Compares the members' `HashKV` at the last compacted revision. Records overwritten since are
    /// still served, but are in no hash of a later revision.
    pub(super) async fn compacted_keys(&self) -> Result<Round, String> {
        self.keys_at(self.reader.compacted()).await
    }

    async fn keys_at(&self, at: i64) -> Result<Round, String> {
        let reader = self.reader.clone();
        let question = KvHashQuestion { revision: at };
        let (ours, response) = tokio::join!(
            spawn_blocking(move || reader.hash_kv(at)),
            self.call_all(HASH_KV_TIMEOUT, move |mut client| async move {
                client.kv_hash(question).await
            })
        );
        let ours = ours.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        let own = MemberHash { member: self.node.id(), hash: u64::from(ours.hash) };
        let mut round = Round { what: Compared::Keys(at), held: vec![own], skipped: Vec::new() };
        for (member, response) in response {
            let hash = response.and_then(|response| comparable_keys(&ours, &response));
            round.enter(member, hash.map(u64::from));
        }
        Ok(round)
    }

    /// Compares the revisions of members that are idle at the same log index. Hashes are taken at a
    /// common revision, so they miss a member whose history is merely shorter or longer.
    pub(super) async fn revisions(&self) -> Round {
        let index = self.reader.applied_hash().applied;
        let revision = self.reader.revision();
        // Ask twice: a member reads its applied index before its revision, so a write may
        // intervene.
        let first = self.applied_hashes(0).await;
        let second = self.applied_hashes(0).await;
        let what = Compared::Revisions(index);
        let mut round = Round { what, held: Vec::new(), skipped: Vec::new() };
        let moving = || {
            "the revisions cannot be compared: the peer's applied index differs from this \
             member's, or is still changing"
                .to_owned()
        };
        let rests = self.reader.applied_hash().applied == index;
        round.enter(self.node.id(), rests.then_some(revision.cast_unsigned()).ok_or_else(moving));
        for (member, response) in first {
            let is_at_index = |response: &AppliedHashAnswer| response.index == index;
            let rests = second
                .iter()
                .any(|(id, again)| *id == member && again.as_ref().is_ok_and(is_at_index));
            let response = response.ok().filter(|response| rests && is_at_index(response));
            round.enter(member, response.map(|it| it.revision.cast_unsigned()).ok_or_else(moving));
        }
        round
    }

    /// The other members that have applied as much as this one. Waits briefly for those that lag,
    /// since without them there may be no quorum to identify a diverged member.
    pub(super) async fn caught_up(&self) -> Vec<MemberId> {
        let index = self.reader.applied_hash().applied;
        let deadline = Instant::now() + CACHED_HASH_TIMEOUT;
        loop {
            let responses = self.applied_hashes(0).await.into_iter();
            let indexes = responses.filter_map(|(id, response)| Some((id, response.ok()?.index)));
            let (level, behind): (Vec<_>, Vec<_>) = indexes.partition(|(_, has)| *has >= index);
            if behind.is_empty() || Instant::now() >= deadline {
                return level.into_iter().map(|(id, _)| id).collect();
            }
            sleep(CATCH_UP_POLL).await;
        }
    }

    async fn applied_hashes(&self, index: u64) -> Responses<AppliedHashAnswer> {
        let question = AppliedHashQuestion { index };
        self.call_all(CACHED_HASH_TIMEOUT, move |mut client| async move {
            client.applied_hash(question).await
        })
        .await
    }

    /// Makes the same call to all other members concurrently.
    async fn call_all<T, F>(
        &self,
        limit: Duration,
        call: impl Fn(ChecksClient<PeerChannel>) -> F,
    ) -> Responses<T>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let own = self.node.id();
        let others = self.node.members().into_iter().map(|member| member.id);
        let calls = others.filter(|id| *id != own).map(|id| {
            let channel = self.node.peer(id);
            let called = channel.map(|channel| timeout(limit, call(ChecksClient::new(channel))));
            async move {
                let Some(called) = called else {
                    return (id, Err("the peer's addresses are not known yet".to_owned()));
                };
                let response = match called.await {
                    Ok(response) => {
                        response.map(Response::into_inner).map_err(|s| s.message().to_owned())
                    }
                    Err(_) => Err(format!("no response within {limit:?}")),
                };
                (id, response)
            }
        });
        join_all(calls).await
    }
}

/// The newest index or revision that all members have reached, ignoring those behind `oldest`.
fn common_position<T, P: Ord + Copy>(
    own: P,
    oldest: P,
    response: &Responses<T>,
    position: impl Fn(&T) -> P,
) -> P {
    let others = response.iter().filter_map(|(_, response)| response.as_ref().ok()).map(position);
    others.filter(|position| *position >= oldest).fold(own, Ord::min)
}

fn comparable(ours: &AppliedHash, response: &AppliedHashAnswer) -> Result<u64, String> {
    if response.unknown || response.index != ours.applied {
        let wanted = ours.applied;
        let has = response.index;
        return Err(format!(
            "the hashes cannot be compared: the peer is at Raft entry {has} and has no hash \
             recorded for entry {wanted}"
        ));
    }
    if response.since != ours.since {
        let theirs = response.since;
        let ours = ours.since;
        return Err(format!(
            "the hashes cannot be compared: the peer's hash covers the Raft entries after \
             {theirs}, but this member's hash covers the entries after {ours}"
        ));
    }
    Ok(response.hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_are_compared_at_the_newest_common_position() {
        let response = |positions: &[Option<u64>]| -> Responses<u64> {
            let say =
                |position: &Option<u64>| (MemberId(1), position.ok_or_else(|| "gone".to_owned()));
            positions.iter().map(say).collect()
        };
        let meet = |positions: &[Option<u64>]| {
            common_position(100, 90, &response(positions), |position| *position)
        };
        assert_eq!(meet(&[]), 100);
        assert_eq!(meet(&[Some(101), Some(150)]), 100);
        assert_eq!(meet(&[Some(95), None, Some(99)]), 95);
        // A member that lags too far must not keep the others from being compared.
        assert_eq!(meet(&[Some(50), Some(97)]), 97);
    }

    #[test]
    fn hashes_with_different_bases_are_not_compared() {
        let ours = AppliedHash { applied: 9, since: 3, hash: 5 };
        let response = AppliedHashAnswer { index: 9, since: 3, hash: 6, ..Default::default() };
        assert_eq!(comparable(&ours, &response), Ok(6));
        assert!(comparable(&ours, &AppliedHashAnswer { since: 0, ..response }).is_err());
        assert!(comparable(&ours, &AppliedHashAnswer { unknown: true, ..response }).is_err());
        assert!(comparable(&ours, &AppliedHashAnswer { index: 8, ..response }).is_err());
    }
}
