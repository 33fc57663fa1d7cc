//! Errors as gRPC clients see them: etcd's codes and texts, which are written nowhere else.
//!
//! Clients compare the words and some ignore the codes, so both are kept, also where etcd's code is plainly a
//! slip (`Unknown`). Every match is exhaustive: a new error of a layer below does not compile until its code
//! and text are chosen.

mod auth;
mod consensus;
mod state;

use std::time::Duration;

use tonic::{Code, Status};

pub use auth::*;
pub use consensus::*;
pub use state::*;

use crate::backup::export::ExportError;
use crate::transport::Full;
use crate::upkeep::DefragmentError;

const STOPPED: &str = "etcdserver: server stopped";

/// Nothing was defragmented.
pub fn of_defragment(error: DefragmentError) -> Status {
    match error {
        DefragmentError::NoSpace { .. } | DefragmentError::Busy => {
            Status::resource_exhausted(format!("etcdserver: {error}"))
        }
        DefragmentError::Stopped => stopped(),
    }
}

/// There is no leader.
pub fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

/// The member stops.
pub fn stopped() -> Status {
    Status::unavailable(STOPPED)
}

/// The client's or the server's time is up; the words are those of Go's contexts.
pub fn deadline_exceeded() -> Status {
    Status::deadline_exceeded("context deadline exceeded")
}

/// A member of an earlier version would not understand the request.
pub fn not_capable() -> Status {
    Status::unavailable("etcdserver: not capable")
}

/// What goes wrong inside a lock or an election: etcd keeps its texts there and loses its codes. Of a member that
/// stops its clients hear from their connection.
pub fn of_recipe(error: Status) -> Status {
    if error.message().starts_with("etcdserver: ") && error.message() != STOPPED {
        Status::unknown(error.message())
    } else {
        error
    }
}

/// Who waited for a lock has lost its key.
pub fn lock_expired() -> Status {
    Status::unknown("mutex: session is expired")
}

/// The caller does not lead, or lost its key while it waited for that.
pub fn not_elected() -> Status {
    Status::unknown("election: not leader")
}

/// The election has no leader.
pub fn nobody_elected() -> Status {
    Status::unknown("election: no leader")
}

/// A request says nothing of the leader it is about.
pub fn leader_key_missing() -> Status {
    Status::unknown("\"leader\" field must be provided")
}

/// An alarm request with an unknown action, which ends the Go etcd.
pub fn unknown_alarm_action(action: i32) -> Status {
    Status::invalid_argument(format!("etcdserver: unknown alarm action {action}"))
}

/// A service this member does not know; the words are those of Go's gRPC.
pub fn unknown_service(service: &str) -> Status {
    Status::unimplemented(format!("unknown service {service}"))
}

/// A method of a known service that this member does not know.
pub fn unknown_method(service: &str, method: &str) -> Status {
    Status::unimplemented(format!("unknown method {method} for service {service}"))
}

/// A path that names no method.
pub fn malformed_method(path: &str) -> Status {
    Status::unimplemented(format!("malformed method name: {path:?}"))
}

/// A health check of a service that has none.
pub fn unknown_health_service() -> Status {
    Status::not_found("unknown service")
}

/// A stream of pieces cannot sort.
pub fn no_sorted_stream() -> Status {
    Status::unimplemented("RangeStream does not support custom sort orders")
}

/// A stream of pieces cannot filter.
pub fn no_filtered_stream() -> Status {
    Status::unimplemented("RangeStream does not support revision filters")
}

/// A message above the limit; the words are those of Go's gRPC.
pub fn message_too_large(size: usize, limit: usize) -> Status {
    Status::resource_exhausted(format!(
        "grpc: received message larger than max ({size} vs. {limit})"
    ))
}

/// A request in an encoding this member does not read.
pub fn unknown_encoding(encoding: &str) -> Status {
    Status::unimplemented(format!(
        "grpc: Decompressor is not installed for grpc-encoding {encoding:?}"
    ))
}

/// A compressed message that is damaged.
pub fn undecompressable(error: &std::io::Error) -> Status {
    Status::internal(format!("grpc: failed to decompress the message: {error}"))
}

