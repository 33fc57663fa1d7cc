//! Everything about sockets and TLS: material and its live renewal, listeners, handshakes with a
//! deadline, HTTP/1.1 and HTTP/2 on one port, the identity of the peer.
//!
//! Nothing here knows what is served: a service goes in, requests with an [`Identity`] come out.

mod algorithms;
mod certificate_faults;
mod chain;
mod client_departure;
mod client_expiry;
mod connection_memory;
mod credentials;
mod dialer;
pub(crate) mod dns;
mod enforced_crls;
mod error;
mod file_expiry;
mod forward;
mod frames;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod handshake;
mod http2_answer;
mod http2_authority;
mod http2_connection;
mod http_upgrade;
mod identity;
mod inherited;
mod keepalive_pings;
mod limits;
mod listener;
mod metrics;
pub mod open_file_limit;
mod peer_address;
mod pem;
mod pinned;
mod probe;
mod provider;
mod request_body;
mod serve;
mod server_name;
mod server_pings;
mod stream;
mod system_roots;
mod tls_files;
mod verify;
mod write_coalescing;

pub use client_departure::{Departure, DisconnectGuard};
pub use connection_memory::{Account, Charge, Full, Memory, MemoryLimits};
pub use credentials::{Credentials, Live};
pub use dialer::{Connection, DialError, dial, dial_as, dial_over, dial_with, greet};
pub use dns::{Resolver, Service};
pub use enforced_crls::{ListRefused, MAX_LIST_BYTES, RevocationList, Signed};
pub use error::{BindError, TlsError};
pub use file_expiry::Expiry;
pub(crate) use forward::{forward_ends, forward_writes};
pub use http_upgrade::Takeover;
pub use identity::{Identity, PeerCertificate};
pub use inherited::Inherited;
pub use limits::Limits;
pub use listener::{BindOptions, Bound, bind, bind_all, bind_or_take, keep_alive};
pub use metrics::Metrics;
pub use pinned::{Pin, pinned};
pub use probe::{
    ChainFault, Distrust, HandshakeFault, Seen, probe, speaks_plaintext, verify_chain,
};
pub use provider::{Sha256, random, sha256, signed_by};
pub use request_body::RequestBody;
pub use serve::{Serving, serve};
pub use stream::Duplex;
pub use tls_files::Material;
pub use write_coalescing::{Gathered, Outbox, gather};

/// Why a service or a body has failed.
type BoxError = Box<dyn std::error::Error + Send + Sync>;
