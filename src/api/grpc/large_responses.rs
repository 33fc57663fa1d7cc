//! Builds responses that may be large or may wait for the disk: on the blocking pool, once their
//! memory is reserved.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use ::bytes::{Bytes, BytesMut};
use futures::future::OptionFuture;
use prost::Message;
use prost::encoding::{bytes, message};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tonic::Status;

use super::CALL_BYTES;
use super::call::WaitingCaller;
use super::framing::body::Encoded;
use super::framing::chunks::{Chunks, KVS};
use super::framing::frame;
use super::framing::outbound::Outbound;
use crate::backend::Backend;
use crate::{errors, header};
use etcd_base::memory::shares;
use etcd_base::tasks::FairShare;
use etcd_base::types::range::KeyRange;
use etcd_net::transport::{Account, Purpose, Reservation};
use etcd_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use etcd_proto::etcdserverpb::request_op::Request;
use etcd_proto::etcdserverpb::{RangeRequest, RangeResponse, RequestOp, TxnRequest, TxnResponse};
use etcd_state::reader::RangeResult;
use etcd_state::{ReadError, Reader, has_filters};

/// The pause before a response is read again that did not fit beside a burst of requests.
const CROWDED_PAUSE: Duration = Duration::from_millis(250);
/// Responses with up to this many keys are built on the connection's thread: most come from memory,
/// and a thread switch would cost more.
const SMALL_KEYS: i64 = 64;
/// The size limit of a response built on the connection's thread. It fits the largest value. This
/// memory is reserved only afterwards, but there is at most one such response per thread.
const SMALL_BYTES: usize = 2 << 20;

/// The estimated bytes of overhead per key in a range response.
const KEY_BYTES: u64 = 256;
/// The estimated size of a key without its value in a response.
const KEYS_ONLY_BYTES: u64 = 96;
/// The smallest size for which a read on the blocking pool reserves memory.
const MIN_BYTES: usize = 128 << 10;

/// Limits the reads on the blocking pool whose reservation may be smaller than one record. A read
/// learns the size of a record only by loading it, and the pool has hundreds of threads. The limit
/// also leaves threads for other jobs, such as the measurement of the memory.
static SMALL_READS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(shares().unreserved_records / SMALL_BYTES));

/// The factor by which a response's memory reservation grows after it proved too small.
const STEP: usize = 4;
/// The largest message that grpc-go can receive.
pub(super) const MAX_RESPONSE_BYTES: usize = i32::MAX as usize;

/// The error for a response above `limit` bytes.
pub(super) fn too_large(limit: usize, account: &Account) -> Status {
    match limit {
        MAX_RESPONSE_BYTES => errors::response_too_large(limit),
        _ => errors::response_exceeds_memory(limit, account),
    }
}

/// The estimated cost of a KV read, which decides whether it runs on the blocking pool.
#[derive(Clone, Copy, Default)]
pub(super) struct Effort {
    /// The approximate number of keys that the read visits.
    keys: i64,
    /// The approximate size of the response; zero if it has few keys.
    bytes: usize,
    /// Whether counting the keys needs a walk over the range: the key index has counts only for the
    /// current revision.
    walks: bool,
}

/// A response whose header still needs the cluster ID, member ID and Raft term.
pub(super) trait WithHeader: Sized + Send + 'static {
    fn complete(&mut self, backend: &Backend);

    /// Encodes the response with its gRPC length prefix.
    fn write(self, out: &mut BytesMut) -> Result<(), Status>;

    /// Like [`Self::write`], for a large response, which is encoded only as it is sent.
    fn into_chunks(self) -> Result<Chunks, Status>;
}

impl WithHeader for RangeResult {
    fn complete(&mut self, backend: &Backend) {
        self.response.header = header::complete(backend, self.response.header.take());
    }

    /// This relies on two facts: concatenated protobuf messages merge, and a stored record is an
    /// encoded `KeyValue`.
    fn write(mut self, out: &mut BytesMut) -> Result<(), Status> {
        let stored: usize = self.records.iter().map(|record| bytes::encoded_len(KVS, record)).sum();
        let encoded = self.encoded.into_chunks();
        let keys: usize = encoded.iter().map(Bytes::len).sum();
        frame::begin(self.response.encoded_len() + stored + keys, out)?;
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

    fn into_chunks(self) -> Result<Chunks, Status> {
        Chunks::of(|chunks| chunks.push_range(self))
    }
}

impl WithHeader for TxnResponse {
    fn complete(&mut self, backend: &Backend) {
        self.header = header::complete(backend, self.header.take());
    }

    fn write(self, out: &mut BytesMut) -> Result<(), Status> {
        frame::write(&self, out)
    }

