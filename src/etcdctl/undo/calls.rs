//! The requests of an undo, each with a timeout and with retries.

use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use tonic::{Response, Status};

use super::{Undo, UndoError};
use etcd_base::tasks::Backoff;
use etcd_base::types::etcd_error::EtcdError;
use etcd_base::types::range::{KeyRange, UNBOUNDED, next_key};
use etcd_net::client::retry::may_succeed_elsewhere;
use etcd_proto::etcdserverpb::{LeaseTimeToLiveRequest, RangeRequest, ResponseHeader};
use etcd_proto::mvccpb::KeyValue;

const MAX_ATTEMPTS: u32 = 6;
/// The pause after the first failed attempt. It doubles each time, so that the retries outlast a
/// leader election.
const FIRST_PAUSE: Duration = Duration::from_millis(200);
/// The target size of a page. Each page's key limit is computed from the size of the previous page.
const PAGE_BYTES: usize = 4 << 20;
const FIRST_PAGE_KEYS: usize = 64;
const MAX_PAGE_KEYS: usize = 10_000;
const CONCURRENT_REQUESTS: usize = 64;

/// The `key` and `range_end` of a request.
pub(super) fn bounds(range: &KeyRange) -> (Bytes, Bytes) {
    let key = if range.start().is_empty() { UNBOUNDED.into() } else { range.start().clone() };
    match range {
        KeyRange::Single(_) => (key, Bytes::new()),
        KeyRange::Between(_, end) => (key, end.clone()),
        KeyRange::From(_) => (key, UNBOUNDED.into()),
    }
}

pub(super) fn failed(what: &'static str) -> impl Fn(Status) -> UndoError {
    move |status| UndoError::Rpc { what, status: Box::new(status) }
}

impl Undo {
    /// Retries `work` at the next endpoint while it fails with a transient error.
    pub(super) async fn retry<T>(
        &self,
        work: impl AsyncFn() -> Result<T, Status>,
    ) -> Result<T, Status> {
        let mut backoff = Backoff::new(FIRST_PAUSE, Duration::MAX);
        for _ in 1..MAX_ATTEMPTS {
            match work().await {
                Err(status) if may_succeed_elsewhere(&status) => self.client.move_on(),
                result => return result,
            }
            tokio::time::sleep(backoff.next_pause()).await;
        }
        work().await
    }

    /// Makes a unary call that is safe to repeat.
    pub(super) async fn call<T>(
        &self,
        call: impl AsyncFn() -> Result<Response<T>, Status>,
    ) -> Result<T, Status> {
        self.retry(async || match tokio::time::timeout(self.timeout, call()).await {
            Ok(response) => response.map(Response::into_inner),
            Err(_) => Err(Status::deadline_exceeded("context deadline exceeded")),
        })
        .await
    }

    /// The cluster's ID and newest revision.
    pub(super) async fn header(&self) -> Result<ResponseHeader, UndoError> {
        let (key, _) = bounds(&self.range);
        let request = RangeRequest { key, count_only: true, ..RangeRequest::default() };
        let response = self.call(async || self.client.kv().range(request.clone()).await).await;
        Ok(response.map_err(failed("read the keys"))?.header.unwrap_or_default())
    }

    /// Reads the keys of a range at one revision, page by page.
    pub(super) async fn scan(
        &self,
        range: &KeyRange,
        revision: i64,
        visit: impl FnMut(KeyValue),
    ) -> Result<(), UndoError> {
        self.scan_pages(range, RangeRequest { revision, ..Default::default() }, visit).await
    }

    /// Reads the keys of a range without their values, each page at the newest revision.
    pub(super) async fn scan_current_keys(
        &self,
        range: &KeyRange,
        visit: impl FnMut(KeyValue),
    ) -> Result<(), UndoError> {
        self.scan_pages(range, RangeRequest { keys_only: true, ..Default::default() }, visit).await
    }

    async fn scan_pages(
        &self,
        range: &KeyRange,
        options: RangeRequest,
        mut visit: impl FnMut(KeyValue),
    ) -> Result<(), UndoError> {
        let (key, range_end) = bounds(range);
        let limit = FIRST_PAGE_KEYS as i64;
        let mut request = RangeRequest { key, range_end, limit, ..options };
        loop {
            let page = match self.call(async || self.client.kv().range(request.clone()).await).await
            {
                Err(status) if EtcdError::Compacted.is_in(status.message()) => {
                    return Err(UndoError::Overtaken);
                }
                page => page.map_err(failed("read the keys"))?,
            };
            let next = page.kvs.last().filter(|_| page.more).map(|last| next_key(&last.key));
            let fitting = PAGE_BYTES * page.kvs.len() / page.encoded_len().max(1);
            request.limit = fitting.clamp(1, MAX_PAGE_KEYS) as i64;
            page.kvs.into_iter().for_each(&mut visit);
            match next {
                Some(next) => request.key = next,
                None => return Ok(()),
            }
        }
    }

    /// Returns those of `leases` that no longer exist. The ID 0 stands for no lease.
    pub(super) async fn ended_leases(
        &self,
        leases: impl Iterator<Item = i64>,
    ) -> Result<HashSet<i64>, UndoError> {
        let ended = |id| async move {
            let request = || LeaseTimeToLiveRequest { id, keys: false };
            let call = async || self.client.lease().lease_time_to_live(request()).await;
            let lease = self.call(call).await.map_err(failed("read a lease"))?;
            Ok::<_, UndoError>((lease.granted_ttl <= 0).then_some(id))
        };
        let leases: HashSet<i64> = leases.filter(|id| *id != 0).collect();
        let checked = stream::iter(leases).map(ended).buffer_unordered(CONCURRENT_REQUESTS);
        checked.try_filter_map(|id| async move { Ok(id) }).try_collect().await
    }
}
