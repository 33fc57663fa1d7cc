//! What issuers with the same CAs exchange, so that each can list what any of them has signed.
//! Records and revocations are only ever added, so merging them needs no order.

use std::collections::BTreeSet;

use super::records::REPLACED;
use super::{Phase, Pki, Side, Trusted};
use crate::certs::store::{New, read, write_all};
use crate::certs::{CertError, CertificateInfo};
use etcd_base::types::hash::sha256;
use etcd_base::types::hex::unhex;

/// Records are compared in this many groups, by the last byte of their serial numbers.
const BUCKETS: usize = 256;
/// No further group is added to a response with this many records.
const MAX_RECORDS: usize = 1000;

/// The record of an issued certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuedRecord {
    /// The certificate in PEM.
    pub certificate: String,
    /// The serial number of its predecessor in hex; empty if it has none.
    pub replaced: String,
}

impl IssuedRecord {
    pub fn parse(&self) -> Result<CertificateInfo, CertError> {
        let chain = CertificateInfo::from_pem("a record of another issuer", &self.certificate)?;
        Ok(chain.into_iter().next().unwrap_or_default())
    }
}

pub(super) fn digest(serials: &BTreeSet<Vec<u8>>) -> u64 {
    let all: Vec<u8> = serials.iter().flatten().copied().collect();
    sha256(&all).first_chunk().copied().map_or(0, u64::from_be_bytes)
}

impl Pki {
    fn buckets(&self) -> Vec<BTreeSet<Vec<u8>>> {
        let mut buckets = vec![BTreeSet::new(); BUCKETS];
        for entry in std::fs::read_dir(self.layout.issued_dir()).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let serial = name.to_str().and_then(|name| unhex(name.strip_suffix(".crt")?));
            if let Some(serial) = serial
                && let Some(bucket) = serial.last().and_then(|at| buckets.get_mut(usize::from(*at)))
            {
                bucket.insert(serial);
            }
        }
        buckets
    }

    /// One digest for each group of records.
    pub(crate) fn record_digests(&self) -> Vec<u64> {
        self.buckets().iter().map(digest).collect()
    }

    /// The records of groups whose digests differ from the caller's, beginning with the group
    /// `from`. If there are more, also returns the group to continue with.
    pub(crate) fn records_unlike(
        &self,
        digests: &[u64],
        from: usize,
    ) -> Result<(Vec<IssuedRecord>, Option<usize>), CertError> {
        let mut records = Vec::new();
        for (at, (bucket, theirs)) in self.buckets().iter().zip(digests).enumerate().skip(from) {
            if digest(bucket) == *theirs {
                continue;
            }
            if records.len() >= MAX_RECORDS {
                return Ok((records, Some(at)));
            }
            for path in bucket.iter().map(|serial| self.layout.issued(serial)) {
                let replaced = read(&path.with_extension(REPLACED))?.unwrap_or_default();
                records
                    .extend(read(&path)?.map(|certificate| IssuedRecord { certificate, replaced }));
            }
        }
        Ok((records, None))
    }

    /// Stores the records that are new here. None is taken once new CAs sign: whoever has the old
    /// keys can pose as an issuer, and a record would get its certificate renewed by the new ones.
    pub(crate) fn merge_records(&self, records: &[IssuedRecord]) -> Result<(), CertError> {
        if matches!(self.trusted()?.phase, Phase::Reissuing | Phase::Finishing) {
            return Ok(());
        }
        let offered = records.iter().map(IssuedRecord::parse).collect::<Result<Vec<_>, _>>()?;
        let has_expired = offered.iter().any(|info| self.has_expired(info));
        let known =
            if has_expired { [self.record_files()?, offered.clone()].concat() } else { Vec::new() };
        let obsolete = self.obsolete(&known)?;
        let mut new = std::collections::BTreeMap::new();
        for (record, info) in records.iter().zip(offered) {
            let path = self.layout.issued(&info.serial);
            // A record that was made from a presented certificate lacks its predecessor.
            let adds_nothing = record.replaced.is_empty() || path.with_extension(REPLACED).exists();
            if (path.exists() && adds_nothing) || obsolete.contains(info.serial.as_slice()) {
                continue;
            }
            let predecessor =
                New::private(&path.with_extension(REPLACED), &record.replaced, self.ca_owner);
            new.insert(
                info.serial,
                [predecessor, New::private(&path, &record.certificate, self.ca_owner)],
            );
        }
        write_all(&new.into_values().flatten().collect::<Vec<_>>())
    }

    /// A digest of all revoked serial numbers.
    pub fn revocations_digest(&self) -> Result<u64, CertError> {
        Ok(digest(&self.revoked_serials()?))
    }

    /// Takes over the greater generation of an issuer that trusts the same client CAs. An aborted
    /// rotation leaves it so, and members would ignore a later rotation that counts from less.
    pub(crate) fn merge_generation(
        &self,
        generation: u64,
        client_cas: &str,
    ) -> Result<(), CertError> {
        let own = self.trusted()?;
        let is_behind = own.phase == Phase::Settled && own.generation < generation;
        if is_behind && self.ca_certificates(Side::Client)? == client_cas {
            self.keep(Trusted { generation, ..own })?;
        }
        Ok(())
    }
}
