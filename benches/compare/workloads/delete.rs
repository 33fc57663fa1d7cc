//! Workload: one request deletes all keys of a prefix.

use std::time::Duration;

use etcd::proto::etcdserverpb::{DeleteRangeRequest, DeleteRangeResponse};

use crate::Error;
use crate::client::calls::DELETE_RANGE;
use crate::client::keys;
use crate::figures::Outcome;
use crate::identity::Identity;
use crate::server::Server;
use crate::workloads::step::Step;

/// Deletes the `count` keys of a loaded server, and checks that they went at one revision.
pub(crate) async fn run(
    count: u64,
    server: &Server,
    identity: &Identity,
    timeout: Duration,
) -> Result<Outcome, Error> {
    let wire = server.wire(identity).await?;
    let puts = server.wire(identity).await?;
    let request = DeleteRangeRequest {
        key: keys::PREFIX.into(),
        range_end: keys::END.into(),
        prev_kv: false,
    };
    let mut response = DeleteRangeResponse::default();
    let step = Step { name: "delete", server, puts: Some(&puts), until_idle: true, timeout };
    let outcome = step.measure(async {
        response = wire.call(DELETE_RANGE, &request).await?;
        Ok(())
    });
    let mut outcome = outcome.await?;
    if outcome.error.is_none() {
        let revision = response.header.unwrap_or_default().revision;
        let deleted = response.deleted;
        let before = keys::count(&wire, count, revision - 1).await?;
        let after = keys::count(&wire, count, revision).await?;
        if (before, deleted as u64, after) != (count, count, 0) {
            let found = format!("{before} before the revision, {deleted} deleted, {after} at it");
            outcome.error = Some(format!("of {count} keys, {found}"));
        }
    }
    Ok(outcome)
}
