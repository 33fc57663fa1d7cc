//! The queue behind locks and elections, as etcd's concurrency recipes make it: each client puts a key with a
//! lease below a common prefix, and the owner of the oldest key is first.

use bytes::Bytes;
use tonic::Status;

use crate::session::Session;
use crate::session::resume::is_retryable;
use etcd_base::types::range::prefix_end;
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_net::client::Client;
use etcd_net::client::watch::Watch;
use etcd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::response_op::Response;
use etcd_proto::etcdserverpb::{
    PutRequest, RangeRequest, RequestOp, ResponseHeader, TxnRequest, WatchCreateRequest,
};
use etcd_proto::mvccpb::Event;
use etcd_proto::mvccpb::event::EventType;

/// Pause before the keys waiting for a lock or election are read again after their watch failed.
const PAUSE: std::time::Duration = std::time::Duration::from_millis(100);

/// This client's key, once it is first in the queue for a lock or an election.
#[derive(Debug)]
pub(crate) struct HeldKey {
    pub(crate) key: Bytes,
    /// The store's revision at which this client's key was found to be first in the wait queue.
    pub(crate) revision: i64,
}

pub(crate) fn prefix(name: &[u8]) -> Bytes {
    Bytes::from([name, b"/"].concat())
}

/// Joins the queue of a lock or election with a key of this value and lease, and waits until all
/// older keys are deleted; `None` if the own key is gone by then.
pub(crate) async fn wait_in_queue(
    session: &Session,
    name: &[u8],
    value: Bytes,
    lease: i64,
) -> Result<Option<HeldKey>, Failure> {
    let prefix = prefix(name);
    let key = Bytes::from([&prefix[..], format!("{lease:x}").as_bytes()].concat());
    let put = PutRequest { key: key.clone(), value, lease, ..PutRequest::default() };
    let enter = [Request::RequestPut(put), Request::RequestRange(oldest(&prefix))];
    let success = enter.map(|request| RequestOp { request: Some(request) }).into();
    let request = TxnRequest { success, ..TxnRequest::default() };
    let entered = session.request(session.client.kv().txn(request)).await?;
    let revision = revision(entered.header.as_ref());
    let first = entered.responses.iter().find_map(|one| match &one.response {
        Some(Response::ResponseRange(response)) => response.kvs.first(),
        _ => None,
    });
    if first.is_some_and(|first| first.key == key) {
        return Ok(Some(HeldKey { key, revision }));
    }
    wait_for_predecessors(session, &prefix, revision).await?;
    let request = RangeRequest { key: key.clone(), ..RangeRequest::default() };
    let own = session.request(session.client.kv().range(request)).await?;
    let revision = self::revision(own.header.as_ref());
    Ok(own.kvs.first().map(|_| HeldKey { key, revision }))
}

/// A request for the oldest key under `prefix`.
pub(crate) fn oldest(prefix: &Bytes) -> RangeRequest {
    RangeRequest {
        key: prefix.clone(),
        range_end: prefix_end(prefix).unwrap_or_default(),
        limit: 1,
        sort_order: SortOrder::Ascend.into(),
        sort_target: SortTarget::Create.into(),
        ..RangeRequest::default()
    }
}

pub(crate) fn revision(header: Option<&ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

/// Waits until all keys created before revision `created` are gone. Only the youngest of them is
/// watched at a time, so a deletion wakes one waiter instead of all.
async fn wait_for_predecessors(
    session: &Session,
    prefix: &Bytes,
    created: i64,
) -> Result<(), Failure> {
    loop {
        let youngest = RangeRequest {
            max_create_revision: created - 1,
            sort_order: SortOrder::Descend.into(),
            ..oldest(prefix)
        };
        let response = session.request(session.client.kv().range(youngest)).await?;
        let Some(predecessor) = response.kvs.first() else { return Ok(()) };
        let watch = WatchCreateRequest {
            key: predecessor.key.clone(),
            start_revision: revision(response.header.as_ref()) + 1,
            ..WatchCreateRequest::default()
        };
        first_event(&session.client, watch, |event| event.r#type() == EventType::Delete).await?;
    }
}

/// Watches until an event matches `wanted`, and returns it with its header. `None` means that the
/// watch broke or its revision was compacted, so the caller must read the store again.
pub(crate) async fn first_event(
    client: &Client,
    request: WatchCreateRequest,
    wanted: impl Fn(&Event) -> bool,
) -> Result<Option<(ResponseHeader, Event)>, Failure> {
    match watched(client, request, wanted).await {
        Ok(Some(found)) => Ok(Some(found)),
        Ok(None) => {
            tokio::time::sleep(PAUSE).await;
            Ok(None)
        }
        Err(status) if is_retryable(&status) => {
            tokio::time::sleep(PAUSE).await;
            Ok(None)
        }
        Err(status) => Err(Failure::new(ExitKind::Error, describe(&status))),
    }
}

async fn watched(
    client: &Client,
    request: WatchCreateRequest,
    wanted: impl Fn(&Event) -> bool,
) -> Result<Option<(ResponseHeader, Event)>, Status> {
    let client = client.clone().requiring_leader();
    let mut watch = Watch::open(&client, request).await?;
    while let Some(response) = watch.responses.message().await? {
        if response.canceled && response.compact_revision == 0 {
            return Err(Status::permission_denied(response.cancel_reason));
        }
        if response.canceled {
            return Ok(None);
        }
        if let Some(event) = response.events.into_iter().find(&wanted) {
            return Ok(Some((response.header.unwrap_or_default(), event)));
        }
    }
    Ok(None)
}
