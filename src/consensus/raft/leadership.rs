//! Tracks the current leader and term for the rest of the server, and notices when openraft stops.

use std::sync::Arc;

use openraft::async_runtime::{Instant, WatchReceiver};
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::InstantOf;
use tokio::sync::watch;

use super::silence::Silence;
use super::types::TypeConfig;
use crate::node::Core;
use crate::peers::Links;
use crate::propose::proposer::Shared;
use crate::read::read_index::leads;
use crate::status::Leadership;
use etcd_base::tasks::{Stop, Supervisor, joined, ticks};
use etcd_base::types::ids::MemberId;

/// Signals each change of the vote, the role or the membership, and closes when openraft stops.
///
/// A follower's server metrics change with every append. To spare a wake-up of another task for
/// each, call this in the [`joined::FutureSet`] of openraft's core.
pub(crate) fn watch_role(core: &Core) -> watch::Receiver<()> {
    let (changes, receiver) = watch::channel(());
    let mut server = core.server_metrics();
    joined::spawn(async move {
        let mut known = None;
        while server.changed().await.is_ok() {
            let now = server.borrow_watched();
            let role = (now.vote, now.state, now.current_leader, *now.membership_config.log_id());
            if known.replace(role) != Some(role) {
                changes.send_replace(());
            }
        }
    });
    receiver
}

/// Publishes leadership changes and updates the peer links until openraft stops. An unexpected stop
/// ends the process.
pub(crate) async fn track_leadership(
    shared: Arc<Shared>,
    core: Core,
    mut role: watch::Receiver<()>,
    links: Links,
    supervisor: Supervisor,
    stop: Stop,
) {
    let server = core.server_metrics();
    let mut applied = shared.progress.watch_applied();
    let mut recheck = ticks(shared.limits.election / 4);
    let mut silence = Silence::checked_every(shared.limits.election / 2);
    loop {
        // openraft remembers a leader until the next one, but etcd's clients expect "no leader".
        let heard = last_contact(&core)
            .await
            .is_some_and(|at| silence.since(at, at.elapsed()) <= 2 * shared.limits.election);
        let observed = {
            let server = server.borrow_watched();
            links.learn(server.membership_config.membership());
            observe(&server, &shared, heard)
        };
        // A new leader becomes ready when it applies an entry of its own term, so watch for that
        // too.
        let arriving = observed.leader == Some(MemberId(*core.node_id())) && !observed.is_leader;
        publish(&shared, observed, MemberId(*core.node_id()));
        tokio::select! {
            changed = role.changed() => if changed.is_err() { break },
            advanced = applied.changed(), if arriving => if advanced.is_err() { break },
            _ = recheck.tick() => {}
        }
    }
    shared.stop();
    let ended = core.metrics().borrow_watched().running_state.clone();
    if let (Err(fatal), false) = (ended, stop.is_stopped()) {
        supervisor.fail("consensus", fatal.to_string());
    }
}

/// The time of the last contact: with a quorum if this member leads, else with the leader. For a
/// leader that no quorum has acknowledged yet, the last contact is its election.
async fn last_contact(core: &Core) -> Option<InstantOf<TypeConfig>> {
    let leading = {
        let metrics = core.metrics();
        let metrics = metrics.borrow_watched();
        let is_alone = metrics.membership_config.voter_ids().eq([*core.node_id()]);
        let acked =
            if is_alone { Some(Instant::now()) } else { metrics.last_quorum_acked.map(|at| *at) };
        acked.filter(|_| metrics.state.is_leader())
    };
    match leading {
        Some(heard) => Some(heard),
        None => core.with_raft_state(|state| state.vote_last_modified()).await.ok().flatten(),
    }
}

fn observe(server: &RaftServerMetrics<TypeConfig>, shared: &Shared, heard: bool) -> Leadership {
    Leadership {
        leader: server.current_leader.filter(|_| heard).map(MemberId),
        term: server.vote.leader_id.term,
        is_leader: heard && leads(server, &shared.progress),
        is_learner: server.state.is_learner(),
        since: None,
    }
}

fn publish(shared: &Shared, observed: Leadership, id: MemberId) {
    let now = Instant::now();
    shared.leadership.send_if_modified(|known| {
        let elected = observed.leader != known.leader && observed.leader.is_some();
        let next = Leadership { since: if elected { Some(now) } else { known.since }, ..observed };
        let changed = next != *known;
        log_change(*known, next, id);
        count(shared, *known, next);
        *known = next;
        changed
    });
}

/// Logs leader changes with etcd's messages, which dashboards and tests search for.
fn log_change(known: Leadership, next: Leadership, id: MemberId) {
    let term = next.term;
    match (known.leader, next.leader) {
        (None, Some(leader)) => {
            tracing::info!("raft.node: {id} elected leader {leader} at term {term}");
        }
        (Some(lost), None) => tracing::info!("raft.node: {id} lost leader {lost} at term {term}"),
        (Some(before), Some(leader)) if before != leader => {
            tracing::info!(
                "raft.node: {id} changed leader from {before} to {leader} at term {term}"
            );
        }
        _ => {}
    }
    if next.is_leader && !known.is_leader {
        tracing::info!("{id} became leader at term {term}");
    }
}

fn count(shared: &Shared, known: Leadership, next: Leadership) {
    let metrics = &shared.metrics;
    metrics.has_leader.set(i64::from(next.leader.is_some()));
    metrics.is_leader.set(i64::from(next.is_leader));
    metrics.is_learner.set(i64::from(next.is_learner));
    if next.leader.is_some() && next.leader != known.leader {
        metrics.leader_changes.inc();
    }
}
