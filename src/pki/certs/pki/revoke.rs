//! Revokes certificates and maintains the CRLs of a PKI directory.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use super::hierarchy::{CaHierarchy, is_issued_by_any};
use super::{Action, Pki, Side, Step};
use crate::certs::store::{New, read, write_all};
use crate::certs::{CertError, CertificateInfo, RevocationList, Revoked};
use etcd_net::transport::lock_lists;

impl Pki {
    pub fn is_revoked(&self, info: &CertificateInfo) -> Result<bool, CertError> {
        Ok(info.is_among(&self.revoked_serials()?))
    }

    pub fn has_revocations(&self) -> Result<bool, CertError> {
        Ok(!self.revoked_serials()?.is_empty())
    }

    /// The serial numbers on all CRLs.
    pub fn revoked_serials(&self) -> Result<BTreeSet<Vec<u8>>, CertError> {
        let mut serials = BTreeSet::new();
        for hierarchy in self.hierarchies()? {
            for side in Side::ALL {
                serials.extend(hierarchy.revocations(side)?.serials());
            }
        }
        Ok(serials)
    }

    /// Whether any certificate for this public key has been revoked.
    pub(crate) fn has_revoked(&self, key: &[u8]) -> Result<bool, CertError> {
        let revoked = self.revoked_serials()?;
        Ok(self.issued()?.iter().any(|info| info.public_key == key && info.is_among(&revoked)))
    }

    /// Adds certificates to the CRL of their CA and publishes it; writes nothing if all are listed
    /// already. Certificates of a retired CA go on the current CA's CRL: they cannot open new
    /// connections, but may have open ones, and servers compare only serial numbers.
    pub fn revoke(
        &self,
        side: Side,
        certificates: &[CertificateInfo],
    ) -> Result<Vec<Step>, CertError> {
        self.list(side, certificates, &BTreeSet::new())
    }

    fn list(
        &self,
        side: Side,
        certificates: &[CertificateInfo],
        entries: &BTreeSet<Vec<u8>>,
    ) -> Result<Vec<Step>, CertError> {
        let path = self.layout.revocations(side);
        let what = format!("revoked certificates of the {} CA", side.as_str());
        let mut changed = false;
        let all = self.hierarchies()?;
        for (index, hierarchy) in all.iter().enumerate() {
            let entries = entries.iter().filter(|_| index == 0);
            let mut own =
                Vec::from_iter(entries.map(|it| Revoked { serial: it.clone(), at: self.now }));
            for info in certificates {
                let signed = hierarchy.side_of(info)? == Some(side);
                if signed || (index == 0 && !is_issued_by_any(&all, info)?) {
                    own.push(Revoked { serial: info.serial.clone(), at: self.now });
                }
            }
            changed = self.add(hierarchy, side, own)? || changed;
        }
        if !changed {
            return Ok(vec![Step::new(&path, Action::Kept, what)]);
        }
        let mut steps = vec![Step::new(&path, Action::Replaced, what)];
        let published = self.publish()?.into_iter();
        steps.extend(published.filter(|step| step.action != Action::Kept && step.path != path));
        Ok(steps)
    }

    /// Like [`Self::revoke`], for certificates of both sides and for the further `entries` of each. One of a
    /// replaced CA goes on both CRLs. The members' CRL comes last, because a member that
    /// repeats its departure needs its certificate.
    pub(crate) fn revoke_all(
        &self,
        certificates: &[CertificateInfo],
        entries: impl Fn(Side) -> BTreeSet<Vec<u8>>,
    ) -> Result<Vec<Step>, CertError> {
        let mut steps = Vec::new();
        for side in Side::ALL {
            let own = self.of_side(side, certificates)?;
            let entries = entries(side);
            if !own.is_empty() || !entries.is_empty() {
                steps.extend(self.list(side, &own, &entries)?);
            }
        }
        Ok(steps)
    }

