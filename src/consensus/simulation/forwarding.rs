//! Writes whose connection to the leader breaks, or whose leader fails, at chosen moments. Each must
//! get its outcome instead of timing out, and be applied once.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use tokio::time::sleep;

use super::member::{Crash, DiskLatency, ELECTION, Running};
use super::run::Cluster;
use super::world::World;
use crate::error::ProposeError;
use crate::raft::types::Proposal;
use crate::testing::put;
use etcd_proto::etcdserverpb::RangeRequest;
use etcd_proto::internal::{ProposalBatch, Request};
use etcd_proto::peer::raft_client::RaftClient;
use etcd_proto::peer::{ForwardRequest, ProposeRequest};
use etcd_state::auth::Caller;

/// Long enough for a commit on open links, and too short for any timeout.
const MOMENT: Duration = Duration::from_millis(30);

/// The indexes of the three members, by role.
#[derive(Clone, Copy)]
struct Roles {
    leader: usize,
    follower: usize,
    other: usize,
}

/// Where a forwarded batch is when the fault strikes.
#[derive(Clone, Copy, Debug)]
enum Step {
    NotDelivered,
    Appended,
    Committed,
}

const STEPS: [Step; 3] = [Step::NotDelivered, Step::Appended, Step::Committed];

pub(super) async fn play(seed: u64, dir: &Path) -> Result<String, String> {
    let world = Arc::new(World::new(seed));
    let played = async {
        let mut cluster = Cluster::new(&world, 3, dir);
        cluster.slots.values().for_each(|slot| *slot.pace.lock() = DiskLatency::STEADY);
        cluster.start_all().await;
        cluster.call_is_repeated().await;
        // First, because a member that has sent a snapshot keeps its log for a while.
        cluster.term_ends_inside_a_snapshot().await;
        for step in STEPS {
            assert_eq!(cluster.connection_breaks(step).await, (Ok(()), 1), "{step:?}");
            cluster.leader_restarts(step).await;
        }
        cluster.leader_is_deposed().await;
        for quarters in [3, 7, 10] {
            cluster.partition_ends(ELECTION * quarters / 4).await;
        }
        cluster.propose_is_served().await;
        Ok(format!("{:?}", world.now()))
    };
    tokio::select! {
        biased;
        what = world.failed() => Err(what),
        played = played => played,
    }
}

async fn write(member: &Running, key: &str) -> Result<(), ProposeError> {
    member.node.proposer().propose(put(key.to_owned(), "1")).await.map(drop)
}

/// The WAL record of a batch that writes `key`.
fn record_of(key: &'static str, id: u64) -> Bytes {
    let mut request = Request { op: Some(put(key, "1")), ..Request::default() };
    Caller::Member.sign(&mut request);
    Proposal::new(ProposalBatch { origin: 1, id, requests: vec![request] }).record().clone()
}

impl Cluster {
    /// Waits until every member has served a write under the same leader.
    async fn roles(&self) -> Roles {
        self.network.heal();
        self.has_leader().await.unwrap();
        sleep(ELECTION).await;
        for index in self.indexes() {
            write(&self.running(index).unwrap(), "ready").await.unwrap();
        }
        let leader = self.leader().unwrap();
        let others = self.others(leader);
        Roles { leader, follower: others[0], other: others[1] }
    }

    /// How often `key` was written, once delayed calls have had time to arrive.
    async fn writes_of(&self, key: &str) -> i64 {
        let leader = self.running(self.roles().await.leader).unwrap();
        leader.node.linear().read_index().await.unwrap();
        let request = RangeRequest { key: key.to_owned().into(), ..RangeRequest::default() };
        leader.reader.range(&request).unwrap().kvs.first().map_or(0, |kv| kv.version)
    }

    /// Cuts the links that would take the follower's next batch beyond `step`.
    fn hold_at(&self, step: Step, Roles { leader, follower, other }: Roles) {
        match step {
            Step::NotDelivered => self.network.cut(follower, leader),
            Step::Appended => [follower, other].iter().for_each(|to| self.network.cut(leader, *to)),
            Step::Committed => self.network.cut(leader, follower),
        }
    }

