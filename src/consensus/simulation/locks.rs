//! Clients that take a lock with the server's own transactions, give up early, and retry at any member with the
//! same lease. No two of them may hold it at once.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::client::{Clients, TIMEOUT};
use super::member::Running;
use etcd_base::tasks::{Stage, Supervisor};
use etcd_proto::etcdserverpb::LeaseGrantRequest;
use etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd_proto::internal::request::Op;
use etcd_state::lock_queue::{self, Attempt, Claim, Position, Revisions, keys_of};

/// The lease IDs, one for each lock client. Their TTL is longer than any run.
pub(super) const LEASES: [i64; 3] = [1, 2, 3];
const NAME: &[u8] = b"lock";
const POLL: Duration = Duration::from_millis(20);

type PendingWrite = BoxFuture<'static, Option<(i64, Attempt)>>;

/// One lock and the clients that contend for it.
pub(super) struct Lock {
    clients: Arc<Clients>,
    owner: Supervisor,
    /// The lease of the client that was granted the lock and has not begun to unlock it.
    holder: Mutex<Option<i64>>,
}

struct Call {
    member: Arc<Running>,
    claim: Claim,
    pending: Option<PendingWrite>,
    /// The member's store revision when the Lock call arrived.
    arrived: i64,
}

pub(super) async fn grant_leases(clients: &Clients) {
    for id in LEASES {
        let grant = Op::LeaseGrant(LeaseGrantRequest { id, ttl: 600 });
        while clients.member().unwrap().node.proposer().propose(grant.clone()).await.is_err() {}
    }
}

async fn propose(member: Arc<Running>, op: Op) -> Option<(i64, Attempt)> {
    let outcome = member.node.proposer().propose(op).await.ok()?;
    Some((outcome.revision, Attempt::of(outcome.result.unwrap()).unwrap()))
}

impl Lock {
    pub(super) fn new(clients: &Arc<Clients>, owner: &Supervisor) -> Arc<Self> {
        let clients = Arc::clone(clients);
        let owner = owner.clone();
        Arc::new(Self { clients, owner, holder: Mutex::new(None) })
    }

    /// Runs one lock client with random timing until the simulation stops it.
    pub(super) async fn work(self: Arc<Self>, lease: i64) {
        let clients = &self.clients;
        let world = &self.clients.world;
        while !clients.stop.load(Ordering::Relaxed) {
            sleep(world.millis(5, 60)).await;
            let Some(member) = clients.member() else { continue };
            if *self.holder.lock() == Some(lease) {
                self.unlock(member, lease).await;
            } else if self.lock(member, lease, world.millis(20, 600)).await {
                sleep(world.millis(10, 400)).await;
            }
        }
    }

    /// Calls Lock, and gives up after `deadline`. Returns whether it was granted.
    pub(super) async fn lock(&self, member: Arc<Running>, lease: i64, deadline: Duration) -> bool {
        let world = &self.clients.world;
        let claim = Claim::new(keys_of(NAME), lease);
        let arrived = member.reader.revision();
        let mut call = Call { member: Arc::clone(&member), claim, pending: None, arrived };
        let granted = tokio::select! {
            biased;
            () = member.death() => return false,
            granted = timeout(deadline, call.run()) => granted == Ok(Some(())),
        };
        world.note(format_args!("lock with lease {lease}: granted={granted}"));
        if granted {
            world.count("locks", 1);
            if let Some(other) = self.holder.lock().replace(lease).filter(|other| *other != lease) {
                world.fail(format!("two holders of the lock: leases {other} and {lease}"));
            }
            return true;
        }
        let is_broken = world.is_broken("cleanups");
        self.owner.spawn("cleanup", Stage::Serving, async move {
            tokio::select! {
                biased;
                () = member.death() => {}
                () = call.clean_up(is_broken) => {}
            }
        });
        false
    }

    /// Calls Unlock once. If that fails, the client's next Lock finds the key while its deletion
    /// may still be in flight.
    async fn unlock(&self, member: Arc<Running>, lease: i64) {
        *self.holder.lock() = None;
        let key = Claim::new(keys_of(NAME), lease).key;
        let delete = async {
            let mut seen = Revisions::read(&member.reader, &key);
            while let Some((_, Attempt::Conflict(current))) =
                propose(Arc::clone(&member), lock_queue::delete(&key, seen.modified)).await
            {
                seen = Revisions::of(&current);
            }
        };
        tokio::select! {
            biased;
            () = member.death() => {}
            _ = timeout(TIMEOUT / 4, delete) => {}
        }
    }
}

impl Call {
    /// Mirrors the server's lock queue, with polling instead of watches.
    async fn run(&mut self) -> Option<()> {
        while let Attempt::Conflict(_) = self.write().await? {}
        let mut is_current = true;
        loop {
            match self.claim.position(&self.member.reader).0 {
                Position::Gone => return None,
                Position::First if is_current => return Some(()),
                Position::First => {
                    self.member.node.linear().read_index().await.ok()?;
                    is_current = true;
                }
                Position::Contested => {
                    self.write().await?;
                    is_current = true;
                }
                Position::Behind(_) => {
                    sleep(POLL).await;
                    is_current = false;
                }
            }
        }
    }

    async fn write(&mut self) -> Option<Attempt> {
        let write = propose(Arc::clone(&self.member), self.claim.write(None));
        let written = self.pending.insert(Box::pin(write)).await;
        self.pending = None;
        let (revision, attempt) = written?;
        self.claim.record(revision, &attempt);
        Some(attempt)
    }

    async fn clean_up(mut self, is_broken: bool) {
        let op = if is_broken {
            Some(self.delete_if_created_since_arrival())
        } else {
            if let Some(pending) = self.pending.take()
                && let Some((revision, attempt)) = pending.await
            {
                self.claim.record(revision, &attempt);
            }
            self.claim.cleanup()
        };
        let Some(op) = op else { return };
        while propose(Arc::clone(&self.member), op.clone()).await.is_none() {
            sleep(POLL).await;
        }
    }

    /// An injected bug: a cancelled Lock call's cleanup that may delete a later call's lock key.
    fn delete_if_created_since_arrival(&self) -> Op {
        let Op::Txn(mut txn) = lock_queue::delete(&self.claim.key, 0) else {
            panic!("no transaction")
        };
        let compare = &mut txn.compare[0];
        compare.result = CompareResult::Greater.into();
        compare.target = CompareTarget::Create.into();
        compare.target_union = Some(TargetUnion::CreateRevision(self.arrived));
        Op::Txn(txn)
    }
}
