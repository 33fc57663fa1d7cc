//! `--force-new-cluster`: turns a member whose cluster lost its quorum into a single-member
//! cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use openraft::storage::RaftLogStorage;
use openraft::{EntryPayload, RaftLogReader};

use super::applying::apply::{Durable, applied_state};
use super::error::ConsensusError;
use super::membership::{Member, members_of};
use super::raft::log_store::LogStore;
use super::raft::types::{LogEntry, LogId, Membership, Peer, StoredMembership, Vote, position};
use super::restore::term_after;
use etcd_base::types::ids::MemberId;
use etcd_state::Machine;
use etcd_storage::wal::{Recovered, Wal};

/// The peer URLs that etcd assumes for a member that is missing from its own membership.
const UNKNOWN: [&str; 2] = ["http://localhost:2380", "http://localhost:7001"];

/// The members that a store knows before Raft has started: those that a forced start would leave.
pub async fn stored_members(
    wal: &Wal,
    recovered: &Recovered,
    machine: &mut Machine,
    id: MemberId,
) -> Result<Vec<Member>, ConsensusError> {
    let mut log = LogStore::new(wal.clone(), recovered, id).map_err(ConsensusError::Log)?;
    let applied = applied_state(machine).map_err(ConsensusError::Log)?.membership;
    let logged = unapplied(&mut log, &applied).await.map_err(ConsensusError::Log)?;
    Ok(members_of(&logged.unwrap_or(applied)))
}

/// Whether a forced start takes `id` away from other members. Both the state and the log count: the
/// state may lack an addition, and a removal in the log may not be committed.
pub(super) async fn has_others(
    log: &mut LogStore,
    applied: &StoredMembership,
    id: MemberId,
) -> io::Result<bool> {
    let lists_others = |members: &StoredMembership| members.nodes().any(|(it, _)| *it != id.0);
    Ok(lists_others(applied) || unapplied(log, applied).await?.as_ref().is_some_and(lists_others))
}

/// The last membership entry in the log, if it is newer than `applied`.
async fn unapplied(
    log: &mut LogStore,
    applied: &StoredMembership,
) -> io::Result<Option<StoredMembership>> {
    let last = log.last()?;
    Ok(newest(log, last).await?.filter(|it| it.log_id() > applied.log_id()))
}

/// The term and the index at which a stored log ends, as a running member would report them.
pub fn stored_last_entry(
    wal: &Wal,
    recovered: &Recovered,
    id: MemberId,
) -> Result<(u64, u64), ConsensusError> {
    let log = LogStore::new(wal.clone(), recovered, id).map_err(ConsensusError::Log)?;
    let last = log.last().map_err(ConsensusError::Log)?;
    Ok(last.map_or((0, 0), |id| (id.leader_id.term, position(id))))
}

/// Appends a membership entry in which `id` is the only member.
///
/// Unlike etcd, this keeps the entries after the stored commit index: that index may be stale, and
/// those entries may have been acknowledged to clients.
pub(super) async fn forget_others(
    log: &mut LogStore,
    state: &Durable,
    id: MemberId,
) -> io::Result<()> {
    let kept = log.last()?;
    let last = kept.max(state.applied);
    // If the member crashed between installing a snapshot and purging its log, purge the log now.
    if let Some(received) = last
        && last > kept
    {
        log.purge(received).await?;
    }
    let known = newest(log, last).await?.unwrap_or_else(|| state.membership.clone());
    let peer = known.membership().get_node(&id.0).cloned().unwrap_or_else(|| Peer {
        name: String::new(),
        peer_urls: UNKNOWN.map(str::to_owned).to_vec(),
        replaces: 0,
    });
    let term = last.map_or(0, |id| id.leader_id.term);
    let log_id = LogId::new_term_index(term, last.map_or(0, |id| id.index + 1));
    let voters = vec![BTreeSet::from([id.0])];
    let membership =
        Membership::new(voters, BTreeMap::from([(id.0, peer)])).map_err(io::Error::other)?;
    // Skip ahead in terms: the other members may have reached terms that this member never saw.
    let voted = log.newest().term().max(term);
    log.save_vote(&Vote::new(term_after(voted), id.0)).await?;
    tracing::info!(member = %id, index = log_id.index + 1, "forcing restart member");
    log.append_durably(LogEntry { log_id, payload: EntryPayload::Membership(membership) }).await
}

