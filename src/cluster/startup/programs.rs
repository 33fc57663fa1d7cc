//! Finds out which program the other members run, while a cluster moves from the Go etcd.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use futures::stream::{self, StreamExt};
use http::StatusCode;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::probe::{self, Dialer};
use super::repair_messages::STANDING_PATH;
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::MemberId;
use etcd_base::types::url::Url;
use etcd_config::Config;
use etcd_consensus::Member;
use etcd_lifecycle::Standing;
use etcd_lifecycle::history::History;
use etcd_net::transport::Credentials;

/// `POST` takes the caller's [`Prepared`] and yields the receiver's, while that one waits.
pub const PREPARED_PATH: &str = "/members/prepared";
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two requests to a member doubles from the first value to the second.
const PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(1)];

/// What a member says of itself once it has built its store beside the Go etcd's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prepared {
    cluster: u64,
    member: u64,
    /// Whether each member is a learner, by ID.
    members: BTreeMap<u64, bool>,
    /// The log index at which `members` holds.
    index: u64,
}

impl Prepared {
    pub fn new(identity: Identity, members: &[Member], index: u64) -> Self {
        let members = members.iter().map(|member| (member.id.0, member.is_learner)).collect();
        Self { cluster: identity.cluster.0, member: identity.member.0, members, index }
    }
}

/// What listens at a member's peer URLs.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Program {
    Go,
    Prepared(Prepared),
    /// This program, with a store that it votes with.
    Running {
        has_quorum: bool,
    },
    /// The reason why it is none of these.
    Unknown(String),
}

/// The other voters that this member cannot count on yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Missing {
    /// How many more are needed for a majority.
    pub count: usize,
    /// The names, IDs and URLs of those that run the Go etcd.
    pub go: Vec<String>,
    /// The rest, each with the reason.
    pub others: Vec<String>,
}

/// This member was stopped before a change of members that another one has.
#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "member {0} has a newer list of members than this member: start the Go etcd on both members \
     again, wait until both are healthy, and repeat the migration"
)]
pub struct StaleMembers(MemberId);

/// Waits until a majority of the voters runs this program. `callers` yields what other members
/// post, which spares the wait for the next request to them.
pub async fn wait_for_majority(
    config: &Config,
    credentials: Option<&Credentials>,
    own: &Prepared,
    members: &[Member],
    callers: &mut mpsc::Receiver<Prepared>,
    mut report: impl FnMut(Missing),
) -> Result<(), StaleMembers> {
    let dialer = Dialer::for_member(config, credentials);
    let others = members.iter().filter(|member| member.id.0 != own.member);
    let mut polls = stream::select_all(others.map(|member| {
        Box::pin(stream::unfold(Duration::ZERO, move |pause| async move {
            sleep(pause).await;
            let program = program_of(member, own, dialer).await;
            Some(((member.id, program), (2 * pause).clamp(PAUSES[0], PAUSES[1])))
        }))
    }));
    let mut programs = BTreeMap::new();
    while let Some(missing) = missing(own, members, &programs)? {
        if programs.len() + 1 >= members.len() {
            report(missing);
        }
        let (id, program) = tokio::select! {
            Some(polled) = polls.next() => polled,
            Some(caller) = callers.recv() => (MemberId(caller.member), Program::Prepared(caller)),
            else => break,
        };
        if own.members.contains_key(&id.0) && id.0 != own.member {
            programs.insert(id, program);
        }
    }
    Ok(())
}

/// `None` once there is a majority.
fn missing(
    own: &Prepared,
    members: &[Member],
    programs: &BTreeMap<MemberId, Program>,
) -> Result<Option<Missing>, StaleMembers> {
    if programs.values().any(|program| *program == Program::Running { has_quorum: true }) {
        return Ok(None);
    }
    let voters = members.iter().filter(|member| !member.is_learner);
    let mut missing = Missing::default();
    let mut ready = 0;
    for voter in voters.clone() {
        let mut other =
            |reason: &str| missing.others.push(format!("{}: {reason}", describe(voter)));
        match programs.get(&voter.id) {
            _ if voter.id.0 == own.member => ready += 1,
            Some(Program::Running { .. }) => ready += 1,
            Some(Program::Prepared(theirs)) if theirs.cluster != own.cluster => {
                other("it belongs to another cluster");
            }
            Some(Program::Prepared(theirs)) if theirs.members == own.members => ready += 1,
            Some(Program::Prepared(theirs)) if theirs.index > own.index => {
                return Err(StaleMembers(voter.id));
            }
            Some(Program::Prepared(_)) => {
                other("the peer has an older list of members than this member")
            }
            Some(Program::Go) => missing.go.push(describe(voter)),
            Some(Program::Unknown(reason)) => other(reason),
            None => {}
        }
    }
    missing.count = (voters.count() / 2 + 1).saturating_sub(ready);
    Ok(Some(missing).filter(|missing| missing.count > 0))
}

