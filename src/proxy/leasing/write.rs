//! Writes of keys that other proxies may own.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use http::HeaderMap;
use tokio::time::sleep;
use tonic::Status;

use super::owned_keys::OwnedWrite;
use super::{Leasing, REVOKE, is_made_at, operation};
use crate::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::response_op::Response;
use crate::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, ResponseHeader, TxnRequest,
};
use crate::proto::mvccpb::KeyValue;
use crate::types::range::{KeyRange, UNBOUNDED, prefix_end};

/// Pauses while other proxies release their keys.
const FIRST_PAUSE: Duration = Duration::from_millis(5);
const LONGEST_PAUSE: Duration = Duration::from_millis(200);
/// Transactions in flight while many keys are revoked or released, so that they share round trips.
pub(super) const MAX_IN_FLIGHT: usize = 128;

impl Leasing {
    /// Carries out a request that writes `touched`, once no other proxy owns any of these keys.
    ///
    /// # Errors
    /// What the cluster refuses.
    pub(in crate::proxy) async fn write(
        self: &Arc<Self>,
        request: &Request,
        touched: &[KeyRange],
        metadata: &HeaderMap,
    ) -> Result<(Option<ResponseHeader>, Option<Response>), Status> {
        let mut pause = FIRST_PAUSE;
        loop {
            let (mut writes, mut compare) = (Vec::new(), Vec::new());
            for range in touched {
                if let KeyRange::Single(key) = range {
                    let own = self.begin_write(key);
                    let since = own.as_ref().and_then(|own| own.since());
                    compare.push(is_made_at(self.leasing_key(key), since.unwrap_or(0)));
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
            let (success, failure) = (vec![operation(request.clone())], leasing_keys.collect());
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
            sleep(pause).await;
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    /// Asks the owners of keys to release them.
    async fn revoke(&self, leasing_keys: &[KeyValue], metadata: &HeaderMap) -> Result<(), Status> {
        for chunk in leasing_keys.chunks(MAX_IN_FLIGHT) {
            let held = chunk.iter().filter(|leasing_key| leasing_key.value != REVOKE);
            let txns: Vec<TxnRequest> = held.map(revocation).collect();
            try_join_all(txns.iter().map(|txn| self.txn(txn, metadata))).await?;
        }
        Ok(())
    }

    /// Releases keys, each with the revision since which it is owned.
    pub(super) async fn release_all(&self, keys: &[(Bytes, i64)]) -> Result<(), Status> {
        for chunk in keys.chunks(MAX_IN_FLIGHT) {
            try_join_all(chunk.iter().map(|(key, since)| self.release(key, *since))).await?;
        }
        Ok(())
    }

    /// Forgets an owned key and deletes its leasing key.
    pub(super) async fn release(&self, key: &Bytes, since: i64) -> Result<(), Status> {
        self.owned_keys.lock().forget(key, since);
        let key = self.leasing_key(key);
        let delete = DeleteRangeRequest { key: key.clone(), ..DeleteRangeRequest::default() };
        let txn = TxnRequest {
            compare: vec![is_made_at(key, since)],
            success: vec![operation(Request::RequestDeleteRange(delete))],
            failure: Vec::new(),
        };
        self.txn(&txn, &self.own_metadata()).await.map(drop)
    }

    /// The range of the leasing keys of all keys in a range.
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

/// Marks a leasing key as revoked, unless it has another owner by now.
fn revocation(leasing_key: &KeyValue) -> TxnRequest {
    let revoke = PutRequest {
        key: leasing_key.key.clone(),
        value: Bytes::from_static(REVOKE),
        ignore_lease: true,
        ..PutRequest::default()
    };
    TxnRequest {
        compare: vec![is_made_at(leasing_key.key.clone(), leasing_key.create_revision)],
        success: vec![operation(Request::RequestPut(revoke))],
        failure: Vec::new(),
    }
}

/// That there is no key in a range.
fn has_none(key: Bytes, range_end: Bytes) -> Compare {
    Compare {
        result: CompareResult::Less.into(),
        target: CompareTarget::Create.into(),
        key,
        range_end,
        target_union: Some(TargetUnion::CreateRevision(1)),
    }
}
