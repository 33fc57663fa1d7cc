//! A v2 discovery service like discovery.etcd.io. `/new` creates a directory in which the initial
//! members of a cluster register; its URL is their token. `/size/3/NAME` is created on first use,
//! so identically configured machines can share it. The service is unauthenticated, so everything
//! has a limit.

use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Path as Captured, Query, Request, State};
use axum::http::header::{HOST, RETRY_AFTER};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::Response;
use axum::routing::any;

use super::error::{Code, V2Error};
use super::event::Record;
use super::path::{Path, is_hidden};
use super::rate_limit::{ENTRY, RateLimiter, TOKEN};
use super::store::Store;
use super::{refused, respond, serve, write};
use etcd_base::types::clock::unix_time;
use etcd_base::types::hex::hex;
use etcd_net::transport::{Identity, random};

const DEFAULT_SIZE: usize = 3;
const MAX_MEMBERS: usize = 1_000;
/// A cluster forms within minutes; its directory stays longer for troubleshooting.
const TOKEN_LIFETIME: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Max live discovery tokens, and how many expired ones are removed for each new token.
const MAX_TOKENS: usize = 10_000;
const SWEEP_BATCH: usize = 100;
/// Number of random bytes in a discovery token, enough to make it unguessable.
const TOKEN_BYTES: usize = 16;
/// Max size of a member's entry in a discovery directory: its name and a few URLs.
const MAX_ENTRY_BYTES: usize = 4096;

const MAX_NAME_LENGTH: usize = 64;

const WELCOME: &str = "\
This is a discovery service for etcd. The first members of a cluster find each other by a URL that they share:

  curl http://HOST/new?size=3            prints a discovery URL for one cluster, valid for a week
  etcd --name NAME --discovery URL ...   run this on each of the three machines

http://HOST/size/3/CLUSTER also works as a discovery URL, if nobody else uses the name CLUSTER.
";

#[derive(Clone)]
struct Service {
    store: Store,
    rate_limit: RateLimiter,
}

pub(super) fn router(store: &Store) -> Router {
    Router::new()
        .route("/new", any(create))
        .route("/size/{size}/{name}", any(named))
        .route("/size/{size}/{name}/{*rest}", any(below_named))
        .route("/{token}", any(directory))
        .route("/{token}/{*rest}", any(below))
        .with_state(Service { store: store.clone(), rate_limit: RateLimiter::default() })
}

/// The usage page and `robots.txt`.
pub(super) fn welcome() -> Router {
    Router::new().route("/", any(async || respond::bare_text(WELCOME.into()))).route(
        "/robots.txt",
        any(async || respond::bare_text("User-agent: *\nDisallow: /\n".into())),
    )
}

pub(super) fn all() -> Path {
    Path::parse("discovery")
}

/// The v2 directory that lists all discovery tokens in order of expiry, so that expired ones are
/// found without reading the members' registrations.
fn ends() -> Path {
    all().child("_ends")
}

async fn create(State(service): State<Service>, request: Request) -> Response {
    let query = Query::<Vec<(String, String)>>::try_from_uri(request.uri());
    let pairs = query.map(|query| query.0).unwrap_or_default();
    let requested = pairs.iter().find(|(name, _)| name == "size").map(|(_, size)| size.as_str());
    let size = requested.map_or(Some(DEFAULT_SIZE), |size| size.parse().ok());
    let Some(size) = size.filter(|size| (1..=MAX_MEMBERS).contains(size)) else {
        let text = format!(
            "size={} is not a valid number of members; the size must be from 1 to {MAX_MEMBERS}\n",
            requested.unwrap_or_default()
        );
        return respond::text(StatusCode::BAD_REQUEST, text);
    };
    if let Some(response) = spend(&service.rate_limit, &request, TOKEN) {
        return response;
    }
    match make(&service.store, size).await {
        Ok(token) => {
            let encrypted = request.extensions().get::<Identity>().is_some_and(|client| client.tls);
            let scheme = if encrypted { "https" } else { "http" };
            let header = request.headers().get(HOST).and_then(|host| host.to_str().ok());
            let authority = request.uri().authority().map(|authority| authority.as_str());
            let host = header.or(authority).unwrap_or_default();
            respond::bare_text(format!("{scheme}://{host}/{token}"))
        }
        Err(error) => {
            let text = format!("unable to generate token: {}\n", error.cause);
            respond::text(StatusCode::BAD_REQUEST, text)
        }
    }
}