/// A compressed message that grows beyond the limit.
pub fn decompressed_too_large(limit: usize) -> Status {
    Status::resource_exhausted(format!(
        "grpc: received message after decompression larger than max {limit}"
    ))
}

/// A message whose flag says neither compressed nor uncompressed.
pub fn unknown_payload_format(flag: u8) -> Status {
    Status::internal(format!("grpc: received unexpected payload format {flag}"))
}

/// A call by another HTTP method than POST.
pub fn not_post(method: &str) -> Status {
    Status::internal(format!(
        "Received a HEADERS frame with :method {method:?} which should be POST"
    ))
}

/// A call whose `grpc-timeout` cannot be read.
pub fn malformed_timeout(text: &str) -> Status {
    Status::internal(format!(
        "malformed grpc-timeout: {text:?} is not up to eight digits and one of H, M, S, m, u, n"
    ))
}

/// A compressed message in a request that named no encoding.
pub fn unexpected_compression() -> Status {
    Status::internal("grpc: compressed flag set with identity or empty encoding")
}

/// A message that is not the one of the method.
pub fn undecodable(error: &prost::DecodeError) -> Status {
    Status::internal(format!("grpc: error unmarshalling request: {error}"))
}

/// A second message where the method takes one.
pub fn one_message_too_many() -> Status {
    Status::internal("this method takes one message, got another")
}

/// A body that ended too early.
pub fn truncated() -> Status {
    Status::internal("unexpected EOF")
}

/// The connection failed while the request came in, or the client went away.
pub fn canceled() -> Status {
    Status::cancelled("context canceled")
}

/// A JSON request above the limit.
pub fn json_too_large(limit: usize) -> Status {
    Status::resource_exhausted(format!(
        "etcdserver: the request has more than {limit} bytes, the most that is taken as JSON"
    ))
}

/// A request that is no JSON, or not that of the method.
pub fn invalid_json(error: &serde_json::Error) -> Status {
    let what = if error.is_data() { "invalid request" } else { "invalid JSON" };
    Status::invalid_argument(format!("{what}: {error}"))
}

/// A request for a websocket that does not do what the standard says.
pub fn no_websocket(rule: &str) -> Status {
    Status::invalid_argument(format!("a request for a websocket has to {rule}"))
}

/// A request whose end does not come.
pub fn request_never_ends(patience: Duration) -> Status {
    Status::deadline_exceeded(format!(
        "etcdserver: the request did not end within {} seconds",
        patience.as_secs()
    ))
}

/// No other request over JSON ended in time.
pub fn no_place_for_json(most: u32) -> Status {
    Status::resource_exhausted(format!(
        "etcdserver: {most} requests over JSON are under way, the most that --max-concurrent-streams allows"
    ))
}

/// A JSON request whose `grpc-timeout` cannot be read.
pub fn invalid_timeout(text: &str) -> Status {
    Status::invalid_argument(format!("invalid grpc-timeout: {text}"))
}

/// Too many large answers are on their way.
pub fn answers_in_flight(limit: usize) -> Status {
    Status::resource_exhausted(format!(
        "etcdserver: large range responses use all of the {limit} bytes kept for them; \
         use a limit or RangeStream, or try again"
    ))
}

/// An answer was dropped on its way.
pub fn answer_not_read() -> Status {
    Status::resource_exhausted(
        "etcdserver: the response was read too slowly while others waited for its memory; \
         use a limit or RangeStream",
    )
}

/// A snapshot was dropped on its way.
pub fn snapshot_not_read() -> Status {
    Status::deadline_exceeded(
        "etcdserver: the snapshot was read too slowly; save it on a machine nearer to this member",
    )
}

/// A snapshot that could not be made or sent.
pub fn of_export(error: &ExportError) -> Status {
    match error {
        ExportError::State(_) | ExportError::Consensus(_) | ExportError::Length { .. } => {
            internal(error)
        }
        ExportError::Unwanted => snapshot_not_read(),
    }
}

/// An answer no client could take.
pub fn answer_too_large(limit: usize) -> Status {
    Status::resource_exhausted(format!(
        "grpc: trying to send message larger than max (more than {limit} bytes); \
         use a limit or RangeStream"
    ))
}

