//! A discovery service, as the public one was: `/new` makes a directory in which the first members of a cluster
//! meet, and its URL is their token. `/size/3/NAME` is one that need not be made: machines that are all started in the
//! same way find it by its name. Strangers use the service, so it takes no more than clusters need.

use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Path as Captured, Query, Request, State};
use axum::http::header::{HOST, RETRY_AFTER};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::Response;
use axum::routing::any;

use super::event::Record;
use super::fault::{Code, Fault};
use super::path::{Path, is_hidden};
use super::rate_limit::{ENTRY, RateLimiter, TOKEN};
use super::store::Store;
use super::{answer, refused, serve, write};
use crate::transport::{Identity, random};
use crate::types::clock::Clock;
use crate::types::hex::hex;

/// How many members meet unless something else is asked for, and at most.
const USUAL: usize = 3;
const MOST_MEMBERS: usize = 1_000;
/// Clusters are formed within minutes; their directories stay for people to look at.
const LIFE: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// Directories at one time, and how many old ones are removed for a new one.
const MOST_TOKENS: usize = 10_000;
const SWEPT: usize = 100;
/// Bytes of a token, which is not to be guessed.
const BYTES: usize = 16;
/// Bytes of what a member says of itself: its name with a few URLs.
const MOST_SAID: usize = 4096;

/// Letters in the name of a place.
const MOST_LETTERS: usize = 64;

const WELCOME: &str = "\
This is a discovery service for etcd. The first members of a cluster find each other by a URL that they share:

  curl http://HOST/new?size=3            prints one, good for one cluster and a week
  etcd --name NAME --discovery URL ...   on each of the three machines

http://HOST/size/3/CLUSTER is such a URL, too, if nobody else uses the name CLUSTER.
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

/// What people and robots see who come without a token.
pub(super) fn welcome() -> Router {
    Router::new().route("/", any(async || answer::bare_text(WELCOME.into()))).route(
        "/robots.txt",
        any(async || answer::bare_text("User-agent: *\nDisallow: /\n".into())),
    )
}

fn all() -> Path {
    Path::parse("discovery")
}

/// A node for each token, in the order in which they end: so the old ones are found without a look at all members.
fn ends() -> Path {
    all().child("_ends".into())
}

async fn create(State(service): State<Service>, request: Request) -> Response {
    let query = Query::<Vec<(String, String)>>::try_from_uri(request.uri());
    let pairs = query.map(|query| query.0).unwrap_or_default();
    let asked = pairs.iter().find(|(name, _)| name == "size").map(|(_, size)| size.as_str());
    let size = asked.map_or(Some(USUAL), |size| size.parse().ok());
    let Some(size) = size.filter(|size| (1..=MOST_MEMBERS).contains(size)) else {
        let text = format!(
            "size={} is no number of members; write 1 to {MOST_MEMBERS}\n",
            asked.unwrap_or_default()
        );
        return answer::text(StatusCode::BAD_REQUEST, text);
    };
    if let Some(response) = spend(&service.rate_limit, &request, TOKEN) {
        return response;
    }
    match make(&service.store, size).await {
        Ok(token) => {
            let encrypted = request.extensions().get::<Identity>().is_some_and(|who| who.tls);
            let scheme = if encrypted { "https" } else { "http" };
            let header = request.headers().get(HOST).and_then(|host| host.to_str().ok());
            let authority = request.uri().authority().map(|authority| authority.as_str());
            let host = header.or(authority).unwrap_or_default();
            answer::bare_text(format!("{scheme}://{host}/{token}"))
        }
        Err(fault) => {
            let text = format!("unable to generate token: {}\n", fault.cause);
            answer::text(StatusCode::BAD_REQUEST, text)
        }
    }
}

/// Takes from what the caller's address may still do; the refusal if that is too little.
fn spend(rate_limit: &RateLimiter, request: &Request, price: f64) -> Option<Response> {
    let remote = request.extensions().get::<Identity>().map(|who| who.remote.as_ref());
    let seconds = rate_limit.spend(remote.unwrap_or_default(), price).err()?;
    let text = format!("too many requests from this address; try again in {seconds} seconds\n");
    let mut response = answer::text(StatusCode::TOO_MANY_REQUESTS, text);
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
    Some(response)
}

/// Makes a place with a name that cannot be guessed.
async fn make(store: &Store, size: usize) -> Result<String, Fault> {
    let secret = random::<BYTES>().map_err(|error| Fault::new(Code::RaftInternal, error))?;
    let token = hex(&secret);
    make_at(store, &all().child(token.clone()), size).await?;
    Ok(token)
}

async fn make_at(store: &Store, place: &Path, size: usize) -> Result<(), Fault> {
    let (from, to) = ends().below();
    let places = store.nodes(from, to, store.revision())?;
    let is_old = |expires| Duration::from_nanos(expires) <= Clock.unix();
    let old = places.iter().take_while(|node| is_old(node.record.expires));
    if places.len() - old.clone().count() >= MOST_TOKENS {
        return Err(Fault::new(Code::RaftInternal, format!("{MOST_TOKENS} tokens are in use")));
    }
    for node in old.take(SWEPT) {
        let place = Path::parse(&node.record.value);
        // One with a name may have been made anew.
        remove_if_ended(store, &place, stage(store, &place)?).await?;
        write::remove(store, &node.path).await?;
    }
    let expires = u64::try_from(Clock.unix().saturating_add(LIFE).as_nanos()).unwrap_or(u64::MAX);
    // First, so that nothing stays for ever if the rest is never stored.
    let end = Record { value: place.to_string(), expires, ..Record::default() };
    let order = format!("{expires:020}-{}", place.to_string().replace('/', "-"));
    write::store(store, &ends().child(order), end).await?;
    let size =
        Record { action: "set".into(), value: size.to_string(), expires, ..Record::default() };
    write::create(store, &size_of(place), size).await
}

