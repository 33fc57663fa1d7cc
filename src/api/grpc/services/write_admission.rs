//! Makes room for the response to a write before the write is proposed. Afterwards it is too late to
//! refuse: every member applies it, whatever its memory.

use bytes::Bytes;
use tonic::Status;

use super::kv::wait_until_current;
use crate::errors;
use crate::grpc::call::WaitingCaller;
use crate::grpc::framing::body::Encoded;
use crate::grpc::large_responses::{guaranteed_response_bytes, too_large};
use crate::grpc::propose::check_write;
use etcd_base::tasks::blocking::run_blocking;
use etcd_net::transport::{Purpose, Reservation};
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
    if bytes > guaranteed_response_bytes() {
        // Boxed, so that the rare check does not enlarge the future of every write.
        Box::pin(check_size(caller, op)).await?;
    }
    Ok(Some(caller.account.reserve(Purpose::SmallResponse, bytes.min(INLINE_READ_BYTES)).await))
}

/// Keeps a response in the memory from [`admit`], unless it is far larger than expected.
pub(super) fn hold(response: Bytes, revision: i64, reserved: Option<Reservation>) -> Encoded {
    let needed = || response.len().min(Purpose::SmallResponse.limits().connection);
    match reserved.filter(|reserved| 2 * reserved.bytes() >= needed()) {
        Some(reserved) => Encoded::reserved(response, reserved),
        None => Encoded::Applied(response, revision),
    }
}

/// Refuses a write whose response may not fit: memory that is free now may be gone once the write is
/// applied. That reveals a size, so the permissions come first.
async fn check_size(caller: &WaitingCaller, op: &Op) -> Result<(), Status> {
    let WaitingCaller { shared, credentials, .. } = caller;
    check_write(&shared.backend, op).await?;
    wait_until_current(&shared.backend, false).await?;
    let admitted = credentials.admit(shared, Demand::Op(op)).await?;
    let reader = shared.backend.reader.clone();
    let op = op.clone();
    let bytes = run_blocking(move || reader.min_response_bytes(&op)).await;
    if bytes.map_err(|error| errors::internal(&error))? > guaranteed_response_bytes() {
        admitted.recheck(&shared.backend)?;
        return Err(errors::not_applied(&too_large(guaranteed_response_bytes())));
    }
    Ok(())
}
