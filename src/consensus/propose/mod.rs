//! Proposing: from a client's request to a Raft entry, and back to the clients that wait for its outcome.

pub(crate) mod batcher;
pub(crate) mod channel_wait;
pub(crate) mod flood_window;
pub(crate) mod forward_to_leader;
pub(crate) mod forwarder;
pub(crate) mod grant_fence;
pub(crate) mod proposer;
pub(crate) mod request_queue;
pub(crate) mod sessions;
pub(crate) mod waiters;
