//! Prints a `hint:` line with cause and remedy for each unreachable endpoint. etcd's own error text
//! says only that the deadline was exceeded.

use std::io::ErrorKind;
use std::time::Duration;

use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tonic::Status;

use etcd_base::types::pki_files::DEFAULT_DIR;
use etcd_net::client::retry::is_connection_failure;
use etcd_net::client::{Client, Endpoint, Failed};
use etcd_net::transport::{
    CertificateAlert, DialError, HandshakeFailure, VerifyFailure, connect_tcp, probe,
    speaks_plaintext,
};

/// Timeout for probing whether a server speaks TLS or plaintext.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// Prints the hints if `status` is a transport failure rather than an error from a server.
pub(crate) async fn print_hints(client: &Client, status: &Status) {
    if !is_connection_failure(status) {
        return;
    }
    for failed in client.unreached() {
        let (reason, advice) = of_failure(&failed, client.shows_certificate()).await;
        eprintln!("hint: {}: {reason}; {advice}", failed.endpoint.text);
    }
}

/// Why an endpoint was not reached, and what to do about it.
pub(crate) async fn of_failure(failed: &Failed, has_certificate: bool) -> (String, String) {
    let Some(error) = &failed.error else {
        return of_silence(&failed.endpoint).await;
    };
    match error.handshake() {
        Some(HandshakeFailure::Closed) if is_plaintext(&failed.endpoint).await => plaintext(),
        Some(error) => of_handshake(error, has_certificate),
        None if matches!(**error, DialError::NotHttp2 { .. })
            && speaks_tls(&failed.endpoint).await =>
        {
            encrypted()
        }
        None => of_connection(error),
    }
}

/// A member opens its client port at startup, but serves it only once it has a quorum.
async fn of_silence(endpoint: &Endpoint) -> (String, String) {
    let connected = if endpoint.url.scheme.is_unix() {
        Ok(Ok(()))
    } else {
        let connecting = async { connect_tcp(&endpoint.url.address()).await.map(drop) };
        tokio::time::timeout(PROBE_TIMEOUT, connecting).await
    };
    match connected {
        Ok(Ok(())) => hint(
            "the server accepts connections, but does not respond",
            "a member that is starting waits for a quorum: check that the other members are \
             running, and read this member's log",
        ),
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => refused(),
        _ => hint(
            "no response within the dial timeout",
            "check that the server's machine is up and that no firewall blocks the connection",
        ),
    }
}

fn refused() -> (String, String) {
    hint(
        "nothing listens there",
        "start the server, or compare the endpoint with its --listen-client-urls",
    )
}

fn hint(reason: &str, advice: &str) -> (String, String) {
    (reason.to_owned(), advice.to_owned())
}

fn of_connection(error: &DialError) -> (String, String) {
    match error {
        DialError::Connect { source, .. } if source.kind() == ErrorKind::ConnectionRefused => {
            refused()
        }
        DialError::Connect { source, .. } => (
            source.to_string(),
            "check that the endpoint has the server's correct address".to_owned(),
        ),
        DialError::NotHttp2 { .. } => hint(
            "the service at this endpoint is not etcd",
            "check that the endpoint uses the server's client port",
        ),
        other => (
            other.to_string(),
            "use the server's DNS name or IP address in the endpoint".to_owned(),
        ),
    }
}

fn encrypted() -> (String, String) {
    let packaged = std::fs::read_dir(DEFAULT_DIR);
    if packaged.is_err_and(|error| error.kind() == ErrorKind::PermissionDenied) {
        return hint(
            &format!(
                "the server expects TLS, and this user has no permission to read the \
                 certificates in {DEFAULT_DIR}"
            ),
            "use sudo, or get your own certificate, which etcdctl then uses automatically: etcd \
             join $(sudo etcd cert token create --role administrator --name $USER)",
        );
    }
    hint(
        "the server expects TLS, and the endpoint is plaintext",
        "write https:// in the endpoint, and pass the server's CA with --cacert",
    )
}

fn plaintext() -> (String, String) {
    hint("the server speaks plaintext on this port", "write http:// in the endpoint")
}

