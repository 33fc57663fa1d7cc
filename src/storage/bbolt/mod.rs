//! The file format of bbolt, the Go etcd's database, which is also the format of snapshot files.

pub mod page;
pub mod read;
#[cfg(any(test, feature = "testing"))]
pub(crate) mod sample;
#[cfg(test)]
mod tests;
mod tree;
pub mod write;
