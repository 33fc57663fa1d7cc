//! Settings of cluster discovery, and of the proxy mode that a surplus member falls back to.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use super::tls::Tls;
use crate::schema::settings;
use crate::stack::Stack;
use crate::value::{Bool, List, Millis, Secret, Text, Time};
use etcd_base::types::url::mask_login;

/// How the initial members of a cluster find each other.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Discovery {
    /// `--initial-cluster` lists the initial members.
    #[default]
    Static,
    /// v2 discovery: the initial members register in a directory of a service with API version 2.
    Url {
        /// The discovery URL, which names the cluster's directory in the discovery service.
        url: String,
        /// The HTTP proxy for reaching the discovery service; empty for none.
        proxy: String,
    },
    /// DNS SRV records list the initial members.
    Dns {
        /// The DNS domain whose SRV records list the members.
        domain: String,
        /// The suffix of the SRV service name.
        suffix: String,
    },
    /// v3 discovery: the initial members register as keys in another etcd.
    Registry(Box<Registry>),
}

/// The connection to the etcd that serves v3 discovery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registry {
    /// The token that identifies the cluster within the discovery service.
    pub token: String,
    /// The client endpoints of the discovery service.
    pub endpoints: Vec<String>,
    /// TLS files for connecting to the discovery service; `None` for plaintext.
    pub tls: Option<Tls>,
    /// Whether any certificate of the discovery service is accepted, without verification.
    pub insecure_skip_verify: bool,
    /// User name and password for the discovery service.
    pub user: Option<(String, Password)>,
    /// Timeout for connecting to the discovery service.
    pub dial_timeout: Duration,
    /// Timeout for one request to the discovery service.
    pub request_timeout: Duration,
    /// Idle time after which the connection to the discovery service is pinged.
    pub keepalive_time: Duration,
    /// Timeout for the discovery service's response to a keepalive ping.
    pub keepalive_timeout: Duration,
}

/// A password that `Debug` does not print.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Password(pub String);

impl fmt::Debug for Password {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Password(..)")
    }
}

/// A discovery URL without its login and its token, which is the last segment of the path. Whoever
/// knows the token can register as a member.
pub fn mask_discovery_url(url: &str) -> String {
    let url = mask_login(url);
    let host = url.find("://").map(|scheme| scheme + "://".len());
    let (scheme, rest) = url.split_at(host.unwrap_or_default());
    let path = rest.split(['?', '#']).next().unwrap_or_default();
    match path.trim_end_matches('/').rsplit_once('/') {
        Some((directory, _)) => format!("{scheme}{directory}/***"),
        None if host.is_some() || url.is_empty() => url,
        None => "***".to_owned(),
    }
}

settings! {
    pub(crate) struct DiscoveryFlags in Clustering {
        /// Discovery URL used to bootstrap the cluster, instead of --initial-cluster.
        url: String = Text("discovery", "") as URL;
        /// HTTP proxy for traffic to the discovery service.
        proxy: String = Text("discovery-proxy", "");
        /// DNS domain whose SRV records are used to bootstrap the cluster.
        domain: String = Text("discovery-srv", "") as DOMAIN;
        /// Suffix of the SRV service name that is queried.
        suffix: String = Text("discovery-srv-name", "");
        /// Discovery token of the cluster to bootstrap.
        token: String = Secret("discovery-token", "")
            .file_keys(&["discovery-config.token"]) as TOKEN;
        /// Endpoints of the etcd cluster that acts as the discovery service.
        endpoints: Vec<String> = List("discovery-endpoints", "")
            .file_keys(&["discovery-config.client.endpoints"]) as ENDPOINTS;
        /// Timeout for dialing the discovery service.
        dial_timeout: Duration = Time("discovery-dial-timeout", "2s")
            .file_keys(&["discovery-config.client.dial-timeout"]);
        /// Timeout for a request to the discovery service.
        request_timeout: Duration = Time("discovery-request-timeout", "5s")
            .file_keys(&["discovery-config.client.request-timeout"]);
        /// Interval between keepalive pings to the discovery service.
        keepalive_time: Duration = Time("discovery-keepalive-time", "2s")
            .file_keys(&["discovery-config.client.keepalive-time"]);
        /// Timeout for the discovery service's response to a keepalive ping.
        keepalive_timeout: Duration = Time("discovery-keepalive-timeout", "6s")
            .file_keys(&["discovery-config.client.keepalive-timeout"]);
        /// Disable TLS for the discovery service.
        insecure_transport: bool = Bool("discovery-insecure-transport", "true")
            .file_keys(&["discovery-config.client.secure.insecure-transport"]);
        /// Skip verification of the discovery service's certificate.
        insecure_skip_verify: bool = Bool("discovery-insecure-skip-tls-verify", "false")
            .file_keys(&["discovery-config.client.secure.insecure-skip-tls-verify"]);
        /// Client certificate for the discovery service.
        cert_file: Option<PathBuf> = Text("discovery-cert", "")
            .file_keys(&["discovery-config.client.secure.cert"]);
        /// Private key of --discovery-cert.
        key_file: Option<PathBuf> = Text("discovery-key", "")
            .file_keys(&["discovery-config.client.secure.key"]);
        /// CA bundle that verifies the discovery service's certificate.
        trusted_ca_file: Option<PathBuf> = Text("discovery-cacert", "")
            .file_keys(&["discovery-config.client.secure.cacert"]);
        /// User name for the discovery service.
        user: String = Text("discovery-user", "")
            .file_keys(&["discovery-config.client.auth.username"]);
        /// Password of --discovery-user.
        password: Password = Secret("discovery-password", "")
            .file_keys(&["discovery-config.client.auth.password"]) => |text| Ok(Password(text));
    }
}

