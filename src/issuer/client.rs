use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Uri};
use tonic::{Code, Status};
use tower::service_fn;

use super::issuer_file::IssuerAddress;
use super::records::Role;
use super::token::Token;
use super::{MAX_RESPONSE_BYTES, renewal_text, report_text};
use crate::certs::{CertificateInfo, Key, Leaf, Purpose, Request};
use crate::proto::enrol::issuer_client::IssuerClient;
use crate::proto::enrol::{
    Credential, EnrolRequest, FollowRequest, RegisterRequest, RenewRequest, Trust,
};
use crate::transport::{TlsError, dial, pinned};
use crate::types::hash::sha256;
use crate::types::url::Url;

/// Timeout for connecting, and for each call.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum IssuerError {
    /// No issuer is reachable, or its certificate does not lead to the pinned root.
    #[error("no issuer is reached: {0}")]
    Unreachable(String),
    #[error("the issuer refuses: {0}")]
    Refused(String),
    #[error("not yet: {0}")]
    Later(String),
    /// The response is malformed or does not match the request.
    #[error("the issuer's response cannot be used: {0}")]
    BadResponse(String),
    /// A local certificate or key is unusable.
    #[error(transparent)]
    Certs(#[from] crate::certs::CertError),
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// A private key, which never leaves this machine, and the names for its certificate.
pub struct CertificateRequest {
    pub key: Key,
    /// The requested certificate. Only its names and purpose count; the issuer decides the rest.
    pub leaf: Leaf,
}

/// The result of enrolling with a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Enrolled {
    /// One PEM chain for each requested key, in the order of the requests.
    pub certificates: Vec<String>,
    pub trust: Trust,
    /// The cluster's client URLs; empty if the issuer does not know them.
    pub client_urls: Vec<String>,
}

/// The gRPC client of the issuer. It sends nothing unless the issuer's chain leads to the pinned
/// root.
pub struct EnrolClient {
    root: Vec<u8>,
    issuer: IssuerClient<Channel>,
}

impl EnrolClient {
    /// Creates a client that connects on its first call, trying the URLs in order. Needs a tokio
    /// runtime.
    pub fn of(address: &IssuerAddress) -> Result<Self, IssuerError> {
        let (tls, issuers) = (pinned(&address.pin())?, Arc::new(address.issuers.clone()));
        let connector = service_fn(move |_: Uri| {
            let (tls, issuers) = (Arc::clone(&tls), Arc::clone(&issuers));
            async move {
                let mut errors = Vec::new();
                for url in issuers.iter() {
                    match tokio::time::timeout(REQUEST_TIMEOUT, dial(url, Some(&tls))).await {
                        Ok(Ok(connection)) => return Ok(TokioIo::new(connection)),
                        Ok(Err(error)) => errors.push(explain(url, &error.to_string())),
                        Err(_) => errors.push(format!("{url} does not respond")),
                    }
                }
                Err(std::io::Error::other(errors.join("; ")))
            }
        });
        let channel = Channel::builder(Uri::from_static("http://issuer"))
            .timeout(REQUEST_TIMEOUT)
            .connect_with_connector_lazy(connector);
        let issuer = IssuerClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
        Ok(Self { root: address.root.clone(), issuer })
    }

    /// Redeems a token for certificates: server and peer for a member, or one for a client.
    /// Verifies that the response matches the keys and the pin.
    pub async fn enrol(
        &mut self,
        token: &Token,
        wanted: &[CertificateRequest],
    ) -> Result<Enrolled, IssuerError> {
        let mut request =
            EnrolRequest { credential: Some(credential(token)), ..EnrolRequest::default() };
        for CertificateRequest { key, leaf } in wanted {
            *match leaf.purpose {
                Purpose::Server => &mut request.server,
                Purpose::Peer => &mut request.peer,
                Purpose::Client => &mut request.client,
            } = Request::make(leaf, key)?;
        }
        let response = self.issuer.enrol(request).await.map_err(|status| classify(&status))?;
        let response = response.into_inner();
        let trust = self.trust(response.trust.clone(), token.role)?;
        let mut certificates = Vec::new();
        for CertificateRequest { key, leaf } in wanted {
            let certificate = match leaf.purpose {
                Purpose::Server => &response.server,
                Purpose::Peer => &response.peer,
                Purpose::Client => &response.client,
            };
            check_key(certificate, key)?;
            certificates.push(certificate.clone());
        }
        Ok(Enrolled { certificates, trust, client_urls: response.client_urls })
    }

    fn trust(&self, message: Option<Trust>, role: Role) -> Result<Trust, IssuerError> {
        let invalid = |text: &str| IssuerError::BadResponse(text.to_owned());
        let message = message.ok_or_else(|| invalid("it names no CA"))?;
        let roots = CertificateInfo::from_pem("the root", &message.root)?;
        // During a CA rotation there are two roots, and the pinned one may be either.
        if !roots.iter().any(|info| sha256(&info.spki) == self.root) {
            return Err(invalid("its root is another than is known here"));
        }
        read_trust(message, role == Role::Member)
    }

