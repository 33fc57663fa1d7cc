//! Moves from the Go etcd: builds our data directories from its data directories, and from running
//! clusters.

pub mod carried;
pub mod conversion;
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
