//! The HTTP proxy of `--discovery-proxy`: it forwards plain requests, and tunnels TLS with CONNECT.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::PROXY_AUTHORIZATION;
use http::{HeaderValue, Request, Uri};

use rustls::ClientConfig;

use super::http::{server, system_tls_config};
use etcd_base::types::url::Url;
use etcd_net::transport::{Connection, dial, dial_over, request_tunnel};

pub(super) struct Proxy {
    url: Url,
    tls: Option<Arc<ClientConfig>>,
    login: Option<HeaderValue>,
}

impl Proxy {
    /// Parses `http://USER:PASSWORD@HOST:PORT`, in which only the host is required.
    pub(super) fn of(text: &str) -> Result<Self, String> {
        let (scheme, rest) = text
            .split_once("://")
            .filter(|(scheme, _)| scheme.starts_with("http"))
            .unwrap_or(("http", text));
        let rest = rest.trim_end_matches('/');
        let (user, authority) = match rest.rsplit_once('@') {
            Some((user, authority)) => (Some(user), authority),
            None => (None, rest),
        };
        // The error quotes only the host, since the full text may hold a password.
        let url = server(scheme, authority).map_err(|error| format!("{authority:?} {error}"))?;
        let tls = url.scheme.is_tls().then(system_tls_config).transpose()?;
        let login =
            user.map(|user| HeaderValue::from_str(&format!("Basic {}", STANDARD.encode(user))));
        let login = login.transpose().map_err(|error| error.to_string())?;
        tracing::info!("proxy-url" = %url, "running proxy with discovery");
        Ok(Self { url, tls, login })
    }

    async fn dial(&self) -> Result<Connection, String> {
        let dialled = dial(&self.url, self.tls.as_ref()).await;
        dialled.map_err(|error| format!("--discovery-proxy: {error}"))
    }

    /// Rewrites `request` to absolute form for the proxy, and connects to the proxy.
    pub(super) async fn pass_on(
        &self,
        to: &Url,
        request: &mut Request<String>,
    ) -> Result<Connection, String> {
        let whole = format!("{to}{}", request.uri());
        *request.uri_mut() = whole.parse::<Uri>().map_err(|error| format!("{whole}: {error}"))?;
        if let Some(login) = &self.login {
            request.headers_mut().insert(PROXY_AUTHORIZATION, login.clone());
        }
        self.dial().await
    }

    /// Opens a TLS connection to `to` through a CONNECT tunnel.
    pub(super) async fn tunnel(
        &self,
        to: &Url,
        tls: Option<&Arc<ClientConfig>>,
    ) -> Result<Connection, String> {
        let mut tunnel = self.dial().await?;
        let opened = request_tunnel(&mut tunnel, &to.authority, self.login.as_ref()).await;
        opened.map_err(|error| format!("--discovery-proxy {}: {error}", self.url))?;
        dial_over(tunnel, to, tls).await.map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxy_may_lack_its_scheme_and_port_and_have_a_user() {
        let read = |text| Proxy::of(text).map(|proxy| (proxy.url.to_string(), proxy.login));
        assert_eq!(read("h:3128"), Ok(("http://h:3128".into(), None)));
        assert_eq!(read("https://h/"), Ok(("https://h:443".into(), None)));
        let login = HeaderValue::from_static("Basic YTpi");
        assert_eq!(read("http://a:b@h"), Ok(("http://h:80".into(), Some(login))));
        let refused = read("http://a:secret@h:x:1/path").unwrap_err();
        assert!(!refused.contains("secret"), "{refused}");
    }
}
