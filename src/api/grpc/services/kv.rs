//! The `KV` service.

use std::future::ready;
use std::sync::Arc;
use std::time::Instant;

use bytes::BytesMut;
use futures::{Stream, StreamExt, stream};
use prost::Message;
use tonic::Status;

use super::read_only_txn::{is_read_only, is_serializable};
use super::write_admission;
use crate::backend::Backend;
use crate::grpc::Shared;
use crate::grpc::call::WaitingCaller;
use crate::grpc::framing::body::Encoded;
use crate::grpc::framing::chunks::Chunks;
use crate::grpc::framing::frame;
use crate::grpc::framing::stream::Yield;
use crate::grpc::identity::CallCredentials;
use crate::grpc::large_responses;
use crate::grpc::large_responses::{WithHeader, run_within_budget};
use crate::grpc::propose::{mismatch, propose};
use crate::metrics::Read;
use crate::{check, errors, header};
use etcd_base::tasks::FairShare;
use etcd_net::transport::{Account, Reservation};
use etcd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use etcd_proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, PutRequest, RangeRequest,
    RangeResponse, RangeStreamResponse, TxnRequest,
};
use etcd_proto::internal::request::Op;
use etcd_state::reader::RangeStream;
use etcd_state::{Demand, Outcome, ReadError, Reader, Response, has_filters};

/// The size limit of a `RangeStream` that must be sorted in memory.
const MAX_SORTED_BYTES: usize = 16 << 20;

/// Waits for a ReadIndex round, unless the read is serializable.
pub(crate) async fn wait_until_current(
    backend: &Backend,
    serializable: bool,
) -> Result<(), Status> {
    if serializable {
        return Ok(());
    }
    if backend.node.status().is_learner {
        return Err(errors::not_for_learners());
    }
    backend.linear.read_index().await.map_err(errors::of_linear)
}

pub(crate) async fn range(caller: WaitingCaller, request: RangeRequest) -> Result<Encoded, Status> {
    let WaitingCaller { shared, credentials, .. } = &caller;
    check::range(&request)?;
    wait_until_current(&shared.backend, request.serializable).await?;
    let admitted = credentials.admit(shared, demand(&request)).await?;
    let effort = large_responses::effort(&shared.backend.reader, &request);
    let read = move |reader: &Reader, max_bytes| reader.range_stored(&request, max_bytes);
    let encoded = large_responses::read(&caller, effort, read).await?;
    admitted.recheck(&shared.backend)?;
    Ok(encoded)
}

fn demand(request: &RangeRequest) -> Demand<'_> {
    Demand::Read { key: &request.key, range_end: &request.range_end }
}

pub(crate) async fn range_stream(
    caller: WaitingCaller,
    request: RangeRequest,
) -> Result<impl Stream<Item = Result<RangeChunk, Status>> + Send + Unpin, Status> {
    let WaitingCaller { shared, credentials, .. } = &caller;
    check::range(&request)?;
    if !is_streamable_order(&request) {
        return Err(errors::no_sorted_stream());
    }
    if has_filters(&request) {
        return Err(errors::no_filtered_stream());
    }
    wait_until_current(&shared.backend, request.serializable).await?;
    let admitted = credentials.admit(shared, demand(&request)).await?;
    let chunks = if request.sort_target == SortTarget::Key as i32 {
        let chunk_bytes = shared.backend.settings.max_request_bytes;
        let read = shared.backend.reader.range_stream(request, chunk_bytes);
        let chunks = read.map_err(|error| errors::of_read(&error))?;
        in_order(Arc::clone(shared), caller.account.clone(), chunks).boxed()
    } else {
        let all = read_sorted(&caller, request).await?;
        stream::once(ready(Ok(all))).boxed()
    };
    // All `RangeStream` chunks are read at one revision, so one permission recheck covers them.
    admitted.recheck(&shared.backend)?;
    Ok(chunks)
}

/// Whether `RangeStream` supports the order: ascending by key, or none. A sort target without an
/// order means ascending.
fn is_streamable_order(request: &RangeRequest) -> bool {
    let rises_by_key = request.sort_order == SortOrder::Ascend as i32
        && request.sort_target == SortTarget::Key as i32;
    rises_by_key || request.sort_order == SortOrder::None as i32
}

/// Reads a range that is not sorted by key as one chunk, since sorting needs all keys first.
async fn read_sorted(caller: &WaitingCaller, request: RangeRequest) -> Result<RangeChunk, Status> {
    let WaitingCaller { shared, account, .. } = caller;
    let reader = shared.backend.reader.clone();
    // The keys and their encoding are in memory together.
    let read = move |reserved: &Reservation| reader.range_within(&request, reserved.bytes() / 2);
    let (read, reserved) =
        run_within_budget(account, FairShare::current(), 2 * MAX_SORTED_BYTES, read).await?;
    match read {
        Err(ReadError::TooLarge(_)) => Err(errors::no_sorted_stream()),
        read => {
            Ok(RangeChunk::of(shared, read.map_err(|error| errors::of_read(&error))?, reserved))
        }
    }
}

/// A chunk of a `RangeStream`, with its reserved memory.
pub(crate) struct RangeChunk {
    message: RangeStreamResponse,
    reserved: Reservation,
}

impl RangeChunk {
    fn of(shared: &Shared, mut range: RangeResponse, mut reserved: Reservation) -> Self {
        if range.header.is_some() {
            range.header = header::complete(&shared.backend, range.header.take());
        }
        let message = RangeStreamResponse { range_response: Some(range) };
        reserved.shrink(message.encoded_len());
        Self { message, reserved }
    }
}

impl Yield for RangeChunk {
    type Message = RangeStreamResponse;