    fn into_chunks(self) -> Result<Chunks, Status> {
        Chunks::of(|chunks| chunks.push_txn(self))
    }
}

/// Runs `read` inline if the response has few keys and reads are currently fast, and otherwise on
/// the blocking pool. `read` gets a byte limit and is retried with a higher one if it returns
/// `TooLarge`.
pub(super) async fn read<M: WithHeader>(
    caller: &WaitingCaller,
    effort: Effort,
    read: impl Fn(&Reader, usize) -> Result<M, ReadError> + Send + Sync + 'static,
) -> Result<Encoded, Status> {
    let shared = &caller.shared;
    let began = Instant::now();
    let (connection, wanted) = if effort.keys > SMALL_KEYS {
        (FairShare::current(), effort.bytes)
    } else if effort.walks || shared.reads_may_block(began) {
        (None, MIN_BYTES)
    } else {
        let response = read(&shared.backend.reader, SMALL_BYTES);
        shared.read_latency.note(began, Instant::now());
        if matches!(response, Err(ReadError::TooLarge(_))) {
            (FairShare::current(), STEP * SMALL_BYTES)
        } else {
            let response = encode(&shared.backend, response)?;
            if response.len() <= CALL_BYTES {
                return Ok(Encoded::Small(response));
            }
            match caller.account.try_reserve(Purpose::response(response.len()), response.len()) {
                Ok(reserved) => return Ok(Encoded::reserved(response, reserved)),
                // The response is dropped and read again, so that it takes no memory while it waits.
                Err(_) => (None, (2 * response.len()).min(SMALL_BYTES)),
            }
        }
    };
    read_blocking(caller, connection, wanted.max(MIN_BYTES), Arc::new(read)).await
}

/// Like [`read`], for the response of a write that was not read while it was applied. It takes no turns,
/// since compactions wait for it.
pub(super) async fn read_large<M: WithHeader>(
    caller: &WaitingCaller,
    read: impl Fn(&Reader, usize) -> Result<M, ReadError> + Send + Sync + 'static,
) -> Result<Encoded, Status> {
    read_blocking(caller, None, SMALL_BYTES, Arc::new(read)).await
}

/// Reserves `bytes` for a response and runs `work` with them on the blocking pool. The jobs of a
/// flooding `connection` take turns, so that few of them are ahead of anybody else's.
pub(super) async fn run_within_budget<T: Send + 'static>(
    account: &Account,
    connection: Option<Arc<FairShare>>,
    bytes: usize,
    work: impl FnOnce(&Reservation) -> T + Send + 'static,
) -> Result<(T, Reservation), Status> {
    let reserved = account.reserve(Purpose::response(bytes), bytes).await;
    let job = OptionFuture::from(connection.map(FairShare::job)).await;
    let permit = OptionFuture::from((bytes < SMALL_BYTES).then(|| SMALL_READS.acquire())).await;
    let done = spawn_blocking(move || {
        let _permit = permit;
        match job {
            Some(job) => (job.run(|| work(&reserved)), reserved),
            None => (work(&reserved), reserved),
        }
    });
    done.await.map_err(|error| errors::internal(&error))
}

/// Builds a response on the blocking pool, first reserving memory for `wanted` response bytes.
async fn read_blocking<M: WithHeader>(
    caller: &WaitingCaller,
    connection: Option<Arc<FairShare>>,
    mut wanted: usize,
    read: Arc<impl Fn(&Reader, usize) -> Result<M, ReadError> + Send + Sync + 'static>,
) -> Result<Encoded, Status> {
    let deadline = Instant::now() + caller.shared.backend.request_timeout();
    loop {
        let backend = Arc::clone(&caller.shared.backend);
        let read = Arc::clone(&read);
        let bytes = wanted.min(MAX_RESPONSE_BYTES);
        let build = move |reserved: &Reservation| {
            reserved.confirm(bytes).then(|| match read(&backend.reader, reserved.bytes()) {
                Err(ReadError::TooLarge(_)) => Ok(None),
                response => completed(&backend, response)?.into_chunks().map(Some),
            })
        };
        let (made, reserved) =
            run_within_budget(&caller.account, connection.clone(), bytes, build).await?;
        let Some(made) = made else { continue };
        match made? {
            Some(chunks) => return Ok(Encoded::Reserved(Box::new(Outbound::of(chunks, reserved)))),
            None if reserved.bytes() < bytes
                && caller.account.is_crowded_by_requests()
                && Instant::now() < deadline =>
            {
                drop(reserved);
                sleep(CROWDED_PAUSE).await;
            }
            None if reserved.bytes() < bytes || bytes == MAX_RESPONSE_BYTES => {
                let limit = reserved.bytes();
                drop(reserved);
                return Err(too_large(limit, &caller.account));
            }
            None => wanted = wanted.saturating_mul(STEP).max(SMALL_BYTES),
        }
    }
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

/// Estimates the memory for a range that visits `keys` keys. In doubt it guesses low: the read is
/// then repeated, whereas a high guess would queue it behind large ones.
fn estimate(reader: &Reader, request: &RangeRequest, keys: i64) -> usize {
    // Such a read loads every record before it can drop keys or values.
    let loads_all = request.sort_target == SortTarget::Value as i32;
    let keys = if request.limit > 0 && !loads_all { keys.min(request.limit) } else { keys };
    let each = if request.keys_only && !loads_all {
        KEYS_ONLY_BYTES
    } else {
        let range = KeyRange::new(request.key.clone(), request.range_end.clone());
        reader.average_size(&range) + KEY_BYTES
    };
    let bytes = usize::try_from(keys.unsigned_abs().saturating_mul(each)).unwrap_or(usize::MAX);
    if has_filters(request) { bytes.min(SMALL_BYTES) } else { bytes }
}

pub(super) fn effort(reader: &Reader, request: &RangeRequest) -> Effort {
    if request.range_end.is_empty() {
        return Effort { keys: 1, ..Effort::default() };
    }
    let keys = keys_of(reader, request);
    let bytes = if keys > SMALL_KEYS { estimate(reader, request, keys) } else { 0 };
    Effort { keys, bytes, walks: (1..reader.revision()).contains(&request.revision) }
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
            bytes: all.bytes.saturating_add(one.bytes),
            walks: all.walks || one.walks,
        })
    };
    let success = branch(&request.success);
    let failure = branch(&request.failure);
    Effort {
        keys: success.keys.max(failure.keys),
        bytes: success.bytes.max(failure.bytes),
        walks: success.walks || failure.walks,
    }
}