/// Charges the client's rate limit. Returns the 429 response if it is exhausted.
fn spend(rate_limit: &RateLimiter, request: &Request, price: usize) -> Option<Response> {
    let remote = request.extensions().get::<Identity>().map(|client| client.remote.as_ref());
    let seconds = rate_limit.spend(remote.unwrap_or_default(), price).err()?;
    let text = format!("too many requests from this address; try again in {seconds} seconds\n");
    let mut response = respond::text(StatusCode::TOO_MANY_REQUESTS, text);
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    Some(response)
}

/// Creates a discovery directory with a random name.
async fn make(store: &Store, size: usize) -> Result<String, V2Error> {
    let secret =
        random::<TOKEN_BYTES>().map_err(|error| V2Error::new(Code::RaftInternal, error))?;
    let token = hex(&secret);
    make_at(store, &all().child(&token), size).await?;
    Ok(token)
}

async fn make_at(store: &Store, dir: &Path, size: usize) -> Result<(), V2Error> {
    let (from, to) = ends().below();
    let expiries = store.nodes(from, to, store.revision())?;
    let is_old = |expires| Duration::from_nanos(expires) <= unix_time();
    let old = expiries.iter().take_while(|node| is_old(node.record.expires));
    if expiries.len() - old.clone().count() >= MAX_TOKENS {
        return Err(V2Error::new(Code::RaftInternal, format!("{MAX_TOKENS} tokens are in use")));
    }
    for node in old.take(SWEEP_BATCH) {
        let dir = Path::parse(&node.record.value);
        // Check the expiry again: a named discovery directory may have been recreated meanwhile.
        remove_if_ended(store, &dir, stage(store, &dir)?).await?;
        write::remove(store, &node.path).await?;
    }
    let expires =
        u64::try_from(unix_time().saturating_add(TOKEN_LIFETIME).as_nanos()).unwrap_or(u64::MAX);
    // Write the expiry index entry first, so that a half-created discovery directory expires too.
    let end = Record { value: dir.to_string(), expires, ..Record::default() };
    let order = format!("{expires:020}-{}", dir.to_string().replace('/', "-"));
    write::store(store, &ends().child(&order), end).await?;
    let size =
        Record { action: "set".into(), value: size.to_string(), expires, ..Record::default() };
    write::create(store, &size_of(dir), size).await
}

fn size_of(directory: &Path) -> Path {
    directory.child("_config").child("size")
}

/// The state of a discovery directory.
#[derive(Clone, Copy)]
enum Stage {
    Missing,
    Open,
    /// The discovery directory has expired; holds the mod revision of its `size` node.
    Ended(i64),
}

fn stage(store: &Store, dir: &Path) -> Result<Stage, V2Error> {
    let Some(size) = store.lookup(&size_of(dir))?.node else { return Ok(Stage::Missing) };
    let expires = size.record.expires;
    let has_ended = expires != 0 && Duration::from_nanos(expires) <= unix_time();
    Ok(if has_ended { Stage::Ended(size.modified) } else { Stage::Open })
}

/// Removes an expired discovery directory unless it has changed: members that start together all
/// find it expired, and none may remove the one that the first has recreated.
async fn remove_if_ended(store: &Store, dir: &Path, stage: Stage) -> Result<(), V2Error> {
    let Stage::Ended(modified) = stage else { return Ok(()) };
    write::remove_unless_changed(store, dir, &size_of(dir), modified).await
}

async fn named(
    state: State<Service>,
    Captured((size, name)): Captured<(String, String)>,
    request: Request,
) -> Response {
    below_named(state, Captured((size, name, String::new())), request).await
}

