//! Builds responses that may be large or may wait for the disk: on the blocking pool, within the
//! server-wide memory budget.

use std::sync::Arc;
use std::time::Instant;

use ::bytes::{Bytes, BytesMut};
use futures::future::OptionFuture;
use prost::Message;
use prost::encoding::{bytes, message};
use tokio::task::spawn_blocking;
use tonic::Status;

use super::Shared;
use super::framing::body::Encoded;
use super::framing::frame;
use super::framing::stream::prefix;
use crate::api::backend::Backend;
use crate::api::response_budget::Share;
use crate::api::{errors, header};
use crate::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::etcdserverpb::{RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse};
use crate::state::reader::RangeResult;
use crate::state::{ReadError, Reader, has_filters};
use crate::tasks::FairShare;
use crate::types::range::KeyRange;

/// Responses with up to this many keys are built on the connection's thread: most come from memory,
/// and a thread switch would cost more.
const SMALL_KEYS: i64 = 64;
/// The size limit of a response built on the connection's thread. It fits the largest value, so a
/// single key never needs the server-wide memory budget. This memory is not reserved, but there is
/// at most one such response per thread.
const SMALL_BYTES: usize = 2 << 20;

/// The estimated bytes of overhead per key in a range response.
const KEY_BYTES: u64 = 256;

/// While a response is built, both its values and their encoding are in memory.
const TWICE: usize = 2;
/// The factor by which a response's memory reservation grows after it proved too small.
const STEP: usize = 4;
/// The largest message that grpc-go can receive.
const MAX_RESPONSE_BYTES: usize = i32::MAX as usize;

/// The number of the field `RangeResponse.kvs`.
const KVS: u32 = 2;

/// The estimated cost of a KV read, which decides whether it runs on the blocking pool.
#[derive(Clone, Copy, Default)]
pub(super) struct Effort {
    /// The approximate number of keys in the response.
    keys: i64,
    /// Whether counting the keys needs a walk over the range: the key index has counts only for the
    /// current revision.
    walks: bool,
}

/// A response whose header still needs the cluster ID, member ID and Raft term.
pub(super) trait WithHeader: Sized + Send + 'static {
    fn complete(&mut self, backend: &Backend);

    /// Encodes the response with its gRPC length prefix.
    fn write(self, out: &mut BytesMut) -> Result<(), Status>;

    /// Like [`Self::write`], for a large response, which need not be in one buffer.
    fn into_chunks(self) -> Result<Vec<Bytes>, Status> {
        let mut out = BytesMut::new();
        self.write(&mut out)?;
        Ok(vec![out.freeze()])
    }
}

impl WithHeader for RangeResult {
    fn complete(&mut self, backend: &Backend) {
        self.response.header = header::complete(backend, self.response.header.take());
    }

    /// Encodes a range response, freeing each pair once encoded so that it is not in memory twice.
    /// This relies on two facts: concatenated protobuf messages merge, and a stored record is an
    /// encoded `KeyValue`.
    fn write(mut self, out: &mut BytesMut) -> Result<(), Status> {
        let stored: usize = self.records.iter().map(|record| bytes::encoded_len(KVS, record)).sum();
        let encoded = self.encoded.into_chunks();
        frame::begin(self.response.encoded_len() + stored + length(&encoded), out)?;
        let kvs = std::mem::take(&mut self.response.kvs);
        let header = self.response.header.take();
        frame::append(&RangeResponse { header, ..RangeResponse::default() }, out)?;
        for kv in kvs {
            message::encode(KVS, &kv, out);
        }
        for record in self.records {
            bytes::encode(KVS, &record, out);
        }
        encoded.iter().for_each(|chunk| out.extend_from_slice(chunk));
        frame::append(&self.response, out)
    }

    fn into_chunks(self) -> Result<Vec<Bytes>, Status> {
        let mut out = BytesMut::new();
        if !self.response.kvs.is_empty() {
            self.write(&mut out)?;
            return Ok(vec![out.freeze()]);
        }
        let Self { mut response, records, mut encoded } = self;
        records.into_iter().for_each(|record| encoded.push_record(record));
        let mut chunks = encoded.into_chunks();
        out.extend_from_slice(&prefix(response.encoded_len() + length(&chunks))?);
        let header = response.header.take();
        frame::append(&RangeResponse { header, ..RangeResponse::default() }, &mut out)?;
        chunks.insert(0, out.freeze());
        chunks.extend(Some(Bytes::from(response.encode_to_vec())).filter(|end| !end.is_empty()));
        Ok(chunks)
    }
}

