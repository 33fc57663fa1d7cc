//! A client that renews leases at any member, and then abandons them. A lease must last its TTL from
//! the last acknowledged renewal, and must then expire with its key.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::client::{Clients, TIMEOUT};
use super::member::Running;
use super::run::LEADER;
use etcd_base::types::ids::LeaseId;
use etcd_base::types::range::KeyRange;
use etcd_proto::etcdserverpb::{LeaseGrantRequest, PutRequest};
use etcd_proto::internal::request::Op;

pub(super) const COUNTERS: [&str; 2] = ["renewals", "expiries"];
/// The lock's leases have lower IDs.
const FIRST_ID: i64 = 100;
const TTL: Duration = Duration::from_secs(1);
const PREFIX: &str = "leased/";

pub(super) async fn work(clients: Arc<Clients>) {
    let mut id = FIRST_ID;
    while !clients.stop.load(Ordering::Relaxed) {
        hold(&clients, LeaseId(id)).await;
        sleep(clients.world.millis(20, 100)).await;
        id += 1;
    }
}

async fn hold(clients: &Clients, id: LeaseId) {
    let world = &clients.world;
    let mut valid_until = world.now() + TTL;
    if at_any_member(clients, |member| grant(member, id)).await.is_none() {
        return;
    }
    let abandoned = world.now() + world.millis(0, 3000);
    while !clients.stop.load(Ordering::Relaxed) {
        let called = world.now();
        let renews = called < abandoned;
        let is_alive = if renews && !world.is_broken("renewals") {
            at_any_member(clients, |member| renew(member, id)).await
        } else {
            at_any_member(clients, |member| exists(member, id)).await
        };
        world.note(format_args!("lease {}: renews={renews} alive={is_alive:?}", id.0));
        match is_alive {
            Some(true) if renews => {
                valid_until = called + TTL;
                world.count("renewals", 1);
            }
            Some(false) if world.now() < valid_until => {
                return world.fail(format!("lease {} expired early, before {valid_until:?}", id.0));
            }
            Some(false) => return world.count("expiries", 1),
            Some(true) | None => {}
        }
        sleep(world.millis(50, 300)).await;
    }
}

async fn at_any_member<T, F: Future<Output = Option<T>>>(
    clients: &Clients,
    call: impl FnOnce(Arc<Running>) -> F,
) -> Option<T> {
    let member = clients.member()?;
    tokio::select! {
        biased;
        () = member.death() => None,
        response = timeout(TIMEOUT, call(Arc::clone(&member))) => response.ok().flatten(),
    }
}

async fn grant(member: Arc<Running>, LeaseId(id): LeaseId) -> Option<()> {
    let grant = LeaseGrantRequest { id, ttl: TTL.as_secs().cast_signed() };
    let put =
        PutRequest { key: format!("{PREFIX}{id}").into(), lease: id, ..PutRequest::default() };
    for op in [Op::LeaseGrant(grant), Op::Put(put)] {
        member.node.proposer().propose(op).await.ok()?.result.ok()?;
    }
    Some(())
}

async fn renew(member: Arc<Running>, id: LeaseId) -> Option<bool> {
    Some(member.lessor.renew(&[id]).await.ok()?[0] > 0)
}

async fn exists(member: Arc<Running>, id: LeaseId) -> Option<bool> {
    member.node.linear().read_index().await.ok()?;
    Some(!member.reader.lease_keys(id).is_empty())
}

/// Waits until the abandoned leases and their keys are gone on all members of a healed cluster.
pub(super) async fn all_expire(members: &[Arc<Running>]) -> Result<(), String> {
    let keeps_one = |member: &Arc<Running>| {
        member.reader.leases().iter().any(|lease| lease.id.0 >= FIRST_ID)
            || member.reader.count(&KeyRange::prefix(bytes::Bytes::from(PREFIX))) > 0
    };
    let expired = async {
        while members.iter().any(keeps_one) {
            sleep(Duration::from_millis(20)).await;
        }
    };
    let limit = TTL + LEADER;
    timeout(limit, expired).await.map_err(|_| format!("a lease does not expire within {limit:?}"))
}
