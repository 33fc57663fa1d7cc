//! The gRPC and HTTP APIs. They decode and validate requests and call the layers below.
//!
//! A gRPC request passes [`grpc::Grpc`] (metadata, limits, metrics) and the handler of its method.
//! Only [`header`] and [`errors`] know the form of etcd's response headers and errors. [`service`]
//! puts gRPC and HTTP on one port. [`json_gateway`] turns JSON over HTTP into gRPC requests.

mod access;
mod activity;
pub mod backend;
pub mod check;
mod departed;
pub mod downgrade;
pub mod errors;
pub mod grpc;
pub mod header;
pub mod http;
pub mod interim;
pub mod json_gateway;
pub mod listed_urls;
mod member_state;
pub mod metrics;
pub mod peer;
mod peer_repair;
mod rate_limit;
pub mod service;
mod stall;
mod tracer;
mod whole_lines;

pub use access::{MACHINES_HEADER, OwnMachine, role_for_alarm};
pub use backend::{Backend, Health};
pub use rate_limit::RateLimits;
pub use service::Service;
pub use tracer::Tracer;
