//! The command-line tools.

pub mod cert;
mod command;
pub mod config;
pub mod ctl;
pub mod grpc_proxy;
mod srv_endpoints;
pub mod tcp_gateway;
mod usage_flags;
pub mod utl;
