//! The issuer's own server and client certificates. They are short-lived, issued by the issuer
//! itself, and stored only in the CA directory.

use std::time::Duration;

use super::ISSUER_NAME;
use crate::certs::{
    CertError, CertificateInfo, Files, ISSUER_USER, Leaf, Pki, Purpose, own_names, read,
};
use crate::types::clock::unix_time;

/// Validity of the issuer's certificates; they are renewed at two thirds of it.
const LIFE: Duration = Duration::from_secs(86_400);

/// The issuer's certificate and key files.
#[derive(Clone, Debug)]
pub(super) struct Own {
    /// The server certificate and key that the issuer presents to its clients.
    pub(super) server: Files,
    /// The client certificate and key that the issuer presents to the etcd cluster.
    pub(super) client: Files,
}

/// Ensures that the issuer's certificates exist, for `rotate-ca`, which uses them to call the
/// cluster.
pub fn ensure_own(pki: &Pki) -> Result<(), CertError> {
    // Pass no extra SANs: the issuer adds its listen addresses when it starts.
    match ensure(pki, &[], unix_time()) {
        // Ignore an expired CA: `rotate-ca` can still replace it, only without calling the cluster.
        Ok(_) | Err(CertError::Ended { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Creates or renews the issuer's server and client certificates as needed. `hosts` are extra SANs
/// for tools such as curl; joining machines check only [`ISSUER_NAME`].
pub(super) fn ensure(pki: &Pki, hosts: &[String], now: Duration) -> Result<Own, CertError> {
    let pair = |purpose| pki.layout().issuer_pair(purpose);
    let own = Own { server: pair(Purpose::Server), client: pair(Purpose::Client) };
    let mut names = vec![ISSUER_NAME.to_owned()];
    names.extend(own_names());
    names.extend(hosts.iter().cloned());
    names.sort_unstable();
    names.dedup();
    let leaf = |name: &str, hosts: Vec<String>, purpose| {
        let validity = pki.validity(LIFE);
        Leaf { common_name: name.to_owned(), hosts, purpose, validity }
    };
    for (files, leaf) in [
        (&own.server, leaf(ISSUER_NAME, names, Purpose::Server)),
        (&own.client, leaf(ISSUER_USER, Vec::new(), Purpose::Client)),
    ] {
        if !is_good(pki, files, &leaf, now)? {
            pki.make_own(files, &leaf)?;
            tracing::info!(name = leaf.common_name, "made the issuer a certificate of its own");
        }
    }
    Ok(own)
}

fn is_good(pki: &Pki, files: &Files, leaf: &Leaf, now: Duration) -> Result<bool, CertError> {
    let (Some(certificate), true) = (read(&files.certificate)?, files.key.is_file()) else {
        return Ok(false);
    };
    // An unparsable certificate counts as missing, so the issuer makes itself a new one.
    let Ok(found) = CertificateInfo::from_pem("", &certificate) else { return Ok(false) };
    let Some(info) = found.first() else { return Ok(false) };
    let side = leaf.purpose.side();
    Ok(!info.is_due(now.as_secs().cast_signed())
        && certificate.ends_with(&pki.own_tail(side)?)
        && leaf.hosts.iter().all(|host| info.is_for(host))
        && !pki.is_revoked(info)?)
}
