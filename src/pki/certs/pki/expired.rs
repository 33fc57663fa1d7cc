//! Moves the records of expired certificates into one file of bounded size. They are not simply
//! deleted, because a connection outlives its certificate until that is revoked.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::io::ErrorKind;
use std::path::PathBuf;

use super::records::{REPLACED, STORED};
use super::{Phase, Pki};
use crate::certs::store::{New, read, write_all};
use crate::certs::{CertError, CertificateInfo};
use etcd_base::files::Resolved;
use etcd_base::types::hex::hex;

/// So many expired certificates with the same names are kept. Of an issuer's own, one is.
const MAX_ALIKE: usize = 1000;

impl Pki {
    fn expired_file(&self) -> PathBuf {
        self.layout.issued_dir().join("expired.pem")
    }

    pub(super) fn has_expired(&self, info: &CertificateInfo) -> bool {
        info.not_after < self.now.as_secs().cast_signed()
    }

    pub(super) fn expired(&self) -> Result<Vec<CertificateInfo>, CertError> {
        let path = self.expired_file();
        read(&path)?.map_or(Ok(Vec::new()), |text| {
            Ok(CertificateInfo::from_pem(&path.display().to_string(), &text)?)
        })
    }

    pub(super) fn keep_expired(&self, more: &[CertificateInfo]) -> Result<(), CertError> {
        if more.is_empty() {
            return Ok(());
        }
        let before = self.expired()?;
        let mut all = [&before, more].concat();
        all.sort_by_cached_key(|info| (Reverse(info.not_after), info.der.clone()));
        all.dedup();
        let mut counts = HashMap::new();
        all.retain(|info| {
            let count = counts.entry((info.common_name.clone(), info.hosts.clone())).or_insert(0);
            *count += 1;
            *count <= if info.is_of_issuer() { 1 } else { MAX_ALIKE }
        });
        if all == before {
            return Ok(());
        }
        let text: String = all.iter().map(CertificateInfo::to_pem).collect();
        write_all(&[New::private(&self.expired_file(), &text, self.ca_owner)])
    }

    /// Does nothing while the CAs are being replaced, which needs to know every predecessor.
    pub fn compact_records(&self) -> Result<(), CertError> {
        if self.trusted()?.phase != Phase::Settled {
            return Ok(());
        }
        let (expired, valid): (Vec<_>, Vec<_>) =
            self.record_files()?.into_iter().partition(|info| self.has_expired(info));
        let valid: HashSet<String> = valid.iter().map(|info| hex(&info.serial)).collect();
        let mut done = Vec::new();
        for info in expired {
            // Without its successor's record, a valid certificate would seem to be in use.
            if !valid.contains(&self.predecessor(&info)?) {
                done.push(info);
            }
        }
        self.keep_expired(&done)?;
        for record in done.iter().map(|info| self.layout.issued(&info.serial)) {
            for path in [record.with_extension(REPLACED), record.with_extension(STORED), record] {
                match Resolved::remove_file(&path) {
                    Err(source) if source.kind() != ErrorKind::NotFound => {
                        return Err(CertError::Write { path, source });
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }
}
