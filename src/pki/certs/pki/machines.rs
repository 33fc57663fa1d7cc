//! Tells a machine from its successor of the same name.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::vouched::is_named_for;
use super::{Layout, Pki, RevokedName, Side};
use crate::certs::store::{certificates_in, read_json, write_json};
use crate::certs::{CertError, CertificateInfo, Purpose, RevocationList, Revoked, member_mark};
use etcd_base::types::certificate::{ALL_MACHINES, MACHINE_DOMAIN, Scope, holder_serial};
use etcd_base::types::schedule::BACKDATED;

/// When a machine got its token or its first certificate, in Unix milliseconds. Of the machines with one name, a
/// later one has a greater ID. It is a SAN, because issuers of all releases keep those in a renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct MachineId(pub(crate) u64);

impl MachineId {
    pub fn of(info: &CertificateInfo) -> Option<Self> {
        info.number_in(MACHINE_DOMAIN).map(Self)
    }

    fn from_mark(mark: &str) -> Option<Self> {
        u64::from_str_radix(mark.strip_suffix(MACHINE_DOMAIN)?, 16).ok().map(Self)
    }

    pub fn mark(self) -> String {
        format!("{:x}{MACHINE_DOMAIN}", self.0)
    }

    pub(crate) fn is_older_than(self, ca: &CertificateInfo) -> bool {
        let signed = u64::try_from(ca.not_before.saturating_add(BACKDATED)).unwrap_or_default();
        self.0 < signed.saturating_mul(1000)
    }
}

impl RevokedName {
    /// Says that `successor` has replaced the earlier machines of this name. It covers no
    /// certificate.
    pub fn succession(name: &str, successor: MachineId) -> Self {
        let key = [name.as_bytes().to_vec(), successor.mark().into_bytes()];
        // Every issuer notices a succession, and all of them must make the same entry.
        let id = super::replication::digest(&key.into());
        Self {
            id,
            mark: successor.mark(),
            is_machine: true,
            cutoff: successor.0,
            ..Self::new(name)
        }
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
    /// The ID of the machine that has these CA keys. It gets a later one if it signs a new peer
    /// certificate for itself after a revocation.
    pub fn machine_id(&self) -> Result<Option<MachineId>, CertError> {
        let peer = self.owned(&self.layout.pair(Purpose::Peer, ""))?;
        let stored: Option<MachineId> = read_json(&self.layout.machine_id())?;
        Ok(stored.max(peer.as_ref().and_then(MachineId::of)))
    }

    pub fn set_machine_id(&self, id: MachineId) -> Result<(), CertError> {
        write_json(&self.layout.machine_id(), &id, self.ca_owner)
    }

    /// A number above all that is known in these scopes, even if a clock was wrong. It is at least
    /// `floor`, or else the time, so that it also exceeds what an issuer out of reach has used earlier.
    pub(crate) fn next_number(
        &self,
        scopes: &[Scope],
        floor: Option<u64>,
    ) -> Result<u64, CertError> {
        let revoked = self.trust_state()?.revoked;
        let issued = self.issued()?;
        let stated = issued.iter().flat_map(CertificateInfo::scopes);
        let stated = stated.filter(|(scope, _)| scopes.contains(scope)).map(|(_, number)| number);
        let known = stated.chain(scopes.iter().map(|scope| scope.cutoff(&revoked)));
        let now = u64::try_from(self.now.as_millis()).unwrap_or(u64::MAX);
        Ok(known.map(|number| number.saturating_add(1)).fold(floor.unwrap_or(now), u64::max))
    }

    pub fn new_machine_id(&self, name: &str) -> Result<MachineId, CertError> {
        self.machine_id_from(name, None)
    }

    pub(crate) fn machine_id_from(
        &self,
        name: &str,
        floor: Option<u64>,
    ) -> Result<MachineId, CertError> {
        let mark = member_mark(name);
        self.next_number(&[Scope::Machines(mark.clone()), Scope::Members(mark)], floor)
            .map(MachineId)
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
        for side in Side::ALL {
            let mut list = RevocationList::default();
            for (lost, _) in self.lost_cas(side)? {
                let serial = holder_serial(&lost.subject, ALL_MACHINES);
                list.revoked.push(Revoked { serial, at: self.now });
            }
            if !list.revoked.is_empty() {
                self.merge_revocations(side, &list)?;
            }
        }
        Ok(())
    }
}
