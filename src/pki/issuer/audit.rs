//! Records the issuer's calls in its audit log.

use tonic::{Request, Status};

use etcd_audit::{AuditLog, Entry, Kind, OK, Pending};
use etcd_base::types::certificate::CertificateInfo;
use etcd_base::types::hex::hex;
use etcd_proto::enrol::Credential;

/// A call that signs certificates or adds a member; does nothing without an audit log.
pub(super) struct AuditedCall(Option<Pending>);

impl AuditedCall {
    pub(super) fn new<T>(
        log: Option<&AuditLog>,
        method: &'static str,
        request: &Request<T>,
    ) -> Self {
        let entry =
            || Entry::new(Kind::Admin, "issuer", method, request.extensions().get().cloned());
        Self(log.map(|log| Pending::new(log.clone(), entry())))
    }

    pub(super) fn text(&mut self, name: &str, value: &str) {
        if let Some(pending) = &mut self.0 {
            pending.entry.text(name, value);
        }
    }

    /// Adds the public ID of a join token, never its secret.
    pub(super) fn token(&mut self, credential: Option<&Credential>) {
        if let Some(credential) = credential {
            self.text("token_id", &credential.id);
        }
    }

    /// Adds the DER certificate that is to be renewed.
    pub(super) fn presented(&mut self, der: &[u8]) {
        if let Some(Ok(old)) = self.0.is_some().then(|| CertificateInfo::parse(der)) {
            self.certificate("old", &old);
        }
    }

    /// Adds a certificate that was signed for `purpose`.
    pub(super) fn signed(&mut self, purpose: &str, pem: &str) {
        let chain = CertificateInfo::from_pem(purpose, pem).unwrap_or_default();
        if let Some(leaf) = chain.first() {
            self.certificate(purpose, leaf);
        }
    }

    fn certificate(&mut self, prefix: &str, certificate: &CertificateInfo) {
        self.text(&format!("{prefix}_subject"), &certificate.subject);
        self.text(&format!("{prefix}_serial"), &hex(&certificate.serial));
        if let Some(role) = certificate.client_role() {
            self.text(&format!("{prefix}_role"), role.as_str());
        }
    }

    /// Runs `work` and records its result, to which `describe` adds.
    pub(super) async fn run<T>(
        mut self,
        work: impl Future<Output = Result<T, Status>>,
        describe: impl FnOnce(&mut Self, &T),
    ) -> Result<T, Status> {
        let Some(pending) = &mut self.0 else { return work.await };
        let result = match pending.begin().await {
            Ok(()) => work.await,
            Err(error) => Err(Status::unavailable(error.to_string())),
        };
        match &result {
            Ok(response) => describe(&mut self, response),
            Err(status) => self.text("error", status.message()),
        }
        if let Some(pending) = &mut self.0 {
            let code = result.as_ref().map_or_else(|it| format!("{:?}", it.code()), |_| OK.into());
            pending.finish(&code).await.map_err(|error| Status::unavailable(error.to_string()))?;
        }
        result
    }
}
