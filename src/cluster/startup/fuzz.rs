//! Fuzz entry point for the HTTP responses of the peer port.

use super::probe::Versions;
use super::{GoLogEnd, Prepared, Refusal, RepairRequest};
use etcd_lifecycle::{ListedMember, Standing};

/// Decodes `bytes` as the responses to `/members` and `/version`, and as the messages of a repair
/// and of a move from the Go etcd.
pub fn peer_responses(bytes: &[u8]) {
    let _ = serde_json::from_slice::<Vec<ListedMember>>(bytes);
    let _ = serde_json::from_slice::<Versions>(bytes);
    let _ = serde_json::from_slice::<Standing>(bytes);
    let _ = serde_json::from_slice::<RepairRequest>(bytes);
    let _ = serde_json::from_slice::<Result<u64, Refusal>>(bytes);
    let _ = serde_json::from_slice::<GoLogEnd>(bytes);
    let _ = serde_json::from_slice::<Prepared>(bytes);
}
