//! The `Lock` and `Election` services, which run etcd's concurrency recipes on the server.

pub(crate) mod abandoned_waits;
mod conditional_write;
pub(crate) mod election;
pub(crate) mod lock;
pub(crate) mod observe_leader;
mod queue;