fn size_of(directory: &Path) -> Path {
    directory.child("_config".into()).child("size".into())
}

/// Whether members can meet at a place.
#[derive(Clone, Copy)]
enum Stage {
    Missing,
    Open,
    /// With the revision at which its size was written.
    Ended(i64),
}

fn stage(store: &Store, place: &Path) -> Result<Stage, Fault> {
    let Some(size) = store.look(&size_of(place))?.node else { return Ok(Stage::Missing) };
    let expires = size.record.expires;
    let has_ended = expires != 0 && Duration::from_nanos(expires) <= Clock.unix();
    Ok(if has_ended { Stage::Ended(size.modified) } else { Stage::Open })
}

/// Members that start together all find an old directory ended; none may remove the one that the first makes anew.
async fn remove_if_ended(store: &Store, place: &Path, stage: Stage) -> Result<(), Fault> {
    let Stage::Ended(modified) = stage else { return Ok(()) };
    write::remove_unless_changed(store, place, &size_of(place), modified).await
}

async fn named(
    state: State<Service>,
    Captured((size, name)): Captured<(String, String)>,
    request: Request,
) -> Response {
    below_named(state, Captured((size, name, String::new())), request).await
}

/// A place that is made by the first who comes.
async fn below_named(
    State(service): State<Service>,
    Captured((size, name, rest)): Captured<(String, String, String)>,
    request: Request,
) -> Response {
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_name =
        name.len() <= MOST_LETTERS && name.bytes().all(is_letter) && !name.starts_with('.');
    let size = size.parse().ok().filter(|size| (1..=MOST_MEMBERS).contains(size));
    let (Some(size), true) = (size, is_name) else {
        let text = format!(
            "write /size/3/NAME, with 1 to {MOST_MEMBERS} members and letters, digits, - and _\n"
        );
        return answer::text(StatusCode::BAD_REQUEST, text);
    };
    let place = all().child("_named".into()).child(format!("{size}-{name}"));
    let made = match stage(&service.store, &place) {
        Ok(Stage::Open) => Ok(()),
        Ok(stage) => {
            if let Some(response) = spend(&service.rate_limit, &request, TOKEN) {
                return response;
            }
            let _gone = remove_if_ended(&service.store, &place, stage).await;
            make_at(&service.store, &place, size).await
        }
        Err(fault) => Err(fault),
    };
    match made {
        Ok(()) => meet(&service, &place, &rest, request).await,
        Err(fault) => refused(&service.store, &fault),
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
    let is_token = token.len() == 2 * BYTES && token.bytes().all(|byte| byte.is_ascii_hexdigit());
    if !is_token {
        return answer::not_found();
    }
    let place = all().child(token);
    match stage(&service.store, &place) {
        Ok(Stage::Open) => meet(&service, &place, &rest, request).await,
        Ok(_) => refused(&service.store, &Fault::new(Code::KeyNotFound, &place)),
        Err(fault) => refused(&service.store, &fault),
    }
}

/// One request of a member at the place where it meets the others.
async fn meet(service: &Service, place: &Path, rest: &str, mut request: Request) -> Response {
    let path = Path::parse(&format!("{place}/{rest}"));
    // A path may lead out of its directory.
    let Some(names) = path.from(place) else { return answer::not_found() };
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        request = match member(service, place, names, request).await {
            Ok(request) => request,
            Err(response) => return response,
        };
    }
    serve(&service.store, path, request).await
}

/// Lets through what changes the entry of a member, and nothing else.
async fn member(
    service: &Service,
    top: &Path,
    names: &[String],
    request: Request,
) -> Result<Request, Response> {
    let refusal = |status, text: &str| answer::text(status, format!("{text}\n"));
    let [name] = names else {
        return Err(refusal(
            StatusCode::FORBIDDEN,
            "only entries of members can be changed: /TOKEN/ID",
        ));
    };
    if is_hidden(name) || !matches!(*request.method(), Method::PUT | Method::DELETE) {
        return Err(refusal(StatusCode::FORBIDDEN, "entries of members can be PUT and DELETEd"));
    }
    if let Some(response) = spend(&service.rate_limit, &request, ENTRY) {
        return Err(response);
    }
    match has_room(&service.store, top, name) {
        Ok(true) => {}
        Ok(false) => return Err(refusal(StatusCode::FORBIDDEN, "the cluster has all its members")),
        Err(fault) => return Err(refused(&service.store, &fault)),
    }
    let (head, body) = request.into_parts();
    match to_bytes(body, MOST_SAID).await {
        Ok(body) => Ok(Request::from_parts(head, Body::from(body))),
        Err(_) => Err(refusal(StatusCode::PAYLOAD_TOO_LARGE, "a member says at most 4096 bytes")),
    }
}

/// Members that come too late may be many at a time, and see for themselves that they are.
fn has_room(store: &Store, top: &Path, name: &str) -> Result<bool, Fault> {
    let (from, to) = top.below();
    let nodes = store.nodes(from, to, store.revision())?;
    let size = size_of(top);
    let size = nodes.iter().find(|node| node.path == size);
    let size: usize = size.and_then(|node| node.record.value.parse().ok()).unwrap_or_default();
    let is_there = nodes.iter().any(|node| node.path == top.child(name.to_owned()));
    Ok(is_there || nodes.len() < 2 * size + 10)
}
