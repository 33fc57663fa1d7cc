//! The CRLs that a machine's member, proxies and commands share. The server's user can write them,
//! so whoever signs only adds from them, and only what a CA has signed.

use super::{Action, Layout, Pki, Side};
use crate::certs::store::read;
use crate::certs::{CertError, CertificateInfo, RevocationList};
use etcd_net::transport::merge_lists;

impl Layout {
    /// The CRLs of one side, unverified; none if the file is unusable. A certificate is revoked if
    /// any of them names it.
    pub fn revocation_lists(&self, side: Side) -> Vec<RevocationList> {
        let text = read(&self.revocations(side)).ok().flatten().unwrap_or_default();
        RevocationList::all_from_pem("", text.as_bytes()).unwrap_or_default()
    }

    /// Adds CRLs of the CAs that this directory trusts. The caller must not hold its lock.
    pub fn merge_lists(&self, side: Side, pem: &str) -> Result<Action, CertError> {
        let path = self.revocations(side);
        let change = if path.exists() { Action::Replaced } else { Action::Made };
        match merge_lists(&path, pem) {
            Ok(true) => Ok(change),
            Ok(false) => Ok(Action::Kept),
            Err(source) => Err(CertError::Write { path, source }),
        }
    }
}

impl Pki {
    /// This machine's CRLs that one of the issuer's CAs has signed. The member may have received
    /// them before the issuer.
    pub(super) fn shared_lists(&self, side: Side) -> Result<Vec<RevocationList>, CertError> {
        let cas = CertificateInfo::from_pem("", &self.ca_certificates(side)?).unwrap_or_default();
        let mut lists = self.layout.revocation_lists(side);
        lists.retain(|list| cas.iter().any(|ca| list.is_signed_by(ca)));
        Ok(lists)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;
    use std::time::Duration;

    use super::*;
    use crate::certs::{Ca, Purpose};

    const NOW: Duration = Duration::from_secs(1_800_000_000);
    const YEAR: Duration = Duration::from_secs(365 * 86_400);

    fn pki(home: &Path, is_separated: bool) -> Pki {
        if is_separated {
            fs::create_dir(home.join("pki-issuer")).unwrap();
        }
        let pki = Pki::create(Layout::of(&home.join("pki")), None, NOW).unwrap();
        pki.ensure_cas(YEAR, false).unwrap();
        pki
    }

    fn list(ca: &Ca, number: u64, serials: &[u8]) -> String {
        let serials: Vec<_> = serials.iter().map(|serial| vec![*serial]).collect();
        ca.revoke(&serials, number, NOW, YEAR).unwrap()
    }

    /// The serial numbers on each of the clients' CRLs.
    fn held(layout: &Layout) -> Vec<Vec<u8>> {
        let lists = layout.revocation_lists(Side::Client);
        lists.iter().map(|list| list.serials().into_iter().flatten().collect()).collect()
    }

    fn revoke(pki: &Pki, serial: u8) {
        let info = CertificateInfo { serial: vec![serial], ..CertificateInfo::default() };
        pki.revoke(Side::Client, &[info]).unwrap();
    }

    #[test]
    fn a_merge_loses_neither_a_revocation_nor_the_greatest_number() {
        let home = tempfile::tempdir().unwrap();
        let pki = pki(home.path(), true);
        let ca = pki.ca(Side::Client).unwrap();
        let namesake = Ca::create(ca.name(), pki.validity(YEAR)).unwrap();
        for (added, action, expected) in [
            (list(&ca, 5, &[1]), Action::Replaced, vec![vec![1]]),
            (list(&ca, 4, &[1]), Action::Kept, vec![vec![1]]),
            (list(&namesake, 9, &[1, 9]), Action::Kept, vec![vec![1]]),
            (list(&ca, 6, &[2]), Action::Replaced, vec![vec![2], vec![1]]),
            (list(&ca, 5, &[1, 2]), Action::Replaced, vec![vec![2], vec![1, 2]]),
            (list(&ca, 6, &[1, 2, 3]), Action::Replaced, vec![vec![1, 2, 3]]),
        ] {
            assert_eq!(pki.layout().merge_lists(Side::Client, &added).unwrap(), action);
            pki.publish().unwrap();
            assert_eq!(held(pki.layout()), expected);
        }
    }

    #[test]
    fn the_servers_file_adds_to_what_root_knows_and_takes_nothing_away() {
        let home = tempfile::tempdir().unwrap();
        let pki = pki(home.path(), true);
        let ca = pki.ca(Side::Client).unwrap();
        let namesake = Ca::create(ca.name(), pki.validity(YEAR)).unwrap();
        revoke(&pki, 1);
        let text = list(&ca, NOW.as_secs() + 60, &[2]) + &list(&namesake, u64::MAX, &[9]);
        fs::write(pki.layout().revocations(Side::Client), text).unwrap();
        assert_eq!(Vec::from_iter(pki.trust_state().unwrap().revoked), [[1], [2]]);
        let node = Layout::of(&home.path().join("node"));
        pki.copy_trust(&node, Purpose::Server, false).unwrap();
        assert_eq!(held(&node), [[2], [1]]);
        revoke(&pki, 3);
        assert_eq!(held(pki.layout()), [[1, 2, 3]]);
    }

    #[test]
    fn an_issuer_that_shares_its_file_joins_the_lists_in_it() {
        let home = tempfile::tempdir().unwrap();
        let pki = pki(home.path(), false);
        revoke(&pki, 1);
        let received = list(&pki.ca(Side::Client).unwrap(), 7, &[2]);
        pki.layout().merge_lists(Side::Client, &received).unwrap();
        assert_eq!(Vec::from_iter(pki.revoked_serials().unwrap()), [[1], [2]]);
        assert!(pki.merge_revocations(Side::Client, &RevocationList::default()).unwrap());
        assert_eq!(held(pki.layout()), [[1, 2]]);
    }
}
