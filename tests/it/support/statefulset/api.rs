//! A mock of the Kubernetes API that permits what the chart's Role permits, and nothing else.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use etcd::certs::{Purpose, Validity};
use etcd::config::{Tls, TlsLimits};
use etcd::transport::Material;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::request::Parts;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use crate::support::cluster::address;
use crate::support::pki::{Pki, valid};

pub(crate) const NAMESPACE: &str = "shop";
pub(crate) const RECORD: &str = "configmaps/etcd-cluster";
pub(crate) const CA_SECRET: &str = "secrets/etcd-pki";
pub(crate) const ROOT_SECRET: &str = "secrets/etcd-root";
pub(crate) const APP_SECRET: &str = "secrets/etcd-app";
pub(crate) const AUTH: &str = "configmaps/etcd-auth";
pub(crate) const LOGINS: &str = "secrets/logins";

const OBJECTS: &str = "/api/v1/namespaces/shop/";
const SCALE: &str = "/apis/apps/v1/namespaces/shop/statefulsets/etcd/scale";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/shop/endpointslices\
                      ?labelSelector=kubernetes.io%2Fservice-name%3Detcd";

/// A ConfigMap or a Secret.
#[derive(Default)]
struct Object {
    version: u64,
    /// The values as they are sent, which for a Secret is in base64.
    data: BTreeMap<String, String>,
    has_conflicted: bool,
}

#[derive(Default)]
pub(crate) struct State {
    pub(crate) replicas: usize,
    /// The addresses of each pod, by its name.
    pub(crate) endpoints: BTreeMap<String, Vec<Ipv4Addr>>,
    /// While set, connections are closed without a response.
    pub(crate) is_down: bool,
    pub(crate) closed_connections: usize,
    /// The pod that each valid token was given to.
    pub(crate) tokens: BTreeMap<String, String>,
    /// How often each pod has read the ConfigMap.
    pub(crate) polls: BTreeMap<String, usize>,
    /// The requests that were malformed, or that the Role does not permit.
    pub(crate) refused: Vec<String>,
    /// The names of the claims that have a volume.
    pub(crate) claims: Vec<String>,
    /// As with the Role of a chart before 0.12.0.
    pub(crate) hides_claims: bool,
    /// The objects that do not exist for now.
    pub(crate) pruned: Vec<&'static str>,
    /// While set, every request gets 429, and is to be repeated in a minute.
    pub(crate) is_busy: bool,
    objects: BTreeMap<String, Object>,
}

pub(crate) struct Api {
    pub(crate) address: SocketAddr,
    state: Arc<Mutex<State>>,
    pki: Pki,
    _serving: JoinSet<()>,
}

impl Api {
    /// Serves the objects as the chart declares them: they exist, and are empty.
    pub(crate) fn start(replicas: usize) -> Self {
        // The pods of a released sample run with the clock of its day.
        let validity = Validity { from: Duration::ZERO, ..valid() };
        let pki = Pki::with_ca_validity(validity);
        pki.issue("api", Purpose::Server, &[&address::host().to_string()], validity);
        let cert_file = Some(pki.file("api.crt"));
        let key_file = Some(pki.file("api.key"));
        let tls = Tls { cert_file, key_file, ..Tls::default() };
        let material = Material::load(&tls, &TlsLimits::default()).unwrap();
        let mut config = material.server_config().unwrap();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let names = [RECORD, CA_SECRET, ROOT_SECRET, APP_SECRET, AUTH, LOGINS];
        let objects = names.map(|name| (name.to_owned(), Object::default())).into();
        let state = Arc::new(Mutex::new(State { replicas, objects, ..State::default() }));
        let listener = address::listener();
        let address = listener.local_addr().unwrap();
        listener.set_nonblocking(true).unwrap();
        let listener = TcpListener::from_std(listener).unwrap();
        let mut serving = JoinSet::new();
        serving.spawn(serve(listener, Arc::new(config).into(), Arc::clone(&state)));
        Self { address, state, pki, _serving: serving }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(crate) fn ca_file(&self) -> PathBuf {
        self.pki.file("ca.crt")
    }

    /// The keys of an object with their decoded values.
    pub(crate) fn data(&self, object: &str) -> BTreeMap<String, String> {
        let mut data = self.state().objects[object].data.clone();
        for value in data.values_mut().filter(|_| is_secret(object)) {
            *value = String::from_utf8(STANDARD.decode(&value).unwrap()).unwrap();
        }
        data
    }

    pub(crate) fn get(&self, object: &str, key: &str) -> Option<String> {
        self.data(object).remove(key)
    }

    /// Sets and removes keys in one step, as `kubectl patch` does.
    pub(crate) fn patch(&self, object: &str, changes: &[(&str, Option<&str>)]) {
        let encode = |value: &str| {
            if is_secret(object) { STANDARD.encode(value) } else { value.to_owned() }
        };
        let data: BTreeMap<_, _> =
            changes.iter().map(|(key, value)| (*key, value.map(encode))).collect();
        let mut state = self.state();
        state.objects.get_mut(object).unwrap().patch(object, &json!({"data": data})).unwrap();
    }

    /// Removes every key, as `kubectl replace` with the chart's manifest does.
    pub(crate) fn empty(&self, object: &str) {
        let mut state = self.state();
        state.objects.get_mut(object).unwrap().patch(object, &json!({"data": null})).unwrap();
    }
}

fn is_secret(object: &str) -> bool {
    object.starts_with("secrets/")
}

async fn serve(listener: TcpListener, acceptor: TlsAcceptor, state: Arc<Mutex<State>>) {
    let mut connections = JoinSet::new();
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        while connections.try_join_next().is_some() {}
        if state.lock().is_down {
            state.lock().closed_connections += 1;
            continue;
        }
        let acceptor = acceptor.clone();
        let state = Arc::clone(&state);
        connections.spawn(async move {
            let Ok(stream) = acceptor.accept(stream).await else { return };
            let service = service_fn(|request| handle(&state, request));
            let connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
            let _pod_was_killed = connection.await;
        });
    }
}