/// A member that has found its majority closes its connections, and accepts the next one once it runs.
/// A quick failure is therefore tried again.
async fn program_of(member: &Member, own: &Prepared, dialer: Dialer<'_>) -> Program {
    let began = Instant::now();
    match identify(member, own, dialer).await {
        Program::Unknown(_) if began.elapsed() < TIMEOUT => identify(member, own, dialer).await,
        program => program,
    }
}

async fn identify(member: &Member, own: &Prepared, dialer: Dialer<'_>) -> Program {
    let mut reason = "it has no peer URL".to_owned();
    for url in urls(member) {
        match probe::post(&url, PREPARED_PATH, own, dialer, TIMEOUT).await {
            Ok(prepared @ Prepared { member: id, .. }) if id == member.id.0 => {
                return Program::Prepared(prepared);
            }
            Err(failure) if !failure.is_refusal => {
                reason = failure.reason;
                continue;
            }
            _ => {}
        }
        reason = match probe::get::<Standing>(&url, STANDING_PATH, dialer, TIMEOUT).await {
            Ok(it) if (it.cluster, it.member) != (own.cluster, member.id.0) => {
                "the peer URL responds with an unexpected member ID or cluster ID".to_owned()
            }
            Ok(it) if it.lineage.history == History::Blank => "its store is empty".to_owned(),
            Ok(Standing { has_quorum, .. }) => return Program::Running { has_quorum },
            Err(_) if is_go_etcd(&url, dialer).await => return Program::Go,
            Err(failure) => failure.reason,
        };
    }
    Program::Unknown(reason)
}

/// The names, IDs and URLs of those of `members` that run the Go etcd.
pub async fn go_members(
    config: &Config,
    credentials: Option<&Credentials>,
    members: &[Member],
) -> Vec<String> {
    let dialer = Dialer::for_member(config, credentials);
    let probes = members.iter().map(async |member| {
        let urls = urls(member);
        let found = join_all(urls.iter().map(|url| is_go_etcd(url, dialer))).await;
        found.contains(&true).then(|| describe(member))
    });
    join_all(probes).await.into_iter().flatten().collect()
}

/// Only the Go etcd has the path `/raft`, to which its peers post their messages.
pub(super) async fn is_go_etcd(url: &Url, dialer: Dialer<'_>) -> bool {
    probe::status(url, "/raft", dialer, TIMEOUT).await == Some(StatusCode::METHOD_NOT_ALLOWED)
}

pub(super) fn urls(member: &Member) -> Vec<Url> {
    member.peer_urls.iter().filter_map(|url| Url::parse(url).ok()).collect()
}

fn describe(member: &Member) -> String {
    format!("{} ({} at {})", member.id, member.name, member.peer_urls.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_base::types::ids::ClusterId;

    fn members(voters: u64) -> Vec<Member> {
        let member = |id| Member {
            id: MemberId(id),
            name: format!("m{id}"),
            peer_urls: Vec::new(),
            is_learner: id > voters,
        };
        (1..=voters + 1).map(member).collect()
    }

    fn prepared(member: u64, voters: u64, index: u64) -> Prepared {
        let identity = Identity { member: MemberId(member), cluster: ClusterId(7) };
        Prepared::new(identity, &members(voters), index)
    }

    /// How many voters member 1 of three lacks, beside a learner with the ID 4.
    fn lacks(id: u64, program: Program) -> Result<usize, StaleMembers> {
        let programs = BTreeMap::from([(MemberId(id), program)]);
        Ok(missing(&prepared(1, 3, 10), &members(3), &programs)?.map_or(0, |it| it.count))
    }

    #[test]
    fn only_voters_with_the_same_members_make_a_majority() {
        let stranger = Prepared { cluster: 8, ..prepared(2, 3, 10) };
        for (id, program, count) in [
            (2, Program::Go, 1),
            (2, Program::Prepared(prepared(2, 3, 5)), 0),
            (2, Program::Prepared(prepared(2, 2, 5)), 1),
            (2, Program::Prepared(stranger), 1),
            (4, Program::Prepared(prepared(4, 3, 10)), 1),
            (2, Program::Running { has_quorum: false }, 0),
            (4, Program::Running { has_quorum: false }, 1),
            (4, Program::Running { has_quorum: true }, 0),
        ] {
            assert_eq!(lacks(id, program.clone()).unwrap(), count, "{id}: {program:?}");
        }
        assert!(lacks(2, Program::Prepared(prepared(2, 4, 11))).is_err());
    }
}
