//! Fuzz entry point for the HTTP responses of the peer port.

use super::probe::{ListedMember, Versions};

/// Decodes `bytes` as the responses to `/members` and `/version`.
pub(crate) fn peer_responses(bytes: &[u8]) {
    let _ = serde_json::from_slice::<Vec<ListedMember>>(bytes);
    let _ = serde_json::from_slice::<Versions>(bytes);
}
