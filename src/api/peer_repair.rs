//! The endpoints of the peer port through which a machine repairs its membership. Like every call
//! between members they need a peer certificate, where those are checked, and no user. Where they
//! are not, [`is_permitted`] limits the caller, and [`Departed`] limits a machine that was removed.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{get, post};
use axum::{Extension, Router};
use tokio::time::timeout;

use super::access::Client;
use super::backend::Backend;
use super::departed::Departed;
use super::http::respond;
use etcd_audit::{OK, Pending};
use etcd_base::types::ids::MemberId;
use etcd_base::types::url::Url;
use etcd_cluster::startup::{
    DEFAULTS_3_3_PATH, REPAIR_PATH, Refusal, RepairRequest, STANDING_PATH, Step,
};
use etcd_consensus::{Change, ChangeError};
use etcd_lifecycle::{ListedMember, Position, Standing, Witness};
use etcd_net::transport::Identity;
use etcd_proto::etcdserverpb::Member;

const UNVERIFIED: &str = "authentication is enabled, and the peer port verifies no certificates, so this membership \
     change is not allowed: a rejoining machine may only replace an unreachable voter, and must \
     keep that voter's peer URLs. Make the change with `etcdctl member`, or set \
     --peer-trusted-ca-file on every member";

pub(super) fn router(backend: &Arc<Backend>) -> Router {
    Router::new()
        .route(STANDING_PATH, get(standing))
        .route(DEFAULTS_3_3_PATH, get(defaults_3_3))
        .route(REPAIR_PATH, post(repair).layer(Extension(Arc::new(Departed::default()))))
        .with_state(Arc::clone(backend))
}

async fn defaults_3_3(State(backend): State<Arc<Backend>>) -> Response {
    respond::json_line(&(backend.settings.has_defaults_3_3 && backend.settings.enable_v2))
}

async fn standing(State(backend): State<Arc<Backend>>) -> Response {
    let confirmed = async {
        backend.node.status().leader?;
        backend.linear.read_index().await.ok()?;
        backend.members_now().await.ok()
    };
    let limit = backend.settings.election_timeout;
    let (confirmed, last) =
        tokio::join!(timeout(limit, confirmed), timeout(limit, backend.node.last_entry()));
    let confirmed = confirmed.ok().flatten();
    let position = |(term, index)| Position { term, index, revision: backend.reader.revision() };
    let listed = |member: Member| ListedMember {
        id: member.id,
        peer_urls: member.peer_ur_ls,
        name: member.name,
        client_urls: member.client_ur_ls,
        is_learner: member.is_learner,
    };
    let Witness { lineage, origin } = backend.node.witness();
    respond::json_line(&Standing {
        cluster: backend.cluster.0,
        member: backend.member.0,
        lineage,
        origin,
        has_quorum: confirmed.is_some(),
        is_damaged: backend.reader.damage().found().is_some(),
        members: confirmed.unwrap_or_else(|| backend.members()).into_iter().map(listed).collect(),
        removed: backend.reader.members().removed().map(|id| id.0).collect(),
        promotions: backend.node.changes().promotions().into_iter().map(|id| id.0).collect(),
        position: last.ok().and_then(Result::ok).map(position),
    })
}

async fn repair(
    State(backend): State<Arc<Backend>>,
    Extension(departed): Extension<Arc<Departed>>,
    caller: Option<Extension<Identity>>,
    body: Bytes,
) -> Response {
    let caller = caller.map(|Extension(caller)| caller);
    match serde_json::from_slice(&body) {
        Ok(request) => respond::json_line(&take_step(&backend, &departed, caller, request).await),
        Err(_) => respond::text(StatusCode::BAD_REQUEST, "error unmarshalling request\n"),
    }
}

async fn take_step(
    backend: &Backend,
    departed: &Departed,
    caller: Option<Identity>,
    request: RepairRequest,
) -> Result<u64, Refusal> {
    let change = match request.step.clone() {
        Step::Update { id, peer_urls } => {
            Change::Update { id: MemberId(id), peer_urls: valid(&peer_urls)? }
        }
        Step::Replace { id, peer_urls } => {
            Change::Replace { id: MemberId(id), peer_urls: valid(&peer_urls)? }
        }
        Step::Remove { id } => Change::Remove(MemberId(id)),
        Step::AddLearner { peer_urls } => {
            Change::Add { peer_urls: valid(&peer_urls)?, is_learner: true }
        }
        Step::PromoteLater { id } => Change::PromoteLater(MemberId(id)),
    };
    let is_verified = caller.as_ref().is_some_and(|caller| caller.certificate.is_some());
    let entry = change.audit_entry("Repair", caller.clone());
    let client = Client { connection: caller.as_ref(), is_forwarded: false };
    let attempt = async {
        let history = backend.node.lineage().history.id();
        if (request.cluster, request.history) != (backend.cluster.0, history) {
            return Err(refusal(
                "the request is for a different cluster; a cluster that was restored or recovered \
                 also counts as a different cluster",
                false,
            ));
        }
        if !is_verified {
            check_unverified(backend, &change).await?;
        }
        let Some(certificate) = client.certificate().filter(|_| client.may_leave()) else {
            return make(backend, change).await;
        };
        // A member that lags may not know yet who was added or removed.
        backend.linear.read_index().await.map_err(|error| refusal(error, true))?;
        let members =
            backend.members_now().await.map_err(|error| refusal(error.message(), true))?;
        if client.has_left(backend) {
            departed.check(certificate, &request, &members).map_err(|why| refusal(why, false))?;
        }
        let id = make(backend, change).await?;
        departed.note(certificate, &request.step);
        Ok(id)
    };
    let Some(log) = backend.audit.clone() else { return attempt.await };
    let mut pending = Pending::new(log, entry);
    let result = match pending.begin().await {
        Ok(()) => attempt.await,
        Err(error) => Err(refusal(error, true)),
    };
    if let Err(refusal) = &result {
        pending.entry.text("error", &refusal.reason);
    }
    let recorded = pending.finish(if result.is_ok() { OK } else { "Refused" }).await;
    recorded.map_err(|error| refusal(error, false)).and(result)
}

