//! Revocations of a whole name or machine. The CRL ends the certificates. Issuers also exchange these,
//! each of which they apply once: to end the tokens that only they know, and a dismissed issuer.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::replication::digest;
use super::{Layout, MachineId, Phase, Pki, Side};
use crate::certs::store::{New, read_json, remove_file, write_all, write_json};
use crate::certs::{CertError, CertificateInfo, Purpose, issuer_mark, member_mark};
use etcd_base::types::certificate::clients_of;

/// No revocation can be forgotten: it would come back from another issuer as a new one, and hit what
/// was signed since. So their number is limited, sooner for names that may only be mistyped.
const MAX_NAMES: usize = 10_000;
const MAX_UNMATCHED_NAMES: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokedName {
    /// Distinguishes several revocations of one name.
    pub id: u64,
    /// What the operator has named.
    pub name: String,
    pub mark: String,
    /// Whether it leaves out other machines' certificates that only share the common name.
    pub is_machine: bool,
    /// The name of the client CA whose key the machine has kept; empty if it has none.
    pub exposed_ca: String,
    /// What its entries in the CRL say. Zero for a revocation that lists only serial numbers.
    #[serde(default)]
    pub cutoff: u64,
}

impl RevokedName {
    pub fn new(name: &str) -> Self {
        Self {
            id: fastrand::u64(..),
            name: name.to_owned(),
            mark: member_mark(name),
            is_machine: false,
            exposed_ca: String::new(),
            cutoff: 0,
        }
    }

    /// Leaves out the member of this name.
    pub fn of_clients(name: &str) -> Self {
        Self { mark: clients_of(&member_mark(name)), ..Self::new(name) }
    }

    pub fn covers(&self, info: &CertificateInfo) -> bool {
        if self.is_machine {
            info.belongs_to_machine() && info.holder() == self.mark
        } else {
            info.holder_marks().contains(&self.mark)
                || (!info.serves && clients_of(&member_mark(info.name())) == self.mark)
        }
    }
}

impl Layout {
    pub(super) fn revoked_names(&self) -> PathBuf {
        self.ca_dir().join("revoked-names.json")
    }

    fn machine_name(&self) -> PathBuf {
        self.ca_dir().join("machine.json")
    }

    /// What the issuer has last seen of this machine's member.
    pub(crate) fn own_member(&self) -> PathBuf {
        self.ca_dir().join("own-member.json")
    }

    fn retired(&self) -> PathBuf {
        self.ca_dir().join("retired")
    }

    pub fn check_not_retired(&self) -> Result<(), CertError> {
        let path = self.retired();
        if path.exists() { Err(CertError::Retired { path }) } else { Ok(()) }
    }
}

impl Pki {
    pub fn revoked_names(&self) -> Result<Vec<RevokedName>, CertError> {
        Ok(read_json(&self.layout.revoked_names())?.unwrap_or_default())
    }

    pub(crate) fn revoked_names_digest(&self) -> Result<u64, CertError> {
        Ok(digest(
            &self.revoked_names()?.iter().map(|name| name.id.to_be_bytes().to_vec()).collect(),
        ))
    }

    /// Those of `names` that are not known here.
    pub(crate) fn unknown_names(
        &self,
        names: &[RevokedName],
    ) -> Result<Vec<RevokedName>, CertError> {
        let known: BTreeSet<u64> = self.revoked_names()?.iter().map(|name| name.id).collect();
        Ok(names.iter().filter(|name| !known.contains(&name.id)).cloned().collect())
    }

    /// Fails if the list has no room for an operator's revocation. A machine can always leave.
    pub(crate) fn check_room_for(
        &self,
        names: &[RevokedName],
        has_match: bool,
    ) -> Result<(), CertError> {
        let count = self.revoked_names()?.len();
        let limit = if has_match { MAX_NAMES } else { MAX_UNMATCHED_NAMES };
        let is_leaving = names.iter().any(|name| name.is_machine);
        if count < limit || is_leaving || self.unknown_names(names)?.is_empty() {
            return Ok(());
        }
        let kind = if has_match { "" } else { " without a known certificate" };
        let detail = format!(
            "the list of revoked names has {count} names, and cannot hold more{kind}; nothing \
             was revoked. Instead, revoke by serial number with `etcd cert list` and `etcd cert \
             revoke SERIAL`, or revoke a token with `etcd cert token revoke ID`"
        );
        Err(CertError::Content { what: self.layout.revoked_names().display().to_string(), detail })
    }

