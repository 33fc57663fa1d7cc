//! The network: [`transport`] has sockets, TLS and HTTP/2 for both ends of a connection, and
//! [`client`] is the gRPC client of the tools, the proxy, the issuer and discovery.

#[warn(missing_docs)]
pub mod client;
pub mod transport;
