//! Loads and validates certificates, keys and CRLs, and builds rustls configurations from them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ServerSessionMemoryCache};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, NamedGroup, ServerConfig, SupportedProtocolVersion};

use super::built_in::{BuiltInCas, Roles};
use super::chain::{ChainVerifier, Roots, check_critical_extensions};
use super::crl::{self, RevocationList, Revocations, Signed};
use super::file_expiry;
use super::file_expiry::Expiry;
use super::key_exchange::ServerConfigs;
use super::pem;
use super::provider;
use super::system_roots;
use super::transition::{EitherClient, EitherServer, Presenter};
use super::verify::{ClientVerifier, NoVerification, Rules, ServerVerifier};
use crate::transport::error::TlsError;
use etcd_base::files::{Stamp, loose_mode};
use etcd_base::types::certificate::CertificateInfo;
use etcd_base::types::clock::unix_time;
use etcd_base::types::tls_settings::{Tls, TlsLimits};
use etcd_base::types::transition::Transition;

/// The size of the session resumption cache, which is used only without client certificates.
const RESUMABLE_SESSIONS: usize = 4096;

/// The port of a member or a proxy. A member also dials its peers with the files of its peer port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Port {
    Client,
    Peer,
}

/// A consistent snapshot of all configured TLS files.
#[derive(Clone, Debug)]
pub struct Material {
    /// `None` for a program that is only a client.
    port: Option<Port>,
    pair: Option<Pair>,
    dialling_pair: Option<Pair>,
    trusted: Option<Arc<Roots>>,
    /// The subjects of the trusted CAs, for error messages.
    trusted_names: String,
    built_in: Arc<BuiltInCas>,
    roles: Option<Arc<Roles>>,
    rules: Rules,
    lists: Arc<Signed>,
    provider: Arc<CryptoProvider>,
    versions: Vec<&'static SupportedProtocolVersion>,
    expiries: Vec<Expiry>,
    /// The private key files, each with its mode if that gives access to all users.
    keys: Vec<(PathBuf, Option<u32>)>,
    warnings: Vec<String>,
    old: Option<Arc<Old>>,
}

/// What a port used before a transition.
#[derive(Debug)]
struct Old {
    material: Material,
    /// Whether it had a self-signed certificate, and verified no server.
    is_auto: bool,
    /// Of its files, from before they were read.
    stamp: Stamp,
}

impl Old {
    fn load(tls: &Tls, limits: &TlsLimits, port: Option<Port>) -> Result<Arc<Self>, TlsError> {
        let stamp = Stamp::take(tls.files());
        let is_auto = tls.auto && tls.trusted_ca_file.is_none();
        Ok(Arc::new(Self { material: Material::load_with(tls, limits, port)?, is_auto, stamp }))
    }
}

#[derive(Clone, Debug)]
struct Pair {
    key: Arc<CertifiedKey>,
    info: CertificateInfo,
    path: PathBuf,
}

impl Material {
    /// Loads and validates the files of `tls`. All are optional; without a certificate only
    /// [`Self::server_config`] fails.
    pub fn load(tls: &Tls, limits: &TlsLimits) -> Result<Self, TlsError> {
        Self::load_with(tls, limits, None)
    }

    /// Like [`Self::load`], with the rules of the built-in CAs: their roles and their CRLs count,
    /// and no client passes for a member.
    pub fn for_port(tls: &Tls, limits: &TlsLimits, port: Port) -> Result<Self, TlsError> {
        Self::load_with(tls, limits, Some(port))
    }

    fn load_with(tls: &Tls, limits: &TlsLimits, port: Option<Port>) -> Result<Self, TlsError> {
        let versions = provider::versions(limits)?;
        let keys = [&tls.key_file, &tls.client_key_file].into_iter().flatten();
        let keys: Vec<_> = keys.map(|key| (key.clone(), loose_mode(key))).collect();
        if !limits.loose_keys
            && let Some((key, mode)) = keys.iter().find_map(|(key, mode)| Some((key, (*mode)?)))
        {
            return Err(TlsError::LooseMode { key: key.clone(), mode });
        }
        let (pair, dialling_pair) = load_pairs(tls)?;
        let trusted = match &tls.trusted_ca_file {
            Some(path) => Some(system_roots::from_file(path)?),
            None if tls.client_cert_auth => Some(system_roots::system()?),
            None => None,
        };
        let built_in = port.map_or_default(|_| BuiltInCas::find(tls));
        let Revocations { serials, next_update, signed, warnings } = crl::load(tls, &built_in)?;
        // The old files are deleted when the transition has ended.
        let old = tls.old.as_ref().filter(|_| Transition::of(&serials) != Some(Transition::Closed));
        let old = old.map(|old| Old::load(old, limits, port));
        let rules = load_rules(tls, serials, port)?;
        let provider = provider::choose(limits);
        let leaves = [&pair, &dialling_pair].into_iter().flatten();
        let leaves = leaves.map(|pair| Expiry::of("certificate", &pair.path, &pair.info));
        let ends = leaves.chain(file_expiry::of_cas(tls)?);
        let expiries = ends.chain(file_expiry::of_lists(tls, &built_in, next_update)).collect();
        let trusted_names = match &tls.trusted_ca_file {
            Some(path) => system_roots::names(path)?,
            None => "the system's CAs".to_owned(),
        };
        let mut material = Self {
            port,
            pair,
            dialling_pair,
            trusted,
            trusted_names,
            roles: built_in.roles(&provider).map(Arc::new),
            built_in: Arc::new(built_in),
            rules,
            lists: signed.into(),
            provider,
            versions,
            expiries,
            keys,
            warnings,
            old: old.transpose()?,
        };
        material.collect_warnings();
        Ok(material)
    }

