//! Tells this cluster's built-in CAs from the other CAs that a port trusts. Only they confer a role,
//! and their CRLs apply without a setting.
//!
//! A name does not show whose CA it is. The CA of the port's own certificate is this cluster's, and
//! so is the first one in the trusted file. The CA files of the PKI directory then show which others
//! belong to it, as during a rotation or after a recovery.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};

use super::chain::{ChainVerifier, Purpose, Roots};
use super::pem;
use super::verify::NoVerification;
use etcd_base::types::certificate::{BuiltInCa, CertificateInfo, CertificateRole};
use etcd_base::types::pki_files::{CLIENT_PORT, PEER_PORT, ROOT};
use etcd_base::types::tls_settings::Tls;

/// What the files of a port say about the CAs that it trusts.
#[derive(Debug, Default)]
pub(super) struct BuiltInCas {
    own: Vec<CertificateInfo>,
    /// The trusted CAs that are not built in, or are another cluster's.
    foreign: Vec<CertificateInfo>,
    /// Whether no file says whose some of the built-in CAs are.
    has_undecided: bool,
    /// The issuing CAs below the trusted ones. They sign the CRLs.
    pub(super) issuing: Vec<CertificateInfo>,
    /// Where the PKI directory has their CRLs. The files need not exist.
    pub(super) lists: Vec<PathBuf>,
    /// The other files beside the trusted one on which all this depends.
    pub(super) sources: Vec<PathBuf>,
}

impl BuiltInCas {
    /// A file that cannot be read counts as empty; loading the port's own files reports that.
    pub(super) fn find(tls: &Tls) -> Self {
        let Some(path) = &tls.trusted_ca_file else { return Self::default() };
        let trusted = read(path);
        let chain = tls.cert_file.as_deref().map(read).unwrap_or_default();
        if !trusted.iter().chain(&chain).any(|ca| kind(ca).is_some()) {
            return Self::default();
        }
        let mut sources = vec![beside(path, ROOT), beside(path, CLIENT_PORT.ca)];
        sources.retain(|source| source != path);
        let ca_files: Vec<_> = sources.iter().map(|source| read(source)).collect();
        let mut known = [chain.clone(), ca_files.concat()].concat();
        let has_root = trusted.iter().any(|ca| !is_issuing(ca));
        if has_root {
            // A root admits peer certificates too, and only their files show the peer CA.
            let of_peers = [PEER_PORT.ca, PEER_PORT.certificate].map(|name| beside(path, name));
            known.extend(of_peers.iter().flat_map(|source| read(source)));
            sources.extend(of_peers);
        }
        let issuing = issuing_below(&trusted, known);
        let candidates = Vec::from_iter(trusted.iter().chain(&issuing).cloned());
        let lists = lists_of(&candidates).map(|name| beside(path, name)).collect();
        Self { issuing, lists, sources, ..Self::sort(&trusted, candidates, &chain, &ca_files) }
    }

    /// Decides which of the `candidates` are this cluster's, and which of the `trusted` are not.
    fn sort(
        trusted: &[CertificateInfo],
        mut candidates: Vec<CertificateInfo>,
        chain: &[CertificateInfo],
        ca_files: &[Vec<CertificateInfo>],
    ) -> Self {
        candidates.retain(|ca| kind(ca).is_some());
        let mut anchors = related(&candidates, chain);
        if anchors.is_empty() {
            anchors.extend(trusted.first().filter(|ca| kind(ca).is_some()).cloned());
        }
        // A file that knows nothing of the anchors is stale, or belongs to another CA.
        let basis = if anchors.is_empty() { &candidates } else { &anchors };
        let witness = ca_files.iter().find(|file| !related(basis, file).is_empty());
        let mut own = related(&candidates, witness.map_or(&[], Vec::as_slice));
        own.extend(anchors);
        let others = trusted.iter().filter(|ca| !own.contains(ca)).cloned();
        let (foreign, undecided): (Vec<_>, Vec<_>) =
            others.partition(|ca| witness.is_some() || kind(ca).is_none());
        Self { own, foreign, has_undecided: !undecided.is_empty(), ..Self::default() }
    }

