//! Adding, updating and removing members by API version 2.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::json;

use super::cluster::V2Member;
use crate::backend::Backend;
use crate::errors;
use crate::http::{respond, roles};
use etcd_base::types::access::Permitted;
use etcd_base::types::certificate::CertificateRole;
use etcd_base::types::go_formats::nil_as_empty;
use etcd_base::types::ids::MemberId;
use etcd_base::types::url::Url;
use etcd_consensus::{Change, ChangeError};
use etcd_net::transport::Identity;
use etcd_proto::etcdserverpb::Member;

/// An error of `/v2/members`: its HTTP status and message.
pub(super) struct Refusal(StatusCode, String);

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        (self.0, respond::json_line(&json!({ "message": self.1 }))).into_response()
    }
}

pub(super) async fn add(
    State(backend): State<Arc<Backend>>,
    request: Parts,
    body: Bytes,
) -> Result<Response, Refusal> {
    let peer_urls = peer_urls(&request.headers, &body)?;
    let added = Change::Add { peer_urls: peer_urls.clone(), is_learner: false };
    let id = change(&backend, &request, added, "").await?;
    let member = Member { id: id.0, peer_ur_ls: peer_urls, ..Member::default() };
    Ok((StatusCode::CREATED, respond::json_line(&V2Member::from(member))).into_response())
}

pub(super) async fn update(
    State(backend): State<Arc<Backend>>,
    Path(id): Path<String>,
    request: Parts,
    body: Bytes,
) -> Result<StatusCode, Refusal> {
    let updated =
        Change::Update { id: member_id(&id)?, peer_urls: peer_urls(&request.headers, &body)? };
    change(&backend, &request, updated, &id).await.map(|_| StatusCode::NO_CONTENT)
}

pub(super) async fn remove(
    State(backend): State<Arc<Backend>>,
    Path(id): Path<String>,
    request: Parts,
) -> Result<StatusCode, Refusal> {
    let member = member_id(&id)?;
    if backend.reader.members().is_removed(member) {
        return Err(Refusal(StatusCode::GONE, format!("Member permanently removed: {id}")));
    }
    change(&backend, &request, Change::Remove(member), &id).await.map(|_| StatusCode::NO_CONTENT)
}

/// Changes the membership and writes the audit log line. `id` is the member ID as the request
/// spells it.
async fn change(
    backend: &Backend,
    request: &Parts,
    change: Change,
    id: &str,
) -> Result<MemberId, Refusal> {
    let described = format!("{change:?}");
    let changed = match check_permitted(backend, request).await {
        Ok(()) => backend.node.changes().change(change).await.map_err(|error| refusal(error, id)),
        Err(refusal) => Err(refusal),
    };
    let caller = request.extensions.get::<Identity>();
    let certificate = caller.and_then(|caller| caller.certificate.as_deref());
    tracing::info!(
        logger = "audit",
        method = "/v2/members",
        change = described,
        error = changed.as_ref().err().map_or("", |refusal| &refusal.1),
        "common-name" = certificate.map_or("", |certificate| &certificate.common_name),
        uris = certificate.map(|certificate| certificate.uris.join(",")).unwrap_or_default(),
        "remote-addr" = caller.map_or("", |caller| &caller.remote),
        "administrative call"
    );
    // Wait for the change to be applied here, so that the client's next member list includes it.
    let changed = changed?;
    backend.members_now().await.map_err(|status| failed(&status))?;
    Ok(changed)
}

/// v2 requests have no user, so while auth is enabled only an administrator can change members.
async fn check_permitted(backend: &Backend, request: &Parts) -> Result<(), Refusal> {
    backend.linear.read_index().await.map_err(|error| failed(&errors::of_linear(error)))?;
    let is_auth_enabled = backend.reader.is_auth_enabled();
    let client = roles::client(&request.uri, &request.headers, &request.extensions);
    let permitted = client.decide(backend, CertificateRole::Administrator, is_auth_enabled);
    let permitted = permitted.map_err(|refused| {
        Refusal(StatusCode::FORBIDDEN, client.error(refused).message().to_owned())
    })?;
    if is_auth_enabled && permitted == Permitted::AsUser {
        let why = "authentication is enabled, so the v2 API cannot change the membership: use the v3 \
             API as root";
        return Err(Refusal(StatusCode::UNAUTHORIZED, why.to_owned()));
    }
    Ok(())
}

fn refusal(error: ChangeError, id: &str) -> Refusal {
    match error {
        ChangeError::NotFound => not_found(id),
        ChangeError::IdExists => Refusal(StatusCode::CONFLICT, "membership: ID exists".into()),
        ChangeError::UrlExists => {
            Refusal(StatusCode::CONFLICT, "membership: peerURL exists".into())
        }
        other => failed(&errors::of_change(other)),
    }
}

fn failed(status: &tonic::Status) -> Refusal {
    Refusal(StatusCode::INTERNAL_SERVER_ERROR, status.message().to_owned())
}

fn not_found(id: &str) -> Refusal {
    Refusal(StatusCode::NOT_FOUND, format!("No such member: {id}"))
}

fn member_id(text: &str) -> Result<MemberId, Refusal> {
    u64::from_str_radix(text, 16).map(MemberId).map_err(|_| not_found(text))
}

/// Parses the peer URLs of a request. Requiring `application/json` forces browsers to send a CORS
/// preflight.
fn peer_urls(headers: &HeaderMap, body: &[u8]) -> Result<Vec<String>, Refusal> {
    #[derive(Deserialize)]
    struct Body {
        #[serde(default, rename = "peerURLs", alias = "peerUrls", alias = "PeerURLs")]
        #[serde(deserialize_with = "nil_as_empty")]
        peer_urls: Vec<String>,
    }
    let kind = headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    if !kind
        .split(';')
        .next()
        .is_some_and(|kind| kind.trim().eq_ignore_ascii_case("application/json"))
    {
        let why = format!("Bad Content-Type {kind}, accept application/json");
        return Err(Refusal(StatusCode::UNSUPPORTED_MEDIA_TYPE, why));
    }
    let invalid = |why: String| Refusal(StatusCode::BAD_REQUEST, why);
    let body: Body = serde_json::from_slice(body).map_err(|error| invalid(error.to_string()))?;
    let urls =
        Url::parse_list(&body.peer_urls.join(",")).map_err(|error| invalid(error.to_string()))?;
    Ok(urls.iter().map(ToString::to_string).collect())
}