impl From<DiscoveryFlags> for Discovery {
    fn from(flags: DiscoveryFlags) -> Self {
        if !flags.url.is_empty() {
            return Self::Url { url: flags.url, proxy: flags.proxy };
        }
        if !flags.domain.is_empty() {
            return Self::Dns { domain: flags.domain, suffix: flags.suffix };
        }
        if flags.endpoints.is_empty() {
            return Self::Static;
        }
        let DiscoveryFlags { cert_file, key_file, trusted_ca_file, .. } = flags;
        let tls = Tls { cert_file, key_file, trusted_ca_file, ..Tls::default() };
        Self::Registry(Box::new(Registry {
            token: flags.token,
            endpoints: flags.endpoints,
            tls: (!flags.insecure_transport || !tls.is_empty()).then_some(tls),
            insecure_skip_verify: flags.insecure_skip_verify,
            user: (!flags.user.is_empty()).then_some((flags.user, flags.password)),
            dial_timeout: flags.dial_timeout,
            request_timeout: flags.request_timeout,
            keepalive_time: flags.keepalive_time,
            keepalive_timeout: flags.keepalive_timeout,
        }))
    }
}

/// The value of `--proxy`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProxyMode {
    /// Proxy mode is off: the server is a cluster member.
    #[default]
    Off,
    /// The server is a proxy that refuses writes.
    Readonly,
    /// The server is a proxy that forwards reads and writes to the cluster.
    On,
}

settings! {
    /// Settings of a server that is a proxy of its cluster instead of a member.
    pub struct Proxying in Clustering {
        /// What etcd does if discovery finds that the cluster already has all its members: proxy
        /// (run as a proxy for the cluster) or exit. With --discovery-token, the default is exit.
        pub falls_back: bool = Text("discovery-fallback", "proxy").one_of(&["proxy", "exit"])
            as FALLBACK => |fallback| Ok(fallback == "proxy");
        /// Run as a proxy instead of a member. The proxy finds the cluster through
        /// --initial-cluster or discovery; readonly rejects writes.
        pub mode: ProxyMode = Text("proxy", "off").one_of(&["off", "readonly", "on"])
            => |mode| Ok(match mode.as_str() {
                "on" => ProxyMode::On,
                "readonly" => ProxyMode::Readonly,
                _ => ProxyMode::Off,
            });
        /// Interval in milliseconds at which a proxy refreshes its list of members.
        pub refresh_interval: Duration = Millis("proxy-refresh-interval", "30000");
        /// Timeout in milliseconds for a proxy to dial a member.
        pub dial_timeout: Duration = Millis("proxy-dial-timeout", "1000");
        /// Let a proxy serve clients without a certificate although its own certificate is from the
        /// built-in CAs. Everybody who can reach the proxy then has its access.
        pub allows_any_client: bool = Bool("proxy-insecure-allow-any-client", "false");
    }
}

impl Proxying {
    /// v3 discovery came with etcd 3.6, which has no proxy mode. So with it, a full cluster is an
    /// error unless the fallback is set explicitly.
    pub(super) fn with_fallback_for(mut self, discovery: &DiscoveryFlags, stack: &Stack) -> Self {
        self.falls_back &= discovery.endpoints.is_empty() || Self::FALLBACK.is_set(stack);
        self
    }
}
