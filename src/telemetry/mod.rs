//! Logs and metrics.
//!
//! [`logging`] writes etcd's log layouts, [`metrics`] keeps one registry per node. Modules log through
//! the macros of `tracing` and register their own metrics; nothing here knows what they mean.
//! [`mod@panic`] gives a crash its last words, [`profile`] shows where the processor time goes,
//! [`rate_limited_log`] limits repeated lines that strangers cause.

pub(crate) mod engine_errors;
pub mod logging;
pub mod metrics;
pub mod panic;
pub mod profile;
pub mod rate_limited_log;
