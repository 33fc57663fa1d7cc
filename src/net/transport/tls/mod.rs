//! TLS on rustls: certificate files and their reloading, verification, revocation and diagnostics.

mod built_in;
mod certificate_errors;
pub(super) mod chain;
pub(super) mod client_expiry;
pub(super) mod credentials;
pub(super) mod crl;
pub(super) mod distrust;
pub(super) mod file_expiry;
pub(super) mod handshake_errors;
pub(super) mod key_exchange;
pub(super) mod material;
pub(super) mod old_clients;
pub(super) mod old_files;
pub(super) mod peer_address;
pub(super) mod peer_faults;
pub(super) mod pem;
pub(super) mod pinned;
pub(super) mod probe;
pub(super) mod provider;
pub(super) mod server_name;
pub(super) mod shared_list;
pub(super) mod system_roots;
mod transition;
pub(super) mod verify;
