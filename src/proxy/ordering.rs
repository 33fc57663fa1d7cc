//! `--experimental-serializable-ordering`: no response has a lower revision than an earlier one. If
//! a lagging member serves a serializable range, the proxy retries at the next member.

use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use http::HeaderMap;
use prost::Message;
use tonic::Status;

use super::response;
use super::services::{Shared, message_of};
use etcd_base::types::method::{Changes, Method};
use etcd_proto::etcdserverpb::CompactionResponse;

/// How often each member is tried before the request fails.
const ROUNDS: usize = 5;

/// The highest revision that the proxy has returned to any client.
#[derive(Debug, Default)]
pub(super) struct HighestRevision(AtomicI64);

impl HighestRevision {
    /// Whether the response header of this method carries the store's revision.
    pub(super) fn concerns(method: Method) -> bool {
        method == Method::Range || method.changes() == Changes::Keys
    }

    /// Returns the length-prefixed response of a member that is not behind; fails if all are.
    pub(super) async fn call(
        &self,
        shared: &Shared,
        method: Method,
        metadata: &HeaderMap,
        message: &Bytes,
    ) -> Result<Bytes, Status> {
        let client = shared.upstream.client();
        for _ in 0..ROUNDS * client.endpoints().len() {
            let highest = self.0.load(Ordering::Acquire);
            let received =
                shared.acknowledged.call(&client, method, metadata.clone(), message).await?;
            let received = response::read_unary(received, shared.max_response_bytes).await?;
            // Every response has its header as field 1, and `CompactionResponse` has no other
            // field.
            let header =
                CompactionResponse::decode(message_of(&received)).ok().and_then(|it| it.header);
            let revision = header.map_or(0, |header| header.revision);
            // Only a stale range is retried at another member: a write has already been applied.
            if revision >= highest || method != Method::Range {
                self.0.fetch_max(revision, Ordering::AcqRel);
                return Ok(received);
            }
            client.move_on();
        }
        Err(Status::unavailable(
            "etcdclient: no cluster members have a revision higher than the previously received revision",
        ))
    }
}
