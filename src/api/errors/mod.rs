//! Maps errors to etcd's gRPC codes and texts, which are written nowhere else.
//!
//! Clients compare the texts and some ignore the codes, so both are etcd's, even where etcd leaves
//! the code at `Unknown`. Every match is exhaustive: a new error of a lower layer does not compile
//! until it has a code and a text.

mod activity;
mod audit;
mod auth;
mod consensus;
mod state;

use std::time::Duration;

use tonic::Status;

pub(crate) use activity::*;
pub use audit::*;
pub use auth::*;
pub(crate) use consensus::*;
pub use state::*;

use etcd_base::memory::how_to_raise;
use etcd_base::types::phrase::Phrase;
use etcd_cluster::maintenance::DefragmentError;
pub use etcd_net::client::go_status::{as_go_prints, code_label};
use etcd_net::transport::{Account, Full, Refusal};
use etcd_snapshot::export::ExportError;

const STOPPED: &str = "etcdserver: server stopped";

/// Counts and logs that a limit has refused the current client with `status`.
fn refused(reason: Refusal, status: Status) -> Status {
    reason.report(&status.message());
    status
}

pub(crate) fn of_defragment(error: DefragmentError) -> Status {
    match error {
        DefragmentError::NoSpace { .. } => {
            Status::resource_exhausted(format!("etcdserver: {error}"))
        }
        DefragmentError::Stopped => stopped(),
    }
}

pub fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

pub fn stopped() -> Status {
    Status::unavailable(STOPPED)
}

/// The client's or the server's timeout has passed. The text is that of Go's `context` package.
pub fn deadline_exceeded() -> Status {
    Status::deadline_exceeded("context deadline exceeded")
}

/// Maps an error inside a lock or election call. etcd keeps the text there but loses the code. A
/// stopping member keeps `Unavailable`, which etcd's clients get from the closed connection.
pub(crate) fn of_recipe(error: Status) -> Status {
    if error.message().starts_with("etcdserver: ") && error.message() != STOPPED {
        Status::unknown(error.message())
    } else {
        error
    }
}

/// The key of a lock's waiter was deleted, usually because its lease expired.
pub(crate) fn lock_expired() -> Status {
    Status::unknown("mutex: session is expired")
}

/// The caller is not the election's leader, or lost its key while campaigning.
pub(crate) fn not_elected() -> Status {
    Status::unknown("election: not leader")
}

pub(crate) fn nobody_elected() -> Status {
    Status::unknown("election: no leader")
}

pub(crate) fn leader_key_missing() -> Status {
    Status::unknown("\"leader\" field must be provided")
}

/// An alarm request with an unknown action, which crashes the Go etcd.
pub(crate) fn unknown_alarm_action(action: i32) -> Status {
    Status::invalid_argument(format!("etcdserver: unknown alarm action {action}"))
}

/// An unknown gRPC service. This text and the other gRPC-level ones are grpc-go's.
pub fn unknown_service(service: &str) -> Status {
    Status::unimplemented(format!("{} {service}", Phrase::UnknownService))
}

pub fn unknown_method(service: &str, method: &str) -> Status {
    Status::unimplemented(format!("{} {method} for service {service}", Phrase::UnknownMethod))
}

pub(crate) fn malformed_method(path: &str) -> Status {
    Status::unimplemented(format!("malformed method name: {path:?}"))
}

pub(crate) fn unknown_health_service() -> Status {
    Status::not_found("unknown service")
}

pub(crate) fn no_sorted_stream() -> Status {
    Status::unimplemented("RangeStream does not support custom sort orders")
}

pub(crate) fn no_filtered_stream() -> Status {
    Status::unimplemented("RangeStream does not support revision filters")
}

pub fn message_too_large(size: usize, limit: usize) -> Status {
    let status = Status::resource_exhausted(format!(
        "grpc: received message larger than max ({size} vs. {limit})"
    ));
    refused(Refusal::RequestSize, status)
}

pub(crate) fn unknown_encoding(encoding: &str) -> Status {
    Status::unimplemented(format!(
        "grpc: Decompressor is not installed for grpc-encoding {encoding:?}"
    ))
}

pub(crate) fn undecompressable(error: &std::io::Error) -> Status {
    Status::internal(format!("grpc: failed to decompress the message: {error}"))
}

