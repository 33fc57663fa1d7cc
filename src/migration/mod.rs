//! Moves from the Go etcd: builds our data directories from its data directories, and from running
//! clusters.

pub(crate) mod carried;
pub(crate) mod conversion;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
pub(crate) mod go;
pub(crate) mod import;
#[cfg(feature = "tools")]
pub mod live;
mod replay;
#[cfg(feature = "tools")]
pub(crate) mod revert;
mod source;
pub(crate) mod v2_pending;
