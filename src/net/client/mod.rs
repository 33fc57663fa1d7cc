//! A small gRPC client, with failover between endpoints, TLS and authentication.
//!
//! One HTTP/2 connection at a time carries all calls of a client. It starts at a random endpoint,
//! so that clients spread over the cluster, and moves to another when it breaks. Calls are retried
//! only with [`Options::persistent`].

mod availability;
mod channel;
mod connection;
mod dialer;
mod endpoint;
mod error;
mod http_get;
mod login;

// These modules are public only for the other crates of this project.
#[doc(hidden)]
pub mod go_status;
#[doc(hidden)]
pub mod keep_alive;
#[doc(hidden)]
pub mod retry;
#[doc(hidden)]
pub mod v2;
#[doc(hidden)]
pub mod watch;

pub use crate::transport::{Resolver, Service};
#[doc(hidden)]
pub use availability::Availability;
pub use channel::{Client, Options};
pub use dialer::Failed;
pub use endpoint::{Endpoint, parse_endpoints};
pub use error::ClientError;
pub use retry::Transport;
