//! Authorization: one function checks every request against the caller's permissions.
//!
//! It visits every key that a request could touch: comparisons, both branches of a transaction,
//! nested transactions, previous values and the keys attached to leases. The matches are
//! exhaustive, so an operation without a rule does not compile.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::auth::{Auth, Caller, KeyAccess};
use crate::error::ApplyError;
use crate::lease::Leases;
use etcd_base::types::ids::LeaseId;
use etcd_proto::etcdserverpb::request_op::Request as OpRequest;
use etcd_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, TxnRequest};
use etcd_proto::internal::request::Op;

/// The access that a caller needs for a request.
#[derive(Clone, Copy, Debug)]
pub enum Demand<'a> {
    /// Permission to apply this operation from the Raft log.
    Op(&'a Op),
    /// Permission to run a read-only transaction.
    Txn(&'a TxnRequest),
    /// Permission to read or watch a key range.
    Read {
        key: &'a [u8],
        range_end: &'a [u8],
    },
    /// Permission to list these keys, which are attached to a lease.
    LeaseKeys(&'a [Bytes]),
    /// Renew a lease, which needs write permission on all its keys.
    RenewLease(LeaseId),
    /// Any logged-in user is allowed.
    Authenticated,
    SeeUser(&'a str),
    SeeRole(&'a str),
    /// Allowed for root and for users with this role.
    Role(&'a str),
    /// Allowed for root only.
    Administer,
}

/// Checks that `caller` has all the access in `demand`.
pub(crate) fn authorize(
    auth: &Auth,
    leases: &Leases,
    caller: &Caller,
    demand: Demand<'_>,
) -> Result<(), ApplyError> {
    if !auth.is_enabled() || caller.is_unrestricted() {
        return Ok(());
    }
    let mut checker =
        Checker { auth, leases, caller, key_access: None, checked_leases: BTreeSet::new() };
    match demand {
        Demand::Op(op) => checker.op(op),
        Demand::Txn(txn) => checker.txn(txn),
        Demand::Read { key, range_end } => checker.read(key, range_end),
        Demand::LeaseKeys(keys) => {
            checker.key_access()?;
            keys.iter().try_for_each(|key| checker.read(key, b""))
        }
        Demand::RenewLease(lease) => {
            checker.key_access()?;
            checker.write_lease_keys(lease.0)
        }
        Demand::Authenticated => match caller {
            Caller::Nobody => Err(ApplyError::UserEmpty),
            Caller::Member | Caller::Administrator(_) | Caller::User { .. } => Ok(()),
        },
        Demand::SeeUser(name) => {
            let own = caller.name().is_some_and(|caller| caller.as_ref() == name);
            auth.check_root(caller).or_else(|error| if own { Ok(()) } else { Err(error) })
        }
        Demand::SeeRole(role) | Demand::Role(role) => {
            let own = auth.has_role(caller, role);
            auth.check_root(caller).or_else(|error| if own { Ok(()) } else { Err(error) })
        }
        Demand::Administer => auth.check_root(caller),
    }
}

struct Checker<'a> {
    auth: &'a Auth,
    leases: &'a Leases,
    caller: &'a Caller,
    /// The caller's permissions, loaded when the first key is checked: as in etcd, a request that
    /// touches no key needs no user.
    key_access: Option<KeyAccess<'a>>,
    /// Leases whose keys passed this request's permission check. A failed check ends the request,
    /// so failures need no record.
    checked_leases: BTreeSet<i64>,
}

impl Checker<'_> {
    fn op(&mut self, op: &Op) -> Result<(), ApplyError> {
        match op {
            Op::Put(put) => self.put(put),
            Op::DeleteRange(delete) => self.delete(delete),
            Op::Txn(txn) => self.txn(txn),
            Op::LeaseRevoke(revoke) => self.write_lease_keys(revoke.id),
            Op::AuthEnable(_)
            | Op::AuthDisable(_)
            | Op::UserAdd(_)
            | Op::UserDelete(_)
            | Op::UserChangePassword(_)
            | Op::UserGrantRole(_)
            | Op::UserRevokeRole(_)
            | Op::RoleAdd(_)
            | Op::RoleDelete(_)
            | Op::RoleGrantPermission(_)
            | Op::RoleRevokePermission(_)
            | Op::LimitSet(_)
            | Op::LimitDelete(_) => self.auth.check_root(self.caller),
            // As in etcd, the receiving member authorizes these operations before proposing them.
            Op::Compaction(_) | Op::LeaseGrant(_) | Op::Alarm(_) | Op::Authenticate(_) => Ok(()),
            // Only members propose these operations, never clients.
            Op::LeaseCheckpoint(_)
            | Op::MemberAttributes(_)
            | Op::ClusterVersion(_)
            | Op::TrimV2(_) => Ok(()),
        }
    }

    fn put(&mut self, put: &PutRequest) -> Result<(), ApplyError> {
        self.write(&put.key, b"")?;
        // Attaching a key to a lease needs write permission on the lease's other keys.
        self.write_lease_keys(put.lease)?;
        if put.prev_kv { self.read(&put.key, b"") } else { Ok(()) }
    }

    fn delete(&mut self, delete: &DeleteRangeRequest) -> Result<(), ApplyError> {
        if delete.prev_kv {
            self.read(&delete.key, &delete.range_end)?;
        }
        self.write(&delete.key, &delete.range_end)
    }

    fn txn(&mut self, txn: &TxnRequest) -> Result<(), ApplyError> {
        for compare in &txn.compare {
            self.read(&compare.key, &compare.range_end)?;
        }
        for op in txn.success.iter().chain(&txn.failure) {
            match &op.request {
                Some(OpRequest::RequestRange(range)) => self.read(&range.key, &range.range_end)?,
                Some(OpRequest::RequestPut(put)) => self.put(put)?,
                Some(OpRequest::RequestDeleteRange(delete)) => self.delete(delete)?,
                Some(OpRequest::RequestTxn(inner)) => self.txn(inner)?,
                None => {}
            }
        }
        Ok(())
    }

    /// Revoking a lease or attaching a key to it needs write permission on every key of the lease.
    fn write_lease_keys(&mut self, lease: i64) -> Result<(), ApplyError> {
        if lease == 0 || matches!(self.key_access, Some(KeyAccess::All)) {
            return Ok(());
        }
        if !self.checked_leases.insert(lease) {
            return Ok(());
        }
        self.leases.keys(LeaseId(lease)).iter().try_for_each(|key| self.write(key, b""))
    }

    fn read(&mut self, key: &[u8], range_end: &[u8]) -> Result<(), ApplyError> {
        permit(self.key_access()?.may_read(key, range_end))
    }

    fn write(&mut self, key: &[u8], range_end: &[u8]) -> Result<(), ApplyError> {
        permit(self.key_access()?.may_write(key, range_end))
    }

    fn key_access(&mut self) -> Result<KeyAccess<'_>, ApplyError> {
        match self.key_access {
            Some(key_access) => Ok(key_access),
            None => Ok(*self.key_access.insert(self.auth.key_access(self.caller)?)),
        }
    }
}

fn permit(may: bool) -> Result<(), ApplyError> {
    if may { Ok(()) } else { Err(ApplyError::PermissionDenied) }
}
