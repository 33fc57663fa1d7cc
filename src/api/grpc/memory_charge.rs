//! Answers stay accounted for until the connection has written them.

use bytes::Bytes;

use crate::api::large_answer_budget::Share;
use crate::transport::Charge;

/// What bytes are accounted to.
#[derive(Debug)]
pub(super) enum MemoryCharge {
    /// The connection.
    Charge(Charge),
    /// The budget of large answers.
    Share(Share),
}

struct Held {
    bytes: Bytes,
    _hold: MemoryCharge,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The same bytes; `hold` is given up when the last reference to them is.
pub(super) fn keep(bytes: Bytes, hold: Option<MemoryCharge>) -> Bytes {
    match hold {
        Some(hold) => Bytes::from_owner(Held { bytes, _hold: hold }),
        None => bytes,
    }
}

/// As [`keep`], for bytes that are accounted to their connection.
pub(crate) fn charged(bytes: Bytes, charge: Charge) -> Bytes {
    keep(bytes, Some(MemoryCharge::Charge(charge)))
}
