//! Why the other members would refuse this member's peer certificates, if they are set up like it.

use std::path::Path;

use super::chain::Refusal;
use super::pem;
use super::probe::{ChainError, verify_chain};
use super::verify::is_of_client_ca;
use etcd_base::types::certificate::CertificateInfo;
use etcd_base::types::tls_settings::Tls;
use etcd_base::types::url::Url;

const BOTH_USAGES: &str = "have it issued with the extended key usages serverAuth and clientAuth";

/// Leaves out what prevents loading the files, and what only the other members can tell: whether
/// they trust the CA, and by which name they know this member.
pub fn peer_faults(tls: &Tls, advertised: &[Url]) -> Vec<String> {
    if !advertised.iter().any(|url| url.scheme.is_tls()) {
        return Vec::new();
    }
    let accepts_any_server = tls.auto && tls.trusted_ca_file.is_none();
    let mut faults = Vec::new();
    let served = tls.cert_file.as_deref().filter(|_| !accepts_any_server);
    if let Some(served) = served.and_then(Chain::read) {
        faults.extend(served.as_server(tls, advertised).map(|fault| served.describe(&fault)));
    }
    let dialling = tls.client_cert_file.as_ref().or(tls.cert_file.as_ref());
    let dialling = dialling.filter(|_| tls.verifies_callers());
    if let Some(dialling) = dialling.and_then(|path| Chain::read(path)) {
        faults.extend(dialling.as_client(tls).map(|fault| dialling.describe(&fault)));
    }
    faults.dedup();
    faults
}

struct Chain<'a> {
    path: &'a Path,
    leaf: CertificateInfo,
    ders: Vec<Vec<u8>>,
}

impl<'a> Chain<'a> {
    fn read(path: &'a Path) -> Option<Self> {
        let ders: Vec<_> = pem::chain(path).ok()?.iter().map(|der| der.to_vec()).collect();
        let leaf = CertificateInfo::parse(ders.first()?).ok()?;
        Some(Self { path, leaf, ders })
    }

    fn describe(&self, fault: &str) -> String {
        format!("other members would refuse the certificate {}: {fault}", self.path.display())
    }

    fn as_server(&self, tls: &Tls, advertised: &[Url]) -> Option<String> {
        if !self.leaf.serves {
            return Some(format!("it lacks serverAuth; {BOTH_USAGES}"));
        }
        let mistake = advertised.iter().find_map(|url| self.leaf.address_as_name(url.host()));
        mistake.map(|mistake| mistake.to_string()).or_else(|| self.path_fault(tls, false))
    }

    fn as_client(&self, tls: &Tls) -> Option<String> {
        if !self.leaf.connects {
            return Some(format!(
                "it lacks clientAuth or was issued only for a server, and a member also connects \
                 with it; {BOTH_USAGES}"
            ));
        }
        self.path_fault(tls, true)
    }

    /// Dates have warnings of their own.
    fn path_fault(&self, tls: &Tls, is_client: bool) -> Option<String> {
        let trusted = tls.trusted_ca_file.as_deref()?;
        if is_of_client_ca(&self.leaf) {
            return Some(Refusal::NotOfPeer.to_string());
        }
        let cas = pem::certificates("trusted CA file", trusted).ok()?;
        let ders = self.ders.iter().map(Vec::as_slice).chain(cas.iter().map(AsRef::as_ref));
        let starts = ders.filter_map(|der| Some(CertificateInfo::parse(der).ok()?.not_before));
        match verify_chain(&self.ders, trusted, is_client, starts.max()?).err()? {
            ChainError::UnknownIssuer | ChainError::Dates => None,
            ChainError::Purpose => Some(format!("its CA lacks a key usage; {BOTH_USAGES}")),
            ChainError::Other(why) => Some(why),
        }
    }
}

#[cfg(test)]
mod tests {
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
    use rcgen::{
        BasicConstraints, CertificateParams, CustomExtension, DnType, IsCa, Issuer, KeyPair,
        SanType,
    };

    use super::*;

    /// The settings of a member whose peer certificate in `dir` has this change.
    fn settings(dir: &Path, change: fn(&mut CertificateParams)) -> Tls {
        let generate = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut ca = CertificateParams::default();
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let ca_key = generate();
        std::fs::write(dir.join("ca.crt"), ca.self_signed(&ca_key).unwrap().pem()).unwrap();
        let mut peer = CertificateParams::new(["10.0.0.1".to_owned()]).unwrap();
        peer.distinguished_name.push(DnType::CommonName, "db1");
        change(&mut peer);
        let peer = peer.signed_by(&generate(), &Issuer::new(ca, ca_key)).unwrap();
        std::fs::write(dir.join("peer.crt"), peer.pem()).unwrap();
        let cert_file = Some(dir.join("peer.crt"));
        Tls { cert_file, trusted_ca_file: Some(dir.join("ca.crt")), ..Tls::default() }
    }

    fn faults(tls: &Tls) -> Vec<String> {
        peer_faults(tls, &[Url::parse("https://10.0.0.1:2380").unwrap()])
    }

    fn only_for_servers(peer: &mut CertificateParams) {
        peer.extended_key_usages = vec![ServerAuth];
    }

    fn only_for_clients(peer: &mut CertificateParams) {
        peer.extended_key_usages = vec![ClientAuth];
    }

    fn with_address_as_name(peer: &mut CertificateParams) {
        peer.subject_alt_names = vec![SanType::DnsName("10.0.0.1".try_into().unwrap())];
    }

    fn with_critical_extension(peer: &mut CertificateParams) {
        let id = [1, 3, 6, 1, 4, 1, 311, 21, 10];
        let mut extension = CustomExtension::from_oid_content(&id, vec![0x30, 0]);
        extension.set_criticality(true);
        peer.custom_extensions.push(extension);
    }

    #[test]
    fn each_fault_of_a_peer_certificate_is_named_once() {
        let dir = tempfile::tempdir().unwrap();
        for (change, expected) in [
            (only_for_servers as fn(&mut CertificateParams), "lacks clientAuth"),
            (only_for_clients, "lacks serverAuth"),
            (with_address_as_name, "the address 10.0.0.1 as a DNS name"),
            (with_critical_extension, "1.3.6.1.4.1.311.21.10 of Microsoft"),
        ] {
            let found = faults(&settings(dir.path(), change));
            assert!(found.len() == 1 && found[0].contains(expected), "{found:?}");
        }
    }

    #[test]
    fn a_usage_that_nobody_verifies_is_not_needed() {
        let dir = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        let served = settings(dir.path(), only_for_servers);
        let dialling = settings(other.path(), only_for_clients);
        let cas = [&served, &dialling].map(|tls| tls.trusted_ca_file.as_ref().unwrap());
        let cas = cas.map(|path| std::fs::read_to_string(path).unwrap());
        std::fs::write(dir.path().join("ca.crt"), cas.concat()).unwrap();
        for tls in [
            Tls { trusted_ca_file: None, ..served.clone() },
            Tls { client_cert_file: dialling.cert_file, ..served },
        ] {
            assert_eq!(faults(&tls), [""; 0]);
        }
    }
}
