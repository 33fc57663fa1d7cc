//! Chooses the key exchange group of a listener's handshake.
//!
//! Go's server picks the post-quantum `X25519MLKEM768` wherever the client lists it, if need be with
//! a HelloRetryRequest (RFC 8446, section 4.1.4), and otherwise a group for which the client has sent
//! a key share. rustls ranks P-384 above X25519 and P-256, which would cost most older clients a second
//! ClientHello. So the rustls configuration is chosen after reading the ClientHello.

use std::sync::Arc;

use rustls::NamedGroup::{X25519, secp256r1};
use rustls::server::ClientHello;
use rustls::{CipherSuite, ServerConfig};

use super::provider::HYBRID;
use super::server_name::RewrittenHello;

/// Listener configurations that differ only in their key exchange groups.
#[derive(Clone)]
pub(crate) struct ServerConfigs {
    pub(crate) default: Arc<ServerConfig>,
    /// Offers only `X25519MLKEM768`; `None` if TLS 1.3 is disabled.
    pub(crate) hybrid: Option<Arc<ServerConfig>>,
    /// Offers every key exchange group but `X25519MLKEM768`.
    pub(crate) classical: Arc<ServerConfig>,
    /// Offers X25519 and P-256, of which rustls takes the first in the client's list.
    pub(crate) without_p384: Arc<ServerConfig>,
}

impl ServerConfigs {
    pub(crate) fn select(
        self,
        hello: &ClientHello<'_>,
        rewritten: Option<&RewrittenHello>,
    ) -> Arc<ServerConfig> {
        let groups = hello.named_groups().unwrap_or_default();
        let is_tls13 = |suite: &CipherSuite| u16::from(*suite) >> 8 == 0x13;
        // Avoid a HelloRetryRequest: hiding an invalid SNI works only for the first ClientHello.
        if let Some(hybrid) = self.hybrid
            && rewritten.is_none_or(|hello| hello.has_hybrid_key_share)
            && groups.contains(&HYBRID)
            && hello.cipher_suites().iter().any(is_tls13)
        {
            return hybrid;
        }
        // The FIPS build lacks X25519.
        let offered = &self.classical.crypto_provider().kx_groups;
        match groups.iter().find(|group| offered.iter().any(|it| it.name() == **group)) {
            Some(X25519 | secp256r1) => self.without_p384,
            _ => self.classical,
        }
    }
}