fn length(chunks: &[Bytes]) -> usize {
    chunks.iter().map(Bytes::len).sum()
}

impl WithHeader for TxnResponse {
    fn complete(&mut self, backend: &Backend) {
        self.header = header::complete(backend, self.header.take());
    }

    fn write(self, out: &mut BytesMut) -> Result<(), Status> {
        frame::write(&self, out)
    }
}

/// Runs `read` inline if the response has few keys and reads are currently fast, and otherwise on
/// the blocking pool. `read` gets a byte limit and is retried with a higher one if it returns
/// `TooLarge`.
pub(super) async fn read<M: WithHeader>(
    shared: &Arc<Shared>,
    effort: Effort,
    read: impl Fn(&Reader, usize) -> Result<M, ReadError> + Send + Sync + 'static,
) -> Result<Encoded, Status> {
    let backend = &shared.backend;
    if effort.keys > SMALL_KEYS {
        let wanted = estimate(&backend.reader, effort.keys);
        return read_blocking(shared, FairShare::current(), wanted, Arc::new(read)).await;
    }
    let began = Instant::now();
    if effort.walks || shared.read_latency.is_slow(began) {
        return read_slow(shared, Arc::new(read)).await;
    }
    let response = read(&backend.reader, SMALL_BYTES);
    shared.read_latency.note(began, Instant::now());
    match response {
        Err(ReadError::TooLarge(_)) => {
            read_blocking(shared, FairShare::current(), STEP * SMALL_BYTES, Arc::new(read)).await
        }
        response => encode(backend, response).map(Encoded::Small),
    }
}

/// Builds a small response on the blocking pool. It counts against the server-wide memory budget
/// while it is built, and against its connection's memory limit afterwards.
async fn read_slow<M: WithHeader>(
    shared: &Arc<Shared>,
    read: Arc<impl Fn(&Reader, usize) -> Result<M, ReadError> + Send + Sync + 'static>,
) -> Result<Encoded, Status> {
    let share = shared.budget.take(SMALL_BYTES).await?;
    let made = spawn_blocking({
        let (backend, read) = (Arc::clone(&shared.backend), Arc::clone(&read));
        move || read(&backend.reader, SMALL_BYTES)
    });
    let response = made.await.map_err(|error| errors::internal(&error))?;
    drop(share);
    match response {
        Err(ReadError::TooLarge(_)) => {
            read_blocking(shared, FairShare::current(), STEP * SMALL_BYTES, read).await
        }
        response => encode(&shared.backend, response).map(Encoded::Small),
    }
}

/// Like [`read`], for the response of a write that exceeds [`SMALL_BYTES`]. It takes no turns,
/// since a compaction meanwhile would lose it.
pub(super) async fn read_large<M: WithHeader>(
    shared: &Arc<Shared>,
    read: impl Fn(&Reader, usize) -> Result<M, ReadError> + Send + Sync + 'static,
) -> Result<Encoded, Status> {
    read_blocking(shared, None, STEP * SMALL_BYTES, Arc::new(read)).await
}

/// Reserves `bytes` of the budget and runs `work` with them on the blocking pool. The jobs of a
/// flooding `connection` take turns for both, so that few of them are ahead of anybody else's.
pub(super) async fn run_within_budget<T: Send + 'static>(
    shared: &Shared,
    connection: Option<Arc<FairShare>>,
    bytes: usize,
    work: impl FnOnce(&Share) -> T + Send + 'static,
) -> Result<(T, Share), Status> {
    let began = Instant::now();
    let job = OptionFuture::from(connection.map(FairShare::job)).await;
    let share = shared.budget.take_since(bytes, began).await?;
    let done = spawn_blocking(move || match job {
        Some(job) => (job.run(|| work(&share)), share),
        None => (work(&share), share),
    });
    done.await.map_err(|error| errors::internal(&error))
}

