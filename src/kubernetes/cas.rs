//! Keeps the CAs in their Secret, which a deployment tool may empty at any time.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use zeroize::Zeroizing;

use crate::api::{Changes, Object};
use crate::ca_copy::CaCopy;
use crate::certificates::MAX_INTERVAL;
use crate::record::Record;
use crate::{Pod, waiting};
use etcd_base::files::FileText;
use etcd_base::types::clock::unix_time;
use etcd_lifecycle::{CaFacts, Contents, CopyStamp, PodStage, Step, Wait, decide};
use etcd_pki::certs::{Ca, CertError, CertificateInfo, Key, Validity};
use etcd_storage::datadir::inspect;
use etcd_storage::encryption::MasterKeys;

/// The time that other pods get to refill the Secret, with room for requests that time out.
const REFILL_TIME: Duration = MAX_INTERVAL.saturating_mul(3);
const CA_LIFE: Duration = Duration::from_secs(10 * 365 * 86_400);

/// The decoded data of a Secret.
pub(crate) type Texts = BTreeMap<String, Zeroizing<String>>;
pub(crate) type Outcome<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// The first CA of a bundle, all of which are trusted.
pub(crate) struct SecretCa<'a> {
    pub(crate) ca: Ca,
    pub(crate) info: CertificateInfo,
    pub(crate) bundle: &'a str,
}

pub(crate) struct CaKeeper {
    /// The last usable contents of the Secret; empty if this pod has never seen any.
    pub(crate) cas: Texts,
    copy: CaCopy,
    stamp: CopyStamp,
    is_copied: bool,
    /// The count of the API's outages when the Secret was last usable.
    read_at: Option<u64>,
    empty_since: Option<Instant>,
    /// Whether the ConfigMap may have reports of copies.
    has_reports: bool,
}

impl CaKeeper {
    pub(crate) async fn open(pod: &Pod, keys: &MasterKeys) -> Self {
        let copy = CaCopy { path: pod.file("cas"), keys: keys.clone() };
        let (cas, stamp) = with_copy(&copy, CaCopy::read).await.unwrap_or_default();
        Self {
            cas,
            copy,
            stamp,
            is_copied: false,
            read_at: None,
            empty_since: None,
            has_reports: false,
        }
    }

    /// Reads the Secret, and fills it if it is empty.
    pub(crate) async fn refresh(&mut self, pod: &Pod) -> Outcome<()> {
        let name = &pod.config.statefulset.ca_secret;
        let time = unix_time().as_millis().try_into()?;
        let secret = pod.api.get("secrets", name).await.inspect_err(|_| self.empty_since = None)?;
        let mut cas = decode(&secret);
        if cas.is_empty() {
            cas = self.cas_for(pod, &secret).await?;
            pod.api.patch(&secret, &encode(&cas)).await?;
            tracing::info!(secret = name, "stored the CAs");
        }
        self.empty_since = None;
        for side in ["client", "peer"] {
            signer(&cas, name, side)?;
        }
        self.read_at = Some(pod.api.outages());
        let replicas = pod.api.replicas(&pod.config.statefulset.name).await;
        let replicas = replicas.ok().filter(|count| *count > 0).unwrap_or(self.stamp.replicas);
        if !self.is_copied || cas != self.cas || replicas != self.stamp.replicas {
            let stamp = CopyStamp { time, replicas };
            self.cas.clone_from(&cas);
            self.stamp = stamp;
            self.is_copied =
                with_copy(&self.copy, move |copy| copy.write(&cas, stamp)).await.is_some();
        }
        if self.has_reports
            && let Ok(record) = Record::read(pod).await
        {
            self.has_reports = record.forget_copies(pod).await.is_err();
        }
        Ok(())
    }

    /// What is to go into the empty Secret. The error says what the pod waits for.
    async fn cas_for(&mut self, pod: &Pod, secret: &Object) -> Outcome<Texts> {
        let copy = (!self.cas.is_empty()).then_some(self.stamp);
        let member = &pod.config.member;
        // The directory matters only without a copy, and no member uses it then.
        let contents = match copy {
            Some(_) => Contents::EMPTY,
            None => inspect(&member.data_dir, member.wal_dir.as_deref())?,
        };
        loop {
            let read = pod.read_record(copy.is_none() && !contents.holds_data()).await;
            let mut cas = CaFacts {
                copy,
                is_current: self.read_at == Some(pod.api.outages()),
                is_overdue: self.empty_since.get_or_insert_with(Instant::now).elapsed()
                    >= REFILL_TIME,
                ..CaFacts::default()
            };
            if let Ok((record, _)) = &read {
                cas.reports = record.copies(pod, secret);
                cas.requests_copy = record.requests_cas_of(pod);
                cas.requests_new = record.requests_new_cas();
            }
            self.has_reports |= cas.requests_copy || !cas.reports.is_empty();
            let facts = pod.facts_at(PodStage::Cas(cas), &read, contents.clone());
            match decide(&facts) {
                Step::RefillCas => return Ok(self.cas.clone()),
                Step::CreateCas => return Ok(create_cas()?),
                Step::Wait(Wait::Pod(wait)) => {
                    return Err(waiting::describe(pod, &wait, &facts).into());
                }
                Step::RecordCopy(time) => read?.0.set_copy(pod, secret, time).await?,
                other => read?.0.report(pod, &other).await?,
            }
        }
    }
}

/// A failure is only logged, since a pod with a full volume needs certificates too.
async fn with_copy<T: Send + 'static>(
    copy: &CaCopy,
    work: impl FnOnce(&CaCopy) -> Outcome<T> + Send + 'static,
) -> Option<T> {
    let own = copy.clone();
    let result = spawn_blocking(move || work(&own)).await.ok()?;
    let file = copy.path.display();
    result.inspect_err(|error| tracing::warn!(%error, %file, "cannot read or write the backup copy of the CA certificates and keys on this pod's \
         volume")).ok()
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

pub(crate) fn signer<'a>(cas: &'a Texts, secret: &str, side: &str) -> Outcome<SecretCa<'a>> {
    let get = |ending: &str| {
        let key = format!("{side}-ca.{ending}");
        let text = cas.get(&key).ok_or_else(|| {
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

pub(crate) fn decode(secret: &Object) -> Texts {
    let text = |value: &String| {
        let bytes = Zeroizing::new(STANDARD.decode(value).unwrap_or_default());
        FileText::decode(&bytes).lossy()
    };
    secret.data.iter().map(|(key, value)| (key.clone(), text(value))).collect()
}

pub(crate) fn encode(texts: &Texts) -> Changes {
    texts.iter().map(|(key, text)| (key.clone(), Some(STANDARD.encode(text.as_bytes())))).collect()
}
