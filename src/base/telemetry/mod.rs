//! Logs, metrics and profiles.
//!
//! [`logging`] writes etcd's log layouts, and [`metrics`] keeps one registry per member; modules
//! register their own metrics. [`mod@panic`] logs panics, [`profile`] samples CPU time, and
//! [`rate_limited_log`] limits log lines that remote parties can trigger.

pub mod engine_errors;
pub mod logging;
pub mod metrics;
pub mod panic;
pub mod profile;
pub mod rate_limited_log;
