//! The gRPC client of the issuers.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use prost::Message;
use tonic::transport::{Channel, Uri};
use tonic::{Code, Response, Status};
use tower::service_fn;

use super::addresses::parse_issuers;
use super::issuer_file::IssuerAddress;
use super::policy::NEEDS_MASTER_KEY;
use super::records::Role;
use super::token::Token;
use super::{
    MAX_RESPONSE_BYTES, admin_text, dismissal_text, enrolment_text, leave_text, renewal_text,
};
use crate::certs::{CaFile, CertificateInfo, Files, Key, Leaf, Purpose, Request, Validity};
use etcd_base::types::hash::sha256;
use etcd_base::types::url::Url;
use etcd_base::types::version::too_old;
use etcd_config::Policy;
use etcd_net::client::retry::is_connection_failure;
use etcd_net::transport::{
    DialError, HandshakeFailure, Pin, TlsError, VerifyFailure, dial, pinned,
};
use etcd_proto::enrol::departure_client::DepartureClient;
use etcd_proto::enrol::dismissal_client::DismissalClient;
use etcd_proto::enrol::issuer_client::IssuerClient;
use etcd_proto::enrol::policies_client::PoliciesClient;
use etcd_proto::enrol::{
    Applicant, Credential, DismissRequest, DismissResponse, Dismissed, EnrolRequest, FollowAnswer,
    FollowRequest, Member, PresentCertificate, RegisterRequest, RenewAnswer, RenewRequest, Trust,
};

/// Timeout for connecting, after which the next issuer is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(4);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum IssuerError {
    /// No issuer is reachable, or its certificate does not lead to the pinned root.
    #[error("no issuer is reachable: {0}")]
    Unreachable(String),
    #[error("the issuer refuses: {0}")]
    Refused(String),
    #[error("the cluster encrypts its data, and this machine has no master key (--encryption-key)")]
    NeedsMasterKey,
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

impl IssuerError {
    /// The error of one issuer, without the claim that no other is reachable.
    pub fn reason(&self) -> String {
        match self {
            Self::Unreachable(reason) => reason.clone(),
            other => other.to_string(),
        }
    }
}

/// A private key, which never leaves this machine, and the names for its certificate.
pub struct CertificateRequest {
    pub key: Key,
    /// The requested certificate. Only its names and purpose count; the issuer decides the rest.
    pub leaf: Leaf,
    /// The certificate that is to be replaced, whose names the issuer keeps, and its key.
    pub old_certificate: Option<CertificateInfo>,
    pub old_key: Option<Key>,
    /// For a client in a member's directory: the member's peer certificate and its key. The new
    /// certificate then belongs to that machine.
    pub machine: Option<(CertificateInfo, Key)>,
}

/// The result of enrolling with a token.
pub struct Enrolled {
    /// One PEM chain for each requested key, in the order of the requests.
    pub certificates: Vec<String>,
    pub trust: Trust,
    /// The cluster's client URLs; empty if the issuer does not know them.
    pub client_urls: Vec<String>,
    /// The cluster's members; empty if the issuer does not know them.
    pub members: Vec<Member>,
    /// The cluster's policy, as far as the issuer knows it.
    pub policy: Policy,
    /// The CAs with their keys, if the token allows this machine to issue.
    pub ca_files: Vec<CaFile>,
    /// The issuers of the token, followed by the others that are known.
    pub issuers: Vec<Url>,
}

/// A client of one issuer, which connects on its first call. It sends nothing unless the issuer's
/// chain leads to the pinned root. Needs a tokio runtime.
pub(super) fn connect(url: &Url, pin: &Pin) -> Result<IssuerClient<Channel>, IssuerError> {
    channel(url, pin).map(client)
}

fn client(channel: Channel) -> IssuerClient<Channel> {
    IssuerClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES)
}

fn channel(url: &Url, pin: &Pin) -> Result<Channel, IssuerError> {
    let tls = pinned(pin)?;
    let url = url.clone();
    let connector = service_fn(move |_: Uri| {
        let tls = Arc::clone(&tls);
        let url = url.clone();
        async move {
            match tokio::time::timeout(CONNECT_TIMEOUT, dial(&url, Some(&tls))).await {
                Ok(Ok(connection)) => Ok(TokioIo::new(connection)),
                Ok(Err(error)) => Err(std::io::Error::other(explain(&url, &error))),
                Err(_) => Err(std::io::Error::other(format!("{url} does not respond"))),
            }
        }
    });
    let channel = Channel::builder(Uri::from_static("http://issuer"))
        .timeout(REQUEST_TIMEOUT)
        .connect_with_connector_lazy(connector);
    Ok(channel)
}

/// Makes each call at the first of several issuers that responds.
pub struct EnrolClient {
    address: IssuerAddress,
}

impl EnrolClient {
    pub fn of(address: &IssuerAddress) -> Self {
        Self { address: address.clone() }
    }