    /// Applies revocations that are new here. One that is for this machine's issuer retires it.
    pub(crate) fn add_revoked_names(&self, new: &[RevokedName]) -> Result<(), CertError> {
        let mut unlisted = self.record_files()?;
        unlisted.retain(|info| new.iter().any(|name| name.cutoff == 0 && name.covers(info)));
        self.revoke_all(&unlisted, |_| {
            unlisted.iter().map(CertificateInfo::holder_entry).collect()
        })?;
        let own = self.own_issuer_mark()?.unwrap_or_default();
        let own_id = self.machine_id()?;
        // A successor of the same name may hear of its predecessor's dismissal only now.
        let is_before = |cutoff| cutoff == 0 || own_id < Some(MachineId(cutoff));
        // Whoever has stolen the old keys must not stop their replacement.
        let is_rotating = self.trusted()?.phase != Phase::Settled;
        let is_dismissed = new.iter().any(|name| name.mark == own && is_before(name.cutoff));
        let own_name = self.machine_name()?.unwrap_or_default();
        let is_replaced = new.iter().any(|name| name.replaces(&own_name, own_id));
        if !own.is_empty() && (is_dismissed || is_replaced) && !is_rotating {
            let text = "While this file exists, these CA keys cannot be used for signing. The \
                 machine has left the cluster, or was replaced.\n";
            write_all(&[New::private(&self.layout.retired(), text, self.ca_owner)])?;
        }
        // Last, so that all of this is repeated after a crash.
        self.note_revoked_names(new)
    }

    fn note_revoked_names(&self, new: &[RevokedName]) -> Result<(), CertError> {
        write_json(
            &self.layout.revoked_names(),
            &[&self.revoked_names()?, new].concat(),
            self.ca_owner,
        )
    }

    /// Whether this could be a certificate that a revocation without a cutoff has missed.
    pub(crate) fn may_have_escaped(&self, info: &CertificateInfo) -> Result<bool, CertError> {
        let is_covered = self.revoked_names()?.iter().any(|it| it.cutoff == 0 && it.covers(info));
        Ok(is_covered && !self.is_recorded(info)?)
    }

    /// The name of the client CA whose key the other issuers have. New CAs are not passed on before
    /// their rotation has finished.
    pub(crate) fn shared_ca_name(&self) -> Result<String, CertError> {
        let at = usize::from(self.trusted()?.phase == Phase::Reissuing);
        let cas =
            self.hierarchies()?.get(at).map(|shared| shared.issuing(Side::Client)).transpose()?;
        Ok(cas.into_iter().flatten().next().map(|ca| ca.common_name).unwrap_or_default())
    }

    /// The former members that have kept the key of a CA which is still trusted.
    pub fn exposed_to(&self) -> Result<BTreeSet<String>, CertError> {
        let cas =
            CertificateInfo::from_pem("the CAs of clients", &self.ca_certificates(Side::Client)?)?;
        let mut names = self.revoked_names()?;
        names.retain(|name| {
            !name.exposed_ca.is_empty() && cas.iter().any(|ca| ca.common_name == name.exposed_ca)
        });
        Ok(names.into_iter().map(|name| name.name).collect())
    }

    /// The name of the member on whose machine these CA keys are.
    pub fn machine_name(&self) -> Result<Option<String>, CertError> {
        read_json(&self.layout.machine_name())
    }

    pub fn set_machine_name(&self, name: &str) -> Result<(), CertError> {
        write_json(&self.layout.machine_name(), &name, self.ca_owner)
    }

    pub(crate) fn own_issuer_mark(&self) -> Result<Option<String>, CertError> {
        Ok(self.machine_name()?.map(|name| issuer_mark(&member_mark(&name))))
    }

    /// Lets this machine issue again, although `earlier` revocations may have retired its issuer.
    pub(super) fn reinstate(&self, earlier: &[RevokedName]) -> Result<(), CertError> {
        remove_file(&self.layout.own_member())?;
        let own = self.own_issuer_mark()?;
        let mut missed = self.unknown_names(earlier)?;
        missed.retain(|name| Some(&name.mark) == own.as_ref());
        if missed.is_empty() && self.layout.check_not_retired().is_ok() {
            return Ok(());
        }
        let revoked = [Purpose::Server, Purpose::Client]
            .map(|purpose| self.layout.issuer_pair(purpose).certificate);
        for path in revoked.into_iter().chain([self.layout.retired()]) {
            remove_file(&path)?;
        }
        self.note_revoked_names(&missed)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn mistyped_names_leave_room_for_real_ones_and_a_machine_can_always_leave() {
        let dir = tempfile::tempdir().unwrap();
        let pki = Pki::create(Layout::of(dir.path()), None, Duration::ZERO).unwrap();
        let known = RevokedName::new("known");
        let client = RevokedName::new("app");
        let machine = RevokedName { is_machine: true, ..RevokedName::new("db1") };
        for (added, expected) in [
            (MAX_UNMATCHED_NAMES - 1, [true; 4]),
            (1, [false, true, true, true]),
            (MAX_NAMES - MAX_UNMATCHED_NAMES, [false, false, true, true]),
        ] {
            pki.note_revoked_names(&vec![known.clone(); added]).unwrap();
            let cases = [(&client, false), (&client, true), (&machine, false), (&known, false)];
            let fits = |(name, has_match)| {
                pki.check_room_for(std::slice::from_ref(name), has_match).is_ok()
            };
            assert_eq!(cases.map(fits), expected);
        }
    }
}
