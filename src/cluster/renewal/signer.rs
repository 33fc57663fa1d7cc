//! Replaces a certificate and its key when the verdict says so.

use std::time::Duration;

use tokio::task::spawn_blocking;
use zeroize::Zeroizing;

use etcd_base::files::parent;
use etcd_pki::certs::{
    Action, Ca, Cas, CertError, CertificateInfo, Chains, Files, Key, KeyType, Layout, Leaf, New,
    Owner, Pki, Present, Purpose, Reason, Secret, Step, TrustState, Verdict, Wanted,
    certificates_in, make_dir, read, verdict, write_all,
};
use etcd_pki::issuer::{EnrolClient, IssuerAddress, IssuerError};

/// Who signs the new certificate.
#[derive(Clone, Copy)]
pub enum Signer<'a> {
    /// The CA keys on this machine. The lifetime stays unless `life` is given.
    Local { pki: &'a Pki, life: Option<Duration> },
    /// An issuer, by right of the old certificate and its key.
    /// Without a `key_type`, the new key has that of the old one.
    Remote { address: &'a IssuerAddress, key_type: Option<KeyType> },
    /// A CA from a Kubernetes Secret, which keeps no records.
    Secret { ca: &'a Ca, leaf: &'a Leaf },
}

pub struct Renewal<'a> {
    pub signer: Signer<'a>,
    pub trust: TrustState,
    /// Unix time.
    pub now: Duration,
    /// Replaces a certificate that could stay, and with the CA keys also a revoked one.
    pub force: bool,
}

pub enum Outcome {
    /// `until` is in Unix seconds.
    Kept { until: i64 },
    /// An issuer also tells a client the members' URLs, if it knows them.
    Replaced { steps: Vec<Step>, client_urls: Vec<String> },
}

impl Renewal<'_> {
    /// Keeps or replaces a certificate and its key.
    pub async fn ensure(&self, files: &Files, wanted: &Wanted) -> Result<Outcome, IssuerError> {
        let path = &files.certificate;
        let step = |what: &str| {
            vec![Step { path: path.clone(), action: Action::Replaced, what: what.to_owned() }]
        };
        let replaced = |steps| Outcome::Replaced { steps, client_urls: Vec::new() };
        let is_completed = files.complete()?;
        match self.judge(files, wanted)? {
            Verdict::Keep { .. } if self.force || self.changes_key_type(files) => {}
            Verdict::Keep { .. } if is_completed => {
                return Ok(replaced(step("completed an interrupted certificate renewal")));
            }
            Verdict::Keep { until } => return Ok(Outcome::Kept { until }),
            Verdict::Replace(reason) => {
                if let Some(remedy) = self.obstacle(&reason) {
                    let what = path.display().to_string();
                    return Err(CertError::Content {
                        what,
                        detail: format!("it {reason}; {remedy}"),
                    }
                    .into());
                }
            }
        }
        match self.signer {
            Signer::Local { pki, life } => Ok(replaced(pki.renew(files, &wanted.hosts, life)?)),
            Signer::Remote { address, key_type } => {
                let (mut info, old) = files.load()?;
                // The CSR requests the names that are left.
                info.hosts.retain(|host| !wanted.drops(host));
                let new = new_key(KeyType::choose(key_type, Some(&info))).await?;
                let renewed = EnrolClient::of(address).renew(&info, &old, &new).await?;
                check_not_outdated(address, files, &renewed.certificate)?;
                write(files.clone(), renewed.certificate, new).await?;
                Ok(Outcome::Replaced {
                    steps: step("renewed by the issuer, with a new key"),
                    client_urls: renewed.client_urls,
                })
            }
            Signer::Secret { ca, leaf } => {
                let (chain, key) = issue_chain(ca, leaf)?;
                files.write(&chain, &key, None)?;
                Ok(replaced(step("issued with a new key")))
            }
        }
    }

    fn changes_key_type(&self, files: &Files) -> bool {
        let requested = match self.signer {
            Signer::Local { pki, .. } => pki.key_type(),
            Signer::Remote { key_type, .. } => key_type,
            Signer::Secret { .. } => None,
        };
        requested.is_some_and(|requested| {
            let present = KeyType::choose(None, certificates_in(&files.certificate).first());
            requested.name() != present.name()
        })
    }

    /// Fails for a key that cannot be read, long before that lets the certificate expire.
    fn judge(&self, files: &Files, wanted: &Wanted) -> Result<Verdict, CertError> {
        let has_key = read(&files.key)?.map(Zeroizing::new).is_some();
        let mut present = Present::read(files);
        let mut wanted = wanted.clone();
        let dir = match self.signer {
            Signer::Local { pki, .. } => pki.layout().clone(),
            Signer::Remote { .. } | Signer::Secret { .. } => Layout::around(&files.certificate),
        };
        // Beside an issuer's directory nothing is renewed without its key, so only the dates count.
        if !has_key && dir.is_separated() {
            present = present.or_key_elsewhere();
            wanted.chains = Chains::default();
        }
        Ok(verdict(&present, &wanted, &self.trust, self.now.as_secs().cast_signed()))
    }

    /// What to do instead, if this signer does not replace a certificate for this reason.
    fn obstacle(&self, reason: &Reason) -> Option<&'static str> {
        match (self.signer, reason) {
            (Signer::Local { .. }, Reason::Revoked) if !self.force => Some(
                "--force issues a new certificate with a new key; use --force only if the user or \
                 machine with the revoked certificate should regain access",
            ),
            (Signer::Remote { .. }, Reason::Revoked | Reason::OtherKey) => Some(
                "run `etcd cert token create` on a machine that has the CA keys, and then `etcd \
                 join --force` here, with the same flags as when this machine first joined",
            ),
            _ => None,
        }
    }
}