    /// Lists the serial numbers of what is revoked only through its holder, for the Go etcd.
    pub(crate) fn list_known_serials(&self) -> Result<(), CertError> {
        let revoked = self.revoked_serials()?;
        let mut unlisted = if revoked.is_empty() { Vec::new() } else { self.issued()? };
        unlisted.retain(|info| !revoked.contains(&info.serial) && info.is_among(&revoked));
        self.revoke_all(&unlisted, |_| BTreeSet::new()).map(drop)
    }

    /// The certificates that belong on the CRL of `side`.
    pub(crate) fn of_side(
        &self,
        side: Side,
        certificates: &[CertificateInfo],
    ) -> Result<Vec<CertificateInfo>, CertError> {
        let mut own = Vec::new();
        for info in certificates {
            if self.purpose(info)?.is_none_or(|purpose| purpose.side() == side) {
                own.push(info.clone());
            }
        }
        Ok(own)
    }

    /// Copies the revocations of the CAs being retired into the CRLs of those that stay.
    pub(super) fn carry_over_revocations(&self) -> Result<(), CertError> {
        if let [stays, goes] = self.hierarchies()?.as_slice() {
            for side in Side::ALL {
                self.add(stays, side, goes.revocations(side)?.revoked)?;
            }
        }
        Ok(())
    }

    /// Merges a CRL that was signed elsewhere into the signing CA's, and returns whether that
    /// changed. Members pass on only the CRL with the greatest number, so that one must be complete.
    pub fn merge_revocations(&self, side: Side, other: &RevocationList) -> Result<bool, CertError> {
        let all = self.hierarchies()?;
        let Some(signing) = all.first() else { return Ok(false) };
        let mut missing = other.revoked.clone();
        for hierarchy in &all {
            let known = hierarchy.revocations(side)?.serials();
            missing.retain(|one| !known.contains(&one.serial));
        }
        let own = signing.revocations(side)?;
        let theirs = other.serials();
        let hides_own = other.issuer == own.issuer
            && other.number >= own.number
            && own.revoked.iter().any(|one| !theirs.contains(&one.serial));
        let is_split = signing.lists(side)?.len() > 1;
        if missing.is_empty() && !hides_own && !is_split {
            return Ok(false);
        }
        self.sign_list(
            signing,
            side,
            &[own.revoked, missing].concat(),
            own.number.max(other.number),
        )?;
        self.publish().map(|_| true)
    }

    /// Merges the CRLs that this machine's server uses, as far as a trusted CA has signed them. They
    /// may be newer than the issuer's, and one signed without their entries would lift them.
    pub fn merge_local_revocations(&self, more: &[PathBuf]) -> Result<(), CertError> {
        let files = Side::ALL.map(|side| self.layout.revocations(side));
        let texts: Vec<String> =
            files.iter().chain(more).filter_map(|path| read(path).ok()?).collect();
        let lists = texts.iter().flat_map(|text| RevocationList::all_from_pem("", text.as_bytes()));
        for list in lists.flatten() {
            for side in Side::ALL {
                let cas = CertificateInfo::from_pem("", &self.ca_certificates(side)?)?;
                if cas.iter().any(|ca| list.is_signed_by(ca)) {
                    self.merge_revocations(side, &list)?;
                }
            }
        }
        Ok(())
    }

    fn add(
        &self,
        hierarchy: &CaHierarchy,
        side: Side,
        revoked: Vec<Revoked>,
    ) -> Result<bool, CertError> {
        let mut list = hierarchy.revocations(side)?;
        let before = list.revoked.len();
        for one in revoked {
            if !list.names(&one.serial) {
                list.revoked.push(one);
            }
        }
        if list.revoked.len() == before {
            return Ok(false);
        }
        self.sign_list(hierarchy, side, &list.revoked, list.number).map(|()| true)
    }

