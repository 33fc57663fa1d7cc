//! Writes through the leasing proxy, which first revokes other proxies' ownership of the keys.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use http::HeaderMap;
use tokio::time::sleep;
use tonic::Status;

use super::owned_keys::OwnedWrite;
use super::{Leasing, REVOKE, created_at, operation};
use etcd_base::tasks::Backoff;
use etcd_base::types::range::{KeyRange, UNBOUNDED, prefix_end};
use etcd_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::response_op::Response;
use etcd_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, ResponseHeader, TxnRequest,
};
use etcd_proto::mvccpb::KeyValue;

/// Backoff while waiting for other leasing proxies to give up ownership of the keys to write.
const MIN_BACKOFF: Duration = Duration::from_millis(5);
const MAX_BACKOFF: Duration = Duration::from_millis(200);
/// Max concurrent transactions when revoking or releasing leasing keys, to overlap round trips.
pub(super) const MAX_IN_FLIGHT: usize = 128;

impl Leasing {
    /// Executes a request that writes the ranges `touched`, once no other leasing proxy owns any
    /// key in them.
    pub(crate) async fn write(
        self: &Arc<Self>,
        request: &Request,
        touched: &[KeyRange],
        metadata: &HeaderMap,
    ) -> Result<(Option<ResponseHeader>, Option<Response>), Status> {
        let mut backoff = Backoff::new(MIN_BACKOFF, MAX_BACKOFF);
        loop {
            let mut writes = Vec::new();
            let mut compare = Vec::new();
            for range in touched {
                if let KeyRange::Single(key) = range {
                    let own = self.begin_write(key);
                    let since = own.as_ref().and_then(|own| own.since());
                    compare.push(created_at(self.leasing_key(key), since.unwrap_or(0)));
                    writes.extend(own);
                } else {
                    let owned = self.owned_keys.lock().owned(|key| range.contains(key));
                    self.release_all(&owned).await?;
                    let (key, range_end) = self.leasing_keys(range);
                    compare.push(has_none(key, range_end));
                }
            }
            let leasing_keys = touched.iter().map(|range| {
                let (key, range_end) = self.leasing_keys(range);
                let range = RangeRequest { key, range_end, ..RangeRequest::default() };
                operation(Request::RequestRange(range))
            });
            let success = vec![operation(request.clone())];
            let failure = leasing_keys.collect();
            let received = self.txn(&TxnRequest { compare, success, failure }, metadata).await?;
            writes.into_iter().for_each(OwnedWrite::end);
            if received.succeeded {
                let first = received.responses.into_iter().next();
                return Ok((received.header, first.and_then(|first| first.response)));
            }
            for received in received.responses {
                if let Some(Response::ResponseRange(leasing_keys)) = received.response {
                    self.revoke(&leasing_keys.kvs, metadata).await?;
                }
            }
            sleep(backoff.next_pause()).await;
        }
    }

    /// Marks leasing keys as revoked, which makes the proxies that own them release them.
    async fn revoke(&self, leasing_keys: &[KeyValue], metadata: &HeaderMap) -> Result<(), Status> {
        for chunk in leasing_keys.chunks(MAX_IN_FLIGHT) {
            let held = chunk.iter().filter(|leasing_key| leasing_key.value != REVOKE);
            let txns: Vec<TxnRequest> = held.map(revocation).collect();
            try_join_all(txns.iter().map(|txn| self.txn(txn, metadata))).await?;
        }
        Ok(())
    }

    /// Releases keys that this proxy owns, each given with the create revision of its leasing key.
    pub(super) async fn release_all(&self, keys: &[(Bytes, i64)]) -> Result<(), Status> {
        for chunk in keys.chunks(MAX_IN_FLIGHT) {
            try_join_all(chunk.iter().map(|(key, since)| self.release(key, *since))).await?;
        }
        Ok(())
    }

    /// Gives up this proxy's ownership of a key: forgets the key and deletes its leasing key.
    pub(super) async fn release(&self, key: &Bytes, since: i64) -> Result<(), Status> {
        self.owned_keys.lock().forget(key, since);
        let key = self.leasing_key(key);
        let delete = DeleteRangeRequest { key: key.clone(), ..DeleteRangeRequest::default() };
        let txn = TxnRequest {
            compare: vec![created_at(key, since)],
            success: vec![operation(Request::RequestDeleteRange(delete))],
            failure: Vec::new(),
        };
        self.txn(&txn, &self.own_metadata()).await.map(drop)
    }

    /// Maps a key range to the range of the leasing keys that record which proxy owns each key.
    fn leasing_keys(&self, range: &KeyRange) -> (Bytes, Bytes) {
        let end = match range {
            KeyRange::Single(_) => Bytes::new(),
            KeyRange::Between(_, end) => self.leasing_key(end),
            KeyRange::From(_) => {
                prefix_end(&self.prefix).unwrap_or_else(|| Bytes::from_static(UNBOUNDED))
            }
        };
        (self.leasing_key(range.start()), end)
    }
}

/// The transaction that marks a leasing key as revoked, unless another proxy owns it by now.
fn revocation(leasing_key: &KeyValue) -> TxnRequest {
    let revoke = PutRequest {
        key: leasing_key.key.clone(),
        value: Bytes::from_static(REVOKE),
        ignore_lease: true,
        ..PutRequest::default()
    };
    TxnRequest {
        compare: vec![created_at(leasing_key.key.clone(), leasing_key.create_revision)],
        success: vec![operation(Request::RequestPut(revoke))],
        failure: Vec::new(),
    }
}

/// A comparison that holds if no key exists in the range.
fn has_none(key: Bytes, range_end: Bytes) -> Compare {
    Compare {
        result: CompareResult::Less.into(),
        target: CompareTarget::Create.into(),
        key,
        range_end,
        target_union: Some(TargetUnion::CreateRevision(1)),
    }
}