    fn into_parts(self) -> (RangeStreamResponse, Option<Reservation>) {
        (self.message, Some(self.reserved))
    }
}

/// Streams a range in key order. Each chunk is read once the connection has taken the previous one.
fn in_order(
    shared: Arc<Shared>,
    account: Account,
    chunks: RangeStream,
) -> impl Stream<Item = Result<RangeChunk, Status>> + Send {
    stream::try_unfold((shared, account, chunks), |(shared, account, mut chunks)| async move {
        let expected = shared.backend.settings.max_request_bytes;
        let read = move |_: &Reservation| chunks.next_chunk().map(|chunk| (chunk, chunks));
        let (read, reserved) =
            run_within_budget(&account, FairShare::current(), expected, read).await?;
        let (chunk, chunks) = read.map_err(|error| errors::of_read(&error))?;
        Ok(chunk.map(|chunk| (RangeChunk::of(&shared, chunk, reserved), (shared, account, chunks))))
    })
}

pub(crate) async fn put(caller: WaitingCaller, request: PutRequest) -> Result<Encoded, Status> {
    write(&caller, Op::Put(request)).await
}

pub(crate) async fn delete_range(
    caller: WaitingCaller,
    request: DeleteRangeRequest,
) -> Result<Encoded, Status> {
    write(&caller, Op::DeleteRange(request)).await
}

/// Proposes a write and builds its response, reading any parts that were too large to read while
/// applying.
async fn write(caller: &WaitingCaller, op: Op) -> Result<Encoded, Status> {
    let WaitingCaller { shared, credentials, .. } = caller;
    let reserved = write_admission::admit(caller, &op).await?;
    let Outcome { revision, result, late, .. } = propose(&shared.backend, credentials, op).await?;
    let response = result.map_err(errors::of_apply)?;
    if late.is_empty() {
        let encoded = large_responses::encode(&shared.backend, Ok(Written { response, revision }))?;
        return Ok(write_admission::hold(encoded, revision, reserved));
    }
    // Only a transaction can have parts that are read already. They become a charge, because no
    // response may wait for memory that is freed only after a later one.
    let early = if let Response::Txn(txn) = &response { txn.encoded_len() } else { 0 };
    let lost = |error| errors::applied_without_response(revision, &error);
    let _early = caller.account.charge_call(early).map_err(errors::memory_full).map_err(lost)?;
    drop(reserved);
    let read = move |reader: &Reader, max_bytes| {
        let response = reader.complete(&response, &late, max_bytes)?;
        Ok(Written { response, revision })
    };
    large_responses::read_large(caller, read).await.map_err(lost)
}

struct Written {
    response: Response,
    revision: i64,
}

impl WithHeader for Written {
    fn complete(&mut self, backend: &Backend) {
        let header = header::at(backend, self.revision);
        match &mut self.response {
            Response::Put(put) => put.header = header,
            Response::DeleteRange(delete) => delete.header = header,
            Response::Txn(txn) => txn.header = header,
            _ => {}
        }
    }

    fn write(self, out: &mut BytesMut) -> Result<(), Status> {
        match &self.response {
            Response::Put(put) => frame::write(put, out),
            Response::DeleteRange(delete) => frame::write(delete, out),
            Response::Txn(txn) => frame::write(txn, out),
            _ => Err(mismatch()),
        }
    }

    fn into_chunks(self) -> Result<Chunks, Status> {
        match self.response {
            Response::Put(put) => Chunks::of(|chunks| chunks.push_put(put)),
            Response::DeleteRange(delete) => Chunks::of(|chunks| chunks.push_deletion(delete)),
            Response::Txn(txn) => txn.into_chunks(),
            _ => Err(mismatch()),
        }
    }
}

pub(crate) async fn txn(caller: WaitingCaller, request: TxnRequest) -> Result<Encoded, Status> {
    if is_read_only(&request) {
        let began = Instant::now();
        let encoded = read_txn(&caller, request).await;
        caller.shared.metrics.read(Read::Txn, encoded.is_ok(), Instant::now() - began);
        return encoded;
    }
    write(&caller, Op::Txn(request)).await
}

async fn read_txn(caller: &WaitingCaller, request: TxnRequest) -> Result<Encoded, Status> {
    let WaitingCaller { shared, credentials, .. } = caller;
    check::txn(&request, shared.backend.settings.max_txn_ops)?;
    wait_until_current(&shared.backend, is_serializable(&request)).await?;
    let admitted = credentials.admit(shared, Demand::Txn(&request)).await?;
    let effort = large_responses::effort_of_txn(&shared.backend.reader, &request);
    let read = move |reader: &Reader, max_bytes| reader.txn_readonly(&request, max_bytes);
    let encoded = large_responses::read(caller, effort, read).await?;
    admitted.recheck(&shared.backend)?;
    Ok(encoded)
}

pub(crate) async fn compact(
    shared: Arc<Shared>,
    credentials: CallCredentials,
    request: CompactionRequest,
) -> Result<CompactionResponse, Status> {
    let outcome = propose(&shared.backend, &credentials, Op::Compaction(request)).await?;
    outcome.result.map_err(errors::of_apply)?;
    if let Some(deleted) = outcome.physical {
        deleted.await.map_err(|_| errors::stopped())?;
    }
    Ok(CompactionResponse { header: header::at(&shared.backend, outcome.revision) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_have_no_order_of_their_own() {
        let order = |sort_order, sort_target| {
            is_streamable_order(&RangeRequest { sort_order, sort_target, ..Default::default() })
        };
        assert!(order(0, 0) && order(1, 0));
        assert!(order(0, 3), "a target without an order");
        assert!(!order(2, 0) && !order(1, 1));
    }
}