/// Serves a named discovery directory, creating it on first use.
async fn below_named(
    State(service): State<Service>,
    Captured((size, name, rest)): Captured<(String, String, String)>,
    request: Request,
) -> Response {
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_name =
        name.len() <= MAX_NAME_LENGTH && name.bytes().all(is_letter) && !name.starts_with('.');
    let size = size.parse().ok().filter(|size| (1..=MAX_MEMBERS).contains(size));
    let (Some(size), true) = (size, is_name) else {
        let text = format!(
            "expected the path /size/N/NAME, where N is the number of members (1 to \
             {MAX_MEMBERS}) and NAME consists of letters, digits, - and _\n"
        );
        return respond::text(StatusCode::BAD_REQUEST, text);
    };
    let dir = all().child("_named").child(&format!("{size}-{name}"));
    let made = match stage(&service.store, &dir) {
        Ok(Stage::Open) => Ok(()),
        Ok(stage) => {
            if let Some(response) = spend(&service.rate_limit, &request, TOKEN) {
                return response;
            }
            let _gone = remove_if_ended(&service.store, &dir, stage).await;
            make_at(&service.store, &dir, size).await
        }
        Err(error) => Err(error),
    };
    match made {
        Ok(()) => serve_member(&service, &dir, &rest, request).await,
        Err(error) => refused(&service.store, &error),
    }
}

async fn directory(
    state: State<Service>,
    Captured(token): Captured<String>,
    request: Request,
) -> Response {
    below(state, Captured((token, String::new())), request).await
}

async fn below(
    State(service): State<Service>,
    Captured((token, rest)): Captured<(String, String)>,
    request: Request,
) -> Response {
    let is_token =
        token.len() == 2 * TOKEN_BYTES && token.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !is_token {
        return respond::not_found();
    }
    let dir = all().child(&token);
    match stage(&service.store, &dir) {
        Ok(Stage::Open) => serve_member(&service, &dir, &rest, request).await,
        Ok(_) => refused(&service.store, &V2Error::new(Code::KeyNotFound, &dir)),
        Err(error) => refused(&service.store, &error),
    }
}

/// Serves a member's request inside a discovery directory.
async fn serve_member(service: &Service, dir: &Path, rest: &str, mut request: Request) -> Response {
    let path = Path::parse(&format!("{dir}/{rest}"));
    // Reject paths that leave the directory through `..`.
    let Some(names) = path.from(dir) else { return respond::not_found() };
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        request = match member(service, dir, &names, request).await {
            Ok(request) => request,
            Err(response) => return response,
        };
    }
    serve(&service.store, path, request).await
}

/// Allows only writes to a member's entry in a discovery directory, within rate and size limits.
async fn member(
    service: &Service,
    top: &Path,
    names: &[&str],
    request: Request,
) -> Result<Request, Response> {
    let refusal = |status, text: &str| respond::text(status, format!("{text}\n"));
    let [name] = names else {
        return Err(refusal(
            StatusCode::FORBIDDEN,
            "only member entries, at /TOKEN/ID, can be changed",
        ));
    };
    if is_hidden(name) || !matches!(*request.method(), Method::PUT | Method::DELETE) {
        return Err(refusal(StatusCode::FORBIDDEN, "member entries accept only PUT and DELETE"));
    }
    if let Some(response) = spend(&service.rate_limit, &request, ENTRY) {
        return Err(response);
    }
    match has_room(&service.store, top, name) {
        Ok(true) => {}
        Ok(false) => {
            return Err(refusal(
                StatusCode::FORBIDDEN,
                "all members of this cluster are already registered",
            ));
        }
        Err(error) => return Err(refused(&service.store, &error)),
    }
    let (head, body) = request.into_parts();
    // The query may hold the value too.
    let target = head.uri.path_and_query().map_or(0, |target| target.as_str().len());
    match to_bytes(body, MAX_ENTRY_BYTES).await {
        Ok(body) if target <= MAX_ENTRY_BYTES => Ok(Request::from_parts(head, Body::from(body))),
        _ => Err(refusal(
            StatusCode::PAYLOAD_TOO_LARGE,
            "a member's entry may have at most 4096 bytes",
        )),
    }
}

/// Whether a discovery directory takes another entry. Surplus members must be able to register,
/// since that is how they find out that the cluster is full.
fn has_room(store: &Store, top: &Path, name: &str) -> Result<bool, V2Error> {
    let (from, to) = top.below();
    let nodes = store.nodes(from, to, store.revision())?;
    let size = size_of(top);
    let size = nodes.iter().find(|node| node.path == size);
    let size: usize = size.and_then(|node| node.record.value.parse().ok()).unwrap_or_default();
    let entry = top.child(name);
    let is_there = nodes.iter().any(|node| node.path == entry);
    Ok(is_there || nodes.len() < 2 * size + 10)
}