    /// Reports which version (`generation`) of the trust bundle a member has, and returns the
    /// issuer's bundle if that differs. `certificates` are the member's in DER, and `key`, which
    /// signs the report, belongs to the first. Without certificates nothing is reported.
    pub async fn follow(
        &mut self,
        (member, generation): (u64, u64),
        certificates: &[Vec<u8>],
        key: Option<&Key>,
    ) -> Result<Option<Trust>, IssuerError> {
        let parts: Vec<&[u8]> = certificates.iter().map(Vec::as_slice).collect();
        let text = report_text(member, generation, &parts);
        let signature = key.map(|key| key.sign(&text)).transpose()?.unwrap_or_default();
        let request = FollowRequest {
            generation,
            member_id: member,
            certificates: certificates.iter().cloned().map(Into::into).collect(),
            signature: signature.into(),
        };
        let response = self.issuer.follow(request).await.map_err(|status| classify(&status))?;
        // The TLS handshake has checked the pinned root, so accept the trust bundle even with a new
        // root.
        response.into_inner().trust.map(|message| read_trust(message, true)).transpose()
    }

    /// Registers this machine as a learner, and returns the value for `--initial-cluster`. Fails
    /// with [`IssuerError::Later`] while another machine is joining.
    pub async fn register(&mut self, token: &Token, peers: &[Url]) -> Result<String, IssuerError> {
        let peer_urls = peers.iter().map(ToString::to_string).collect();
        let request = RegisterRequest { credential: Some(credential(token)), peer_urls };
        let response = self.issuer.register(request).await.map_err(|status| classify(&status))?;
        Ok(response.into_inner().initial_cluster)
    }

    /// Renews the certificate `pem` for the key `new`. The request is signed with its current key,
    /// `old`.
    pub async fn renew(&mut self, pem: &str, old: &Key, new: &Key) -> Result<String, IssuerError> {
        let info = CertificateInfo::from_pem("the certificate", pem)?;
        let invalid = |text: &str| IssuerError::BadResponse(text.to_owned());
        let info = info.first().ok_or_else(|| invalid("there is no certificate to renew"))?;
        let purpose = match (info.serves, info.connects) {
            (true, true) => Purpose::Peer,
            (true, false) => Purpose::Server,
            _ => Purpose::Client,
        };
        let (common_name, hosts) = (info.common_name.clone(), info.hosts.clone());
        // The issuer copies everything from the old certificate; of the CSR only the key counts.
        let validity =
            crate::certs::Validity { from: Duration::ZERO, until: Duration::from_secs(1) };
        let request = Request::make(&Leaf { common_name, hosts, purpose, validity }, new)?;
        let signature = old.sign(&renewal_text(&info.der, &request))?;
        let (certificate, signature) = (info.der.clone().into(), signature.into());
        let request = RenewRequest { certificate, request, signature };
        let response = self.issuer.renew(request).await.map_err(|status| classify(&status))?;
        let certificate = response.into_inner().certificate;
        check_key(&certificate, new)?;
        Ok(certificate)
    }
}

/// Validates the PEM certificates of a trust bundle from the issuer.
pub(super) fn read_trust(message: Trust, of_member: bool) -> Result<Trust, IssuerError> {
    CertificateInfo::from_pem("the root", &message.root)?;
    if of_member {
        CertificateInfo::from_pem("the CA of clients", &message.client_authority)?;
        CertificateInfo::from_pem("the CA of members", &message.peer_authority)?;
    }
    Ok(message)
}

fn credential(token: &Token) -> Credential {
    Credential { id: token.id.clone(), secret: token.secret.to_vec().into() }
}

fn check_key(certificate: &str, key: &Key) -> Result<(), IssuerError> {
    let info = CertificateInfo::from_pem("the new certificate", certificate)?;
    match info.first() {
        Some(info) if info.public_key == key.public() => Ok(()),
        _ => Err(IssuerError::BadResponse("the certificate is for another key".to_owned())),
    }
}

fn explain(url: &Url, error: &str) -> String {
    if error.contains("UnknownIssuer") || error.contains("NotValidForName") {
        return format!(
            "{url} is not the issuer that is known here: what it shows does not lead to the pinned \
             root ({error}); nothing was sent to it"
        );
    }
    format!("{url}: {error}")
}

fn classify(status: &Status) -> IssuerError {
    let message = status.message().to_owned();
    match status.code() {
        // A busy or rate-limiting issuer has not judged the request, so it can be retried.
        Code::Aborted | Code::ResourceExhausted => IssuerError::Later(message),
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown => {
            // tonic hides the connection error one or two sources deep.
            let mut causes = vec![message];
            let mut cause = std::error::Error::source(status);
            while let Some(found) = cause {
                causes.push(found.to_string());
                cause = found.source();
            }
            causes.dedup();
            IssuerError::Unreachable(causes.last().cloned().unwrap_or_default())
        }
        _ => IssuerError::Refused(message),
    }
}

impl IssuerAddress {
    pub fn of(token: &Token) -> Self {
        Self { issuers: token.issuers.clone(), root: token.root.clone(), generation: 0 }
    }

    /// This machine's source address towards the issuer, at which others in the same network reach
    /// it. Connecting a UDP socket sends nothing.
    pub fn own_address(&self) -> Option<IpAddr> {
        self.issuers.iter().find_map(|url| {
            let any: SocketAddr = if url.host().contains(':') {
                (std::net::Ipv6Addr::UNSPECIFIED, 0).into()
            } else {
                (std::net::Ipv4Addr::UNSPECIFIED, 0).into()
            };
            let socket = UdpSocket::bind(any).ok()?;
            socket.connect(url.address()).ok()?;
            Some(socket.local_addr().ok()?.ip())
        })
    }
}
