//! The HTTP/1.1 client for v2 discovery services.

use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode};

use rustls::ClientConfig;

use super::DiscoveryError;
use super::proxy::Proxy;
use etcd_base::types::url::{Url, mask_logins};
use etcd_config::{Tls, TlsLimits, mask_discovery_url};
use etcd_net::client::v2;
use etcd_net::transport::{Material, dial, http_client};

/// The former public discovery service, which tutorials still name.
const PUBLIC_SERVICE: &str = "discovery.etcd.io";
const EXAMPLE: &str = "write http://HOST:2379/v2/keys/discovery/TOKEN";

/// A discovery URL, with the TLS configuration and proxy for reaching it.
pub(super) struct Service {
    url: Url,
    path: String,
    tls: Option<Arc<ClientConfig>>,
    proxy: Option<Proxy>,
}

pub(super) struct HttpResponse {
    pub(super) status: StatusCode,
    /// The `X-Etcd-Index` header of the response.
    pub(super) index: i64,
    pub(super) body: Vec<u8>,
}

impl Service {
    /// Parses a discovery URL, and `proxy` unless it is empty.
    pub(super) fn of(text: &str, proxy: &str) -> Result<Self, DiscoveryError> {
        let bad = |why: &str| {
            let reason = format!("{:?} {why}", mask_discovery_url(text));
            DiscoveryError::BadEndpoint(mask_logins(&reason).into())
        };
        let (scheme, rest) =
            text.split_once("://").ok_or_else(|| bad(&format!("is not a URL; {EXAMPLE}")))?;
        let (authority, path) = match rest.find('/') {
            Some(at) => rest.split_at(at),
            None => (rest, ""),
        };
        let path = path.trim_end_matches('/').to_owned();
        if path.is_empty() {
            return Err(bad(&format!("names no token; {EXAMPLE}")));
        }
        let url = server(scheme, authority).map_err(|error| bad(&error))?;
        let tls = url.scheme.is_tls().then(system_tls_config).transpose();
        let proxy = Some(proxy).filter(|proxy| !proxy.is_empty()).map(Proxy::of).transpose();
        let proxy = proxy.map_err(DiscoveryError::Proxy)?;
        Ok(Self { url, path, tls: tls.map_err(|error| bad(&error))?, proxy })
    }

    pub(super) fn root(&self) -> &Url {
        &self.url
    }

    /// Whether the host is `discovery.etcd.io`, which is gone unless an operator serves that name.
    pub(super) fn is_public_service(&self) -> bool {
        self.url.host() == PUBLIC_SERVICE
    }

    /// Sends a request for a path below the discovery URL. The timeout is `None` for long polls.
    pub(super) async fn request(
        &self,
        method: Method,
        below: &str,
        form: Option<String>,
        limit: Option<Duration>,
    ) -> Result<HttpResponse, String> {
        http_client::with_timeout(limit, self.exchange(method, below, form)).await
    }

    async fn exchange(
        &self,
        method: Method,
        below: &str,
        form: Option<String>,
    ) -> Result<HttpResponse, String> {
        let head = v2::request_head(method, &self.url, &format!("{}{below}", self.path));
        let mut request = v2::request(head, None, form.map(|form| (v2::FORM, form)))?;
        let stream = match &self.proxy {
            Some(proxy) if self.tls.is_some() => proxy.tunnel(&self.url, self.tls.as_ref()).await?,
            Some(proxy) => proxy.pass_on(&self.url, &mut request).await?,
            None => dial(&self.url, self.tls.as_ref()).await.map_err(|error| error.to_string())?,
        };
        let (head, body) = http_client::fetch(stream, request).await?.into_parts();
        let index = v2::index(&head.headers).unwrap_or_default();
        Ok(HttpResponse { status: head.status, index, body })
    }
}

/// Parses the host of a URL, adding the scheme's default port if there is none.
pub(super) fn server(scheme: &str, authority: &str) -> Result<Url, String> {
    let port = if scheme == "https" { 443 } else { 80 };
    let has_port = authority.rsplit(']').next().is_some_and(|rest| rest.contains(':'));
    let port = if has_port { String::new() } else { format!(":{port}") };
    Url::parse(&format!("{scheme}://{authority}{port}"))
        .map_err(|error| format!("is not a URL: {error}"))
}

/// A TLS client configuration with the system's roots: the service is unrelated to the cluster's
/// CA.
pub(super) fn system_tls_config() -> Result<Arc<ClientConfig>, String> {
    let material = Material::load(&Tls::default(), &TlsLimits::default());
    let material = material.map_err(|error| error.to_string())?;
    let mut config = material.client_config(false).map_err(|error| error.to_string())?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_a_service_and_a_token() {
        let service = Service::of("http://h/v2/keys/d/t/", "").unwrap();
        assert_eq!(
            (service.url.to_string(), service.path.as_str()),
            ("http://h:80".into(), "/v2/keys/d/t")
        );
        for bad in ["h:1/t", "http://h:1", "http://h:1/", "ftp://h/t"] {
            assert!(matches!(Service::of(bad, ""), Err(DiscoveryError::BadEndpoint(_))), "{bad}");
        }
        assert!(Service::of("https://discovery.etcd.io/t", "").unwrap().is_public_service());
    }
}
