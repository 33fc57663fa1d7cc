//! Finds the expiry of a server's certificate with a separate TLS handshake.

use std::time::Duration;

use rustls::pki_types::ServerName;

use etcd_base::types::clock::unix_time;
use etcd_base::types::url::Url;
use etcd_net::client::Client;
use etcd_net::transport::{connect_tcp, probe};
use etcd_pki::certs::CertificateInfo;

/// Timeout for connecting, and for the TLS handshake; then the certificate's expiry is "unknown".
const TIMEOUT: Duration = Duration::from_secs(2);
const DAY: i64 = 86_400;

/// When the certificate of the client's first endpoint expires, such as "in 29 days". `None` unless
/// the endpoint uses TLS over TCP.
pub(crate) async fn describe(client: &Client) -> Option<String> {
    tls_url(client)?;
    Some(served(client).await.map_or_else(|| "unknown".to_owned(), |it| in_words(it.not_after)))
}

fn tls_url(client: &Client) -> Option<&Url> {
    let url = &client.endpoints().first()?.url;
    (url.scheme.is_tls() && !url.scheme.is_unix()).then_some(url)
}

/// The certificate of the client's first endpoint. It is not verified here: the status request's
/// connection was, and only dates are read. Our client certificate is sent if the server requires
/// one.
pub(crate) async fn served(client: &Client) -> Option<CertificateInfo> {
    let url = tls_url(client)?;
    let host = url.host();
    let address = url.authority.as_str();
    let material = client.material();
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let name = ServerName::try_from(host.to_owned()).ok()?;
    let connecting = tokio::time::timeout(TIMEOUT, connect_tcp(address));
    let stream = connecting.await.ok()?.ok()?;
    let handshake = probe(stream, name, material, TIMEOUT).await.ok()?;
    CertificateInfo::from_der(address, handshake.chain.first()?).ok()
}

fn in_words(expiry: i64) -> String {
    let now = i64::try_from(unix_time().as_secs()).unwrap_or(i64::MAX);
    let left = expiry.saturating_sub(now);
    match (left, left / DAY) {
        (..0, _) => "EXPIRED".to_owned(),
        (_, 0) => "in less than a day".to_owned(),
        (_, 1) => "in 1 day".to_owned(),
        (_, days) => format!("in {days} days"),
    }
}
