//! Ends an open connection when the other side's certificate is revoked, or its CA is dropped. An
//! expiry ends none, as in etcd.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, UnixTime};

use super::chain::Purpose;
use super::credentials::{Credentials, Live};
use etcd_base::types::certificate::CertificateInfo;
use etcd_base::types::hex::hex;

/// The certificates that the other side has presented.
pub(crate) struct Accepted {
    chain: Vec<CertificateDer<'static>>,
    purpose: Purpose,
    at: UnixTime,
}

impl Accepted {
    pub(crate) fn of(chain: Option<&[CertificateDer<'static>]>, purpose: Purpose) -> Option<Self> {
        Some(Self { chain: chain?.to_vec(), purpose, at: UnixTime::now() })
    }

    /// The CAs count only if one was dropped `since`, because verifying a chain is costly.
    fn distrust(&self, live: &Live, since: Instant) -> Option<Distrust> {
        let mut parsed = self.chain.iter().filter_map(|der| CertificateInfo::parse(der).ok());
        let is_orphaned = live.ca_dropped_at.is_some_and(|at| at >= since)
            && live.verifier.as_ref().zip(self.chain.split_first()).is_some_and(
                |(verifier, (leaf, rest))| {
                    [self.at, UnixTime::now()]
                        .iter()
                        .all(|at| verifier.check(leaf, rest, *at, self.purpose).is_err())
                },
            );
        if !is_orphaned && live.revoked.is_empty() {
            return None;
        }
        let info = parsed.find(|info| is_orphaned || info.is_among(&live.revoked))?;
        Some(Distrust { serial: hex(&info.serial), is_revoked: !is_orphaned })
    }
}

/// Why a connection is closed.
#[derive(Clone, Debug)]
pub(crate) struct Distrust {
    pub(crate) serial: String,
    /// Otherwise its CA was dropped.
    pub(crate) is_revoked: bool,
}

impl fmt::Display for Distrust {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = if self.is_revoked { "revoked" } else { "is of a CA that is no longer trusted" };
        write!(out, "certificate serial {} {what}", self.serial)
    }
}

impl Credentials {
    /// `since` is a time before the handshake got its configuration.
    pub(crate) async fn until_distrusted(
        &self,
        accepted: &Accepted,
        mut since: Instant,
    ) -> Distrust {
        let mut changes = self.subscribe();
        loop {
            let checked = Instant::now();
            let live = changes.borrow_and_update().clone();
            if let Some(distrust) = accepted.distrust(&live, since) {
                return distrust;
            }
            since = checked;
            drop(live);
            // `self` owns the sender, so the channel cannot close.
            if changes.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }
}

/// The certificates of the open connections, by the address and port of their client.
#[derive(Clone, Default)]
pub(super) struct Connected(Arc<Mutex<HashMap<Arc<str>, Arc<CertificateInfo>>>>);

/// Lists a connection until it is dropped.
pub(crate) struct ConnectedGuard(Connected, Arc<str>);

impl Connected {
    pub(super) fn enter(
        &self,
        remote: &Arc<str>,
        certificate: &Arc<CertificateInfo>,
    ) -> ConnectedGuard {
        self.0.lock().insert(Arc::clone(remote), Arc::clone(certificate));
        ConnectedGuard(self.clone(), Arc::clone(remote))
    }

    pub(super) fn all(&self) -> Vec<(Arc<str>, Arc<CertificateInfo>)> {
        self.0.lock().iter().map(|(remote, info)| (Arc::clone(remote), Arc::clone(info))).collect()
    }
}

impl Drop for ConnectedGuard {
    fn drop(&mut self) {
        self.0.0.lock().remove(&self.1);
    }
}
