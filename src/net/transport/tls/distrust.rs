//! Ends an open connection when the other side's certificate is revoked, or its CA is dropped. An
//! expiry ends none, as in etcd.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, UnixTime};

use super::chain::{ChainVerifier, Purpose};
use super::credentials::{Credentials, Live};
use super::material::Material;
use etcd_base::types::certificate::CertificateInfo;
use etcd_base::types::hex::hex;

/// The CAs and CRLs by which open connections are judged.
#[derive(Clone)]
pub(super) struct Trust {
    /// `None` without trusted CAs of its own.
    verifier: Option<Arc<ChainVerifier>>,
    /// When a reload last took a trusted CA away.
    ca_dropped_at: Option<Instant>,
    revoked: Arc<BTreeSet<Vec<u8>>>,
}

impl Trust {
    pub(super) fn of(material: &Material) -> Self {
        Self { verifier: material.verifier(), ca_dropped_at: None, revoked: material.revoked() }
    }

    /// Notes whether a CA was dropped since `earlier`.
    pub(super) fn succeed(&mut self, earlier: &Self) {
        let both = self.verifier.as_ref().zip(earlier.verifier.as_ref());
        let drops_ca = both.is_some_and(|(now, before)| !now.has_all_cas_of(before));
        self.ca_dropped_at = drops_ca.then(Instant::now).or(earlier.ca_dropped_at);
    }
}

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

    /// Whether `trust` has CAs, and the chain leads to none of them.
    fn is_foreign_to(&self, trust: &Trust) -> bool {
        let both = trust.verifier.as_ref().zip(self.chain.split_first());
        both.is_some_and(|(verifier, (leaf, rest))| {
            let times = [self.at, UnixTime::now()];
            times.iter().all(|at| verifier.check(leaf, rest, *at, self.purpose).is_err())
        })
    }

    /// The CAs count only if one was dropped `since`, because verifying a chain is costly.
    fn distrust(&self, trust: &Trust, since: Instant) -> Option<Distrust> {
        let mut parsed = self.chain.iter().filter_map(|der| CertificateInfo::parse(der).ok());
        let is_orphaned =
            trust.ca_dropped_at.is_some_and(|at| at >= since) && self.is_foreign_to(trust);
        if !is_orphaned && trust.revoked.is_empty() {
            return None;
        }
        let info = parsed.find(|info| is_orphaned || info.is_among(&trust.revoked))?;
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
    pub(crate) fn until_distrusted(
        &self,
        accepted: &Accepted,
        since: Instant,
    ) -> impl Future<Output = Distrust> {
        self.until_distrusted_by(|live| Some(&live.trust), accepted, since)
    }

    /// The same by the old CAs and CRLs of a transition, for a chain that only those have accepted.
    pub(crate) async fn until_distrusted_by_old_cas(
        &self,
        accepted: &Accepted,
        since: Instant,
    ) -> Distrust {
        let is_old = self.transition().is_some() && accepted.is_foreign_to(&self.live().trust);
        if !is_old {
            return std::future::pending().await;
        }
        self.until_distrusted_by(|live| live.old_trust.as_ref(), accepted, since).await
    }

    async fn until_distrusted_by(
        &self,
        trust_of: fn(&Live) -> Option<&Trust>,
        accepted: &Accepted,
        mut since: Instant,
    ) -> Distrust {
        let mut changes = self.subscribe();
        loop {
            let checked = Instant::now();
            let live = changes.borrow_and_update().clone();
            if let Some(found) = trust_of(&live).and_then(|trust| accepted.distrust(trust, since)) {
                return found;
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
