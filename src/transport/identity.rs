//! The identity of the other end of a connection.

use std::sync::Arc;

use crate::types::certificate::CertificateInfo;

/// What is known about the client of a connection; every request carries it in its extensions.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The verified client certificate; `None` without mutual TLS.
    pub certificate: Option<Arc<CertificateInfo>>,
    /// The peer's address; `@` for an unnamed Unix socket, as Go prints it.
    pub remote: Arc<str>,
    pub tls: bool,
}