fn of_handshake(error: HandshakeFailure, has_certificate: bool) -> (String, String) {
    match error {
        HandshakeFailure::Plaintext => plaintext(),
        HandshakeFailure::Untrusted(why) => of_distrust(why),
        HandshakeFailure::Certificate(_) if !has_certificate => hint(
            "the server demands a client certificate",
            "pass a client certificate with --cert and --key",
        ),
        HandshakeFailure::Certificate(alert) => of_alert(alert),
        HandshakeFailure::Incompatible(word) => (
            format!(
                "etcdctl and the server have no protocol version, cipher suite or kind of \
                certificate in common ({word})"
            ),
            "check the server's --tls-min-version and --cipher-suites, and the key type of its \
             certificate"
                .to_owned(),
        ),
        HandshakeFailure::Closed => hint(
            "the server closes the connection during the handshake",
            "check the server's log; if the server does not use TLS, write http:// in the endpoint",
        ),
        HandshakeFailure::Silent => hint(
            "the server does not respond during the handshake",
            "another service may be listening on that port: check the endpoint's port",
        ),
        HandshakeFailure::Other(why) => (why, "check the server's log for the reason".to_owned()),
    }
}

fn of_distrust(why: VerifyFailure) -> (String, String) {
    match why {
        VerifyFailure::UnknownIssuer => hint(
            "the server's certificate is from a CA that is not trusted here",
            "pass the CA's certificate with --cacert (`etcd init` names that file ca.crt)",
        ),
        VerifyFailure::Expired => hint(
            "the server's certificate has expired",
            "renew the certificate on the server (`etcd cert renew`), or check this machine's \
             clock",
        ),
        VerifyFailure::NotYetValid => {
            hint("the server's certificate is not valid yet", "check the clocks of both machines")
        }
        VerifyFailure::Name(names) if names.is_empty() => hint(
            "the server's certificate is not valid for the endpoint's host",
            "use a name from the server's certificate in the endpoint",
        ),
        VerifyFailure::Name(names) => (
            format!("the server's certificate is for {}", names.join(", ")),
            "use one of those names in the endpoint, or add the endpoint's host to the \
             certificate (`etcd cert renew server --san`)"
                .to_owned(),
        ),
        VerifyFailure::Revoked => hint(
            "the server's certificate was revoked",
            "issue a new certificate for the server (`etcd cert issue`)",
        ),
        VerifyFailure::Other(why) => {
            (why, "`etcd cert verify` checks the certificate in detail".to_owned())
        }
    }
}

/// The hint for a TLS alert with which the server rejected our client certificate.
fn of_alert(alert: CertificateAlert) -> (String, String) {
    match alert {
        CertificateAlert::UnknownCa => hint(
            "the server does not trust the CA of --cert",
            "have a client certificate issued by the cluster's CA (`etcd cert issue`)",
        ),
        CertificateAlert::Expired => hint(
            "the certificate in --cert has expired",
            "renew the certificate (`etcd cert renew`), or check the clocks of both machines",
        ),
        CertificateAlert::Revoked => hint(
            "the certificate in --cert was revoked",
            "get a new client certificate (`etcd cert issue`)",
        ),
        CertificateAlert::Unsupported => hint(
            "the certificate in --cert lacks clientAuth, or was issued only for a server",
            "get a client certificate with the extended key usage clientAuth (`etcd cert issue`)",
        ),
        CertificateAlert::Required => hint(
            "the server demands a client certificate from a specific CA, and --cert is from \
             another CA",
            "get a client certificate from the cluster's CA (`etcd cert issue`)",
        ),
        other => (
            format!("the server refuses the certificate in --cert ({other})"),
            "search the server's log for `rejected connection`, or check the certificate with \
             `etcd cert verify --pair CERT KEY`"
                .to_owned(),
        ),
    }
}

async fn connect(endpoint: &Endpoint) -> Option<TcpStream> {
    if endpoint.url.scheme.is_unix() {
        return None;
    }
    let connecting = connect_tcp(&endpoint.url.authority);
    tokio::time::timeout(PROBE_TIMEOUT, connecting).await.ok()?.ok()
}

async fn is_plaintext(endpoint: &Endpoint) -> bool {
    match connect(endpoint).await {
        Some(stream) => speaks_plaintext(stream, PROBE_TIMEOUT).await,
        None => false,
    }
}

async fn speaks_tls(endpoint: &Endpoint) -> bool {
    let Ok(name) = ServerName::try_from(endpoint.url.host().to_owned()) else { return false };
    let Some(stream) = connect(endpoint).await else { return false };
    let handshake = probe(stream, name, None, PROBE_TIMEOUT).await;
    handshake.is_ok_and(|handshake| !handshake.chain.is_empty())
}