    /// A copy with the newer CRLs that a trusted CA signed, from the CRL files or `unwritten`;
    /// `None` if there are none.
    pub(crate) fn with_newer_lists(&self, tls: &Tls, unwritten: &[RevocationList]) -> Option<Self> {
        let Revocations { serials, next_update, signed, .. } =
            crl::newer(tls, &self.built_in, &self.lists, unwritten)?;
        let rules = Rules { revoked: Arc::new(serials), ..self.rules.clone() };
        let kept = self.expiries.iter().filter(|expiry| expiry.kind != file_expiry::LISTS).cloned();
        let expiries =
            kept.chain(file_expiry::of_lists(tls, &self.built_in, next_update)).collect();
        let lists = signed.into();
        let warnings = Vec::new();
        Some(Self { rules, lists, expiries, warnings, ..self.clone() })
    }

    /// A copy with the present files of the port's earlier settings; `None` unless those have
    /// changed, and are valid.
    pub(super) fn with_newer_old_files(&self, tls: &Tls, limits: &TlsLimits) -> Option<Self> {
        let settings = tls.old.as_deref()?;
        if self.old_until(Transition::Closed)?.stamp == Stamp::take(settings.files()) {
            return None;
        }
        let old = Some(Old::load(settings, limits, self.port).ok()?);
        Some(Self { old, warnings: Vec::new(), ..self.clone() })
    }

    /// What the port used before a transition that is still unfinished.
    pub(super) fn old(&self) -> Option<&Self> {
        self.old_until(Transition::Closed).map(|old| &old.material)
    }

