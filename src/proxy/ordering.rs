//! `--experimental-serializable-ordering`: no answer is older than one that a client got before. A member that is
//! behind may answer serializable ranges; then the proxy asks the next one.

use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use http::HeaderMap;
use prost::Message;
use tonic::Status;

use super::answer;
use super::services::{Shared, message_of};
use crate::proto::etcdserverpb::CompactionResponse;
use crate::types::method::{Changes, Method};

/// Rounds over all members before the proxy refuses because all are behind.
const ROUNDS: usize = 5;

/// The highest revision in an answer to any client.
#[derive(Debug, Default)]
pub(super) struct HighestRevision(AtomicI64);

impl HighestRevision {
    /// Whether answers of a method have the revision of the keys.
    pub(super) fn concerns(method: Method) -> bool {
        method == Method::Range || method.changes() == Changes::Keys
    }

    /// The whole answer of a member that is not behind, with its prefix.
    ///
    /// # Errors
    /// What the cluster refuses, or if every member is behind.
    pub(super) async fn ask(
        &self,
        shared: &Shared,
        method: Method,
        metadata: &HeaderMap,
        message: &Bytes,
    ) -> Result<Bytes, Status> {
        let client = shared.upstream.client();
        for _ in 0..ROUNDS * client.endpoints().len() {
            let seen = self.0.load(Ordering::Acquire);
            let received =
                shared.acknowledged.call(&client, method, metadata.clone(), message).await?;
            let received = answer::whole(received, shared.max_response_bytes).await?;
            // Every answer begins with its header, and this one is nothing else.
            let header =
                CompactionResponse::decode(message_of(&received)).ok().and_then(|it| it.header);
            let revision = header.map_or(0, |header| header.revision);
            // A write is done, so its answer counts in any case.
            if revision >= seen || method != Method::Range {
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
