//! The step in which a new member receives the store.

use std::time::Duration;

use etcd::proto::etcdserverpb::{MemberAddRequest, MemberRemoveRequest, StatusRequest};

use crate::Error;
use crate::client::calls::{MEMBER_ADD, MEMBER_REMOVE, STATUS};
use crate::client::wire::Wire;
use crate::figures::Outcome;
use crate::identity::Identity;
use crate::server::{Server, free_addresses};
use crate::workloads::large::contents;
use crate::workloads::step::{Step, within};

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A member that does not serve yet may accept a connection and not respond.
const POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// Adds a learner, waits until it has caught up, and removes it with its copy of the store. CPU is
/// that of all members.
pub(super) async fn run(
    keys: u64,
    server: &mut Server,
    leader: &Wire,
    puts: &Wire,
    identity: &Identity,
    timeout: Duration,
) -> Result<Outcome, Error> {
    let mut addresses = free_addresses(2)?;
    let client = addresses.remove(0);
    let peer = addresses.remove(0);
    let peer_ur_ls = vec![format!("{}://{peer}", identity.scheme())];
    let added = leader.call(MEMBER_ADD, &MemberAddRequest { peer_ur_ls, is_learner: true }).await?;
    let id = added.member.ok_or("no member was added")?.id;
    server.grow(identity, &client, &peer)?;
    let step = Step { name: "join", server, puts: Some(puts), until_idle: false, timeout };
    let outcome = step.measure(catch_up(leader, &client, identity)).await;
    let mut outcome = outcome.unwrap_or_else(Outcome::from);
    if outcome.error.is_none() {
        let check = async { contents::check(&identity.connect(&client, 1).await?[0], keys).await };
        outcome.error = within(timeout, check).await.err().map(|error| error.to_string());
    }
    server.shrink()?;
    leader.call(MEMBER_REMOVE, &MemberRemoveRequest { id }).await?;
    Ok(outcome)
}

/// Waits until the member at `address` has a revision that the leader had a moment before.
async fn catch_up(leader: &Wire, address: &str, identity: &Identity) -> Result<(), Error> {
    loop {
        let wanted = revision(leader).await?;
        tokio::time::sleep(POLL_INTERVAL).await;
        let reached = async { revision(&identity.connect(address, 1).await?[0]).await };
        if within(POLL_TIMEOUT, reached).await.is_ok_and(|reached| reached >= wanted) {
            return Ok(());
        }
    }
}

async fn revision(member: &Wire) -> Result<i64, Error> {
    Ok(member.call(STATUS, &StatusRequest {}).await?.header.unwrap_or_default().revision)
}