async fn handle(
    state: &Mutex<State>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, Infallible> {
    let (head, body) = request.into_parts();
    let response = match body.collect().await {
        Ok(body) => state.lock().respond(&head, &body.to_bytes()),
        Err(_) => Err(400),
    };
    let (code, body) = match response {
        Ok(body) => (200, body),
        Err(code) => {
            let reason = http::StatusCode::from_u16(code).unwrap().canonical_reason();
            (code, json!({"kind": "Status", "status": "Failure", "message": reason, "code": code}))
        }
    };
    let response = Response::builder().status(code).header(CONTENT_TYPE, "application/json");
    let response = if code == 429 { response.header("retry-after", "60") } else { response };
    Ok(response.body(body.to_string().into()).unwrap())
}

impl State {
    /// The body of the response, or its status code.
    fn respond(&mut self, head: &Parts, body: &[u8]) -> Result<Value, u16> {
        if self.is_down {
            return Err(503);
        }
        if self.is_busy {
            return Err(429);
        }
        let token = head.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        let pod = token.and_then(|token| self.tokens.get(token.strip_prefix("Bearer ")?));
        let pod = pod.ok_or(401_u16)?.clone();
        let target = head.uri.to_string();
        let object = target.strip_prefix(OBJECTS).unwrap_or_default();
        if head.method == "GET" && object == RECORD {
            *self.polls.entry(pod.clone()).or_default() += 1;
        }
        if self.pruned.contains(&object) {
            return Err(404);
        }
        if let ("GET", Some(claim)) =
            (head.method.as_str(), object.strip_prefix("persistentvolumeclaims/"))
        {
            if self.hides_claims {
                return Err(403);
            }
            let is_bound = self.claims.iter().any(|name| name == claim);
            return is_bound.then(|| json!({"status": {"phase": "Bound"}})).ok_or(404);
        }
        let is_merge = head
            .headers
            .get(CONTENT_TYPE)
            .is_some_and(|kind| kind == "application/merge-patch+json");
        let response = match (head.method.as_str(), self.objects.get_mut(object)) {
            _ if !head.headers.contains_key("host") => Err(400),
            ("GET", Some(found)) => Ok(found.json()),
            ("PATCH", Some(_)) if !is_merge => Err(415),
            ("PATCH", Some(found)) => serde_json::from_slice(body)
                .map_err(|_| 400)
                .and_then(|patch| found.patch(object, &patch)),
            ("GET", None) if target == SCALE => Ok(self.scale()),
            ("GET", None) if target == SLICES => Ok(self.slices()),
            _ => Err(403),
        };
        if let Some(code) = response.as_ref().err().filter(|code| **code != 409) {
            self.refused.push(format!("{pod}: {} {target}: {code}", head.method));
        }
        response
    }

    fn scale(&self) -> Value {
        let spec = if self.replicas == 0 { json!({}) } else { json!({"replicas": self.replicas}) };
        json!({"kind": "Scale", "spec": spec, "status": {"replicas": self.endpoints.len()}})
    }

    /// One slice for each pod, and one without endpoints, which Kubernetes writes as `null`.
    fn slices(&self) -> Value {
        let slice = |endpoints: Value| json!({"addressType": "IPv4", "endpoints": endpoints});
        let pods = self.endpoints.iter().map(|(pod, addresses)| {
            slice(json!([{"hostname": pod, "addresses": addresses, "conditions": {"ready": true}}]))
        });
        let items: Vec<Value> = pods.chain([slice(Value::Null)]).collect();
        json!({"kind": "EndpointSliceList", "items": items})
    }
}

impl Object {
    fn json(&self) -> Value {
        let mut object = json!({"metadata": {"resourceVersion": self.version.to_string()}});
        if !self.data.is_empty() {
            object["data"] = json!(self.data);
        }
        object
    }

    /// Applies a merge patch (RFC 7386). The first one with a precondition meets a conflict, as if
    /// somebody had changed a label just before.
    fn patch(&mut self, name: &str, patch: &Value) -> Result<Value, u16> {
        if let Some(expected) = patch["metadata"]["resourceVersion"].as_str() {
            self.version += u64::from(!std::mem::replace(&mut self.has_conflicted, true));
            if expected != self.version.to_string() {
                return Err(409);
            }
        }
        let mut data = self.data.clone();
        if patch.get("data") == Some(&Value::Null) {
            data.clear();
        }
        for (key, value) in patch["data"].as_object().into_iter().flatten() {
            let is_valid = key.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
            match value {
                Value::Null => data.remove(key),
                Value::String(text)
                    if is_valid && (!is_secret(name) || STANDARD.decode(text).is_ok()) =>
                {
                    data.insert(key.clone(), text.clone())
                }
                _ => return Err(422),
            };
        }
        self.version += u64::from(data != self.data);
        self.data = data;
        Ok(self.json())
    }
}
