//! Ties a memory charge to response bytes, so that it lasts until the connection has written them.

use bytes::Bytes;

use crate::api::response_budget::Share;
use crate::transport::Charge;

#[derive(Debug)]
pub(crate) enum MemoryCharge {
    Charge(Charge),
    /// Memory reserved from the server-wide budget of large responses.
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

/// Wraps `bytes` so that the memory charge `hold` is released with the last reference to them.
pub(crate) fn keep(bytes: Bytes, hold: Option<MemoryCharge>) -> Bytes {
    match hold {
        Some(hold) => Bytes::from_owner(Held { bytes, _hold: hold }),
        None => bytes,
    }
}

/// Wraps `bytes` so that they count against the connection's memory limit until dropped.
pub(crate) fn charged(bytes: Bytes, charge: Charge) -> Bytes {
    keep(bytes, Some(MemoryCharge::Charge(charge)))
}