    async fn call<T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        call: impl Fn(IssuerClient<Channel>) -> F,
    ) -> Result<T, IssuerError> {
        self.on_channel(|channel| call(client(channel))).await
    }

    async fn on_channel<T, F: Future<Output = Result<Response<T>, Status>>>(
        &self,
        call: impl Fn(Channel) -> F,
    ) -> Result<T, IssuerError> {
        let mut errors = Vec::new();
        for url in &self.address.issuers {
            let response = call(channel(url, &self.address.pin())?).await;
            match response.map_err(|status| classify(&status)) {
                Err(IssuerError::Unreachable(error)) => errors.push(error),
                response => return response.map(Response::into_inner),
            }
        }
        Err(IssuerError::Unreachable(errors.join("; ")))
    }

    /// Redeems a token for certificates: server and peer for a member, or one for a client.
    /// Verifies that the response matches the keys and the pin. A token that allows issuing is
    /// bound to the secret `nonce` as well as to the keys.
    pub async fn enrol(
        &self,
        token: &Token,
        wanted: &[CertificateRequest],
        applicant: Option<Applicant>,
        nonce: Vec<u8>,
    ) -> Result<Enrolled, IssuerError> {
        let mut request = EnrolRequest {
            credential: Some(credential(token)),
            nonce: nonce.into(),
            applicant,
            ..EnrolRequest::default()
        };
        for CertificateRequest { key, leaf, old_certificate, old_key, machine } in wanted {
            let replaced = old_certificate.iter().map(|old| (old, old_key.as_ref()));
            let peer = machine.iter().map(|(peer, key)| (peer, Some(key)));
            for (old, old_key) in replaced.chain(peer) {
                let text = enrolment_text(&old.der, key.public());
                let signature = old_key.map(|key| key.sign(&text)).transpose()?;
                request.present.push(PresentCertificate {
                    certificate: old.der.clone().into(),
                    signature: signature.unwrap_or_default().into(),
                });
            }
            *match leaf.purpose {
                Purpose::Server => &mut request.server,
                Purpose::Peer => &mut request.peer,
                Purpose::Client => &mut request.client,
            } = Request::make(leaf, key)?;
        }
        let request = &request;
        let response = self.call(|mut to| async move { to.enrol(request.clone()).await }).await?;
        let trust = self.trust(response.trust.clone(), token.role)?;
        let mut certificates = Vec::new();
        for CertificateRequest { key, leaf, .. } in wanted {
            let certificate = match leaf.purpose {
                Purpose::Server => &response.server,
                Purpose::Peer => &response.peer,
                Purpose::Client => &response.client,
            };
            check_key(certificate, key)?;
            certificates.push(certificate.clone());
        }
        let mut issuers = parse_issuers(&response.issuers);
        issuers.retain(|url| !token.issuers.contains(url));
        let policy = match token.role {
            Role::Member => read_policy(&response.policy)?,
            Role::Client => Policy::default(),
        };
        let files = response.ca_files.into_iter();
        Ok(Enrolled {
            certificates,
            trust,
            client_urls: response.client_urls,
            members: response.members,
            policy,
            ca_files: files
                .map(|file| CaFile { name: file.name, text: file.text.into() })
                .collect(),
            issuers: [token.issuers.clone(), issuers].concat(),
        })
    }

    fn trust(&self, message: Option<Trust>, role: Role) -> Result<Trust, IssuerError> {
        let invalid = |text: &str| IssuerError::BadResponse(text.to_owned());
        let message = message.ok_or_else(|| invalid("the response names no CA"))?;
        let roots = CertificateInfo::from_pem("the root", &message.root)?;
        // During a CA rotation there are two roots, and the pinned one may be either.
        if !roots.iter().any(|info| sha256(&info.spki) == self.address.root) {
            return Err(invalid(
                "the issuer's root CA does not match the fingerprint that this machine expects",
            ));
        }
        read_trust(message, role == Role::Member)
    }

    /// The policy, for a token that was redeemed. Fails with [`IssuerError::Later`] while no member
    /// responds.
    pub async fn policy(&self, token: &Token) -> Result<Policy, IssuerError> {
        let call = |to| async move { PoliciesClient::new(to).read(credential(token)).await };
        read_policy(&self.on_channel(call).await?.policy)
    }

    /// Registers this machine as a learner, and returns the value for `--initial-cluster`. Fails
    /// with [`IssuerError::Later`] while another machine is joining.
    pub async fn register(&self, token: &Token, peers: &[Url]) -> Result<String, IssuerError> {
        let peer_urls = peers.iter().map(ToString::to_string).collect();
        let request = &RegisterRequest { credential: Some(credential(token)), peer_urls };
        let response =
            self.call(|mut to| async move { to.register(request.clone()).await }).await?;
        Ok(response.initial_cluster)
    }

    /// Has all certificates of this former member revoked, by right of its peer certificate.
    pub async fn leave(&self, peer: &Files) -> Result<(), IssuerError> {
        let (info, key) = peer.load()?;
        let request = &signed_request(&info, &key, &Key::generate()?, leave_text)?;
        let call = |to| async move { DepartureClient::new(to).leave(request.clone()).await };
        self.on_channel(call).await.map(drop)
    }

    /// Has all that another machine holds revoked, by right of this member's peer certificate.
    pub async fn dismiss(
        &self,
        peer: &Files,
        dismissed: &Dismissed,
    ) -> Result<DismissResponse, IssuerError> {
        let (info, key) = peer.load()?;
        let dismissed = dismissed.encode_to_vec();
        let proof = signed_request(&info, &key, &Key::generate()?, |der, csr| {
            dismissal_text(der, csr, &dismissed)
        })?;
        let request = &DismissRequest { dismissed: dismissed.into(), proof: Some(proof) };
        self.on_channel(|to| async move { DismissalClient::new(to).dismiss(request.clone()).await })
            .await
    }

    /// Renews the certificate `info`, whose key is `old`, for the key `new`.
    pub async fn renew(
        &self,
        info: &CertificateInfo,
        old: &Key,
        new: &Key,
    ) -> Result<RenewAnswer, IssuerError> {
        let request = &signed_request(info, old, new, renewal_text)?;
        let response = self.call(|mut to| async move { to.renew(request.clone()).await }).await?;
        check_key(&response.certificate, new).map(|()| response)
    }

    /// Has an administrator's certificate signed for the key `new`, by right of a peer certificate.
    pub async fn administer(
        &self,
        peer: &CertificateInfo,
        key: &Key,
        new: &Key,
    ) -> Result<String, IssuerError> {
        let request = &signed_request(peer, key, new, admin_text)?;
        let response =
            self.call(|mut to| async move { to.administer(request.clone()).await }).await?;
        check_key(&response.certificate, new).map(|()| response.certificate)
    }
}

