//! Issues and renews the certificates of a pod and of its clients, with the CAs in a Secret.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

use super::api::{Changes, Object};
use super::record::Record;
use super::{POLL_INTERVAL, Pod, RETRY, quiet_log};
use crate::certs::{
    Ca, Cas, CertError, CertificateInfo, Files, Key, Leaf, New, Present, Purpose, TrustState,
    Validity, Wanted, certificates_in, read, verdict, write_all,
};
use crate::renewal::{self, Renewal, issue_chain};
use crate::types::clock::unix_time;

const CA_LIFE: Duration = Duration::from_secs(10 * 365 * 86_400);
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// The user of the certificate with which `etcdctl` connects from inside the pod.
const ROOT: &str = "root";

/// The decoded data of a Secret.
type Texts = BTreeMap<String, Zeroizing<String>>;
type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// Returns once the pod has its certificates, and renews them from then on in a task.
pub(super) async fn start(pod: &Pod) {
    if pod.config.statefulset.ca_secret.is_empty() {
        return;
    }
    let mut issuer = Issuer { pod: pod.clone(), cas: Texts::new(), began: Instant::now() };
    let quiet = quiet_log();
    // Pods that start together write the same Secrets, and all but one must try again.
    let mut failures = 0;
    let mut renew = async move || {
        let result = issuer.renew().await;
        failures = if result.is_ok() { 0 } else { failures + 1 };
        if let Some(error) = result.err().filter(|_| failures > 2) {
            quiet.log(|_| tracing::warn!(%error, "cannot issue certificates; trying again"));
        }
        failures == 0
    };
    let mut is_done = renew().await;
    while !is_done && !has_certificates(pod) {
        sleep(RETRY).await;
        is_done = renew().await;
    }
    let interval = interval(pod);
    pod.spawn("pod-certificates", async move {
        loop {
            sleep(if is_done { interval } else { RETRY }).await;
            is_done = renew().await;
        }
    });
}

/// The pause between two checks of the certificates.
fn interval(pod: &Pod) -> Duration {
    MAX_INTERVAL.min(pod.config.statefulset.cert_ttl / 12)
}

fn has_certificates(pod: &Pod) -> bool {
    let is_valid = |file: &Path| {
        let now = unix_time().as_secs().cast_signed();
        certificates_in(file).first().is_some_and(|leaf| leaf.not_after > now)
    };
    let sides = [&pod.config.client_tls, &pod.config.peer_tls];
    sides.iter().all(|tls| tls.cert_file.as_deref().is_some_and(is_valid))
}

struct Issuer {
    pod: Pod,
    /// The CAs as they were last read, for a Secret that has been emptied.
    cas: Texts,
    began: Instant,
}

impl Issuer {
    async fn renew(&mut self) -> Outcome<()> {
        self.read_cas().await?;
        let config = &self.pod.config;
        let set = &self.pod.config.statefulset;
        let client_ca = self.signer("client")?;
        let peer_ca = self.signer("peer")?;
        let for_clients = self.cas.get("ca.crt").map_or(client_ca.bundle, |text| text.as_str());
        let advertised = config.member.advertise_client_urls.iter().map(|url| url.host());
        let names = advertised.chain(set.server_names.iter().map(String::as_str));
        let names: Vec<_> = names.chain(["localhost", "127.0.0.1", "::1"]).collect();
        for (tls, signer, purpose, hosts) in [
            (&config.client_tls, &client_ca, Purpose::Server, &names[..]),
            (&config.peer_tls, &peer_ca, Purpose::Peer, &[self.pod.peer_url.host()]),
        ] {
            // The settings have been checked.
            let (Some(certificate), Some(key), Some(trusted)) =
                (&tls.cert_file, &tls.key_file, &tls.trusted_ca_file)
            else {
                continue;
            };
            write_if_changed(trusted, signer.bundle)?;
            if purpose == Purpose::Server {
                let [ca, certificate, key] =
                    ["ca.crt", "client.crt", "client.key"].map(|it| certificate.with_file_name(it));
                if ca != *trusted {
                    write_if_changed(&ca, for_clients)?;
                }
                signer
                    .renew_files(&self.leaf(ROOT, Purpose::Client, &[]), &certificate, &key)
                    .await?;
            }
            signer
                .renew_files(&self.leaf(self.pod.name(), purpose, hosts), certificate, key)
                .await?;
        }
        // One Secret that is missing must not keep the others from being renewed.
        let mut result = Ok(());
        for (user, secret) in &set.client_secrets {
            let leaf = self.leaf(user, Purpose::Client, &[]);
            result = result.and(self.renew_secret(secret, &leaf, &client_ca, for_clients).await);
        }
        result
    }

    /// Reads the CAs. An empty Secret gets those that this pod knows, or else new ones.
    async fn read_cas(&mut self) -> Outcome<()> {
        let secret = self.pod.api.get("secrets", &self.pod.config.statefulset.ca_secret).await?;
        let mut cas = decode(&secret);
        if cas.is_empty() {
            // New CAs would shut out every client.
            if self.cas.is_empty()
                && self.began.elapsed() < interval(&self.pod) + 2 * POLL_INTERVAL
                && Record::read(&self.pod).await?.history.is_some()
            {
                return Err(
                    "the Secret of the CAs is empty; waiting for a pod that has them".into()
                );
            }
            cas = if self.cas.is_empty() { Self::create_cas()? } else { self.cas.clone() };
            self.pod.api.patch(&secret, &encode(&cas)).await?;
            tracing::info!(secret = self.pod.config.statefulset.ca_secret, "stored the CAs");
        }
        self.cas = cas;
        Ok(())
    }

