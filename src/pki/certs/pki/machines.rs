//! Tells a machine from its successor of the same name.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::vouched::is_named_for;
use super::{Layout, Pki, RevokedName, Side};
use crate::certs::store::{certificates_in, read_json, write_json};
use crate::certs::{CertError, CertificateInfo, RevocationList, Revoked};
use etcd_base::types::certificate::{ALL_MACHINES, holder_serial};
use etcd_base::types::schedule::BACKDATED;

const MACHINE_DOMAIN: &str = ".machine.etcd.invalid";

/// When a machine got its first certificate, in Unix milliseconds. Of the machines with one name, a
/// later one has a greater ID. It is a SAN, because issuers of all releases keep those in a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MachineId(u64);

impl MachineId {
    pub fn of(info: &CertificateInfo) -> Option<Self> {
        info.dns_names.iter().filter_map(|name| Self::from_mark(name)).max()
    }

    fn from_mark(mark: &str) -> Option<Self> {
        u64::from_str_radix(mark.strip_suffix(MACHINE_DOMAIN)?, 16).ok().map(Self)
    }

    pub fn mark(self) -> String {
        format!("{:x}{MACHINE_DOMAIN}", self.0)
    }

    /// The ID of a machine that began with this certificate. Its date has whole seconds, and the end
    /// of that second keeps it from counting as older than a machine with a mark.
    pub(super) fn by_date(info: &CertificateInfo) -> Self {
        Self(signed_at(info).saturating_add(999))
    }

    pub(crate) fn is_older_than(self, ca: &CertificateInfo) -> bool {
        self.0 < signed_at(ca)
    }
}

fn signed_at(info: &CertificateInfo) -> u64 {
    let seconds = u64::try_from(info.not_before.saturating_add(BACKDATED)).unwrap_or_default();
    seconds.saturating_mul(1000)
}

impl RevokedName {
    /// Says that `successor` has replaced the earlier machines of this name. It covers no
    /// certificate, so an issuer before 0.18.0 only passes it on.
    pub fn succession(name: &str, successor: MachineId) -> Self {
        let key = [name.as_bytes().to_vec(), successor.mark().into_bytes()];
        // Every issuer notices a succession, and all of them must make the same entry.
        let id = super::replication::digest(&key.into());
        Self { id, mark: successor.mark(), is_machine: true, ..Self::new(name) }
    }

    /// Whether this says that a machine was replaced. One without an ID is older than all others.
    pub fn replaces(&self, name: &str, machine: Option<MachineId>) -> bool {
        self.name == name && machine < MachineId::from_mark(&self.mark)
    }
}

impl Layout {
    fn machine_id(&self) -> PathBuf {
        self.ca_dir().join("machine-id.json")
    }
}

impl Pki {
    /// The ID of the machine that has these CA keys.
    pub fn machine_id(&self) -> Result<Option<MachineId>, CertError> {
        read_json(&self.layout.machine_id())
    }

    pub fn set_machine_id(&self, id: MachineId) -> Result<(), CertError> {
        write_json(&self.layout.machine_id(), &id, self.ca_owner)
    }

    /// An ID above those of all known machines of this name, even if a clock was wrong.
    pub(crate) fn new_machine_id(&self, name: &str) -> Result<MachineId, CertError> {
        let issued = self.issued()?;
        let renewals = self.renewals(&issued)?;
        let earlier = issued.iter().filter(|info| info.is_of_machine() && info.is_held_by(name));
        let now = u64::try_from(self.now.as_millis()).unwrap_or(u64::MAX);
        let above = earlier.map(|info| renewals.machine(info).0.saturating_add(1));
        Ok(MachineId(above.fold(now, u64::max)))
    }

    /// The trusted CAs whose records were lost, each with the CA that was made in its place.
    ///
    /// Without an issuer's own directory, the member also writes the CAs of another machine's rotation
    /// into these files. Those are in use, so they must never count as lost.
    pub fn lost_cas(
        &self,
        side: Side,
    ) -> Result<Vec<(CertificateInfo, CertificateInfo)>, CertError> {
        let mut all = Vec::new();
        for hierarchy in self.hierarchies()? {
            let cas = hierarchy.issuing(side)?;
            let Some((own, others)) = cas.split_first() else { continue };
            if others.is_empty() || hierarchy.ca(side).is_err() {
                continue;
            }
            let mut own_roots = certificates_in(&hierarchy.certificates.root());
            own_roots.retain(|root| own.is_signed_by(root));
            // An operator may have appended another CA, or this one again.
            let ours =
                others.iter().filter(|ca| is_named_for(ca, side) && ca.subject != own.subject);
            let lost = ours.filter(|ca| {
                ca.not_before < own.not_before || own_roots.iter().any(|root| ca.is_signed_by(root))
            });
            all.extend(lost.map(|lost| (lost.clone(), own.clone())));
        }
        Ok(all)
    }

    /// After the loss of all machines, revokes their own certificates. Those of clients stay valid.
    pub fn retire_lost_machines(&self) -> Result<(), CertError> {
        self.revoke_unrecorded(&[ALL_MACHINES.to_owned()])
    }

    /// Revokes what [`Self::lost_cas`] have signed for the holders with these marks.
    pub(crate) fn revoke_unrecorded(&self, marks: &[String]) -> Result<(), CertError> {
        for side in Side::ALL {
            let mut list = RevocationList::default();
            for (lost, _) in self.lost_cas(side)? {
                let serials = marks.iter().map(|mark| holder_serial(&lost.subject, mark));
                list.revoked.extend(serials.map(|serial| Revoked { serial, at: self.now }));
            }
            if !list.revoked.is_empty() {
                self.merge_revocations(side, &list)?;
            }
        }
        Ok(())
    }
}
