//! The few calls to the Kubernetes API that a pod makes, with its service account. Errors are texts
//! for the operator.
//!
//! The `kube` crate would add the types of the whole API and a second TLS configuration.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, RETRY_AFTER};
use http::{Method, Request, StatusCode};
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::Instant;

use etcd_base::types::go_formats::nil_as_empty;
use etcd_base::types::url::Url;
use etcd_config::{Config, Tls, TlsLimits};
use etcd_net::transport::{Material, dial, http_client};

const TIMEOUT: Duration = Duration::from_secs(3);
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);

pub(crate) struct Api {
    url: Url,
    service_account_dir: PathBuf,
    pub(crate) namespace: String,
    /// The end of the pause that a `Retry-After` has demanded (RFC 9110, section 10.2.3).
    not_before: Mutex<Instant>,
    outages: AtomicU64,
}

/// A ConfigMap, or a Secret with its values in base64.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Object {
    #[serde(skip)]
    path: String,
    metadata: Metadata,
    #[serde(deserialize_with = "nil_as_empty")]
    pub(crate) data: BTreeMap<String, String>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    resource_version: String,
}

impl Object {
    pub(crate) fn version(&self) -> &str {
        &self.metadata.resource_version
    }
}

/// New values for keys of an [`Object`]; `None` deletes a key.
pub(crate) type Changes = BTreeMap<String, Option<String>>;

/// What is read of a Scale, an EndpointSliceList and a Status.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Response {
    spec: ScaleSpec,
    items: Option<Vec<EndpointSlice>>,
    message: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ScaleSpec {
    replicas: u32,
}

#[derive(Deserialize)]
struct EndpointSlice {
    endpoints: Option<Vec<Endpoint>>,
}

#[derive(Deserialize)]
struct Endpoint {
    hostname: Option<String>,
    #[serde(deserialize_with = "nil_as_empty")]
    addresses: Vec<IpAddr>,
}

impl Api {
    pub(crate) fn open(config: &Config) -> Result<Self, String> {
        let variable = |name: &str| std::env::var(format!("KUBERNETES_SERVICE_{name}")).ok();
        let port = variable("PORT").and_then(|port| port.parse().ok());
        let (host, port) = variable("HOST").zip(port).ok_or(
            "--statefulset works only in a pod: KUBERNETES_SERVICE_HOST and \
             KUBERNETES_SERVICE_PORT do not contain the address of the Kubernetes API",
        )?;
        let service_account_dir = config.statefulset.service_account_dir.clone();
        let namespace = read(&service_account_dir, "namespace")?;
        Ok(Self {
            url: Url::https(&host, port),
            service_account_dir,
            namespace,
            not_before: Mutex::new(Instant::now()),
            outages: AtomicU64::new(0),
        })
    }

    /// Counts the calls that got no verdict. While that stays the same, polling misses no change.
    pub(crate) fn outages(&self) -> u64 {
        self.outages.load(Ordering::Relaxed)
    }

    pub(crate) async fn replicas(&self, statefulset: &str) -> Result<u32, String> {
        let namespace = &self.namespace;
        let path = format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{statefulset}/scale");
        Ok(self.call::<Response>(&path, None).await?.spec.replicas)
    }

    /// The addresses of the pods of a headless Service, by their host names.
    pub(crate) async fn hosts(
        &self,
        service: &str,
    ) -> Result<BTreeMap<String, Vec<IpAddr>>, String> {
        let path = format!(
            "/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices\
             ?labelSelector=kubernetes.io%2Fservice-name%3D{service}",
            self.namespace
        );
        let slices = self.call::<Response>(&path, None).await?.items.into_iter().flatten();
        let mut hosts = BTreeMap::<_, Vec<_>>::new();
        for endpoint in slices.filter_map(|slice| slice.endpoints).flatten() {
            if let Some(hostname) = endpoint.hostname {
                hosts.entry(hostname).or_default().extend(endpoint.addresses);
            }
        }
        Ok(hosts)
    }

    /// Reads one of the `configmaps` or `secrets`.
    pub(crate) async fn get(&self, resource: &str, name: &str) -> Result<Object, String> {
        let path = format!("/api/v1/namespaces/{}/{resource}/{name}", self.namespace);
        let object = self.call(&path, None).await?;
        Ok(Object { path, ..object })
    }