/// Polls the issuer at `url`.
pub async fn follow(
    address: &IssuerAddress,
    url: &Url,
    request: FollowRequest,
) -> Result<FollowAnswer, IssuerError> {
    let response = connect(url, &address.pin())?.follow(request).await;
    let mut response = response.map_err(|status| classify(&status))?.into_inner();
    // The TLS handshake has checked the pinned root, so accept the bundle even with a new root.
    response.trust = response.trust.map(|trust| read_trust(trust, true)).transpose()?;
    Ok(response)
}

/// A CSR for `new`, signed by the key of the certificate `info`.
fn signed_request(
    info: &CertificateInfo,
    key: &Key,
    new: &Key,
    text: impl Fn(&[u8], &str) -> Vec<u8>,
) -> Result<RenewRequest, IssuerError> {
    let purpose = Purpose::stated_in(info);
    let common_name = info.common_name.clone();
    let hosts = info.hosts.clone();
    // The issuer takes everything from the certificate; the CSR brings the key, and can only omit
    // names that the cluster has removed.
    let validity = Validity { from: Duration::ZERO, until: Duration::from_secs(1) };
    let request = Request::make(&Leaf { common_name, hosts, purpose, validity }, new)?;
    let signature = key.sign(&text(&info.der, &request))?.into();
    Ok(RenewRequest { certificate: info.der.clone().into(), request, signature })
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

/// An issuer that knows no policy sends an empty object. One that sends nothing is too old.
fn read_policy(json: &str) -> Result<Policy, IssuerError> {
    Policy::from_json(json).ok_or_else(|| IssuerError::BadResponse(too_old("the issuer")))
}

fn credential(token: &Token) -> Credential {
    Credential { id: token.id.clone(), secret: token.secret.to_vec().into() }
}

fn check_key(certificate: &str, key: &Key) -> Result<(), IssuerError> {
    let info = CertificateInfo::from_pem("the new certificate", certificate)?;
    match info.first() {
        Some(info) if info.public_key == key.public() => Ok(()),
        _ => Err(IssuerError::BadResponse(
            "the issued certificate does not match this machine's private key".to_owned(),
        )),
    }
}

fn explain(url: &Url, error: &DialError) -> String {
    if let Some(HandshakeFailure::Untrusted(
        VerifyFailure::UnknownIssuer | VerifyFailure::Name(_),
    )) = error.handshake()
    {
        return format!(
            "{url} is not the expected issuer: its certificate chain does not lead to the root \
             CA that this machine expects ({error}); nothing was sent to it"
        );
    }
    format!("{url}: {error}")
}

pub(super) fn classify(status: &Status) -> IssuerError {
    let message = status.message().to_owned();
    match status.code() {
        _ if status.details() == NEEDS_MASTER_KEY => IssuerError::NeedsMasterKey,
        // A busy or rate-limiting issuer has not judged the request, so it can be retried.
        Code::Aborted | Code::ResourceExhausted => IssuerError::Later(message),
        // The issuer reports its own failures with this code.
        Code::Internal => IssuerError::Refused(message),
        // With `Unavailable` it may quote an error of the cluster.
        code if code == Code::Unavailable || is_connection_failure(status) => {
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
        // The next issuer may be newer.
        Code::Unimplemented => IssuerError::Unreachable(too_old("the issuer")),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_issuer_that_lacks_a_call_or_sends_no_policy_is_too_old() {
        assert_eq!(read_policy(&Policy::default().to_json()).unwrap(), Policy::default());
        for error in [read_policy("").unwrap_err(), classify(&Status::unimplemented(""))] {
            assert!(error.to_string().ends_with(&too_old("the issuer")), "{error}");
        }
    }
}
