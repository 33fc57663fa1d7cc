//! Makes a read wait until its client's account has room for the response.
//!
//! The size of a response is known only when it begins to arrive. To keep it while the read waits
//! would take the very memory that is lacking, so it is dropped and the read is repeated.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Response};
use tonic::Status;
use tonic::body::Body;

use super::read_your_writes::{FramedLength, key_if_read_only};
use super::response::PREPAID_BYTES;
use super::services::Shared;
use super::upstream::STREAM_WINDOW;
use etcd_api::grpc::CALL_BYTES;
use etcd_base::types::method::Method;
use etcd_net::transport::Charge;

/// A response above this size leaves a little of the connection's part to further calls.
const SMALL_BYTES: usize = 128 << 10;
/// The memory of a response that is forwarded as it arrives: its window and its first chunk.
const FORWARDED_BYTES: usize = STREAM_WINDOW as usize + (32 << 10);
/// A waiting read polls the account, which has no queue.
const MIN_PAUSE: Duration = Duration::from_millis(5);
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// The largest reservation that a read waits for; it must fit in a connection's account.
fn max_awaited_bytes(charge: &Charge) -> usize {
    charge.pool_size() / 4
}

/// Grows a call's charge to cover a response. Returns `false` if the account has no room.
pub(super) fn reserve(charge: &mut Charge, bytes: usize) -> bool {
    let headroom = if bytes > SMALL_BYTES { charge.pool_size() / 32 } else { 0 };
    bytes <= charge.bytes()
        || (charge.resize(bytes + headroom).is_ok() && charge.resize(bytes).is_ok())
}

/// Sends a range or a transaction. Unless it may write, `charge` then covers its response.
pub(super) async fn call(
    shared: &Shared,
    method: Method,
    metadata: &HeaderMap,
    message: &Bytes,
    charge: &mut Charge,
) -> Result<Response<Body>, Status> {
    let is_buffered = shared.namespace.rewrites_responses(method);
    let held = if is_buffered { usize::MAX } else { FORWARDED_BYTES };
    let max_bytes = held.min(max_awaited_bytes(charge));
    loop {
        let client = shared.upstream.client();
        let response = shared.acknowledged.read(&client, method, metadata, message).await?;
        let Some(&FramedLength(length)) = response.extensions().get() else { return Ok(response) };
        let bytes = CALL_BYTES + length.min(max_bytes);
        if length <= PREPAID_BYTES
            || reserve(charge, bytes)
            || key_if_read_only(method, message).is_none()
        {
            return Ok(response);
        }
        drop(response);
        wait_for_room(charge, bytes).await;
    }
}

/// Waits until `charge` covers a little more than `bytes`, since the response may grow meanwhile.
async fn wait_for_room(charge: &mut Charge, bytes: usize) {
    let mut pause = MIN_PAUSE;
    while !reserve(charge, bytes + bytes / 8) {
        tokio::time::sleep(pause.mul_f64(fastrand::f64())).await;
        pause = MAX_PAUSE.min(2 * pause);
    }
}

/// Passes on a buffered response, unless it is that of a read and has no room. Then it waits for
/// room and returns `None`, and the caller repeats the read.
pub(super) async fn admit(
    method: Method,
    message: &Bytes,
    response: Bytes,
    charge: &mut Charge,
) -> Option<Bytes> {
    let bytes = response.len().min(max_awaited_bytes(charge));
    let may_read = matches!(method, Method::Range | Method::Txn);
    if !may_read || reserve(charge, bytes) || key_if_read_only(method, message).is_none() {
        return Some(response);
    }
    drop(response);
    wait_for_room(charge, bytes).await;
    None
}