    /// `None` if no certificate that the port admits can have a role.
    pub(super) fn roles(&self, provider: &Arc<CryptoProvider>) -> Option<Roles> {
        let trusting = |cas: &[CertificateInfo]| {
            let mut roots = Roots::default();
            for ca in cas {
                // An unusable CA has signed no certificate that the port admits.
                let _ = roots.add(&ca.der.as_slice().into());
            }
            ChainVerifier::new(Arc::new(roots), NoVerification(Arc::clone(provider)))
        };
        (!self.own.is_empty() || self.has_undecided).then(|| Roles {
            trusts_only_own: self.foreign.is_empty() && !self.has_undecided,
            own: trusting(&self.own),
            foreign: trusting(&self.foreign),
        })
    }
}

/// Finds the role of a client by the CA to which its chain leads.
#[derive(Debug)]
pub(crate) struct Roles {
    trusts_only_own: bool,
    own: ChainVerifier,
    foreign: ChainVerifier,
}

impl Roles {
    /// The role of `leaf`, whose chain has been verified against the trusted CAs.
    pub(super) fn of(
        &self,
        leaf: &CertificateInfo,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Option<CertificateRole> {
        let claimed = leaf.role()?;
        let der = CertificateDer::from(leaf.der.as_slice());
        let leads_to = |cas: &ChainVerifier| cas.check(&der, intermediates, now, Purpose::Client);
        if self.trusts_only_own || leads_to(&self.own).is_ok() {
            Some(claimed)
        } else if leads_to(&self.foreign).is_ok() {
            None
        } else {
            // A client without a role may do everything while authentication is disabled. So in
            // doubt, a role restricts its holder but gives it no rights.
            Some(claimed.min(CertificateRole::Application))
        }
    }
}

fn read(path: &Path) -> Vec<CertificateInfo> {
    let certificates = pem::certificates("CA file", path).unwrap_or_default();
    certificates.iter().filter_map(|der| CertificateInfo::parse(der).ok()).collect()
}

/// The file `name` of the PKI directory in which `trusted` may be, with a suffix such as `.insecure`.
fn beside(trusted: &Path, name: &str) -> PathBuf {
    let own = trusted.file_name().unwrap_or_default().to_string_lossy();
    let suffix = own.rsplit_once(".crt").map_or("", |(_, suffix)| suffix);
    trusted.with_file_name(format!("{name}{suffix}"))
}

fn kind(ca: &CertificateInfo) -> Option<BuiltInCa> {
    BuiltInCa::named(&ca.common_name).filter(|_| ca.is_ca)
}

fn is_issuing(ca: &CertificateInfo) -> bool {
    matches!(kind(ca), Some(BuiltInCa::Client | BuiltInCa::Peer))
}

/// The issuing CAs among `known` that a trusted CA has signed, each once.
fn issuing_below(trusted: &[CertificateInfo], known: Vec<CertificateInfo>) -> Vec<CertificateInfo> {
    let mut issuing = Vec::new();
    for ca in known {
        let is_new = is_issuing(&ca) && !trusted.contains(&ca) && !issuing.contains(&ca);
        if is_new && trusted.iter().any(|root| ca.is_signed_by(root)) {
            issuing.push(ca);
        }
    }
    issuing
}

/// The names of the CRL files for the certificates that these CAs admit.
fn lists_of(cas: &[CertificateInfo]) -> impl Iterator<Item = &'static str> {
    let admits =
        |side| cas.iter().filter_map(kind).any(|kind| kind == side || kind == BuiltInCa::Root);
    let sides = [(BuiltInCa::Client, CLIENT_PORT), (BuiltInCa::Peer, PEER_PORT)];
    sides.into_iter().filter(move |(side, _)| admits(*side)).map(|(_, port)| port.revocations)
}

/// The `cas` that are among `others`, have signed one of them, or were signed by one.
fn related(cas: &[CertificateInfo], others: &[CertificateInfo]) -> Vec<CertificateInfo> {
    let is_related = |ca: &CertificateInfo, other: &CertificateInfo| {
        ca.spki == other.spki || ca.is_signed_by(other) || other.is_signed_by(ca)
    };
    cas.iter().filter(|ca| others.iter().any(|other| is_related(ca, other))).cloned().collect()
}

#[cfg(test)]
mod tests;
