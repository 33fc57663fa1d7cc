//! Sockets, TLS and HTTP: listeners that serve HTTP/1.1 and HTTP/2 on one port, certificates that
//! reload without a restart, and outgoing connections.
//!
//! Nothing here knows etcd's API. A listener passes requests, each with the client's [`Identity`],
//! to a tower service.

mod connection_memory;
pub mod dns;
mod error;
mod events;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod handshake;
mod handshake_timer;
pub mod hosts;
mod http1;
mod http2;
pub mod http_client;
mod identity;
mod limits;
mod metrics;
mod refusals;
mod request_body;
mod serve;
mod socket;
mod tls;

pub use connection_memory::{
    Account, Charge, Full, Memory, Purpose, Reservation, Reserver, charged,
};
pub use dns::{Resolver, Service};
pub use error::{BindError, TlsError};
pub use etcd_base::types::signatures::signed_by;
pub use events::CertificateEvent;
pub use http1::disconnect::{Departure, DisconnectGuard};
pub use http1::upgrade::Takeover;
pub use http2::write_coalescing::{Coalescing, Outbox, gather};
pub use identity::{ClientIdentity, Identity};
pub use limits::{ConnectionPool, Limits};
pub use metrics::Metrics;
pub use refusals::Refusal;
pub use request_body::RequestBody;
pub use serve::{Serving, serve};
pub(crate) use socket::dialer::check_http2;
pub use socket::dialer::{
    Connection, DialError, dial, dial_as, dial_from, dial_over, dial_with, look_up,
};
pub use socket::forward::forward_ends;
pub use socket::forward::forward_writes;
pub use socket::https_proxy::{request_tunnel, use_https_proxy};
pub use socket::inherited::Inherited;
pub use socket::listener::{BindOptions, Bound, bind, bind_all, bind_or_take, keep_alive};
pub use socket::lookup::SLOW_LOOKUP;
pub use socket::observed::{Observed, Observer};
pub use socket::stream::Duplex;
pub use socket::tcp::connect_tcp;
pub use tls::credentials::{Credentials, Live};
pub use tls::crl::{ListRefused, MAX_LIST_BYTES, RevocationList, Signed};
pub use tls::file_expiry::Expiry;
pub use tls::handshake_errors::CertificateAlert;
pub use tls::material::{Material, Port};
pub use tls::old_clients::OldClients;
pub use tls::old_files::{OldCopy, old_certificates, old_expiry};
pub use tls::peer_address::check as check_source_address;
pub use tls::peer_faults::peer_faults;
pub use tls::pinned::{Pin, pinned};
pub use tls::probe::{
    ChainError, HandshakeFailure, ProbeResult, VerifyFailure, probe, speaks_plaintext,
    verify_chain, verify_server_chain,
};
pub use tls::provider::random;
pub use tls::shared_list::{lock_lists, merge_lists};

type BoxError = Box<dyn std::error::Error + Send + Sync>;
