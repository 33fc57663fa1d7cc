//! Makes room for the response to a write before the write is proposed. Afterwards it is too late to
//! refuse: every member applies it, whatever its memory.

use bytes::Bytes;
use tonic::Status;

use super::kv::wait_until_current;
use crate::errors;
use crate::grpc::call::WaitingCaller;
use crate::grpc::framing::body::Encoded;
use crate::grpc::large_responses::{MAX_RESPONSE_BYTES, too_large};
use crate::grpc::propose::check_write;
use etcd_base::tasks::blocking::run_blocking;
use etcd_net::transport::{Account, Purpose, Reservation};
use etcd_proto::internal::request::Op;
use etcd_state::{Demand, INLINE_READ_BYTES};

/// A response of up to this size is charged to its connection afterwards, so its write never waits.
const CHARGED_BYTES: usize = 16 << 10;

/// Waits for the memory of the part of the response that is read while the write is applied.
pub(super) async fn admit(caller: &WaitingCaller, op: &Op) -> Result<Option<Reservation>, Status> {
    let bytes = caller.shared.backend.reader.expected_response_bytes(op);
    if bytes <= CHARGED_BYTES {
        return Ok(None);
    }
    if bytes > max_response_bytes(&caller.account) {
        // Boxed, so that the rare check does not enlarge the future of every write.
        Box::pin(check_size(caller, op)).await?;
    }
    Ok(Some(caller.account.reserve(Purpose::SmallResponse, bytes.min(INLINE_READ_BYTES)).await))
}

/// Keeps a response in the memory from [`admit`], unless it is far larger than expected.
pub(super) fn hold(response: Bytes, revision: i64, reserved: Option<Reservation>) -> Encoded {
    match reserved.filter(|reserved| 2 * reserved.bytes() >= response.len()) {
        Some(reserved) => Encoded::reserved(response, reserved),
        None => Encoded::Applied(response, revision),
    }
}

/// A write counts on half of what a read may have: memory that is free now may be gone once the
/// write is applied.
fn max_response_bytes(account: &Account) -> usize {
    MAX_RESPONSE_BYTES.min(account.largest_response() / 2)
}

/// Refuses a write whose response may not fit. That reveals a size, so the permissions come first.
async fn check_size(caller: &WaitingCaller, op: &Op) -> Result<(), Status> {
    let WaitingCaller { shared, credentials, .. } = caller;
    check_write(&shared.backend, op).await?;
    wait_until_current(&shared.backend, false).await?;
    let admitted = credentials.admit(shared, Demand::Op(op)).await?;
    let reader = shared.backend.reader.clone();
    let op = op.clone();
    let bytes = run_blocking(move || reader.min_response_bytes(&op)).await;
    let bytes = bytes.map_err(|error| errors::internal(&error))?;
    if bytes > max_response_bytes(&caller.account) {
        let account = caller.account.clone();
        run_blocking(move || account.make_room()).await.map_err(|it| errors::internal(&it))?;
    }
    let max_bytes = max_response_bytes(&caller.account);
    if bytes > max_bytes {
        admitted.recheck(&shared.backend)?;
        return Err(errors::not_applied(&too_large(max_bytes, &caller.account)));
    }
    Ok(())
}
