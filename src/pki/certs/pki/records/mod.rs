//! The records of issued certificates: a copy of each, and for a renewed one the serial number of
//! its predecessor. They serve to list certificates, to give the Go etcd the serial numbers of a
//! revoked holder, and during a CA rotation to find who needs a new certificate.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs;

use super::hierarchy::is_issued_by_any;
use super::{MachineId, Phase, Pki};
use crate::certs::store::{
    New, certificates_in, read, read_json, remove_file, write_all, write_json,
};
use crate::certs::{CertError, CertificateInfo, Purpose};
use etcd_base::types::certificate::MACHINE_DOMAIN;
use etcd_base::types::hex::hex;

/// The extension of the file that holds the serial number of a certificate's predecessor.
pub(super) const REPLACED: &str = "replaced";
/// The extension of the file beside a peer certificate that lists what else its machine has.
pub(super) const STORED: &str = "stored";
/// A CA directory may have expired records gathered in this file, which is only read.
const EXPIRED: &str = "expired.pem";

impl Pki {
    /// Records a newly issued certificate and, if known, the one that it replaces.
    pub(super) fn record(
        &self,
        certificate: &str,
        replaced: Option<&CertificateInfo>,
    ) -> Result<(), CertError> {
        let info = CertificateInfo::from_pem("the new certificate", certificate)?;
        let Some(info) = info.first() else { return Ok(()) };
        let path = self.layout.issued(&info.serial);
        if let Some(old) = replaced {
            self.record_if_missing(old)?;
        }
        let replaced = replaced.map(|replaced| hex(&replaced.serial)).unwrap_or_default();
        write_all(&[
            New::private(&path.with_extension(REPLACED), &replaced, self.ca_owner),
            New::private(&path, certificate, self.ca_owner),
        ])
    }

    /// Records a certificate that a trusted CA has signed elsewhere.
    pub(crate) fn record_if_missing(&self, info: &CertificateInfo) -> Result<(), CertError> {
        let path = self.layout.issued(&info.serial);
        if path.exists() || self.purpose(info)?.is_none() {
            return Ok(());
        }
        write_all(&[New::private(&path, &info.to_pem(), self.ca_owner)])
    }

    /// The serial number in hex of the certificate that this one has replaced; empty if none.
    pub fn predecessor(&self, info: &CertificateInfo) -> Result<String, CertError> {
        Ok(read(&self.layout.issued(&info.serial).with_extension(REPLACED))?.unwrap_or_default())
    }

    /// The serial numbers in hex that a member has reported together with this peer certificate.
    pub fn stored_with(&self, peer: &CertificateInfo) -> Result<BTreeSet<String>, CertError> {
        Ok(read_json(&self.layout.issued(&peer.serial).with_extension(STORED))?.unwrap_or_default())
    }

