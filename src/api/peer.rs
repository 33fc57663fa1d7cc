//! The peer port: the calls between members, and etcd's HTTP endpoints for members.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, Method, Request, StatusCode, Version};
use axum::response::Response;
use axum::routing::any;
use serde::{Deserialize, Serialize};
use tonic::service::Routes;
use tower::util::MapRequest;

use super::backend::Backend;
use super::http::{peer_router, respond};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::version::is_downgrading;
use etcd_cluster::maintenance::LagService;
use etcd_lifecycle::Witness;
use etcd_proto::etcdserverpb::Member;

const CLUSTER: &str = "x-etcd-cluster-id";

/// An entry of `/members`, with the fields in etcd's order.
#[derive(Serialize)]
struct MemberJson {
    id: u64,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not", rename = "isLearner")]
    is_learner: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(skip_serializing_if = "Vec::is_empty", rename = "clientURLs")]
    client_urls: Vec<String>,
}

/// The request body of `/members/hashkv`.
#[derive(Deserialize)]
pub(super) struct HashRequest {
    revision: i64,
}

#[derive(Serialize)]
struct HashResponse {
    header: HashHeader,
    hash: u32,
    compact_revision: i64,
}

#[derive(Serialize)]
struct HashHeader {
    cluster_id: u64,
    member_id: u64,
    revision: i64,
    raft_term: u64,
}

/// The gRPC services that members call on each other.
pub fn services(backend: &Backend) -> Routes {
    Routes::new(backend.node.peers().audited(backend.audit.clone()).server())
        .add_service(backend.lessor.server(backend.node.peers().clone()))
        .add_service(backend.corruption_checker.server(backend.node.peers().clone()))
        .add_service(backend.crl_exchange.server(backend.node.peers().clone()))
        .add_service(LagService::server(backend.hub.clone(), backend.node.peers().clone()))
}

/// Everything served on the peer port.
pub fn router(backend: &Arc<Backend>) -> Router {
    let grpc = services(backend).into_axum_router();
    let members = Router::new()
        .route("/members", any(members))
        .route("/members/hashkv", any(hash_kv))
        .route("/downgrade/enabled", any(downgrade))
        .with_state(Arc::clone(backend));
    // tonic's fallback replies to unknown paths with a gRPC status, where etcd sends HTTP 404.
    grpc.reset_fallback()
        .merge(members)
        .merge(super::peer_repair::router(backend))
        .merge(peer_router(backend))
        .fallback(respond::not_found_for)
}

/// A proxy may accept HTTP/2 and forward HTTP/1.1, which the calling member cannot tell.
pub fn with_http1_warning<B>(
    router: Router,
) -> MapRequest<Router, impl Fn(Request<B>) -> Request<B> + Clone> {
    MapRequest::new(router, warn_if_http1)
}

fn warn_if_http1<B>(request: Request<B>) -> Request<B> {
    static QUIET: LazyLock<RateLimitedLog> =
        LazyLock::new(|| RateLimitedLog::once_in(Duration::from_secs(15)));
    if request.version() != Version::HTTP_2 && request.uri().path().starts_with("/peer.Raft/") {
        QUIET.log(|_| {
            tracing::warn!(
                "a peer's request has arrived over HTTP/1.1, but members need HTTP/2; make the \
                 proxy in front of this member's peer port forward TCP connections unchanged"
            );
        });
    }
    request
}

fn of_cluster(backend: &Backend, mut response: Response) -> Response {
    // A cluster ID is hexadecimal, and so always a valid header value.
    if let Ok(id) = HeaderValue::try_from(backend.cluster.to_string()) {
        response.headers_mut().insert(CLUSTER, id);
    }
    response
}

async fn members(
    State(backend): State<Arc<Backend>>,
    method: Method,
    request: HeaderMap,
) -> Response {
    if method != Method::GET {
        return of_cluster(&backend, respond::method_not_allowed());
    }
    let as_json = |member: Member| MemberJson {
        id: member.id,
        peer_urls: member.peer_ur_ls,
        is_learner: member.is_learner,
        name: member.name,
        client_urls: member.client_ur_ls,
    };
    let members: Vec<MemberJson> = backend.members().into_iter().map(as_json).collect();
    let mut response = of_cluster(&backend, respond::json_line(&members));
    if request.contains_key(Witness::LINEAGE) {
        for (name, text) in backend.node.witness().headers() {
            if let Ok(value) = HeaderValue::try_from(text) {
                response.headers_mut().insert(name, value);
            }
        }
    }
    response
}

async fn hash_kv(
    State(backend): State<Arc<Backend>>,
    method: Method,
    body: axum::body::Bytes,
) -> Response {
    if method != Method::GET {
        return of_cluster(&backend, respond::method_not_allowed());
    }
    let Ok(request) = serde_json::from_slice::<HashRequest>(&body) else {
        let text = "error unmarshalling request\n";
        return of_cluster(&backend, respond::text(StatusCode::BAD_REQUEST, text));
    };
    let response = match backend.hash(move |reader| reader.hash_kv(request.revision)).await {
        Ok(hashed) => respond::json(&HashResponse {
            header: HashHeader {
                cluster_id: backend.cluster.0,
                member_id: backend.member.0,
                revision: hashed.current,
                raft_term: backend.node.status().term,
            },
            hash: hashed.hash,
            compact_revision: hashed.compacted,
        }),
        Err(status) => {
            // etcd's peer port sends the error text without the `etcdserver` prefix.
            let text = status.message();
            let text = text.split_once(": ").map_or(text, |(_, text)| text);
            respond::text(StatusCode::BAD_REQUEST, format!("{text}\n"))
        }
    };
    of_cluster(&backend, response)
}

async fn downgrade(State(backend): State<Arc<Backend>>) -> Response {
    let kind = HeaderValue::from_static("text/plain");
    let enabled = is_downgrading(backend.reader.members().cluster_version());
    let text = if enabled { "true" } else { "false" };
    of_cluster(&backend, respond::with(StatusCode::OK, [(CONTENT_TYPE, kind)], text))
}
