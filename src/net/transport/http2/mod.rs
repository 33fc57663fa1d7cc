//! The HTTP/2 server (RFC 9113) on the h2 crate, and the stream wrappers between h2 and the socket.

pub(super) mod authority;
pub(super) mod connection;
pub(super) mod frames;
pub(super) mod inbox;
pub(super) mod keepalive_pings;
pub(super) mod response;
pub(super) mod server_pings;
pub(super) mod write_coalescing;
