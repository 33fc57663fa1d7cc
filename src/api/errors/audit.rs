//! Errors and the audit log.

use tonic::Status;

use etcd_audit::Unrecorded;

pub fn unrecorded(error: Unrecorded) -> Status {
    Status::unavailable(format!("etcdserver: {error}"))
}

/// The text of an error, unless it is a decoder's, which may quote a value of the request.
pub(crate) fn recordable_text(status: &Status) -> Option<&str> {
    let text = status.message();
    ["etcdserver: ", "auth: "].iter().any(|prefix| text.starts_with(prefix)).then_some(text)
}
