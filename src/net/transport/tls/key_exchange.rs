//! Makes listeners prefer the post-quantum key exchange `X25519MLKEM768`.
//!
//! A rustls server takes the first group in the client's list that it supports. Go's server picks
//! the hybrid group wherever it is listed, if need be with a HelloRetryRequest (RFC 8446, section
//! 4.1.4). We get the same by choosing the rustls configuration after reading the ClientHello.

use std::sync::Arc;

use rustls::server::ClientHello;
use rustls::{CipherSuite, ServerConfig};

use super::provider::HYBRID;
use super::server_name::RewrittenHello;

/// Listener configurations that differ only in their key exchange groups.
#[derive(Clone)]
pub(crate) struct ServerConfigs {
    pub(crate) default: Arc<ServerConfig>,
    /// The TLS configuration with only `X25519MLKEM768`; equal to `default` if TLS 1.3 is disabled.
    pub(crate) hybrid: Arc<ServerConfig>,
    /// Offers every key exchange group but `X25519MLKEM768`.
    pub(crate) classical: Arc<ServerConfig>,
}

impl ServerConfigs {
    pub(crate) fn select(
        self,
        hello: &ClientHello<'_>,
        rewritten: Option<&RewrittenHello>,
    ) -> Arc<ServerConfig> {
        // Avoid a HelloRetryRequest: hiding an invalid SNI works only for the first ClientHello.
        if rewritten.is_some_and(|hello| !hello.has_hybrid_key_share) {
            return self.classical;
        }
        let is_tls13 = |suite: &CipherSuite| u16::from(*suite) >> 8 == 0x13;
        let offers_hybrid = hello.named_groups().is_some_and(|groups| groups.contains(&HYBRID))
            && hello.cipher_suites().iter().any(is_tls13);
        if offers_hybrid { self.hybrid } else { self.default }
    }
}