/// The answer to a request that was carried out cannot be given.
pub fn applied_without_answer(revision: i64, reason: &Status) -> Status {
    let why = reason.message();
    let text = format!(
        "etcdserver: the request was applied at revision {revision}; its response is lost: {why}"
    );
    Status::new(reason.code(), text)
}

/// Calls hold too much memory; docs/security.md has the bounds.
pub fn memory_full(full: Full) -> Status {
    Status::resource_exhausted(format!(
        "etcdserver: {full}; send less at once and read the answers"
    ))
}

/// More alarms than any cluster could raise.
pub fn too_many_alarms(limit: usize) -> Status {
    Status::resource_exhausted(format!(
        "etcdserver: too many alarms are raised, {limit} are allowed"
    ))
}

/// A fault of this member that the client can do nothing about.
pub fn internal(error: &impl std::fmt::Display) -> Status {
    Status::internal(format!("etcdserver: {error}"))
}

/// A status as Go prints it, which is how the reason of a refused watcher reads.
pub fn as_go_prints(status: &Status) -> String {
    let code = code_label(status.code());
    format!("rpc error: code = {code} desc = {}", status.message())
}

/// How the metric label `grpc_code` spells a code.
pub fn code_label(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "Canceled",
        Code::Unknown => "Unknown",
        Code::InvalidArgument => "InvalidArgument",
        Code::DeadlineExceeded => "DeadlineExceeded",
        Code::NotFound => "NotFound",
        Code::AlreadyExists => "AlreadyExists",
        Code::PermissionDenied => "PermissionDenied",
        Code::ResourceExhausted => "ResourceExhausted",
        Code::FailedPrecondition => "FailedPrecondition",
        Code::Aborted => "Aborted",
        Code::OutOfRange => "OutOfRange",
        Code::Unimplemented => "Unimplemented",
        Code::Internal => "Internal",
        Code::Unavailable => "Unavailable",
        Code::DataLoss => "DataLoss",
        Code::Unauthenticated => "Unauthenticated",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::check::CheckError;
    use crate::consensus::{ProposeError, ReadError as LinearError};
    use crate::state::{ApplyError, ReadError};
    use crate::upkeep::LessorError;

    #[test]
    fn codes_and_words_are_etcds() {
        let cases = [
            (Status::from(CheckError::EmptyOperation), 3, "etcdserver: key not found"),
            (of_apply(ApplyError::LeaseNotFound), 5, "etcdserver: requested lease not found"),
            (
                of_apply(ApplyError::Compacted),
                11,
                "etcdserver: mvcc: required revision has been compacted",
            ),
            (of_apply(ApplyError::NoSpace), 8, "etcdserver: mvcc: database space exceeded"),
            (of_apply(ApplyError::Corrupt), 15, "etcdserver: corrupt cluster"),
            (
                of_read(&ReadError::FutureRevision),
                11,
                "etcdserver: mvcc: required revision is a future revision",
            ),
            (of_propose(ProposeError::TooManyRequests), 2, "etcdserver: too many requests"),
            (
                of_propose(ProposeError::TooLarge { size: 2, limit: 1 }),
                3,
                "etcdserver: request is too large",
            ),
            (of_propose(ProposeError::Deadline), 4, "context deadline exceeded"),
            (
                of_propose(ProposeError::TimeoutConnectionLost),
                14,
                "etcdserver: request timed out, possibly due to connection lost",
            ),
            (of_linear(LinearError::Timeout), 14, "etcdserver: request timed out"),
            (of_lessor(LessorError::NotLeader), 14, "etcdserver: no leader"),
            (of_renewal(LessorError::Unconfirmed(LinearError::Timeout)), 2, "not a primary lessor"),
            (message_too_large(3, 2), 8, "grpc: received message larger than max (3 vs. 2)"),
            (
                unknown_encoding("zstd"),
                12,
                "grpc: Decompressor is not installed for grpc-encoding \"zstd\"",
            ),
        ];
        for (status, code, text) in cases {
            assert_eq!((status.code() as i32, status.message()), (code, text));
        }
    }

    #[test]
    fn a_disk_that_cannot_be_defragmented_now_is_exhausted() {
        for error in [DefragmentError::Busy, DefragmentError::NoSpace { needed: 7 }] {
            let status = of_defragment(error);
            assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
        }
    }
}
