//! Events about certificates, for an observer in a higher layer: the audit log.

use std::sync::{Arc, OnceLock};

use etcd_base::types::certificate::CertificateInfo;

/// A reload of credentials, a refused handshake, or a connection closed by a revocation.
pub struct CertificateEvent<'a> {
    pub name: &'static str,
    pub is_refusal: bool,
    pub certificate: Option<&'a CertificateInfo>,
    pub fields: &'a [(&'static str, &'a str)],
}

type Observer = Box<dyn Fn(&CertificateEvent<'_>) + Send + Sync>;

/// Passes events to at most one observer; clones share it.
#[derive(Clone, Default)]
pub struct CertificateEvents(Arc<OnceLock<Observer>>);

impl CertificateEvents {
    /// Sets the observer, unless there is one. It must not block.
    pub fn observe(&self, observer: impl Fn(&CertificateEvent<'_>) + Send + Sync + 'static) {
        self.0.get_or_init(|| Box::new(observer));
    }

    pub(super) fn emit(&self, event: &CertificateEvent<'_>) {
        if let Some(observer) = self.0.get() {
            observer(event);
        }
    }
}