    /// Problems with the TLS files that do not prevent using them, for the log.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    pub fn certificate(&self) -> Option<(&Path, &CertificateInfo)> {
        self.pair.as_ref().map(|pair| (pair.path.as_path(), &pair.info))
    }

    pub fn expiries(&self) -> &[Expiry] {
        &self.expiries
    }

    /// The private key files, each with its mode if that gives access to all users.
    pub(crate) fn keys(&self) -> &[(PathBuf, Option<u32>)] {
        &self.keys
    }

    /// Fails if the listener's certificate is not valid at `now`, in Unix seconds.
    pub fn check_valid_at(&self, now: i64) -> Result<(), TlsError> {
        let Some(pair) = &self.pair else { return Ok(()) };
        match pair.info.invalid_at(now) {
            Some(detail) => Err(TlsError::NotValidNow { path: pair.path.clone(), detail }),
            None => Ok(()),
        }
    }

    /// The rustls configuration for a listener; fails without a certificate.
    pub fn server_config(&self) -> Result<ServerConfig, TlsError> {
        self.server_config_with(Arc::clone(&self.provider), &self.versions)
    }

    /// The listener configuration together with its variants for particular key exchange groups.
    pub(crate) fn server_configs(&self) -> Result<ServerConfigs, TlsError> {
        let default = Arc::new(self.server_config()?);
        let variant = |keep: fn(NamedGroup) -> bool,
                       versions: &[&'static SupportedProtocolVersion]| {
            let mut provider = CryptoProvider::clone(&self.provider);
            provider.kx_groups.retain(|group| keep(group.name()));
            provider.cipher_suites.retain(|suite| versions.contains(&suite.version()));
            let mut config = self.server_config_with(Arc::new(provider), versions)?;
            config.session_storage = Arc::clone(&default.session_storage);
            Ok::<_, TlsError>(Arc::new(config))
        };
        let has_tls13 = self.versions.contains(&&TLS13);
        let hybrid = has_tls13.then(|| variant(|group| group == provider::HYBRID, &[&TLS13]));
        let is_small = |group| matches!(group, NamedGroup::X25519 | NamedGroup::secp256r1);
        Ok(ServerConfigs {
            hybrid: hybrid.transpose()?,
            classical: variant(|group| group != provider::HYBRID, &self.versions)?,
            without_p384: variant(is_small, &self.versions)?,
            default,
        })
    }

    fn server_config_with(
        &self,
        provider: Arc<CryptoProvider>,
        versions: &[&'static SupportedProtocolVersion],
    ) -> Result<ServerConfig, TlsError> {
        let pair = self.pair.as_ref().ok_or(TlsError::NoCertificate)?;
        let builder = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .map_err(|error| TlsError::Setup(error.to_string()))?;
        let builder = match (self.client_verifier(), self.old_until(Transition::Closed)) {
            (Some(own), Some(old)) => {
                let either = EitherClient::new(own, old.material.client_verifier());
                builder.with_client_cert_verifier(Arc::new(either))
            }
            (Some(own), None) => {
                builder.with_client_cert_verifier(own as Arc<dyn ClientCertVerifier>)
            }
            (None, _) => builder.with_no_client_auth(),
        };
        let resolver = self.presenter(pair, |old| old.pair.as_ref());
        let mut config = builder.with_cert_resolver(Arc::new(resolver));
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        if self.trusted.is_some() {
            // Disable resumption: a resumed session is not verified again, so an expired or revoked
            // client certificate would live on. A full handshake costs a fraction of a millisecond.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        } else {
            config.session_storage = ServerSessionMemoryCache::new(RESUMABLE_SESSIONS);
        }
        provider::require_fips(config, ServerConfig::fips)
    }

    pub(super) fn client_verifier(&self) -> Option<Arc<ClientVerifier>> {
        let chain = self.verifier()?;
        let rules = self.rules.clone();
        let trusted = self.trusted_names.clone();
        let roles = self.roles.clone();
        Some(Arc::new(ClientVerifier { chain, rules, roles, trusted }))
    }

    /// What the port used before a transition, unless that has reached `end`.
    fn old_until(&self, end: Transition) -> Option<&Old> {
        self.old.as_deref().filter(|_| Transition::of(&self.rules.revoked) < Some(end))
    }

    fn presenter(&self, own: &Pair, of_old: fn(&Self) -> Option<&Pair>) -> Presenter {
        let old = self.old_until(Transition::Closing).and_then(|Old { material, .. }| {
            let pair = of_old(material)?;
            let cas = material.expiries.iter().filter(|expiry| expiry.kind == "authority");
            let last_ca = cas.map(|expiry| expiry.not_after).max().unwrap_or(i64::MAX);
            Some((Arc::clone(&pair.key), pair.info.not_after.min(last_ca)))
        });
        Presenter { old, own: Arc::clone(&own.key) }
    }

    fn pair_for_dialling(&self) -> Option<&Pair> {
        self.dialling_pair.as_ref().or(self.pair.as_ref())
    }

    fn trusting(&self, trusted: Arc<Roots>) -> ChainVerifier {
        ChainVerifier::new(trusted, NoVerification(Arc::clone(&self.provider)))
    }

    /// The rustls configuration for outgoing connections. It trusts the configured CAs, or else the
    /// system's; with `skip_verify` it accepts any certificate.
    pub fn client_config(&self, skip_verify: bool) -> Result<ClientConfig, TlsError> {
        let builder = ClientConfig::builder_with_provider(Arc::clone(&self.provider))
            .with_protocol_versions(&self.versions)
            .map_err(|error| TlsError::Setup(error.to_string()))?;
        let mut verifier = self.server_verifier(skip_verify)?;
        // A port without TLS has trusted nobody, not the system's CAs.
        if let Some(Old { material, is_auto, .. }) = self.old_until(Transition::Closed)
            && (*is_auto || material.pair.is_some() || material.trusted.is_some())
        {
            let old = material.server_verifier(*is_auto)?;
            verifier = Arc::new(EitherServer { own: verifier, old, rules: self.rules.clone() });
        }
        let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
        let pair = self.pair_for_dialling();
        let mut config = match pair {
            Some(pair) => builder
                .with_client_cert_resolver(Arc::new(self.presenter(pair, Self::pair_for_dialling))),
            None => builder.with_no_client_auth(),
        };
        if pair.is_some() {
            // Our servers resume no such session. A ticket of the Go etcd that ran at the same
            // address makes rustls's server fail the handshake after a HelloRetryRequest.
            config.resumption = rustls::client::Resumption::disabled();
        }
        config.alpn_protocols = vec![b"h2".to_vec()];
        provider::require_fips(config, ClientConfig::fips)
    }

    /// Checks the server's chain against the trusted CAs, then our [`Rules`].
    pub(super) fn server_verifier(
        &self,
        skip_verify: bool,
    ) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
        if skip_verify {
            return Ok(Arc::new(NoVerification(Arc::clone(&self.provider))));
        }
        let trusted = self.trusted.clone().map_or_else(system_roots::system, Ok)?;
        let chain = Arc::new(self.trusting(trusted));
        Ok(Arc::new(ServerVerifier { chain, rules: self.rules.clone() }))
    }

    pub(super) fn verifier(&self) -> Option<Arc<ChainVerifier>> {
        self.trusted.clone().map(|trusted| Arc::new(self.trusting(trusted)))
    }

    /// The entries of the CRLs.
    pub(crate) fn revoked(&self) -> Arc<BTreeSet<Vec<u8>>> {
        Arc::clone(&self.rules.revoked)
    }

    pub(crate) fn lists(&self) -> Arc<Signed> {
        Arc::clone(&self.lists)
    }

    /// The certificate and key presented on outgoing connections.
    pub(crate) fn client_key(&self) -> Option<Arc<CertifiedKey>> {
        Some(self.presenter(self.pair_for_dialling()?, Self::pair_for_dialling).current())
    }

    fn collect_warnings(&mut self) {
        let now = unix_time().as_secs().cast_signed();
        self.warnings.extend(self.expiries.iter().filter_map(|expiry| expiry.warning(now)));
        if let Some(pair) = &self.pair {
            let path = pair.path.display();
            let info = &pair.info;
            if info.dns_names.is_empty() && info.ip_addresses.is_empty() {
                let text = "the certificate has no host name or IP address (SAN), so clients that verify names will reject it";
                self.warnings.push(format!("certificate {path}: {text}"));
            }
            for mistake in info.dns_names.iter().filter_map(|name| info.address_as_name(name)) {
                self.warnings.push(format!("certificate {path}: {mistake}"));
            }
            if let Err(refusal) = check_critical_extensions(&info.der) {
                self.warnings.push(format!("certificate {path}: clients refuse it: {refusal}"));
            }
            if !info.serves {
                let text = "the certificate's extended key usage does not include serverAuth; clients refuse it";
                self.warnings.push(format!("certificate {path}: {text}"));
            }
        }
        for (key, mode) in self.keys.iter().filter_map(|(key, mode)| Some((key, (*mode)?))) {
            let text = "every user of this machine can access the key file; use mode 0600";
            self.warnings
                .push(format!("private key {} has mode {mode:04o}: {text}", key.display()));
        }
    }
}

