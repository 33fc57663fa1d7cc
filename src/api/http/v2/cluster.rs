//! `/v2/members` and `/v2/machines`.

use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{any, get, put};
use axum::{Extension, Router};
use serde::Serialize;
use serde_json::json;

use super::members::{add, remove, update};
use crate::backend::Backend;
use crate::http::respond;
use etcd_net::transport::Identity;
use etcd_proto::etcdserverpb::Member;

type Node = State<Arc<Backend>>;
type Client = Option<Extension<Identity>>;

pub(super) fn router(backend: &Arc<Backend>) -> Router {
    Router::new()
        .route("/v2/members", get(members).post(add))
        .route("/v2/members/", get(members).post(add))
        .route("/v2/members/{id}", put(update).delete(remove))
        .route("/v2/members/leader", get(leader))
        .route("/v2/machines", get(machines))
        .route("/v2/auth/{*rest}", any(auth))
        .with_state(Arc::clone(backend))
}

/// A member in the JSON form of the v2 API.
#[derive(Serialize)]
pub(super) struct V2Member {
    id: String,
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(rename = "clientURLs")]
    client_urls: Vec<String>,
}

impl From<Member> for V2Member {
    fn from(member: Member) -> Self {
        let Member { id, name, peer_ur_ls, client_ur_ls, .. } = member;
        Self { id: format!("{id:x}"), name, peer_urls: peer_ur_ls, client_urls: client_ur_ls }
    }
}

fn listed(backend: &Backend, client: Client) -> impl Iterator<Item = Member> + use<> {
    let client = client.map(|Extension(identity)| identity);
    backend.listed_urls.for_client(client.as_ref(), backend.members()).into_iter()
}

async fn members(State(backend): Node, client: Client) -> Response {
    let members: Vec<V2Member> = listed(&backend, client).map(V2Member::from).collect();
    respond::json_line(&json!({ "members": members }))
}

async fn leader(State(backend): Node, client: Client) -> Response {
    let leader = backend.node.status().leader;
    let found = listed(&backend, client).find(|member| leader.is_some_and(|id| id.0 == member.id));
    if let Some(member) = found {
        return respond::json_line(&V2Member::from(member));
    }
    let mut response = respond::json_line(&json!({ "message": "During election" }));
    *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    response
}

/// The client URLs of all members, as text.
async fn machines(State(backend): Node, client: Client) -> String {
    let urls = listed(&backend, client).flat_map(|member| member.client_ur_ls);
    urls.collect::<Vec<_>>().join(", ")
}

/// `/v2/auth` is not served: v2 users have no equivalent in the v3 store.
async fn auth() -> Response {
    let why = "the v2 auth API is not supported; manage users with the v3 API: etcdctl user --help";
    let mut response = respond::json_line(&json!({ "message": why }));
    *response.status_mut() = StatusCode::NOT_IMPLEMENTED;
    response
}
