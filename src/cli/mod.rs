//! The command-line tools.

pub mod cert;
mod command;
pub mod config;
#[cfg(feature = "tools")]
pub mod ctl;
pub mod daemon;
pub mod grpc_proxy;
pub mod preflight;
mod srv_endpoints;
pub mod tcp_gateway;
#[cfg(feature = "tools")]
mod usage_flags;
mod user_certificate;
#[cfg(feature = "tools")]
pub mod utl;
