//! Revokes all that a machine holds, on an issuer's machine or at the request of another member.

use std::time::Duration;

use super::sync::locked;
use super::{AllIssuers, Holder, Holdings, IssuerError, Target};
use crate::certs::{CertError, Layout, Pki, RevokedName};
use etcd_proto::enrol::{DismissResponse, Dismissed};
use etcd_proto::etcdserverpb::Member;

/// What to revoke, and why the CAs must be replaced if they must.
pub(super) struct Plan {
    pub(super) target: Target,
    exposure: String,
    is_repeated: bool,
    /// Whether this is a member of a transition that has no certificates, as far as the records go.
    awaits_takeover: bool,
}

/// The inner error says why the machine cannot be dismissed while `staying` are members.
pub(super) fn plan(
    pki: &Pki,
    dismissed: &Dismissed,
    staying: &[Member],
) -> Result<Result<Plan, String>, CertError> {
    let name = &dismissed.name;
    let id = Some(dismissed.member_id).filter(|id| *id != 0);
    let holdings = Holdings::read(pki)?;
    let recorded = holdings.holder(name, id);
    let exposure = match &recorded {
        Some(holder) => holdings
            .evidence_of_ca_keys(holder)
            .map(|why| format!("{name:?} can still sign any certificate, because {why}")),
        None if holdings.has_lost_records() => Some(format!(
            "no certificate record has the name {name:?}, so check its spelling. If the name is \
             right, its record may have been lost with the records of the former CAs, and the \
             machine may still have the former CA keys"
        )),
        None if id.is_some() => Some(format!(
            "the certificates of {name:?} are not recorded by any issuer, so they cannot be \
                 revoked"
        )),
        None => {
            return Ok(Err(format!(
                "there is no record of a member certificate for {name:?} from the trusted CAs; \
                 check the name with `etcdctl member list`"
            )));
        }
    };
    let awaits_takeover =
        recorded.is_none() && !holdings.has_lost_records() && pki.is_in_transition()?;
    let has_keys = recorded.is_some() && exposure.is_some();
    let holder = recorded.unwrap_or_else(|| Holder::named(name));
    if let Some(member) = holdings.dependent(&holder, staying) {
        return Ok(Err(shared_with(member, name)));
    }
    if pki.machine_name()?.is_some_and(|own| holder.is_called(&own)) {
        return Ok(Err(format!(
            "this certificate issuer runs on {name:?} itself, and cannot revoke its own machine's \
             certificates; use the issuer of another machine"
        )));
    }
    let exposed_ca = if has_keys { pki.shared_ca_name()? } else { String::new() };
    let target = holder.target(name, &exposed_ca);
    let is_same = |earlier: &RevokedName| {
        earlier.replaces(name, None)
            || (earlier.is_machine && target.names.iter().any(|name| name.mark == earlier.mark))
    };
    let is_repeated = pki.revoked_names()?.iter().any(is_same)
        || id.is_some_and(|id| holdings.is_successor(name, id));
    Ok(Ok(Plan { target, exposure: exposure.unwrap_or_default(), is_repeated, awaits_takeover }))
}

/// Why the machine `name` cannot leave while `member` stays.
pub fn shared_with(member: &Member, name: &str) -> String {
    format!(
        "cannot revoke all certificates of {name:?}, because member {:x} {:?} shares that name \
         or machine and would lose its certificates too; to remove only one machine, use \
         `etcdctl member remove ID` and `etcd cert revoke SERIAL`",
        member.id, member.name
    )
}

/// `members` is the present member list. `timeout` is for each exchange with another issuer.
pub async fn dismiss(
    layout: &Layout,
    dismissed: Dismissed,
    mut members: Vec<Member>,
    timeout: Duration,
) -> Result<DismissResponse, IssuerError> {
    let mut issuers = AllIssuers::sync(layout, timeout).await?;
    let dry_run = dismissed.dry_run;
    let id = dismissed.member_id;
    let retires_predecessors = dry_run && dismissed.retires_predecessors;
    let successor = members.iter().find(|it| retires_predecessors && it.id == id).cloned();
    members.retain(|member| !dry_run || member.id != id);
    let staying = members.clone();
    let planned = locked(layout, move |pki| plan(pki, &dismissed, &staying)).await?;
    let Plan { target, mut exposure, is_repeated, awaits_takeover } =
        planned.map_err(IssuerError::Refused)?;
    // An issuer that has not responded may have taken the member over.
    if awaits_takeover && issuers.warnings().is_empty() {
        exposure.clear();
    }
    let target = match &successor {
        Some(member) => locked(layout, Holdings::read).await?.predecessors(member, &members),
        None => (!dry_run).then_some(target),
    };
    let mut revoked = Vec::new();
    let mut left = Vec::new();
    if let Some(target) = &target {
        revoked = issuers.revoke(target).await?.certificates;
        let holdings = locked(layout, Holdings::read).await?;
        let earlier = successor.map(|member| holdings.earlier_peers(&member.name, id));
        let found = holdings.left_with(earlier.as_ref().unwrap_or(&revoked));
        left = found.into_iter().map(|info| info.der.clone().into()).collect();
    }
    Ok(DismissResponse {
        certificates: revoked.into_iter().map(|info| info.der.into()).collect(),
        left,
        has_retired_predecessors: retires_predecessors && target.is_some(),
        exposure,
        is_repeated,
        warnings: issuers.warnings(),
        retired: issuers.retired.iter().map(ToString::to_string).collect(),
    })
}
