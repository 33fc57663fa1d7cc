//! Decides which machine redeems a token, and retires a machine once its successor is the member.
//!
//! A token alone retires nobody: the cluster may still refuse the new machine.

use std::time::{Duration, SystemTime};

use tokio::task::spawn_blocking;

use super::reports::Report;
use super::sync::locked;
use super::{Cluster, Holder, Holdings, IssuerError, Reports, Target, enrolment_text};
use crate::certs::{CertError, CertificateInfo, Layout, MachineId, Pki, Purpose, Request};
use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::hex::hex;
use etcd_net::transport::signed_by;
use etcd_proto::enrol::EnrolRequest;
use etcd_proto::etcdserverpb::Member;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Who redeems a token.
#[derive(Default)]
pub(super) struct Redeemer {
    /// The SANs that say which machine holds the new certificates.
    pub(super) marks: Vec<String>,
    /// Whether the machine has got a new ID, above all that is known of its name.
    pub(super) is_new_machine: bool,
    /// What the same machine has deleted by `etcd cert transition abort`.
    abandoned: Option<Target>,
}

impl Redeemer {
    /// Call this once the token is accepted.
    pub(super) fn revoke_abandoned(&self, pki: &Pki, name: &str) -> Result<(), CertError> {
        let Some(abandoned) = &self.abandoned else { return Ok(()) };
        abandoned.apply(pki)?;
        tracing::info!(logger = "audit", name, "revoked the certificates of an earlier takeover");
        Ok(())
    }
}

/// `name` and `number` are the token's.
pub(super) fn redeemer(
    pki: &Pki,
    request: &EnrolRequest,
    name: &str,
    number: Option<u64>,
    wanted: &[(Purpose, Request)],
) -> Result<Redeemer, CertError> {
    let Some((purpose, csr)) = wanted.iter().find(|(purpose, _)| *purpose != Purpose::Server)
    else {
        return Ok(Redeemer::default());
    };
    let proven = proven_peer(pki, request, csr)?;
    if *purpose == Purpose::Client {
        let marks = match proven {
            Some(peer) if !pki.is_revoked(&peer)? => [peer.holder()]
                .into_iter()
                .chain(MachineId::of(&peer).map(MachineId::mark))
                .collect(),
            _ => Vec::new(),
        };
        return Ok(Redeemer { marks, ..Redeemer::default() });
    }
    // A repeated request has the key of a certificate that the machine may not have received.
    let mut repeated = pki.issued()?;
    repeated.retain(|info| info.public_key == csr.public());
    let revoked = pki.trust_state()?.revoked;
    let mut own = Vec::from_iter(proven.into_iter().chain(repeated));
    own.retain(|peer| peer.is_held_by(name));
    // In a transition only the machine with the member's data can enrol, so it needs no earlier key.
    let mut abandoned = None;
    if own.is_empty() && pki.is_in_transition()? {
        let holdings = Holdings::read(pki)?;
        let held = holdings.unrevoked(&Holder::named(name)).into_iter();
        own = held
            .filter(|it| it.belongs_to_member() && MachineId::of(it).is_some())
            .cloned()
            .collect();
        let target = Target { certificates: own.clone(), has_renewals: true, ..Target::default() };
        abandoned = (!own.is_empty()).then_some(target);
    }
    let is_cut_off = |peer: &CertificateInfo| {
        peer.scopes().iter().any(|(scope, it)| *it < scope.cutoff(&revoked))
    };
    let replacements = pki.revoked_names()?;
    let known = own.iter().filter(|peer| !is_cut_off(peer)).map(MachineId::of).max();
    let known = known.filter(|known| !replacements.iter().any(|it| it.replaces(name, *known)));
    let machine = match known {
        Some(known) => known,
        None => Some(pki.machine_id_from(name, number)?),
    };
    let marks = Vec::from_iter(machine.map(MachineId::mark));
    Ok(Redeemer { marks, is_new_machine: known.is_none(), abandoned })
}

/// The peer certificate whose key has signed for `csr`. It may have expired.
fn proven_peer(
    pki: &Pki,
    request: &EnrolRequest,
    csr: &Request,
) -> Result<Option<CertificateInfo>, CertError> {
    for one in &request.present {
        if let Ok(info) = CertificateInfo::parse(&one.certificate)
            && Purpose::stated_in(&info) == Purpose::Peer
            && pki.has_signed(&info)?
            && signed_by(&info.public_key, &enrolment_text(&info.der, csr.public()), &one.signature)
        {
            return Ok(Some(info));
        }
    }
    Ok(None)
}

/// Revokes what the predecessors of `members` hold. The other issuers fetch the result.
pub(super) fn retire_predecessors(pki: &Pki, members: &[Member]) -> Result<(), CertError> {
    let holdings = Holdings::read(pki)?;
    // A member that the records do not know could be using any certificate.
    let is_unknown = |it: &Member| holdings.holder(&it.name, Some(it.id)).is_none();
    if members.iter().any(|member| !member.name.is_empty() && is_unknown(member)) {
        return Ok(());
    }
    for member in members {
        let Some(target) = holdings.predecessors(member, members) else { continue };
        // Without ordered machine IDs a successor is only inferred from dates, so doctor names the command.
        if target.names.is_empty() {
            continue;
        }
        target.apply(pki)?;
        for info in &target.certificates {
            tracing::info!(
                logger = "audit",
                member = member.name,
                name = info.name(),
                serial = hex(&info.serial),
                "revoked a certificate of a machine that was replaced"
            );
        }
    }
    Ok(())
}

/// Returns whether nothing is left to do until the polls or the records change.
async fn check(layout: &Layout, cluster: &Cluster) -> Result<bool, IssuerError> {
    let successors = locked(layout, |pki| Ok(Holdings::read(pki)?.successors())).await?;
    if successors.is_empty() {
        return Ok(true);
    }
    let members = cluster.listed().await;
    let is_starting = |member: &Member| member.name.is_empty() && successors.contains(&member.id);
    let is_done = !members.is_empty() && !members.iter().any(is_starting);
    locked(layout, move |pki| retire_predecessors(pki, &members)).await?;
    Ok(is_done)
}

/// Changes with the polls and the records, and is much cheaper to read than they are to judge.
fn inputs(layout: &Layout) -> (Option<Vec<Report>>, Option<SystemTime>) {
    let recorded = std::fs::metadata(layout.issued_dir()).and_then(|dir| dir.modified());
    (Reports::beside(&layout.ca_dir()).all().ok(), recorded.ok())
}

/// Starts the task that retires predecessors.
pub(super) fn watch(layout: Layout, cluster: Cluster, supervisor: &Supervisor) {
    supervisor.spawn_until_stop("issuer-successions", Stage::Maintenance, async move {
        let errors = RateLimitedLog::once_in(Duration::MAX);
        let mut checked = None;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let dir = layout.clone();
            let present = spawn_blocking(move || inputs(&dir)).await.ok();
            if present == checked {
                continue;
            }
            let began = tokio::time::Instant::now();
            match check(&layout, &cluster).await {
                Ok(true) => checked = present,
                Ok(false) => {}
                Err(error) => errors.log_text(&error.to_string(), |_| {
                    tracing::error!(%error, "cannot revoke the certificates of machines that were replaced in the \
                         cluster");
                }),
            }
            // With many records, the check must leave the lock to those who renew.
            tokio::time::sleep(began.elapsed() * 4).await;
        }
    });
}

#[cfg(test)]
mod tests;