    async fn call_is_repeated(&self) {
        let Roles { leader, follower, .. } = self.roles().await;
        let member = self.running(follower).unwrap();
        let channel = member.node.peer(self.slots[&leader].id);
        let term = member.node.status().term;
        let call = |key: &'static str, term, sequence| {
            let record = record_of(key, sequence);
            let request = ForwardRequest { record, term, session: 1, sequence, oldest: sequence };
            let mut client = RaftClient::new(channel.clone().unwrap());
            async move { client.forward(request).await.unwrap().into_inner() }
        };
        let (first, second) = tokio::join!(call("repeated", term, 1), call("repeated", term, 1));
        assert_eq!(first.entry.min(second.entry), 0, "one arrives before the other is committed");
        assert_eq!(call("repeated", term, 1).await.entry, first.entry.max(second.entry));
        assert!(call("next", term, 2).await.entry > 0);
        assert_eq!(call("repeated", term, 1).await.entry, 0);
        assert!(call("repeated", term - 1, 3).await.not_leader);
        assert!(call("repeated", term + 1, 3).await.not_leader);
        assert_eq!(self.writes_of("repeated").await, 1);
    }

    /// Resets the connections of a follower that writes. Returns the result, and how often the write
    /// was applied.
    async fn connection_breaks(&self, step: Step) -> (Result<(), ProposeError>, i64) {
        let roles = self.roles().await;
        let key = format!("reset/{step:?}");
        let member = self.running(roles.follower).unwrap();
        self.hold_at(step, roles);
        let fault = async {
            sleep(MOMENT).await;
            self.network.reset(roles.follower);
            self.network.heal();
        };
        let began = self.world.now();
        let (written, ()) = tokio::join!(write(&member, &key), fault);
        assert!(written.is_err() || self.world.now() - began < 3 * ELECTION, "{key}");
        (written, self.writes_of(&key).await)
    }

    async fn leader_restarts(&mut self, step: Step) {
        let roles = self.roles().await;
        let key = format!("restart/{step:?}");
        let member = self.running(roles.follower).unwrap();
        self.hold_at(step, roles);
        let fault = async {
            sleep(MOMENT).await;
            self.crash(roles.leader, Crash::Process);
            self.network.heal();
            self.start(roles.leader).await;
        };
        let (written, ()) = tokio::join!(write(&member, &key), fault);
        assert_eq!((written, self.writes_of(&key).await), (Ok(()), 1), "{key}");
    }

    /// The follower cannot tell whether the snapshot holds its batch, and must not send it again.
    async fn term_ends_inside_a_snapshot(&self) {
        let Roles { leader, follower, other } = self.roles().await;
        let [leading, member, next] = [leader, follower, other].map(|it| self.running(it).unwrap());
        self.network.cut(leader, follower);
        self.partition(follower, other);
        let fault = async {
            sleep(MOMENT).await;
            leading.node.move_leader(next.node.id()).await.unwrap();
            let next = &next;
            let missed = (0..200).map(|number| async move {
                sleep(Duration::from_millis(2 * number)).await;
                write(next, "missed").await.unwrap();
            });
            join_all(missed).await;
            self.network.reset(follower);
            self.network.heal();
        };
        let (written, ()) = tokio::join!(write(&member, "skipped"), fault);
        assert_eq!(self.writes_of("skipped").await, 1, "{written:?}");
        assert_eq!(written, Err(ProposeError::TimeoutLeaderFail));
    }

    async fn leader_is_deposed(&self) {
        let Roles { leader, follower, other } = self.roles().await;
        let member = self.running(leader).unwrap();
        self.partition(leader, follower);
        self.partition(leader, other);
        let fault = async {
            let leads = |index| self.running(index).unwrap().node.status().is_leader;
            while !leads(follower) && !leads(other) {
                sleep(MOMENT).await;
            }
            self.network.heal();
        };
        let (written, ()) = tokio::join!(write(&member, "deposed"), fault);
        assert_eq!((written, self.writes_of("deposed").await), (Ok(()), 1));
    }

    /// A follower that has missed enough for a snapshot writes into connections that are about to
    /// be reset.
    async fn partition_ends(&self, after: Duration) {
        let Roles { leader, follower, other } = self.roles().await;
        let member = self.running(follower).unwrap();
        let key = format!("partition/{after:?}");
        self.partition(follower, leader);
        self.partition(follower, other);
        let leading = self.running(leader).unwrap();
        let end = self.world.now() + after;
        let missed = async || {
            while self.world.now() < end {
                write(&leading, "missed").await.unwrap();
            }
        };
        tokio::join!(missed(), missed(), missed(), missed());
        let fault = async {
            sleep(MOMENT).await;
            self.network.reset(follower);
            self.network.heal();
        };
        let (written, ()) = tokio::join!(write(&member, &key), fault);
        assert!(matches!(written, Ok(()) | Err(ProposeError::OutcomeUnknown)), "{key} {written:?}");
        assert_eq!(self.writes_of(&key).await, 1, "{key}");
    }

    /// A follower of 1.0.2 may fall back to this method.
    async fn propose_is_served(&self) {
        let Roles { leader, follower, other } = self.roles().await;
        let propose = async |to: usize| {
            let channel = self.running(follower).unwrap().node.peer(self.slots[&to].id).unwrap();
            let request = ProposeRequest { record: record_of("proposed", 9) };
            RaftClient::new(channel).propose(request).await.unwrap().into_inner()
        };
        assert!(propose(other).await.not_leader);
        assert!(propose(leader).await.entry > 0);
        assert_eq!(self.writes_of("proposed").await, 1);
    }
}
