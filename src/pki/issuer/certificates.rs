//! The issuer's own server and client certificates. They are short-lived, issued by the issuer
//! itself, and stored only in the CA directory.

use std::time::Duration;

use super::ISSUER_NAME;
use crate::certs::{
    CertError, Files, ISSUER_USER, Leaf, MachineId, Pki, Present, Purpose, Wanted, own_names, read,
    verdict,
};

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
    match ensure(pki, &[]) {
        // Ignore an expired CA: `rotate-ca` can still replace it, only without calling the cluster.
        Ok(_) | Err(CertError::Ended { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Creates or renews the issuer's server and client certificates as needed. `hosts` are extra SANs
/// for tools such as curl; joining machines check only [`ISSUER_NAME`].
pub(super) fn ensure(pki: &Pki, hosts: &[String]) -> Result<Own, CertError> {
    let pair = |purpose| pki.layout().issuer_pair(purpose);
    let own = Own { server: pair(Purpose::Server), client: pair(Purpose::Client) };
    let mut names = vec![ISSUER_NAME.to_owned()];
    names.extend(own_names());
    names.extend(hosts.iter().cloned());
    let mut marks = Vec::from_iter(pki.own_issuer_mark()?);
    marks.extend(pki.machine_id()?.map(MachineId::mark));
    names.extend(marks.clone());
    names.sort_unstable();
    names.dedup();
    let leaf = |name: &str, hosts: Vec<String>, purpose| {
        let validity = pki.validity(LIFE);
        Leaf { common_name: name.to_owned(), hosts, purpose, validity }
    };
    for (files, leaf) in [
        (&own.server, leaf(ISSUER_NAME, names, Purpose::Server)),
        (&own.client, leaf(ISSUER_USER, marks, Purpose::Client)),
    ] {
        if !is_good(pki, files, &leaf)? {
            pki.make_own(files, &leaf)?;
            tracing::info!(name = leaf.common_name, "issued the issuer's own certificate");
        }
    }
    Ok(own)
}

fn is_good(pki: &Pki, files: &Files, leaf: &Leaf) -> Result<bool, CertError> {
    let now = pki.now().as_secs().cast_signed();
    let verdict = verdict(&Present::read(files), &Wanted::names_of(leaf), &pki.trust_state()?, now);
    // Its chain must have every trusted root, since callers pin any of them.
    let tail = pki.own_tail(leaf.purpose)?;
    Ok(verdict.is_keep() && read(&files.certificate)?.is_some_and(|chain| chain.ends_with(&tail)))
}
