//! The part of a backup's public trust for which the root's key or the operator vouches.

use std::collections::BTreeSet;

use super::cas::{ROOT_NAME, issuing_name};
use super::rotation::MAX_FORMER_ROOTS;
use super::{PublicTrust, Side};
use crate::certs::{CertificateInfo, RevocationList, Revoked, is_reserved};

/// The operator's own copies of certificates and CRLs, from `--trust`.
#[derive(Clone, Debug, Default)]
pub struct SavedTrust {
    pub certificates: Vec<CertificateInfo>,
    pub lists: Vec<RevocationList>,
}

/// What a root is to the cluster of a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RootFit {
    /// The cluster's clients trust it, or nothing is known of them.
    Trusted,
    /// A rotation that had finished has replaced it.
    Replaced,
    /// It has signed none of the certificates.
    Unrelated,
}

#[derive(Clone, Debug)]
pub struct Vouched {
    pub fit: RootFit,
    /// The former client CAs that stay trusted.
    pub client_cas: Vec<CertificateInfo>,
    /// The client CAs of the backup for which nothing vouches.
    pub refused_cas: Vec<CertificateInfo>,
    /// `None` if no CRL of those CAs was found.
    pub revoked: Option<Vec<Revoked>>,
    /// The shared names that one of those CAs has certified.
    pub shared_names: Vec<String>,
    pub uncertified_names: Vec<String>,
    /// The root signed by its predecessor, that one by its own, and so on.
    pub succession: Vec<CertificateInfo>,
    /// A client CA that the previous root has signed. GnuTLS finds that root by it, even if the CA's
    /// key is lost.
    pub(super) shortcut: Option<CertificateInfo>,
    /// The serial numbers of the member that made the backup. One without a name has no marks.
    pub(super) own_serials: Vec<Vec<u8>>,
    pub(super) generation: u64,
}

pub(super) fn parse(text: &str) -> Vec<CertificateInfo> {
    CertificateInfo::from_pem("", text).unwrap_or_default()
}

pub(super) fn is_named_for(ca: &CertificateInfo, side: Side) -> bool {
    ca.is_ca && ca.common_name.starts_with(&issuing_name(side, ""))
}

/// A root or a peer CA on the client port would let members pass for clients.
fn may_sign_clients(ca: &CertificateInfo) -> bool {
    ca.is_ca && !is_named_for(ca, Side::Peer) && !ca.common_name.starts_with(ROOT_NAME)
}

fn is_crossed_root(info: &CertificateInfo) -> bool {
    info.is_ca && info.path_length.is_none() && !info.is_root()
}

fn is_same_ca(one: &CertificateInfo, other: &CertificateInfo) -> bool {
    one.subject == other.subject && one.spki == other.spki
}

/// The certificates that lead from `root` back to earlier roots, also through foreign intermediate
/// CAs. Servers only show them, so a forged one gains no trust.
fn succession(root: &CertificateInfo, all: &[CertificateInfo]) -> Vec<CertificateInfo> {
    let links = || all.iter().filter(|info| info.is_ca && !info.is_root());
    let first = links().find(|info| is_same_ca(info, root));
    let line = std::iter::successors(first, |last| links().find(|ca| last.is_signed_by(ca)));
    line.take(MAX_FORMER_ROOTS + 1).cloned().collect()
}

/// `root` and the later roots, each of which its predecessor has signed.
fn with_successors(root: &CertificateInfo, all: &[CertificateInfo]) -> Vec<CertificateInfo> {
    let crossed = || all.iter().filter(|info| is_crossed_root(info));
    let line = std::iter::successors(Some(root), |last| crossed().find(|it| it.is_signed_by(last)));
    line.take(MAX_FORMER_ROOTS + 2).cloned().collect()
}

fn revoked_by(
    cas: &[CertificateInfo],
    trust: &PublicTrust,
    saved: &SavedTrust,
) -> Option<Vec<Revoked>> {
    let carried = RevocationList::all_from_pem("", trust.client_revocations.as_bytes());
    let mut lists = [carried.unwrap_or_default(), saved.lists.clone()].concat();
    lists.retain(|list| cas.iter().any(|ca| list.is_signed_by(ca)));
    if lists.is_empty() {
        return None;
    }
    let mut seen = BTreeSet::new();
    let entries = lists.into_iter().flat_map(|list| list.revoked);
    Some(entries.filter(|one| seen.insert(one.serial.clone())).collect())
}

impl Vouched {
    /// The caller must know that `root` is genuine.
    pub fn by(root: &CertificateInfo, trust: &PublicTrust, saved: &SavedTrust) -> Self {
        let listed_roots = parse(&trust.roots);
        let listed_cas = parse(&trust.client_cas);
        let chain = parse(&trust.server_chain);
        let all = [listed_cas.clone(), chain.clone(), saved.certificates.clone()].concat();
        let roots = with_successors(root, &all);
        let is_signed = |info: &CertificateInfo| roots.iter().any(|root| info.is_signed_by(root));
        let is_sound = |ca: &CertificateInfo| {
            saved.certificates.contains(ca) || (is_named_for(ca, Side::Client) && is_signed(ca))
        };
        let mut client_cas: Vec<CertificateInfo> = Vec::new();
        let mut refused_cas = Vec::new();
        let added = saved.certificates.iter().filter(|ca| is_named_for(ca, Side::Client));
        for ca in listed_cas.iter().chain(added).filter(|ca| may_sign_clients(ca)) {
            match all.iter().find(|copy| is_same_ca(copy, ca) && is_sound(copy)) {
                Some(copy) if client_cas.contains(copy) => {}
                Some(copy) => client_cas.push(copy.clone()),
                None => refused_cas.push(ca.clone()),
            }
        }
        let fit = if !all.is_empty() && !all.iter().any(is_signed) {
            RootFit::Unrelated
        } else if roots.len() > 1 && !listed_roots.iter().any(|it| is_same_ca(it, root)) {
            RootFit::Replaced
        } else {
            RootFit::Trusted
        };
        let is_genuine = |leaf: &&CertificateInfo| {
            !leaf.is_ca && client_cas.iter().any(|ca| leaf.is_signed_by(ca))
        };
        let server = chain.first().filter(is_genuine);
        let admin = parse(&trust.admin);
        let own = server.into_iter().chain(admin.first().filter(is_genuine));
        let own_serials = own.map(|leaf| leaf.serial.clone()).collect();
        let is_certified =
            |name: &String| !is_reserved(name) && server.is_some_and(|it| it.is_for(name));
        let (shared_names, uncertified_names) =
            trust.shared_names.iter().cloned().partition(is_certified);
        let succession = succession(root, &all);
        let is_shortcut = |ca: &&CertificateInfo| {
            is_named_for(ca, Side::Client)
                && succession.first().is_some_and(|root| root.issuer == ca.issuer)
        };
        let shortcut = chain.iter().find(is_shortcut).cloned();
        Self {
            fit,
            revoked: revoked_by(&client_cas, trust, saved),
            client_cas,
            refused_cas,
            shared_names,
            uncertified_names,
            succession,
            shortcut,
            own_serials,
            generation: trust.generation,
        }
    }
}

#[cfg(test)]
mod tests;