    /// Adds those with a record to [`Self::stored_with`]. A later report takes none away, since it may
    /// be a thief's.
    pub fn note_stored<'a>(
        &self,
        peer: &CertificateInfo,
        serials: impl Iterator<Item = &'a [u8]>,
    ) -> Result<(), CertError> {
        let mut all = self.stored_with(peer).unwrap_or_default();
        let before = all.len();
        all.extend(serials.filter(|serial| self.layout.issued(serial).exists()).map(hex));
        if all.len() == before {
            return Ok(());
        }
        write_json(&self.layout.issued(&peer.serial).with_extension(STORED), &all, self.ca_owner)
    }

    /// Every certificate that is known to have been signed, oldest first: the records, and those in
    /// this directory. Renewal, revocation, rotation, doctor and `etcd cert list` all go by this.
    pub fn issued(&self) -> Result<Vec<CertificateInfo>, CertError> {
        let mut found = self.record_files()?;
        for (_, files) in self.layout.leaves() {
            if let Some(info) = certificates_in(&files.certificate).into_iter().next()
                && self.has_signed(&info)?
            {
                found.push(info);
            }
        }
        found.sort_by(|a, b| (a.not_before, &a.der).cmp(&(b.not_before, &b.der)));
        found.dedup();
        Ok(found)
    }

    /// Those of [`Self::issued`] that `covers` selects, and their renewals from before they were tied to a
    /// machine. The first machine has such.
    pub fn held(
        &self,
        covers: impl Fn(&CertificateInfo) -> bool,
    ) -> Result<Vec<CertificateInfo>, CertError> {
        let (held, mut others): (Vec<_>, Vec<_>) = self.issued()?.into_iter().partition(covers);
        others.retain(|info| info.member_mark().is_none() && MachineId::of(info).is_none());
        let untied = self.renewals_of(&held, others)?;
        Ok([held, untied].concat())
    }

    pub(crate) fn has_expired(&self, info: &CertificateInfo) -> bool {
        info.not_after < self.now.as_secs().cast_signed()
    }

    /// Those of `records` that have expired, and are not the last of their kind. The last one shows who
    /// has had a name, or the CA keys. Records that state no holder stay for [`Self::origin`].
    pub(super) fn obsolete<'a>(
        &self,
        records: &'a [CertificateInfo],
    ) -> Result<HashSet<&'a [u8]>, CertError> {
        let kind = |it: &'a CertificateInfo| {
            (it.name(), it.holder(), it.number_in(MACHINE_DOMAIN), it.serves, it.connects)
        };
        let mut last = HashMap::new();
        for info in records {
            let latest = last.entry(kind(info)).or_insert(info.not_after);
            *latest = info.not_after.max(*latest);
        }
        let valid = records.iter().filter(|info| !self.has_expired(info));
        let valid: HashSet<String> = valid.map(|info| hex(&info.serial)).collect();
        let mut obsolete = HashSet::new();
        for info in records.iter().filter(|info| self.has_expired(info)) {
            // Without its successor's record, a valid certificate would seem to be in use.
            if (info.states_holder() || info.is_of_issuer())
                && last.get(&kind(info)) > Some(&info.not_after)
                && !valid.contains(&self.predecessor(info)?)
            {
                obsolete.insert(info.serial.as_slice());
            }
        }
        Ok(obsolete)
    }

    /// Does nothing while the CAs are being replaced, which needs to know every predecessor.
    pub fn compact_records(&self) -> Result<(), CertError> {
        if self.trusted()?.phase != Phase::Settled {
            return Ok(());
        }
        for serial in self.obsolete(&self.record_files()?)? {
            let record = self.layout.issued(serial);
            for path in [record.with_extension(REPLACED), record.with_extension(STORED), record] {
                remove_file(&path)?;
            }
        }
        Ok(())
    }

    /// Those of [`Self::issued`] that members accept.
    pub fn valid(&self) -> Result<Vec<(CertificateInfo, Purpose)>, CertError> {
        let revoked = self.revoked_serials()?;
        let mut valid = Vec::new();
        for info in self.issued()? {
            if !self.has_expired(&info) && !info.is_among(&revoked) {
                valid.extend(self.purpose(&info)?.map(|purpose| (info, purpose)));
            }
        }
        Ok(valid)
    }

    pub(super) fn record_files(&self) -> Result<Vec<CertificateInfo>, CertError> {
        let dir = self.layout.issued_dir();
        let mut found = Vec::new();
        let entries = match fs::read_dir(&dir) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(found),
            entries => entries.map_err(|source| CertError::Read { path: dir.clone(), source })?,
        };
        for entry in entries.flatten() {
            let path = entry.path();
            if (path.extension().is_some_and(|end| end == "crt") || path.ends_with(EXPIRED))
                && let Some(text) = read(&path)?
            {
                found.extend(CertificateInfo::from_pem(&path.display().to_string(), &text)?);
            }
        }

        Ok(found)
    }

    /// Whether the records hold this certificate, or a trusted CA has signed it: another issuer may
    /// have been lost before it passed on its record. CAs that are being replaced need the record,
    /// since their keys may have been stolen.
    pub fn has_signed(&self, info: &CertificateInfo) -> Result<bool, CertError> {
        Ok(self.is_issued_by_current_cas(info)? || self.is_recorded(info)?)
    }

    pub fn is_recorded(&self, info: &CertificateInfo) -> Result<bool, CertError> {
        let path = self.layout.issued(&info.serial);
        let Some(text) = read(&path)? else {
            return Ok(certificates_in(&self.layout.issued_dir().join(EXPIRED)).contains(info));
        };
        let kept = CertificateInfo::from_pem(&path.display().to_string(), &text)?;
        Ok(kept.first().is_some_and(|kept| kept.der == info.der))
    }

    /// Client certificates that directly replaced one from a CA which has since been retired. Their
    /// holders may not have received the new root.
    pub(super) fn renewed_across_rotation(&self) -> Result<Vec<CertificateInfo>, CertError> {
        let hierarchies = self.hierarchies()?;
        let now = self.now.as_secs().cast_signed();
        let mut orphaned = HashSet::new();
        let mut predecessors = HashSet::new();
        let mut valid = Vec::new();
        for info in self.issued()? {
            let predecessor = read(&self.layout.issued(&info.serial).with_extension(REPLACED))?;
            predecessors.extend(predecessor.clone());
            if !is_issued_by_any(&hierarchies, &info)? {
                orphaned.insert(hex(&info.serial));
            } else if info.connects && !info.serves && info.not_after >= now {
                valid.push((predecessor.unwrap_or_default(), info));
            }
        }
        let mut moved = Vec::new();
        for (predecessor, info) in valid {
            let is_last = !predecessors.contains(&hex(&info.serial));
            if is_last && orphaned.contains(&predecessor) && !self.is_revoked(&info)? {
                moved.push(info);
            }
        }
        Ok(moved)
    }

    /// The valid, unrevoked certificates that may still be in use although their CA no longer
    /// signs.
    ///
    /// A renewal retires only its own predecessor, because several machines may share a name. A new
    /// certificate without a recorded predecessor retires all older ones of the same name and
    /// purpose.
    pub fn outstanding(&self) -> Result<Vec<CertificateInfo>, CertError> {
        let hierarchies = self.hierarchies()?;
        let now = self.now.as_secs().cast_signed();
        let kind = |info: &CertificateInfo| {
            (info.name().to_owned(), info.member_mark().cloned(), info.serves, info.connects)
        };
        let mut left = Vec::new();
        let mut made = HashMap::new();
        let mut renewed = HashSet::<String>::new();
        let mut last = HashMap::new();
        let issued = self.issued()?;
        let mut recorded = HashSet::new();
        let mut predecessors = Vec::with_capacity(issued.len());
        for info in &issued {
            let predecessor = read(&self.layout.issued(&info.serial).with_extension(REPLACED))?;
            recorded.extend(predecessor.is_some().then(|| hex(&info.serial)));
            predecessors.push(predecessor.filter(|predecessor| !predecessor.is_empty()));
        }
        for (info, replaced) in issued.into_iter().zip(predecessors) {
            // A later CSR with the same key, or to renew the same certificate, means that the
            // client never received the earlier certificate.
            let origin = replaced.clone().unwrap_or_else(|| hex(&info.public_key));
            last.insert((origin.clone(), kind(&info)), info.not_before);
            if self.is_issued_by_current_cas(&info)? {
                if !replaced.as_ref().is_some_and(|replaced| recorded.contains(replaced)) {
                    made.insert(kind(&info), info.not_before);
                }
            } else if info.not_after >= now
                && is_issued_by_any(&hierarchies, &info)?
                && !self.is_revoked(&info)?
            {
                left.push((origin, info));
            }
            renewed.extend(replaced);
        }
        // If one CSR was signed twice within a second, the dates cannot say which certificate is in
        // use, so renewing either supersedes both.
        let request =
            |origin: &String, info: &CertificateInfo| (origin.clone(), kind(info), info.not_before);
        let done = left.iter().filter(|(_, info)| renewed.contains(&hex(&info.serial)));
        let done: HashSet<_> = done.map(|(origin, info)| request(origin, info)).collect();
        left.retain(|(origin, info)| {
            !done.contains(&request(origin, info))
                && last
                    .get(&(origin.clone(), kind(info)))
                    .is_none_or(|last| *last <= info.not_before)
                && made.get(&kind(info)).is_none_or(|made| *made < info.not_before)
        });
        Ok(left.into_iter().map(|(_, info)| info).collect())
    }
}

#[cfg(test)]
mod tests;