/// A new certificate in PEM, followed by its CA's unless that is a root, and its key.
pub fn issue_chain(ca: &Ca, leaf: &Leaf) -> Result<(String, Secret), CertError> {
    let issued = ca.issue(leaf)?;
    let is_root = CertificateInfo::from_pem(ca.name(), ca.certificate())?
        .iter()
        .all(CertificateInfo::is_root);
    Ok((issued.certificate + if is_root { "" } else { ca.certificate() }, issued.key))
}

/// Has an issuer sign a new administrator's certificate for this member.
pub async fn request_admin(address: &IssuerAddress, layout: &Layout) -> Result<(), IssuerError> {
    let (peer, key) = layout.pair(Purpose::Peer, "").load()?;
    let replaced = certificates_in(&layout.admin().certificate);
    let new = new_key(KeyType::choose(None, replaced.first())).await?;
    let chain = EnrolClient::of(address).administer(&peer, &key, &new).await?;
    check_not_outdated(address, &layout.admin(), &chain)?;
    make_dir(&layout.clients_dir(), 0o700, Owner::of(layout.dir())?)?;
    write(layout.admin(), chain, new).await
}

/// Fails if new CAs took over during the request to `called`, and an old one has signed `chain`. The
/// issuer with the new CAs gets no record of that certificate, and would never renew it.
fn check_not_outdated(
    called: &IssuerAddress,
    files: &Files,
    chain: &str,
) -> Result<(), IssuerError> {
    let layout = Layout::around(&files.certificate);
    let known = IssuerAddress::read(&layout.issuer()).ok().flatten();
    if known.is_some_and(|known| known.root != called.root)
        && let Cas::Except(retired) = layout.current_cas()
        && let Some(info) = CertificateInfo::from_pem("the new certificate", chain)?.first()
        && retired.iter().any(|ca| info.is_signed_by(ca))
    {
        return Err(IssuerError::Later(
            "the CAs were replaced during the renewal, so the renewal must be repeated".to_owned(),
        ));
    }
    Ok(())
}

async fn new_key(key_type: KeyType) -> Result<Key, IssuerError> {
    let generated = spawn_blocking(move || Key::generate_as(key_type)).await;
    Ok(generated.map_err(|error| IssuerError::BadResponse(error.to_string()))??)
}

/// Replaces a certificate and its key, and the PEM bundle of the two if there is one.
async fn write(files: Files, chain: String, key: Key) -> Result<(), IssuerError> {
    let written = spawn_blocking(move || {
        let owner = Owner::of(parent(&files.certificate))?;
        let key = key.secret();
        let [old, bundled] = [&files.certificate, &files.bundle()]
            .map(|path| certificates_in(path).into_iter().next());
        files.write(&chain, &key, owner)?;
        if old.is_none() || bundled != old {
            return Ok(());
        }
        write_all(&[New::private_as_before(
            &files.bundle(),
            &Zeroizing::new(chain + key.expose()),
            owner,
        )])
    });
    Ok(written.await.map_err(|error| IssuerError::BadResponse(error.to_string()))??)
}

#[cfg(test)]
mod tests {
    use super::*;
    use etcd_base::types::clock::unix_time;
    use etcd_base::types::url::Url;
    use etcd_pki::certs::Side;

    #[test]
    fn what_an_old_ca_signs_while_new_ones_take_over_is_discarded() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout::of(dir.path());
        let life = Duration::from_secs(365 * 86_400);
        let pki = Pki::create(layout.clone(), None, unix_time()).unwrap();
        pki.ensure_cas(life, false).unwrap();
        let leaf = Leaf {
            common_name: "admin".to_owned(),
            hosts: Vec::new(),
            purpose: Purpose::Client,
            validity: pki.validity(life / 4),
        };
        let sign = || issue_chain(&pki.ca(Side::Client).unwrap(), &leaf).unwrap().0;
        let of_old_ca = sign();
        pki.start_rotation(life).unwrap();
        pki.sign_with(true).unwrap();
        pki.publish().unwrap();
        let [before, after] = [1, 2].map(|byte| IssuerAddress {
            issuers: vec![Url::parse("https://db1:2382").unwrap()],
            root: vec![byte; 32],
            generation: 0,
        });
        write_all(&[after.file(&layout.issuer(), None)]).unwrap();

        let files = layout.admin();
        let outdated = check_not_outdated(&before, &files, &of_old_ca);
        assert!(matches!(outdated, Err(IssuerError::Later(_))), "{outdated:?}");
        check_not_outdated(&before, &files, &sign()).unwrap();
        check_not_outdated(&after, &files, &of_old_ca).unwrap();
    }
}
