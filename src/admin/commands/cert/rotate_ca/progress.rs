//! Which members and certificates a CA rotation still waits for.

use std::path::PathBuf;

use super::describe;
use crate::error::CommandError;
use etcd_base::types::hex::hex;
use etcd_installation::CertTask;
use etcd_pki::certs::{CertificateInfo, Pki, Purpose, Trusted, read};
use etcd_pki::issuer::{Holder, Holdings, NotYet, Reports};

/// The prefix of each line about a member in the list of what blocks a CA rotation.
pub(super) const MEMBER_PREFIX: &str = "member ";

/// Which version of the trusted CAs a member has, and why it blocks the CA rotation if it does.
pub(super) struct MemberState {
    pub(super) id: u64,
    pub(super) name: String,
    pub(super) generation: Option<u64>,
    pub(super) blocker: Option<String>,
    /// Whether it presents a certificate of a CA that does not sign.
    uses_other_ca: bool,
    /// Its clients that are connected with such a certificate.
    old_clients: Vec<String>,
}

/// The current state of a CA rotation: the trusted CAs, and each member's progress.
pub(super) struct View {
    pub(super) trusted: Trusted,
    pub(super) members: Result<Vec<MemberState>, String>,
    pub(super) outstanding: Vec<CertificateInfo>,
    /// Old CAs of whose certificates there are no records.
    unrecorded: Vec<String>,
    /// The certificate directory, for advice.
    dir: PathBuf,
}

impl View {
    pub(super) fn read(
        pki: &Pki,
        members: Result<Vec<(u64, String)>, NotYet>,
    ) -> Result<Self, CommandError> {
        let dir = pki.layout().dir().to_owned();
        let trusted = pki.trusted()?;
        let unrecorded = pki.unrecorded_cas()?;
        let mut outstanding = pki.outstanding()?;
        outstanding.retain(|info| !info.is_of_issuer());
        let reports = Reports::beside(&pki.layout().ca_dir());
        let mut states = Vec::new();
        let members = match members {
            Ok(members) => members,
            Err(error) => {
                return Ok(Self {
                    trusted,
                    members: Err(error.to_string()),
                    outstanding,
                    unrecorded,
                    dir,
                });
            }
        };
        let holdings = Holdings::read(pki)?;
        let mut current = Vec::new();
        for (info, _) in pki.valid()? {
            current.extend(pki.is_issued_by_current_cas(&info)?.then_some(info));
        }
        for (id, name) in members {
            if let Some(holder) = holdings.holder(&name, Some(id)) {
                outstanding.retain(|old| !current.iter().any(|new| supersedes(new, old, &holder)));
            }
            let report = reports.of(id)?;
            let generation = report.as_ref().map(|report| report.generation);
            let mut blocker = match generation {
                None => Some(
                    "has not reported which CAs it trusts; check that the certificate issuer \
                     (`etcd cert serve`) is running, and that the member's issuer.json contains \
                     the issuer's URL (`etcd cert issue peer NAME --issuer URL` writes \
                     issuer.json)"
                        .to_owned(),
                ),
                Some(found) if found != trusted.generation => {
                    Some(format!("has loaded CA generation {found}, not {}", trusted.generation))
                }
                Some(_) => None,
            };
            let mut uses_other_ca = false;
            for serial in report.iter().flat_map(|report| &report.certificates) {
                if !is_of_signing(pki, serial)? {
                    blocker = Some(format!("still presents certificate {serial}"));
                    uses_other_ca = true;
                }
            }
            let old_clients = reports.old_clients(id)?;
            states.push(MemberState { id, name, generation, blocker, uses_other_ca, old_clients });
        }
        Ok(Self { trusted, members: Ok(states), outstanding, unrecorded, dir })
    }

    /// One line for each member, and optionally each certificate, that blocks the rotation.
    pub(super) fn missing(&self, with_certificates: bool) -> Vec<String> {
        let mut missing = match &self.members {
            Err(error) => vec![format!("the member list is unavailable: {error}")],
            Ok(states) => states.iter().filter_map(MemberState::missing).collect(),
        };
        if with_certificates {
            missing.extend(self.certificates());
            missing.extend(self.unrecorded.iter().map(|name| {
                format!(
                    "any certificates that the former CA {name:?} signed (the list of those \
                     certificates was lost); add --force once you are sure that none is in use"
                )
            }));
        }
        missing
    }

    /// One line for each member that is not known to have loaded `generation`.
    pub(super) fn behind(&self, generation: u64) -> Vec<String> {
        let Ok(members) = &self.members else { return self.missing(false) };
        let behind = members.iter().filter(|member| member.generation < Some(generation));
        behind.filter_map(MemberState::missing).collect()
    }

    /// One line for each certificate that must be renewed or revoked first.
    fn certificates(&self) -> impl Iterator<Item = String> {
        self.outstanding.iter().map(|info| {
            let what = describe(info);
            let serial = hex(&info.serial);
            let revoke = CertTask::Revoke { serial: &serial }.command(&self.dir);
            format!(
                "{what}; renew this certificate on the machine that uses it, or revoke it if \
                nobody uses it any more: {revoke}"
            )
        })
    }

    /// One line for each client whose connection would be closed.
    pub(super) fn connected(&self) -> impl Iterator<Item = String> {
        self.members.iter().flatten().flat_map(|member| {
            member.old_clients.iter().map(|client| {
                format!(
                    "the client {client}, which is still connected to {:?}; restart that client, so \
                     that it loads its new certificate before its connection is closed",
                    member.name
                )
            })
        })
    }

    /// The members and certificates that would be locked out if the CAs that do not sign were
    /// dropped.
    pub(super) fn shows_others(&self) -> Vec<String> {
        let members = self.members.iter().flatten().filter(|member| member.uses_other_ca);
        members.filter_map(MemberState::missing).chain(self.certificates()).collect()
    }
}

impl MemberState {
    fn missing(&self) -> Option<String> {
        let blocker = self.blocker.as_ref()?;
        Some(format!("{MEMBER_PREFIX}{:x} {:?}: {blocker}", self.id, self.name))
    }
}

/// A member uses one server, peer and administrator's certificate, however it got the others.
fn supersedes(new: &CertificateInfo, old: &CertificateInfo, member: &Holder) -> bool {
    let is_members = |info: &CertificateInfo| {
        info.belongs_to_member() && !info.is_of_issuer() && member.holds(info)
    };
    Purpose::stated_in(new) == Purpose::stated_in(old) && is_members(new) && is_members(old)
}

/// Whether the certificate with this hex serial number was issued by a currently signing CA.
fn is_of_signing(pki: &Pki, serial: &str) -> Result<bool, CommandError> {
    let path = pki.layout().issued_dir().join(format!("{serial}.crt"));
    let Some(text) = read(&path)? else { return Ok(false) };
    let info = CertificateInfo::from_pem(&path.display().to_string(), &text)?;
    Ok(info.first().is_some_and(|info| pki.is_issued_by_current_cas(info).unwrap_or_default()))
}
