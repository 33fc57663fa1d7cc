//! The identity of the other end of a connection.

use std::sync::Arc;

use etcd_base::types::certificate::{CertificateInfo, CertificateRole};

/// What is known about the client of a connection; every request carries it in its extensions.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The verified client certificate; `None` without mutual TLS.
    pub certificate: Option<Arc<CertificateInfo>>,
    /// The role in that certificate; `None` unless a built-in CA has signed it.
    pub role: Option<CertificateRole>,
    /// The peer's address; `@` for an unnamed Unix socket, as Go prints it.
    pub remote: Arc<str>,
    pub tls: bool,
}

impl Identity {
    /// A client without a certificate.
    pub fn anonymous(remote: Arc<str>, tls: bool) -> Self {
        Self { certificate: None, role: None, remote, tls }
    }

    /// The name in the certificate; empty without one.
    pub fn certificate_name(&self) -> &str {
        self.certificate.as_deref().map_or("", CertificateInfo::user)
    }

    /// The address without its port.
    pub fn address(&self) -> &str {
        let port = self.remote.bytes().rev().take_while(u8::is_ascii_digit).count();
        match self.remote[..self.remote.len() - port].strip_suffix(':') {
            Some(host) => host.trim_start_matches('[').trim_end_matches(']'),
            None => &self.remote,
        }
    }
}

/// Who makes a request, by the names that `etcdctl top` shows and limits apply to. A name that the
/// client does not have is empty.
#[derive(Clone, Debug, Default)]
pub struct ClientIdentity {
    /// `None` while auth is disabled, and without a valid login.
    pub user: Option<Arc<str>>,
    pub connection: Option<Identity>,
}

impl ClientIdentity {
    /// A client without a login.
    pub fn of(connection: Option<&Identity>) -> Self {
        Self { user: None, connection: connection.cloned() }
    }

    pub fn user(&self) -> &str {
        self.user.as_deref().unwrap_or_default()
    }

    /// The name in the connection's certificate, whether or not it identifies the user.
    pub fn certificate(&self) -> &str {
        self.connection.as_ref().map_or("", Identity::certificate_name)
    }

    pub fn address(&self) -> &str {
        self.connection.as_ref().map_or("", Identity::address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_no_port() {
        for (remote, address) in
            [("10.0.0.1:80", "10.0.0.1"), ("[fe80::1]:80", "fe80::1"), ("@", "@"), ("/a1", "/a1")]
        {
            let identity = Identity::anonymous(remote.into(), false);
            assert_eq!(identity.address(), address);
        }
    }
}
