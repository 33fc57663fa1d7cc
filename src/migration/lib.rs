//! Migration from and to the Go etcd. Nothing here changes the contents of the Go etcd's files.
//!
//! | module | job |
//! |---|---|
//! | [`go`] | reads a data directory of the Go etcd |
//! | [`conversion`] | converts such a directory in place, when the daemon starts on it |
//! | [`v2_pending`] | carries the v2 keys over once the converted cluster runs |
//! | [`import`] | builds a new data directory from that of a stopped member |
//! | `live` | builds one from a running cluster (feature `tools`) |
//! | `revert` | turns our data directory back into one of the Go etcd (feature `tools`) |
#![cfg_attr(
    not(feature = "tools"),
    expect(
        dead_code,
        reason = "some functions are for the tools; the default build finds unused code"
    )
)]

pub mod carried;
pub mod conversion;
mod error;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod go;
pub mod import;
#[cfg(feature = "tools")]
pub mod live;
mod replay;
#[cfg(feature = "tools")]
pub mod revert;
mod source;
pub mod v2_pending;

pub use error::MigrationError;
