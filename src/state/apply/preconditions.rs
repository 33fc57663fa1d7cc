//! Checks before a request is applied, in this order: CORRUPT alarm, NOSPACE alarm, permissions,
//! quota.

use super::Tables;
use super::check_permission::{Demand, authorize};
use crate::auth::Caller;
use crate::error::ApplyError;
use crate::quota;
use etcd_proto::etcdserverpb::AlarmType;
use etcd_proto::internal::Request;
use etcd_proto::internal::request::Op;

pub(super) fn admit(tables: &Tables, request: &Request, op: &Op) -> Result<(), ApplyError> {
    if touches_data(op) && tables.alarms.any(AlarmType::Corrupt) {
        return Err(ApplyError::Corrupt);
    }
    if quota::cost(op) > 0 && tables.alarms.any(AlarmType::Nospace) {
        return Err(ApplyError::NoSpace);
    }
    if !tables.auth.is_enabled() {
        return Ok(());
    }
    authorize(&tables.auth, &tables.leases, &Caller::of(request), Demand::Op(op))
}

/// Whether the request fits in the space quota. A request without cost always fits.
pub(super) fn has_room(tables: &Tables, op: &Op) -> bool {
    match quota::cost(op) {
        0 => true,
        cost => {
            let used = quota::used(tables.writer.live(), tables.leases.len());
            used.saturating_add(cost) < tables.quota
        }
    }
}

fn touches_data(op: &Op) -> bool {
    matches!(
        op,
        Op::Put(_)
            | Op::DeleteRange(_)
            | Op::Txn(_)
            | Op::Compaction(_)
            | Op::LeaseGrant(_)
            | Op::LeaseRevoke(_)
    )
}
