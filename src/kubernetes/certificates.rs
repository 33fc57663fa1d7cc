//! Issues and renews the certificates of a pod and of its clients, with the CAs in a Secret.

use std::path::Path;
use std::time::Duration;

use tokio::time::sleep;

use crate::cas::{CaKeeper, Outcome, SecretCa, Texts, decode, encode, signer};
use crate::{Pod, RETRY, quiet_log};
use etcd_base::types::certificate::{CertificateRole, is_issuing_ca_name};
use etcd_base::types::clock::unix_time;
use etcd_cluster::renewal::{self, Renewal, issue_chain};
use etcd_pki::certs::{
    Cas, CertError, Files, Key, Leaf, New, Present, Purpose, TrustState, Validity, Wanted,
    certificates_in, read, verdict, write_all,
};
use etcd_storage::encryption::MasterKeys;

/// An emptied Secret is filled again within this time.
pub(crate) const MAX_INTERVAL: Duration = Duration::from_secs(10);
/// The user of the certificate with which `etcdctl` connects from inside the pod.
const ROOT: &str = "root";

/// Returns once the pod has its certificates, and renews them from then on in a task.
pub(crate) async fn start(pod: &Pod, keys: &MasterKeys) {
    if pod.config.statefulset.ca_secret.is_empty() {
        return;
    }
    let mut issuer = Issuer { pod: pod.clone(), keeper: CaKeeper::open(pod, keys).await };
    let quiet = quiet_log();
    // Pods that start together write the same Secrets, and all but one must try again.
    let mut failures = 0;
    let mut renew = async move || {
        let result = issuer.renew().await;
        failures = if result.is_ok() { 0 } else { failures + 1 };
        if let Some(error) = result.err().filter(|_| failures > 4) {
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
    keeper: CaKeeper,
}

impl Issuer {
    /// Without a usable Secret, the CAs that the pod knows serve for its own certificates.
    async fn renew(&mut self) -> Outcome<()> {
        let read = self.keeper.refresh(&self.pod).await;
        self.pod.note_object("secret", &self.pod.config.statefulset.ca_secret, read.is_ok());
        let cas = &self.keeper.cas;
        if cas.is_empty() {
            return read;
        }
        let config = &self.pod.config;
        let set = &self.pod.config.statefulset;
        let client_ca = signer(cas, &set.ca_secret, "client")?;
        let peer_ca = signer(cas, &set.ca_secret, "peer")?;
        let for_clients = cas.get("ca.crt").map_or(client_ca.bundle, |text| text.as_str());
        let advertised = config.member.advertise_client_urls.iter().map(|url| url.host());
        let names = advertised.chain(set.server_names.iter().map(String::as_str));
        let names: Vec<_> = names.chain(["localhost", "127.0.0.1", "::1"]).collect();
        for (tls, signer, purpose, hosts) in [
            (&config.client_tls, &client_ca, Purpose::Server, &names[..]),
            (&config.peer_tls, &peer_ca, Purpose::Peer, &[self.pod.peer_url.host()]),
        ] {
            // The settings have been checked.
            let (Some(certificate), Some(key)) = (&tls.cert_file, &tls.key_file) else {
                continue;
            };
            if let Some(trusted) = &tls.trusted_ca_file {
                write_if_changed(trusted, signer.bundle)?;
            }
            if purpose == Purpose::Server {
                let [ca, certificate, key] =
                    ["ca.crt", "client.crt", "client.key"].map(|it| certificate.with_file_name(it));
                if Some(&ca) != tls.trusted_ca_file.as_ref() {
                    write_if_changed(&ca, for_clients)?;
                }
                signer.renew_files(&self.client(ROOT, signer), &certificate, &key).await?;
            }
            signer
                .renew_files(&self.leaf(self.pod.name(), purpose, hosts), certificate, key)
                .await?;
        }
        read?;
        // One Secret that is missing must not keep the others from being renewed.
        let mut result = Ok(());
        for (user, secret) in &set.client_secrets {
            let leaf = self.client(user, &client_ca);
            result = result.and(self.renew_secret(secret, &leaf, &client_ca, for_clients).await);
        }
        result
    }

    /// Root is the administrator, and every other user an application. A CA that the operator has
    /// supplied from elsewhere confers no role, and its name constraints could forbid that SAN.
    fn client(&self, user: &str, signer: &SecretCa<'_>) -> Leaf {
        let role = if user == ROOT {
            CertificateRole::Administrator
        } else {
            CertificateRole::Application
        };
        let is_built_in = is_issuing_ca_name(&signer.info.common_name);
        self.leaf(user, Purpose::Client, &[]).with_role(is_built_in.then_some(role))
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
            tracing::info!(
                secret = name,
                user = leaf.name(),
                "updated the Secret of a client certificate"
            );
        }
        Ok(())
    }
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
