//! Keeps the nodes of API version 2 to their stated expiry times.
//!
//! An election or a pause of the leader extends every lease, because renewals may have been missed.
//! Nobody renews the lease of a v2 node, and its record says when it expires.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tokio::task::spawn_blocking;

use super::Inner;
use etcd_base::types::clock::unix_time;
use etcd_base::types::ids::LeaseId;
use etcd_base::types::range::{KeyRange, V2_PREFIX};
use etcd_proto::etcdserverpb::RangeRequest;
use etcd_state::Reader;
use etcd_state::v2::Record;

impl Inner {
    /// Takes back what the leases of v2 nodes were extended by.
    pub(super) async fn restore_v2_deadlines(&self) {
        if self.reader.count(&KeyRange::prefix(V2_PREFIX.into())) == 0 {
            return;
        }
        let reader = self.reader.clone();
        let Ok(expiries) = spawn_blocking(move || expiry_times(&reader)).await else { return };
        self.with_deadlines(|deadlines| {
            let now = unix_time();
            for (id, expires) in expiries {
                deadlines.shorten(id, expires.saturating_sub(now));
            }
        });
    }
}

/// The leases that hold nothing but one v2 node, each with that node's Unix time of expiry.
fn expiry_times(reader: &Reader) -> Vec<(LeaseId, Duration)> {
    let ids = reader.leases().into_iter().map(|lease| lease.id);
    let with_one_key = ids.filter(|id| reader.lease_table().key_count(*id) == 1);
    let expiry = |id| Some((id, expiry_time(reader, id, reader.lease_keys(id).pop()?)?));
    with_one_key.filter_map(expiry).collect()
}

fn expiry_time(reader: &Reader, lease: LeaseId, key: Bytes) -> Option<Duration> {
    if !key.starts_with(V2_PREFIX) {
        return None;
    }
    let node = reader.range(&RangeRequest { key, ..RangeRequest::default() }).ok()?.kvs.pop()?;
    let expires = Record::decode(node.value).ok()?.expires;
    (node.lease == lease.0 && expires != 0).then(|| Duration::from_nanos(expires))
}
