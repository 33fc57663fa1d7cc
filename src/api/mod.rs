//! The gRPC and HTTP faces: decode, check, ask, answer. No rules of its own.
//!
//! A gRPC request passes [`grpc::Grpc`] (metadata, limits, counters), a function of its service
//! module (check, ask the layers below), [`header`] and [`status`], which alone know what etcd's
//! headers and errors look like. [`service`] puts both faces behind one port. [`json_gateway`] turns JSON over HTTP
//! into gRPC requests.

pub mod backend;
pub mod check;
pub mod downgrade;
pub mod grpc;
pub mod header;
pub mod http;
pub mod json_gateway;
mod large_answer_budget;
mod member_facts;
pub mod metrics;
pub mod peer;
pub mod service;
mod stall;
pub mod status;
mod whole_lines;

pub use backend::{Backend, Health, Limits};
pub use service::Service;