/// Builds a response on the blocking pool, first reserving memory for `wanted` response bytes.
async fn read_blocking<M: WithHeader>(
    shared: &Arc<Shared>,
    connection: Option<Arc<FairShare>>,
    mut wanted: usize,
    read: Arc<impl Fn(&Reader, usize) -> Result<M, ReadError> + Send + Sync + 'static>,
) -> Result<Encoded, Status> {
    loop {
        let (backend, read) = (Arc::clone(&shared.backend), Arc::clone(&read));
        let build = move |share: &Share| match read(&backend.reader, max_bytes(share)) {
            Err(ReadError::TooLarge(_)) if max_bytes(share) < MAX_RESPONSE_BYTES => Ok(None),
            response => completed(&backend, response)?.into_chunks().map(Some),
        };
        let bytes = wanted.saturating_mul(TWICE);
        let (made, mut share) = run_within_budget(shared, connection.clone(), bytes, build).await?;
        let Some(response) = made? else {
            wanted = max_bytes(&share).saturating_mul(STEP);
            continue;
        };
        let length = length(&response);
        share.shrink(length);
        return Ok(Encoded::large(shared.budget.keep_chunks(response, share), length));
    }
}

/// The largest response that can be built with `share`.
fn max_bytes(share: &Share) -> usize {
    if share.is_whole() { MAX_RESPONSE_BYTES } else { share.bytes() / TWICE }
}

pub(super) fn encode<M: WithHeader>(
    backend: &Backend,
    read: Result<M, ReadError>,
) -> Result<Bytes, Status> {
    let mut out = BytesMut::new();
    completed(backend, read)?.write(&mut out)?;
    Ok(out.freeze())
}

fn completed<M: WithHeader>(backend: &Backend, read: Result<M, ReadError>) -> Result<M, Status> {
    let mut response = read.map_err(|error| errors::of_read(&error))?;
    response.complete(backend);
    Ok(response)
}

/// Estimates the response size of `keys` keys from the store's average record size.
fn estimate(reader: &Reader, keys: i64) -> usize {
    let (_, records) = reader.key_counts();
    let average = reader.sizes().in_use / records.max(1) + KEY_BYTES;
    let keys = u64::try_from(keys).unwrap_or(0);
    usize::try_from(keys.saturating_mul(average)).unwrap_or(usize::MAX)
}

pub(super) fn effort(reader: &Reader, request: &RangeRequest) -> Effort {
    if request.range_end.is_empty() {
        return Effort { keys: 1, walks: false };
    }
    let walks = (1..reader.revision()).contains(&request.revision);
    Effort { keys: keys_of(reader, request), walks }
}

/// Estimates how many keys a range must load, from the current revision.
fn keys_of(reader: &Reader, request: &RangeRequest) -> i64 {
    let filtered = has_filters(request);
    let rises_by_key = request.sort_order == SortOrder::Ascend as i32
        && request.sort_target == SortTarget::Key as i32;
    let sorted = request.sort_order != 0 && !rises_by_key;
    let limited = request.limit > 0 && !filtered && !sorted;
    if request.count_only && !filtered {
        return 1;
    }
    if limited && request.limit <= SMALL_KEYS {
        return request.limit;
    }
    let range = KeyRange::new(request.key.clone(), request.range_end.clone());
    let keys = i64::try_from(reader.count(&range)).unwrap_or(i64::MAX);
    if limited { keys.min(request.limit) } else { keys }
}

/// The estimated read cost ([`effort`]) of the more expensive branch of a read-only transaction.
pub(super) fn effort_of_txn(reader: &Reader, request: &TxnRequest) -> Effort {
    let branch = |ops: &[RequestOp]| {
        let ranges = ops.iter().filter_map(|op| match &op.request {
            Some(Request::RequestRange(range)) => Some(effort(reader, range)),
            _ => None,
        });
        ranges.fold(Effort::default(), |all, one| Effort {
            keys: all.keys.saturating_add(one.keys),
            walks: all.walks || one.walks,
        })
    };
    let (success, failure) = (branch(&request.success), branch(&request.failure));
    Effort { keys: success.keys.max(failure.keys), walks: success.walks || failure.walks }
}