    /// Changes an object by a JSON merge patch (RFC 7396), unless it has changed since it was read.
    pub(crate) async fn patch(&self, object: &Object, changes: &Changes) -> Result<(), String> {
        let version = &object.metadata.resource_version;
        let patch = json!({ "metadata": { "resourceVersion": version }, "data": changes });
        self.call::<Object>(&object.path, Some(patch.to_string())).await.map(drop)
    }

    /// Whether a claim has a volume.
    pub(crate) async fn is_bound(&self, claim: &str) -> Result<bool, String> {
        let path = format!("/api/v1/namespaces/{}/persistentvolumeclaims/{claim}", self.namespace);
        let claim: Value = self.call_or_default(&path, None, &[StatusCode::NOT_FOUND]).await?;
        Ok(claim.pointer("/status/phase").is_some_and(|phase| phase == "Bound"))
    }

    async fn call<T: DeserializeOwned + Default>(
        &self,
        path: &str,
        patch: Option<String>,
    ) -> Result<T, String> {
        self.call_or_default(path, patch, &[]).await
    }

    /// A status among `absent` gives the default.
    async fn call_or_default<T: DeserializeOwned + Default>(
        &self,
        path: &str,
        patch: Option<String>,
        absent: &[StatusCode],
    ) -> Result<T, String> {
        let method = if patch.is_some() { Method::PATCH } else { Method::GET };
        let exchange = self.exchange(&method, path, patch.unwrap_or_default());
        let response = http_client::with_timeout(Some(TIMEOUT), exchange).await;
        let is_verdict = |status: &StatusCode| {
            status.is_success()
                || [StatusCode::NOT_FOUND, StatusCode::CONFLICT, StatusCode::FORBIDDEN]
                    .contains(status)
        };
        if !response.as_ref().is_ok_and(|(status, _)| is_verdict(status)) {
            self.outages.fetch_add(1, Ordering::Relaxed);
        }
        let parse = |(status, body): (StatusCode, Vec<u8>)| {
            if status.is_success() {
                return serde_json::from_slice(&body).map_err(|error| error.to_string());
            }
            let message = serde_json::from_slice::<Response>(&body).unwrap_or_default().message;
            absent.contains(&status).then(T::default).ok_or_else(|| format!("{status}: {message}"))
        };
        response
            .and_then(parse)
            .map_err(|error| format!("Kubernetes API: {method} {}{path}: {error}", self.url))
    }

    /// The kubelet replaces the token and the CA certificates, so each call reads them anew.
    async fn exchange(
        &self,
        method: &Method,
        path: &str,
        body: String,
    ) -> Result<(StatusCode, Vec<u8>), String> {
        if Instant::now() < *self.not_before.lock() {
            return Err(
                "the request was not sent, because the Kubernetes API server has requested a \
                 pause with Retry-After"
                    .to_owned(),
            );
        }
        let trusted_ca_file = Some(self.service_account_dir.join("ca.crt"));
        let tls = Material::load(&Tls { trusted_ca_file, ..Tls::default() }, &TlsLimits::default());
        let tls = tls.and_then(|material| material.client_config(false));
        let mut tls = tls.map_err(|error| error.to_string())?;
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, &self.url.authority)
            .header(AUTHORIZATION, format!("Bearer {}", read(&self.service_account_dir, "token")?))
            .header(CONTENT_TYPE, "application/merge-patch+json")
            .body(body)
            .map_err(|error| error.to_string())?;
        let connection = dial(&self.url, Some(&Arc::new(tls))).await;
        let connection = connection.map_err(|error| error.to_string())?;
        let (head, body) = http_client::fetch(connection, request).await?.into_parts();
        let seconds = head.headers.get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse().ok());
        if let Some(pause) = seconds.map(Duration::from_secs) {
            *self.not_before.lock() = Instant::now() + pause.min(MAX_RETRY_AFTER);
        }
        Ok((head.status, body))
    }
}

fn read(dir: &Path, name: &str) -> Result<String, String> {
    let path = dir.join(name);
    std::fs::read_to_string(&path).map(|text| text.trim().to_owned()).map_err(|error| {
        format!(
            "cannot read {}: {error}; --statefulset needs a pod with automountServiceAccountToken",
            path.display()
        )
    })
}