pub(crate) fn decompressed_too_large(limit: usize) -> Status {
    let status = Status::resource_exhausted(format!(
        "grpc: received message after decompression larger than max {limit}"
    ));
    refused(Refusal::RequestSize, status)
}

pub(crate) fn unknown_payload_format(flag: u8) -> Status {
    Status::internal(format!("grpc: received unexpected payload format {flag}"))
}

pub(crate) fn not_post(method: &str) -> Status {
    Status::internal(format!(
        "Received a HEADERS frame with :method {method:?} which should be POST"
    ))
}

pub(crate) fn malformed_timeout(text: &str) -> Status {
    Status::internal(format!(
        "malformed grpc-timeout: {text:?} must be at most eight digits followed by one of H, M, \
         S, m, u, n"
    ))
}

pub(crate) fn unexpected_compression() -> Status {
    Status::internal("grpc: compressed flag set with identity or empty encoding")
}

pub fn undecodable(error: &prost::DecodeError) -> Status {
    Status::internal(format!("grpc: error unmarshalling request: {error}"))
}

pub(crate) fn one_message_too_many() -> Status {
    Status::internal(
        "this method accepts a single request message, but the client sent a second message",
    )
}

pub fn truncated() -> Status {
    Status::internal("unexpected EOF")
}

/// The client cancelled the request, or its connection failed while the request was arriving.
pub fn canceled() -> Status {
    Status::cancelled("context canceled")
}

