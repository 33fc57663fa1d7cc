//! A small gRPC client for the tools and the tests: endpoints with fail-over, TLS, metadata.
//!
//! One HTTP/2 connection at a time serves all calls of a client. It begins with any of the endpoints, so
//! that clients spread over all of them, and goes to the first that answers; when it breaks, another
//! takes over. A call is made once, unless the options ask for persistence ([`Options::persistent`]).

mod availability;
mod channel;
mod connection;
mod dialer;
mod endpoint;
mod error;
mod http_get;
mod login;
mod retry;

pub use crate::transport::{Resolver, Service};
pub(crate) use availability::Availability;
pub use channel::{Client, Options};
pub use dialer::Failed;
pub use endpoint::{Endpoint, parse_endpoints};
pub use error::ClientError;
pub(crate) use http_get::request_http1;
pub use retry::Transport;