/// The last membership entry in the log, if any.
async fn newest(log: &mut LogStore, last: Option<LogId>) -> io::Result<Option<StoredMembership>> {
    let end = last.map_or(0, |last| last.index + 1);
    let mut from = 0;
    let mut newest = None;
    while from < end {
        let entries = log.limited_get_log_entries(from, end).await?;
        let Some(read) = entries.last().map(|entry| entry.log_id.index + 1) else { break };
        for entry in entries {
            if let EntryPayload::Membership(membership) = entry.payload {
                newest = Some(StoredMembership::new(Some(entry.log_id), membership));
            }
        }
        from = read;
    }
    Ok(newest)
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_storage::wal::WalOptions;

    const ID: fn(u64) -> LogId = |index| LogId::new_term_index(2, index);

    fn configuration(ids: &[u64]) -> Membership {
        let peer = |id: &u64| Peer {
            name: format!("m{id}"),
            peer_urls: vec![format!("http://{id}:1")],
            replaces: 0,
        };
        let nodes: BTreeMap<u64, Peer> = ids.iter().map(|id| (*id, peer(id))).collect();
        Membership::new(vec![ids.iter().copied().collect()], nodes).unwrap()
    }

    #[tokio::test]
    async fn other_members_count_whether_the_state_or_the_rest_of_the_log_lists_them() {
        let id = MemberId(2);
        let dir = tempfile::tempdir().unwrap();
        let (wal, recovered) = Wal::open(dir.path(), WalOptions::default()).unwrap();
        let mut log = LogStore::new(wal, &recovered, id).unwrap();
        let entry = |index, ids: &[u64]| LogEntry {
            log_id: ID(index),
            payload: EntryPayload::Membership(configuration(ids)),
        };
        let state = |index, ids: &[u64]| StoredMembership::new(Some(ID(index)), configuration(ids));
        log.append_durably(entry(0, &[2])).await.unwrap();
        assert!(!has_others(&mut log, &StoredMembership::default(), id).await.unwrap());

        log.append_durably(entry(1, &[1, 2])).await.unwrap();
        assert!(has_others(&mut log, &StoredMembership::default(), id).await.unwrap());
        assert!(has_others(&mut log, &state(0, &[2]), id).await.unwrap());
        assert!(!has_others(&mut log, &state(5, &[2]), id).await.unwrap(), "a later snapshot");

        log.append_durably(entry(2, &[2])).await.unwrap();
        assert!(has_others(&mut log, &state(1, &[1, 2]), id).await.unwrap());
        assert!(!has_others(&mut log, &state(2, &[2]), id).await.unwrap());
    }

    #[tokio::test]
    async fn entries_not_known_to_be_committed_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let (wal, recovered) = Wal::open(dir.path(), WalOptions::default()).unwrap();
        let mut log = LogStore::new(wal, &recovered, MemberId(2)).unwrap();
        let founded = EntryPayload::Membership(configuration(&[1, 2, 3]));
        log.append_durably(LogEntry { log_id: ID(0), payload: founded }).await.unwrap();
        // The old leader acknowledged this entry to a client, but this member never saw it
        // committed.
        log.append_durably(LogEntry { log_id: ID(1), payload: EntryPayload::Blank }).await.unwrap();
        let state = Durable { applied: Some(ID(0)), membership: StoredMembership::default() };

        forget_others(&mut log, &state, MemberId(2)).await.unwrap();
        let entries = log.limited_get_log_entries(0, 9).await.unwrap();
        let ids: Vec<LogId> = entries.iter().map(|entry| entry.log_id).collect();
        assert_eq!(ids, [ID(0), ID(1), ID(2)]);
        let EntryPayload::Membership(alone) = &entries[2].payload else { panic!("no members") };
        assert_eq!(*alone, configuration(&[2]));
    }

    #[tokio::test]
    async fn a_log_behind_an_installed_snapshot_continues_after_it() {
        let dir = tempfile::tempdir().unwrap();
        let (wal, recovered) = Wal::open(dir.path(), WalOptions::default()).unwrap();
        let mut log = LogStore::new(wal, &recovered, MemberId(2)).unwrap();
        log.append_durably(LogEntry { log_id: ID(0), payload: EntryPayload::Blank }).await.unwrap();
        let membership = StoredMembership::new(Some(ID(5)), configuration(&[1, 2, 3]));
        let state = Durable { applied: Some(ID(7)), membership };

        forget_others(&mut log, &state, MemberId(2)).await.unwrap();
        let entries = log.limited_get_log_entries(8, 9).await.unwrap();
        let ids: Vec<LogId> = entries.iter().map(|entry| entry.log_id).collect();
        assert_eq!(ids, [ID(8)]);
    }
}