/// The error for a request body that could not be read.
pub(crate) fn of_body(error: &(dyn std::error::Error + 'static)) -> Status {
    let mut causes = std::iter::successors(Some(error), |error| error.source());
    causes.find_map(|cause| cause.downcast_ref().copied()).map_or_else(canceled, memory_full)
}

pub(crate) fn json_too_large(limit: usize) -> Status {
    let status = Status::resource_exhausted(format!(
        "etcdserver: the request has more than {limit} bytes, the most that is taken as JSON"
    ));
    refused(Refusal::RequestSize, status)
}

pub(crate) fn invalid_json(error: &serde_json::Error) -> Status {
    let what = if error.is_data() { "invalid request" } else { "invalid JSON" };
    Status::invalid_argument(format!("{what}: {error}"))
}

/// A WebSocket handshake that violates RFC 6455.
pub(crate) fn no_websocket(rule: &str) -> Status {
    Status::invalid_argument(format!("a WebSocket request must {rule}"))
}

pub(crate) fn request_never_ends(timeout: Duration) -> Status {
    let status = Status::deadline_exceeded(format!(
        "etcdserver: the request did not end within {} seconds",
        timeout.as_secs()
    ));
    refused(Refusal::SlowRequest, status)
}

pub(crate) fn request_too_slow() -> Status {
    let status = Status::deadline_exceeded(
        "etcdserver: the client sent less than 64 KiB/s for 10 s while others waited for its requests' memory",
    );
    refused(Refusal::SlowRequest, status)
}

pub(crate) fn too_many_json_requests(max: u32) -> Status {
    let status = Status::resource_exhausted(format!(
        "etcdserver: {max} requests over JSON are under way, the most that --max-concurrent-streams allows"
    ));
    refused(Refusal::JsonRequests, status)
}

pub(crate) fn invalid_timeout(text: &str) -> Status {
    Status::invalid_argument(format!("invalid grpc-timeout: {text}"))
}

pub(crate) fn watch_response_too_large(limit: usize) -> Status {
    let status = Status::resource_exhausted(format!(
        "grpc: trying to send message larger than max (more than {limit} bytes); enable the \
         fragment option on the watch"
    ));
    refused(Refusal::ResponseSize, status)
}

/// Clients resume their watchers after this code, and then learn of the compaction.
pub(crate) fn watch_interrupted() -> Status {
    Status::unavailable(
        "etcdserver: a large revision was compacted or became unreadable while it was being sent",
    )
}

/// After this code, clients log in if they can, and resume their watchers as that user.
pub(crate) fn watch_needs_login() -> Status {
    Status::unavailable("etcdserver: authentication was enabled; log in and watch again")
}

pub(crate) fn snapshot_not_read() -> Status {
    let status = Status::deadline_exceeded(
        "etcdserver: the snapshot was read too slowly; save it on a machine nearer to this member",
    );
    refused(Refusal::SlowReader, status)
}

pub(crate) fn of_export(error: &ExportError) -> Status {
    match error {
        ExportError::State(_) | ExportError::Consensus(_) | ExportError::Length { .. } => {
            internal(error)
        }
        ExportError::Unwanted => snapshot_not_read(),
    }
}

pub(crate) fn response_too_large(limit: usize) -> Status {
    let status = Status::resource_exhausted(format!(
        "grpc: trying to send message larger than max (more than {limit} bytes); \
         use a limit or RangeStream"
    ));
    refused(Refusal::ResponseSize, status)
}

pub(crate) fn response_exceeds_memory(limit: usize, account: &Account) -> Status {
    let status = Status::resource_exhausted(format!(
        "etcdserver: the request needs more than the {limit} bytes that this member's memory \
         allows: {}; request fewer keys at a time (as `etcdctl get --stream` does), close watchers \
         that are not needed, or {}",
        account.holders(),
        how_to_raise()
    ));
    refused(Refusal::ResponseSize, status)
}

/// A write was refused before it was proposed, because its response could not be sent.
pub(crate) fn not_applied(reason: &Status) -> Status {
    Status::new(reason.code(), format!("{}; nothing was written", reason.message()))
}

/// A write was applied, but its response cannot be sent.
pub(crate) fn applied_without_response(revision: i64, reason: &Status) -> Status {
    let why = reason.message();
    let text = format!(
        "etcdserver: the request was applied at revision {revision}; its response is lost: {why}"
    );
    Status::new(reason.code(), text)
}

/// The memory for clients is full; docs/reference/client-limits.md has the rules.
pub fn memory_full(full: Full) -> Status {
    refused(Refusal::Memory, Status::resource_exhausted(format!("etcdserver: {full}")))
}

/// A request was refused before it was executed. etcd's clients retry only after this code, and only
/// if they do not know the text under another one. The Go client would turn etcd's "too many
/// requests" into `ResourceExhausted`, which neither it nor Patroni retries.
pub(crate) fn rate_limited(kind: &str, name: &str) -> Status {
    let status = Status::unavailable(format!(
        "etcdserver: {} for {kind} {name}; the request was not executed, {}",
        Phrase::RateLimit,
        Phrase::TryAgain
    ));
    refused(Refusal::RateLimit, status)
}

/// Whether a member has responded with `rate_limited`.
pub fn is_rate_limited(status: &Status) -> bool {
    Phrase::RateLimit.is_in(status.message())
}

/// Whether a member has responded with [`unrecorded`].
pub fn is_unrecorded(status: &Status) -> bool {
    Phrase::AuditLog.is_in(status.message())
}

pub(crate) fn too_many_alarms(limit: usize) -> Status {
    let status = Status::resource_exhausted(format!(
        "etcdserver: too many alarms are raised, {limit} are allowed"
    ));
    refused(Refusal::Alarms, status)
}

pub(crate) fn above_max(name: &str, value: usize, max: usize) -> Status {
    Status::invalid_argument(format!("etcdserver: {name} is {value}, and may be at most {max}"))
}

pub(crate) fn too_many_walks() -> Status {
    let status = Status::resource_exhausted(
        "etcdserver: too many calls of du or ls are waiting; try again later",
    );
    refused(Refusal::Tools, status)
}

pub fn internal(error: &impl std::fmt::Display) -> Status {
    Status::internal(format!("etcdserver: {error}"))
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;
    use crate::check::CheckError;
    use etcd_audit::Unrecorded;
    use etcd_consensus::lessor::LessorError;
    use etcd_consensus::{ProposeError, ReadError as LinearError};
    use etcd_net::client::retry::Cause;

    #[test]
    fn the_refusals_that_clients_and_proxies_recognise_keep_their_words() {
        let limited = rate_limited("user", "a");
        assert!(is_rate_limited(&limited));
        assert_eq!(Cause::of(&limited), Cause::RateLimit);
        for error in [Unrecorded::Refused, Unrecorded::Withheld] {
            assert!(is_unrecorded(&unrecorded(error)));
        }
    }
    use etcd_state::{ApplyError, ReadError};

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
        let status = of_defragment(DefragmentError::NoSpace { needed: 7 });
        assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
    }
}
