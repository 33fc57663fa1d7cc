//! The load generator: gRPC clients, test data and latency measurement.

pub(crate) mod calls;
pub(crate) mod keys;
pub(crate) mod measure;
pub(crate) mod unary;
pub(crate) mod watching;
pub(crate) mod wire;