    /// Members and clients have a CA each, so that no client can act as a member.
    fn create_cas() -> Result<Texts, CertError> {
        let mut cas = Texts::new();
        for side in ["client", "peer"] {
            let name = format!("etcd {side} CA {:08x}", fastrand::u32(..));
            let ca = Ca::create(&name, Validity::starting(unix_time(), CA_LIFE))?;
            cas.insert(format!("{side}-ca.crt"), ca.certificate().to_owned().into());
            cas.insert(format!("{side}-ca.key"), ca.key().expose().to_owned().into());
        }
        Ok(cas)
    }

    fn signer(&self, side: &str) -> Outcome<SecretCa<'_>> {
        let secret = &self.pod.config.statefulset.ca_secret;
        let get = |ending: &str| {
            let key = format!("{side}-ca.{ending}");
            let text = self.cas.get(&key).ok_or_else(|| {
                format!(
                    "the Secret {secret} has no {key}: add the certificates and the keys of both \
                     CAs, as client-ca.crt, client-ca.key, peer-ca.crt and peer-ca.key"
                )
            });
            text.map(|text| (format!("{key} in the Secret {secret}"), text.as_str()))
        };
        let (what, bundle) = get("crt")?;
        let (key_name, key) = get("key")?;
        let info = CertificateInfo::from_pem(&what, bundle)?.into_iter().next().unwrap_or_default();
        let ca = Ca::load(&what, &info.to_pem(), Key::from_pem(&key_name, key)?)?;
        Ok(SecretCa { ca, info, bundle })
    }

    fn leaf(&self, name: &str, purpose: Purpose, hosts: &[&str]) -> Leaf {
        let validity = Validity::starting(unix_time(), self.pod.config.statefulset.cert_ttl);
        let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
        Leaf { common_name: name.to_owned(), hosts, purpose, validity }
    }

    async fn renew_secret(
        &self,
        name: &str,
        leaf: &Leaf,
        signer: &SecretCa<'_>,
        ca: &str,
    ) -> Outcome<()> {
        let secret = self.pod.api.get("secrets", name).await?;
        let old = decode(&secret);
        let mut new = Texts::new();
        let text = |key: &str| old.get(key).map_or("", |text| text.as_str());
        if text("ca.crt") != ca {
            new.insert("ca.crt".to_owned(), ca.to_owned().into());
        }
        let key = Key::from_pem("", text("tls.key")).ok();
        let present = Present::from_pem(text("tls.crt"), key.as_ref().map(Key::public));
        let now = unix_time().as_secs().cast_signed();
        if !verdict(&present, &wanted(leaf), &signer.trust(), now).is_keep() {
            let (chain, key) = issue_chain(&signer.ca, leaf)?;
            let key = key.expose().to_owned().into();
            new.extend([("tls.crt".to_owned(), chain.into()), ("tls.key".to_owned(), key)]);
        }
        if !new.is_empty() {
            self.pod.api.patch(&secret, &encode(&new)).await?;
            tracing::info!(secret = name, user = leaf.name(), "updated the Secret of a client");
        }
        Ok(())
    }
}

/// The first CA of a bundle, all of which are trusted.
struct SecretCa<'a> {
    ca: Ca,
    info: CertificateInfo,
    bundle: &'a str,
}

impl SecretCa<'_> {
    fn trust(&self) -> TrustState {
        TrustState { cas: Cas::Only(vec![self.info.clone()]), ..TrustState::default() }
    }

    async fn renew_files(&self, leaf: &Leaf, certificate: &Path, key: &Path) -> Outcome<()> {
        let files = Files { certificate: certificate.to_owned(), key: key.to_owned() };
        let signer = renewal::Signer::Secret { ca: &self.ca, leaf };
        let renewal = Renewal { signer, trust: self.trust(), now: unix_time(), force: false };
        if let renewal::Outcome::Replaced { .. } = renewal.ensure(&files, &wanted(leaf)).await? {
            tracing::info!(certificate = %certificate.display(), "issued a certificate");
        }
        Ok(())
    }
}

/// A shorter validity period in the settings takes effect at once.
fn wanted(leaf: &Leaf) -> Wanted {
    Wanted { until: Some(leaf.validity.until), ..Wanted::names_of(leaf) }
}

fn write_if_changed(path: &Path, text: &str) -> Result<(), CertError> {
    if read(path)?.as_deref() == Some(text) {
        return Ok(());
    }
    write_all(&[New::public(path, text, None)])
}

fn decode(secret: &Object) -> Texts {
    let text = |value: &String| {
        let bytes = Zeroizing::new(STANDARD.decode(value).unwrap_or_default());
        Zeroizing::new(String::from_utf8_lossy(&bytes).into_owned())
    };
    secret.data.iter().map(|(key, value)| (key.clone(), text(value))).collect()
}

fn encode(texts: &Texts) -> Changes {
    texts.iter().map(|(key, text)| (key.clone(), Some(STANDARD.encode(text.as_bytes())))).collect()
}
