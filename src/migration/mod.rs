//! Moves from the Go etcd: builds our data directories from its data directories, and from running
//! clusters.

pub mod carried;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
pub mod go;
pub mod import;
pub mod live;
