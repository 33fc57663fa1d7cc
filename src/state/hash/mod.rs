//! Hashes by which members compare their states. `reader/hash.rs` computes `HashKV` itself.

pub(super) mod baseline;
pub(super) mod content;
pub(super) mod recent;
pub(super) mod reported;
pub(super) mod rolling;
