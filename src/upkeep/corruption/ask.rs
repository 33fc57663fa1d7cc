//! Asking all members for the hash of what they hold, at a place that all of them have passed.

use std::time::Duration;

use futures::future::join_all;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Response, Status};

use super::quorum_verdict::{Held, Verdict, judge};
use crate::consensus::{Node, PeerChannel};
use crate::proto::peer::checks_client::ChecksClient;
use crate::proto::peer::{AppliedHashAnswer, AppliedHashQuestion, KvHashAnswer, KvHashQuestion};
use crate::state::reader::Hash;
use crate::state::{AppliedHash, Reader};
use crate::types::ids::MemberId;

/// Longest time for a hash that is at hand.
const AT_HAND: Duration = Duration::from_secs(2);
/// Longest time for a hash over everything: enough to read the largest store etcd recommends.
const READING: Duration = Duration::from_secs(120);

/// Between polls of members that have yet to apply an entry.
const CATCH_UP_POLL: Duration = Duration::from_millis(50);

/// What each of the others said, or why it said nothing.
type Answers<T> = Vec<(MemberId, Result<T, String>)>;

/// What one comparison found.
#[derive(Debug)]
pub(super) struct Round {
    /// What was compared, and where: an entry or a revision.
    pub(super) what: Compared,
    /// What members hold, this one first.
    pub(super) held: Vec<Held>,
    /// Members that could not be compared, and why.
    pub(super) skipped: Vec<(MemberId, String)>,
}

/// What is compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Compared {
    /// The hashes over all that was applied, at this entry.
    Applied(u64),
    /// The hashes over all keys, at this revision.
    Keys(i64),
    /// The revisions that members have reached at this entry.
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
        for (place, held) in self.held.iter().enumerate() {
            let before = if place == 0 { "" } else { ", " };
            write!(f, "{before}{held}")?;
        }
        Ok(())
    }
}

impl Round {
    /// The verdict of the hashes about all members that were asked.
    pub(super) fn verdict(&self) -> Verdict {
        judge(&self.held, self.members())
    }

    /// How many members there are.
    pub(super) fn members(&self) -> usize {
        self.held.len() + self.skipped.len()
    }

    /// Enters what a member said.
    fn enter(&mut self, member: MemberId, hash: Result<u64, String>) {
        match hash {
            Ok(hash) => self.held.push(Held { member, hash }),
            Err(why) => self.skipped.push((member, why)),
        }
    }
}

/// Asks in the name of one member.
#[derive(Clone)]
pub(super) struct HashPeers {
    pub(super) node: Node,
    pub(super) reader: Reader,
}

impl HashPeers {
    /// Compares the hashes that members keep as they apply: nothing is read for it.
    pub(super) async fn applied(&self) -> Round {
        let newest = self.applied_hashes(0).await;
        // A member that has applied nothing yet has nothing to compare, and zero asks for the newest.
        let oldest = self.reader.oldest_applied_hash().max(1);
        let own = self.reader.applied_hash().applied;
        let at = meeting(own, oldest, &newest, |told| told.index);
        let what = Compared::Applied(at);
        let mut round = Round { what, held: Vec::new(), skipped: Vec::new() };
        let Some(ours) = self.reader.applied_hash_at(at) else {
            let why = "this member has gone too far meanwhile, or has taken over another state";
            round.skipped =
                newest.into_iter().map(|(member, _)| (member, why.to_owned())).collect();
            return round;
        };
        round.enter(self.node.id(), Ok(ours.hash));
        for (member, told) in self.applied_hashes(at).await {
            round.enter(member, told.and_then(|told| comparable(&ours, &told)));
        }
        round
    }

    /// Compares the hashes over all keys, for which every member reads all of them.
    ///
    /// # Errors
    /// Why this member has no hash itself.
    pub(super) async fn keys(&self) -> Result<Round, String> {
        let newest = self.applied_hashes(0).await;
        let oldest = self.reader.compacted().max(1);
        let at = meeting(self.reader.revision(), oldest, &newest, |told| told.revision);
        self.keys_at(at).await
    }

    /// Compares the records that the last compaction kept. Those that were overwritten since are still served, but
    /// are in no hash of a later revision.
    ///
    /// # Errors
    /// Why this member has no hash itself.
    pub(super) async fn compacted_keys(&self) -> Result<Round, String> {
        self.keys_at(self.reader.compacted()).await
    }

    async fn keys_at(&self, at: i64) -> Result<Round, String> {
        let reader = self.reader.clone();
        let question = KvHashQuestion { revision: at };
        let (ours, told) = tokio::join!(
            spawn_blocking(move || reader.hash_kv(at)),
            self.ask(READING, move |mut client| async move { client.kv_hash(question).await })
        );
        let ours = ours.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
        let own = Held { member: self.node.id(), hash: u64::from(ours.hash) };
        let mut round = Round { what: Compared::Keys(at), held: vec![own], skipped: Vec::new() };
        for (member, told) in told {
            round.enter(member, told.and_then(|told| comparable_keys(&ours, &told)));
        }
        Ok(round)
    }