    /// Signs and stores a CRL whose number exceeds `last`. It also supersedes this machine's CRLs of
    /// the same CA.
    pub(super) fn sign_list(
        &self,
        hierarchy: &CaHierarchy,
        side: Side,
        revoked: &[Revoked],
        last: u64,
    ) -> Result<(), CertError> {
        let ca = hierarchy.ca(side)?;
        let life = ca.until().saturating_sub(self.now);
        let own = CertificateInfo::from_pem(ca.name(), ca.certificate())?.into_iter().next();
        let mut list =
            RevocationList { revoked: revoked.to_vec(), number: last, ..RevocationList::default() };
        // Unless the issuer has a directory of its own, the member writes the same file.
        let _lock = lock_lists(hierarchy.certificates.dir());
        for shared in self.layout.revocation_lists(side) {
            if own.as_ref().is_some_and(|own| shared.is_signed_by(own)) {
                list.absorb(shared);
            }
        }
        let number = next_number(list.number, self.now);
        let text = ca.revocations(&list.revoked, number, self.now, life)?;
        write_all(&[New::public(&hierarchy.certificates.revocations(side), &text, self.cas_owner)])
    }
}

/// The next CRL number. Members accept only greater numbers and may have seen CRLs that were lost
/// here or rolled back by a restore; the Unix time exceeds all of those.
fn next_number(last: u64, now: Duration) -> u64 {
    now.as_secs().max(last.saturating_add(1))
}

impl CaHierarchy {
    /// All that the client CA or the peer CA has revoked; nothing if there is no file yet.
    pub(super) fn revocations(&self, side: Side) -> Result<RevocationList, CertError> {
        let mut lists = self.lists(side)?.into_iter();
        let mut all = lists.next().unwrap_or_default();
        for list in lists {
            all.absorb(list);
        }
        Ok(all)
    }

    /// The CRLs of the CA that signs. A member that shares the file adds those of other issuers.
    fn lists(&self, side: Side) -> Result<Vec<RevocationList>, CertError> {
        let path = self.certificates.revocations(side);
        let Some(text) = read(&path)?.filter(|text| !text.trim().is_empty()) else {
            return Ok(Vec::new());
        };
        let mut lists = RevocationList::all_from_pem(&path.display().to_string(), text.as_bytes())?;
        let signer = lists.first().map(|list| list.issuer.clone());
        lists.retain(|list| Some(&list.issuer) == signer.as_ref());
        Ok(lists)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certs::{Layout, Leaf, Purpose};

    /// Issues a certificate, revokes it, and returns the number of the revocation list.
    fn issue_and_revoke(pki: &Pki, name: &str) -> u64 {
        let files = pki.layout().pair(Purpose::Client, name);
        let common_name = name.to_owned();
        let validity = pki.validity(Duration::from_secs(3600));
        let leaf = Leaf { common_name, hosts: Vec::new(), purpose: Purpose::Client, validity };
        pki.ensure_leaf(&files, &leaf, false).unwrap();
        let text = read(&files.certificate).unwrap().unwrap();
        pki.revoke(Side::Client, &CertificateInfo::from_pem("", &text).unwrap()[..1]).unwrap();
        let list = read(&pki.layout().revocations(Side::Client)).unwrap().unwrap();
        RevocationList::from_pem("", list.as_bytes()).unwrap().number
    }

    #[test]
    fn a_list_after_a_restored_one_is_newer_than_all_that_members_have_seen() {
        let dir = tempfile::tempdir().unwrap();
        let now = Duration::from_secs(1_800_000_000);
        let pki = Pki::create(Layout::of(dir.path()), None, now).unwrap();
        pki.ensure_cas(Duration::from_secs(365 * 86_400), false).unwrap();
        let path = pki.layout().revocations(Side::Client);
        let backup = read(&path).unwrap().unwrap();
        let seen = ["one", "two", "three"].map(|name| issue_and_revoke(&pki, name));
        assert!(seen.is_sorted_by(|before, after| before < after), "{seen:?}");
        drop(pki);
        std::fs::write(&path, backup).unwrap();
        let pki = Pki::open(Layout::of(dir.path()), now + Duration::from_secs(60)).unwrap();
        let next = issue_and_revoke(&pki, "four");
        assert!(next > seen[2], "{next} after {seen:?}");
    }
}