async fn check_unverified(backend: &Backend, change: &Change) -> Result<(), Refusal> {
    // A member that lags may not know yet that authentication is enabled.
    backend.linear.read_index().await.map_err(|error| refusal(error, true))?;
    let is_auth_enabled = backend.reader.auth().is_enabled();
    let promotions = backend.node.changes().promotions();
    let members = backend.members();
    let pods = backend.pod_urls.as_ref().map(|urls| urls.borrow().clone()).unwrap_or_default();
    if is_permitted(change, is_auth_enabled, &members, &promotions)
        || is_join_of_pod(change, &members, &pods)
    {
        Ok(())
    } else {
        Err(refusal(UNVERIFIED, false))
    }
}

/// Whether a caller without a verified certificate may have this change made. With authentication,
/// the store and a vote go only to URLs that an administrator has listed.
fn is_permitted(
    change: &Change,
    is_auth_enabled: bool,
    members: &[Member],
    promotions: &[MemberId],
) -> bool {
    match change {
        _ if !is_auth_enabled => true,
        Change::Replace { id, peer_urls } => members.iter().any(|member| {
            member.id == id.0
                && BTreeSet::from_iter(&member.peer_ur_ls) == BTreeSet::from_iter(peer_urls)
        }),
        // An interrupted replacement repeats this step, which then changes nothing.
        Change::PromoteLater(id) => promotions.contains(id),
        Change::Add { .. }
        | Change::Remove(_)
        | Change::Update { .. }
        | Change::Promote(_)
        | Change::Standby(_) => false,
    }
}

/// Whether a change only concerns a learner at one of the `pods`, which an administrator has listed
/// by the number of replicas.
fn is_join_of_pod(change: &Change, members: &[Member], pods: &[String]) -> bool {
    let is_pod = |urls: &[String]| matches!(urls, [url] if pods.contains(url));
    match change {
        Change::Add { peer_urls, is_learner } => *is_learner && is_pod(peer_urls),
        Change::PromoteLater(id) | Change::Remove(id) => {
            members.iter().any(|it| it.id == id.0 && it.is_learner && is_pod(&it.peer_ur_ls))
        }
        _ => false,
    }
}

async fn make(backend: &Backend, change: Change) -> Result<u64, Refusal> {
    if let Change::Update { id, .. } | Change::Replace { id, .. } | Change::Remove(id) = change
        && backend.node.responds(id).await
    {
        return Err(refusal(format!("member {id} still responds"), false));
    }
    match backend.node.changes().change(change.clone()).await {
        Ok(id) => {
            tracing::info!(?change, "remote-peer-id" = %id, "changed the cluster membership so that a machine can rejoin");
            Ok(id.0)
        }
        Err(error) => {
            // A member's ID derives from the current second, so a taken one is free a moment later.
            // Another machine may be joining.
            let transient =
                [ChangeError::Unhealthy, ChangeError::IdExists, ChangeError::TooManyLearners];
            Err(refusal(error, transient.contains(&error)))
        }
    }
}

/// Validates and normalizes peer URLs.
fn valid(urls: &[String]) -> Result<Vec<String>, Refusal> {
    let parsed = urls.iter().map(|url| Url::parse(url).ok().map(|url| url.to_string()));
    let parsed: Option<Vec<String>> = parsed.collect();
    parsed
        .filter(|urls| !urls.is_empty())
        .ok_or_else(|| refusal("the peer URLs are invalid", false))
}

fn refusal(reason: impl std::fmt::Display, is_transient: bool) -> Refusal {
    Refusal { reason: reason.to_string(), is_transient }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_learner_with_the_url_of_a_pod_joins_as_one() {
        let pods = ["pod".to_owned()];
        for urls in [&["pod"][..], &["other"], &["pod", "other"], &[]] {
            for is_learner in [false, true] {
                let peer_urls: Vec<String> = urls.iter().map(ToString::to_string).collect();
                let members = [Member {
                    id: 1,
                    peer_ur_ls: peer_urls.clone(),
                    is_learner,
                    ..Member::default()
                }];
                let id = MemberId(1);
                for change in [
                    Change::Add { peer_urls, is_learner },
                    Change::PromoteLater(id),
                    Change::Remove(id),
                ] {
                    assert_eq!(
                        is_join_of_pod(&change, &members, &pods),
                        is_learner && urls == ["pod"]
                    );
                    assert!(!is_join_of_pod(&change, &members, &[]));
                }
            }
        }
    }
}