    /// Compares the revisions of members that rest at the same entry. Hashes are taken at a revision that all have, so
    /// they miss a member whose history is only shorter or longer.
    pub(super) async fn revisions(&self) -> Round {
        let (index, revision) = (self.reader.applied_hash().applied, self.reader.revision());
        // A member reads its index before its revision: only a second response shows that the two belong together.
        let (first, second) = (self.applied_hashes(0).await, self.applied_hashes(0).await);
        let what = Compared::Revisions(index);
        let mut round = Round { what, held: Vec::new(), skipped: Vec::new() };
        let moving = || "it does not rest at this entry".to_owned();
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

    /// The other members that have applied what this one has by now. Waits a moment for those that respond and lag,
    /// since without them a quorum may be missing that could name a wrong member.
    pub(super) async fn caught_up(&self) -> Vec<MemberId> {
        let (index, deadline) = (self.reader.applied_hash().applied, Instant::now() + AT_HAND);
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

    async fn applied_hashes(&self, index: u64) -> Answers<AppliedHashAnswer> {
        let question = AppliedHashQuestion { index };
        self.ask(AT_HAND, move |mut client| async move { client.applied_hash(question).await })
            .await
    }

    /// Asks all other members at once.
    async fn ask<T, F>(
        &self,
        limit: Duration,
        call: impl Fn(ChecksClient<PeerChannel>) -> F,
    ) -> Answers<T>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let own = self.node.id();
        let others = self.node.members().into_iter().map(|member| member.id);
        let asked = others.filter(|id| *id != own).map(|id| {
            let channel = self.node.peer(id);
            let called = channel.map(|channel| timeout(limit, call(ChecksClient::new(channel))));
            async move {
                let Some(called) = called else {
                    return (id, Err("its addresses are not known yet".to_owned()));
                };
                let told = match called.await {
                    Ok(told) => told.map(Response::into_inner).map_err(|s| s.message().to_owned()),
                    Err(_) => Err(format!("no answer within {limit:?}")),
                };
                (id, told)
            }
        });
        join_all(asked).await
    }
}

/// The newest entry that all comparable members have applied.
fn meeting<T, P: Ord + Copy>(own: P, oldest: P, told: &Answers<T>, place: impl Fn(&T) -> P) -> P {
    let others = told.iter().filter_map(|(_, told)| told.as_ref().ok()).map(place);
    others.filter(|place| *place >= oldest).fold(own, Ord::min)
}

fn comparable(ours: &AppliedHash, told: &AppliedHashAnswer) -> Result<u64, String> {
    if told.unknown || told.index != ours.applied {
        let (wanted, has) = (ours.applied, told.index);
        return Err(format!("it is at entry {has} and does not know its hash at entry {wanted}"));
    }
    if told.since != ours.since {
        let (theirs, ours) = (told.since, ours.since);
        return Err(format!("its hash begins after entry {theirs}, this member's after {ours}"));
    }
    Ok(told.hash)
}

fn comparable_keys(ours: &Hash, told: &KvHashAnswer) -> Result<u64, String> {
    if told.unknown {
        let revision = ours.revision;
        return Err(format!("it has revision {revision} not yet, or not any more"));
    }
    if told.compacted != ours.compacted {
        let (theirs, ours) = (told.compacted, ours.compacted);
        return Err(format!("it is compacted at revision {theirs}, this member at {ours}"));
    }
    if told.v2_trimmed != ours.v2_trimmed {
        let (theirs, ours) = (told.v2_trimmed, ours.v2_trimmed);
        return Err(format!("its v2 history begins at revision {theirs}, this member's at {ours}"));
    }
    Ok(u64::from(told.hash))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_meet_where_all_that_matter_have_been() {
        let told = |places: &[Option<u64>]| -> Answers<u64> {
            let say = |place: &Option<u64>| (MemberId(1), place.ok_or_else(|| "gone".to_owned()));
            places.iter().map(say).collect()
        };
        let meet = |places: &[Option<u64>]| meeting(100, 90, &told(places), |place| *place);
        assert_eq!(meet(&[]), 100);
        assert_eq!(meet(&[Some(101), Some(150)]), 100);
        assert_eq!(meet(&[Some(95), None, Some(99)]), 95);
        // One that lags too much must not keep the others from being compared.
        assert_eq!(meet(&[Some(50), Some(97)]), 97);
    }

    #[test]
    fn only_like_is_compared_with_like() {
        let ours = AppliedHash { applied: 9, since: 3, hash: 5 };
        let told = AppliedHashAnswer { index: 9, since: 3, hash: 6, ..Default::default() };
        assert_eq!(comparable(&ours, &told), Ok(6));
        assert!(comparable(&ours, &AppliedHashAnswer { since: 0, ..told }).is_err());
        assert!(comparable(&ours, &AppliedHashAnswer { unknown: true, ..told }).is_err());
        assert!(comparable(&ours, &AppliedHashAnswer { index: 8, ..told }).is_err());
        let ours = Hash { hash: 5, compacted: 2, v2_trimmed: 0, revision: 7, current: 8 };
        let told = KvHashAnswer { unknown: false, hash: 6, compacted: 2, v2_trimmed: 0 };
        assert_eq!(comparable_keys(&ours, &told), Ok(6));
        assert!(comparable_keys(&ours, &KvHashAnswer { compacted: -1, ..told }).is_err());
        assert!(comparable_keys(&ours, &KvHashAnswer { v2_trimmed: 4, ..told }).is_err());
        assert!(comparable_keys(&ours, &KvHashAnswer { unknown: true, ..told }).is_err());
    }
}
