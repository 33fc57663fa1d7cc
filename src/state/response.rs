//! The response to an applied request.

use std::fmt;

use bytes::Bytes;

use etcd_proto::etcdserverpb::{
    AlarmResponse, DeleteRangeResponse, LeaseGrantResponse, PutResponse, TxnResponse,
};

/// An applied request's response. Only `ResponseHeader`s nested in a Txn are filled, as in etcd.
#[derive(Clone, Debug, PartialEq)]
pub enum Response {
    Put(PutResponse),
    DeleteRange(DeleteRangeResponse),
    Txn(TxnResponse),
    Compact,
    LeaseGrant(LeaseGrantResponse),
    /// The keys that were deleted with the lease.
    LeaseRevoke(Vec<Bytes>),
    LeaseCheckpoint,
    Alarm(AlarmResponse),
    LimitDelete {
        deleted: bool,
    },
    /// The simple token issued for an Authenticate request.
    Authenticate(Issued),
    /// Success of a request without response data: member attributes, cluster version, changes to
    /// users and roles, a limit that is set.
    Done,
}

/// An issued auth token. It is a secret, so `Debug` hides it.
#[derive(Clone, PartialEq, Eq)]
pub struct Issued(pub String);

impl fmt::Debug for Issued {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Issued(..)")
    }
}