fn load_pairs(tls: &Tls) -> Result<(Option<Pair>, Option<Pair>), TlsError> {
    let half = |key, cert| TlsError::HalfPair { key, cert };
    let half_client = |key, cert| TlsError::HalfClientPair { key, cert };
    Ok((
        load_pair(tls.cert_file.as_deref(), tls.key_file.as_deref(), half)?,
        load_pair(tls.client_cert_file.as_deref(), tls.client_key_file.as_deref(), half_client)?,
    ))
}

fn load_pair(
    cert: Option<&Path>,
    key: Option<&Path>,
    half: impl FnOnce(String, String) -> TlsError,
) -> Result<Option<Pair>, TlsError> {
    let text = |path: Option<&Path>| path.map(|p| p.display().to_string()).unwrap_or_default();
    let (cert, key) = match (cert, key) {
        (Some(cert), Some(key)) => (cert, key),
        (None, None) => return Ok(None),
        _ => return Err(half(text(key), text(cert))),
    };
    let what = "certificate";
    let chain = pem::chain(cert)?;
    let content = |detail| TlsError::Content { what, path: cert.to_owned(), detail };
    let info = match chain.first() {
        Some(leaf) => CertificateInfo::parse(leaf).map_err(content)?,
        None => return Ok(None),
    };
    let signer = provider::signing_key(&pem::private_key(key)?)?;
    if signer.public_key().is_some_and(|own| *own != *info.spki) {
        return Err(TlsError::KeyMismatch { key: key.to_owned(), cert: cert.to_owned() });
    }
    let certified = Arc::new(CertifiedKey::new(chain, signer));
    Ok(Some(Pair { key: certified, info, path: cert.to_owned() }))
}

fn load_rules(
    tls: &Tls,
    revoked: BTreeSet<Vec<u8>>,
    port: Option<Port>,
) -> Result<Rules, TlsError> {
    let named = |list: &[String]| -> Vec<String> {
        list.iter().filter(|name| !name.is_empty()).cloned().collect()
    };
    let allowed_cn = named(&tls.allowed_cn);
    let allowed_hostname = named(&tls.allowed_hostname);
    if !allowed_cn.is_empty() && !allowed_hostname.is_empty() {
        let cn = allowed_cn.join(",");
        let hostname = allowed_hostname.join(",");
        return Err(TlsError::AllowedBoth { cn, hostname });
    }
    let is_for_peers = port == Some(Port::Peer);
    Ok(Rules { allowed_cn, allowed_hostname, revoked: Arc::new(revoked), is_for_peers })
}
