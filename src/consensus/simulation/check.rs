//! The final checks of a simulation: all members hold the same state, and clients saw a
//! linearizable history.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use super::checker;
use super::client::name;
use super::member::{HEARTBEAT, Running};
use super::operation::{Operation, Value};
use super::recording::{Acknowledged, History, number};
use super::run::LEADER;
use super::world::World;
use etcd_base::types::ids::MemberId;
use etcd_base::types::range::KeyRange;
use etcd_lifecycle::Finding;
use etcd_proto::mvccpb;
use etcd_state::reader::Limits;

/// The revision of the first write.
pub(super) const FIRST_REVISION: i64 = 2;

/// A put (with its value) or a delete of a key at a revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) revision: i64,
    key: String,
    value: Option<Value>,
}

impl Event {
    pub(super) fn of(event: &mvccpb::Event) -> Self {
        let kv = event.kv.as_ref().unwrap();
        Self {
            revision: kv.mod_revision,
            key: String::from_utf8(kv.key.to_vec()).unwrap(),
            value: (event.r#type == 0).then(|| number(&kv.value)),
        }
    }
}

/// Checks that the members' own comparison finds all of them to be the same.
pub(super) async fn comparisons(members: &[Arc<Running>]) -> Result<(), String> {
    for member in members {
        let findings = member.node.history.findings();
        let same =
            || findings.reports().into_iter().filter(|it| matches!(it.finding, Finding::Same(_)));
        let compared = async {
            while same().count() + 1 < members.len() {
                tokio::time::sleep(HEARTBEAT).await;
            }
        };
        let compared = tokio::time::timeout(3 * LEADER, compared).await;
        compared.map_err(|_| format!("equal members have found {:?}", findings.reports()))?;
    }
    Ok(())
}

/// Checks that all members have the same rolling hash and key hash.
pub(super) fn members(members: &[Arc<Running>]) -> Result<(), String> {
    let first = facts(&members[0]);
    for (index, member) in members.iter().enumerate().skip(1) {
        let other = facts(member);
        if other != first {
            return Err(format!("member 0 holds {first:?}\nmember {index} holds {other:?}"));
        }
    }
    Ok(())
}

/// Checks that every member has exactly `all` as voters, with no learner and no joint
/// configuration.
pub(super) fn voters(members: &[Arc<Running>], mut all: Vec<MemberId>) -> Result<(), String> {
    all.sort_unstable();
    for member in members {
        let known = member.node.members();
        let mut ids: Vec<MemberId> = known.iter().map(|member| member.id).collect();
        ids.sort_unstable();
        if ids != all || member.is_joint() || known.iter().any(|member| member.is_learner) {
            return Err(format!("members are {all:?}, but one knows {known:?}"));
        }
    }
    Ok(())
}

fn facts(member: &Running) -> String {
    let applied = member.reader.applied_hash();
    let stored = member.reader.hash_kv(0).unwrap();
    format!("{applied:?} {stored:?}")
}

/// The events since the last compaction, which must be the same on all members.
pub(super) fn stored_history(members: &[Arc<Running>]) -> Result<Vec<Event>, String> {
    let history = history(&members[0]);
    for member in &members[1..] {
        if let Some((one, other)) = history.iter().zip(&self::history(member)).find(|(a, b)| a != b)
        {
            return Err(format!("members hold different histories: {one:?} and {other:?}"));
        }
    }
    Ok(history)
}

/// Checks that the clients' history is linearizable and that no acknowledged write was lost.
pub(super) fn check_history(clients: &History, history: &[Event]) -> Result<(), String> {
    for written in &clients.acknowledged {
        is_there(written, history)?;
    }
    let mut done = BTreeSet::new();
    if let Some(again) = history.iter().find(|it| it.value.is_some_and(|it| !done.insert(it))) {
        return Err(format!("applied twice: {again:?}"));
    }
    // Drop the writes with an unknown outcome that never reached the store.
    let happened = |operation: &&Operation| {
        operation.known() || operation.writes().is_none_or(|value| done.contains(&value))
    };
    let operations: Vec<Operation> = clients.operations.iter().filter(happened).copied().collect();
    checker::check(&operations).map_err(|operations| {
        let lines: Vec<String> = operations.iter().map(|clients| format!("{clients:?}")).collect();
        format!("not linearizable:\n{}", lines.join("\n"))
    })
}

fn is_there(written: &Acknowledged, history: &[Event]) -> Result<(), String> {
    let index = history.binary_search_by_key(&written.revision, |event| event.revision);
    let event = index.ok().map(|index| &history[index]);
    let found =
        event.is_some_and(|event| event.key == name(written.key) && event.value == written.value);
    if found {
        return Ok(());
    }
    Err(format!("lost: {written:?}, at its revision there is {event:?}"))
}

/// Every event on the clients' keys, read from a member's MVCC history.
fn history(member: &Running) -> Vec<Event> {
    let reader = &member.reader;
    let mut events = Vec::new();
    let mut next = FIRST_REVISION.max(reader.compacted() + 1);
    while next <= reader.revision() {
        let range = KeyRange::prefix(Bytes::from_static(b"key"));
        let page = reader.history(&range, next, reader.revision(), Limits::default()).unwrap();
        next = page.next;
        for revision in page.revisions {
            events.extend(revision.events.iter().map(Event::of));
        }
    }
    events
}

/// Checks Raft's election safety: at most one leader per term.
pub(super) struct LeaderHistory {
    world: Arc<World>,
    leaders: Mutex<BTreeMap<u64, MemberId>>,
}

impl LeaderHistory {
    pub(super) fn new(world: &Arc<World>) -> Self {
        Self { world: Arc::clone(world), leaders: Mutex::default() }
    }

    /// Records that `member` leads in `term`, and fails the simulation if another member did.
    pub(super) fn leads(&self, term: u64, member: MemberId) {
        let mut leaders = self.leaders.lock();
        let known = *leaders.entry(term).or_insert_with(|| {
            self.world.note(format_args!("{member} leads term {term}"));
            member
        });
        if known != member {
            self.world.fail(format!("members {known} and {member} both lead in term {term}"));
        }
    }

    pub(super) fn count(&self) -> usize {
        self.leaders.lock().len()
    }
}
