//! Gathers the public trust and the policy that a running member attaches to its backups.

use std::path::PathBuf;

use crate::attachments::Attachments;
use etcd_base::files;
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::pem;
use etcd_config::policy::Item;
use etcd_config::{Config, Policy};
use etcd_pki::certs::{CertError, Layout, PublicTrust, RevocationList};
use etcd_storage::datadir::passed_crl_file;

#[derive(Default)]
pub struct AttachmentSource {
    /// The member's own certificates, beside which the trust lies.
    certificates: Vec<PathBuf>,
    /// The directory of a member with our CA. It is found at startup, as its files may go missing.
    pki: Option<Layout>,
    data_dir: PathBuf,
    /// False for a plain server with the default policy, which has only its data to bring back.
    is_configured: bool,
    settings: Policy,
}

impl AttachmentSource {
    pub fn of(config: &Config) -> Self {
        let certificates = config.peer_tls.cert_file.iter().chain(&config.client_tls.cert_file);
        let pki = certificates.clone().find_map(|file| Layout::of_own_certificate(file));
        Self {
            // A pod's CAs are in a Secret, and the pod has only the files that its listeners need.
            pki: pki.filter(|_| !config.statefulset.is_on()),
            certificates: certificates.cloned().collect(),
            data_dir: config.member.data_dir.clone(),
            is_configured: config.member.member_file.is_some()
                || Policy::of_config(config) != Policy::of_config(&Config::default()),
            settings: Policy::of_config(config),
        }
    }

    /// The policy without the settings of the backups, which would need disk I/O.
    pub fn member_policy(&self, compacts_near_quota: bool) -> Policy {
        let mut policy = self.settings.clone();
        policy.set(Item::NearQuota, &compacts_near_quota.to_string());
        policy
    }

    /// Blocks on disk I/O.
    pub fn gather(&self, metrics: &Registry) -> Result<Attachments, CertError> {
        Ok(self.with_policy(self.trust()?, metrics))
    }

    /// `None` under another CA. Blocks on disk I/O.
    pub fn trust(&self) -> Result<Option<String>, CertError> {
        let mut layouts = self.certificates.iter().map(|file| Layout::around(file));
        let trust = layouts.find_map(|layout| PublicTrust::gather(&layout).transpose());
        let trust = trust.transpose()?;
        if let Some(pki) = &self.pki
            && trust.as_ref().is_none_or(|it| it.roots.is_empty() || it.client_cas.is_empty())
        {
            pki.check_ca_certificates()?;
        }
        Ok(trust.map(|mut trust| {
            self.add_received("client", &mut trust.client_revocations);
            self.add_received("peer", &mut trust.peer_revocations);
            trust.to_text()
        }))
    }

    /// The policy is read from the metrics, as it is for a machine that joins. Blocks on disk I/O.
    pub fn with_policy(&self, trust: Option<String>, metrics: &Registry) -> Attachments {
        let has_policy = self.is_configured || trust.is_some();
        let policy = has_policy.then(|| Policy::of_metrics(&metrics.render()).to_json());
        Attachments { trust, policy }
    }

    /// A member whose PKI directory is read-only keeps newer CRLs in its data directory.
    fn add_received(&self, side: &str, lists: &mut String) {
        let text = files::read_to_string(passed_crl_file(&self.data_dir, side)).unwrap_or_default();
        let received = RevocationList::all_from_pem(side, text.as_bytes()).unwrap_or_default();
        lists.extend(received.iter().map(|list| pem::encode(pem::CRL, &list.der)));
    }
}
