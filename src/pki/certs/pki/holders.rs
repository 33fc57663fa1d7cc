//! Writes the holder into new certificates, and finds the renewals of those that state none.

use std::collections::HashSet;

use super::Pki;
use super::records::REPLACED;
use crate::certs::store::read;
use crate::certs::{CertError, CertificateInfo, Leaf, Purpose};
use etcd_base::types::certificate::{GENERATION_DOMAIN, HOLDER_DOMAIN};
use etcd_base::types::hash::sha256;
use etcd_base::types::hex::{hex, unhex};

/// The hex digits of an ID from an enrolment. A serial number that stands in for one has more.
const ID_DIGITS: usize = 16;
/// Records come from other machines, and could form a cycle.
const MAX_RENEWALS: usize = 10_000;

/// The SANs that make a certificate a renewal of `info`.
pub(crate) fn renewal_marks(info: &CertificateInfo) -> Vec<String> {
    let generations = info.hosts.iter().filter(|host| host.ends_with(GENERATION_DOMAIN)).cloned();
    generations.chain([info.holder_id() + HOLDER_DOMAIN]).collect()
}

impl Pki {
    /// `leaf` with a holder, unless it has one as a renewal. A new holder is not among those that
    /// earlier revocations have cut off. Requests with the same `key` get the same holder. A client
    /// also gets its role stated.
    pub(super) fn with_holder(&self, leaf: &Leaf, key: &[u8]) -> Result<Leaf, CertError> {
        let leaf = &leaf.with_stated_role();
        if leaf.hosts.iter().any(|host| host.ends_with(HOLDER_DOMAIN)) {
            return Ok(leaf.clone());
        }
        let revoked = self.trust_state()?.revoked;
        let stating = |id: &[u8]| {
            let id: String = hex(id).chars().take(ID_DIGITS).collect();
            let hosts = [leaf.hosts.clone(), vec![id + HOLDER_DOMAIN]].concat();
            CertificateInfo {
                common_name: leaf.common_name.clone(),
                dns_names: hosts.clone(),
                hosts,
                serves: leaf.purpose != Purpose::Client,
                connects: leaf.purpose != Purpose::Server,
                ..CertificateInfo::default()
            }
        };
        let mut info = stating(&sha256(key));
        if revoked.contains(&info.holder_entry()) {
            info = stating(&fastrand::u64(..).to_be_bytes());
        }
        for (scope, number) in info.scopes() {
            let cutoff = scope.cutoff(&revoked);
            let mark = scope.mark(cutoff);
            if number < cutoff && !info.hosts.contains(&mark) {
                info.hosts.push(mark);
            }
        }
        Ok(Leaf { hosts: info.hosts, ..leaf.clone() })
    }

    /// The ID of the first certificate that `info` is known to renew, and whether that is sure to be the
    /// very first. Only for certificates that began without a holder ID does this depend on the records.
    pub fn origin(&self, info: &CertificateInfo) -> Result<(String, bool), CertError> {
        let mut id = info.holder_id();
        for _ in 0..MAX_RENEWALS {
            let Some(serial) = unhex(&id).filter(|_| id.len() > ID_DIGITS) else {
                return Ok((id, true));
            };
            match read(&self.layout.issued(&serial).with_extension(REPLACED))? {
                Some(earlier) if !earlier.is_empty() => id = earlier,
                recorded => return Ok((id, recorded.is_some())),
            }
        }
        Ok((id, false))
    }

    /// Whether `info`, or a certificate that it renews, was signed without a holder ID.
    pub fn needs_records(info: &CertificateInfo) -> bool {
        info.holder_id().len() > ID_DIGITS
    }

    /// Those of `others` that have the origin of one of `given`.
    pub fn renewals_of(
        &self,
        given: &[CertificateInfo],
        others: Vec<CertificateInfo>,
    ) -> Result<Vec<CertificateInfo>, CertError> {
        let origins = given.iter().map(|info| Ok(self.origin(info)?.0));
        let origins = origins.collect::<Result<HashSet<_>, CertError>>()?;
        let mut found = Vec::new();
        for info in others {
            found.extend(origins.contains(&self.origin(&info)?.0).then_some(info));
        }
        Ok(found)
    }
}
