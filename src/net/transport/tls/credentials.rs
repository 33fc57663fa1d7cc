//! TLS credentials that reload without a restart.
//!
//! Every handshake takes the current configuration. Changed files are noticed at the next
//! handshake, with at most one check per second, and [`Credentials::reload`] reloads on demand.
//! Files that fail validation never replace working credentials.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::{ClientConfig, ServerConfig};
use tokio::sync::watch;

use super::built_in::BuiltInCas;
use super::crl::{self, ListRefused, RevocationList, Signed};
use super::distrust::{Connected, ConnectedGuard, Trust};
use super::file_expiry::Expiry;
use super::key_exchange::ServerConfigs;
use super::material::{Material, Port};
use super::old_clients::OldClients;
use super::shared_list;
use crate::transport::error::TlsError;
use crate::transport::events::CertificateEvent;
use crate::transport::metrics::Metrics;
use etcd_base::files::Stamp;
use etcd_base::types::certificate::{CertificateInfo, is_identity_entry};
use etcd_base::types::clock::unix_time;
use etcd_base::types::tls_settings::{Tls, TlsLimits};
use etcd_base::types::transition::Transition;

/// The minimum time between checks of the TLS files: soon enough for any rotation, and a handshake
/// storm causes no extra file system calls.
const RECHECK: Duration = Duration::from_secs(1);

/// The TLS configurations and CRLs from one consistent load of the TLS files.
#[derive(Clone)]
pub struct Live {
    /// The rustls configurations for listeners; `None` without a certificate.
    server: Option<ServerConfigs>,
    /// The configuration for outgoing connections; `None` without trusted CAs.
    pub client: Option<Arc<ClientConfig>>,
    pub(super) trust: Trust,
    /// That of the port's earlier settings, until a transition has ended.
    pub(super) old_trust: Option<Trust>,
    /// The entries of the CRLs.
    pub revoked: Arc<BTreeSet<Vec<u8>>>,
    pub lists: Arc<Signed>,
    pub expiries: Arc<[Expiry]>,
    /// How many times the TLS files have been loaded successfully; 1 after the first load.
    pub generation: u64,
}

/// TLS credentials that follow changes to their files; clones share them.
#[derive(Clone)]
pub struct Credentials {
    inner: Arc<Inner>,
}

struct Inner {
    tls: Tls,
    limits: TlsLimits,
    metrics: Metrics,
    recheck: Duration,
    port: Port,
    live: watch::Sender<Live>,
    state: Mutex<FileState>,
    connected: Connected,
    old_clients: OldClients,
}

struct FileState {
    at: Instant,
    stamp: Stamp,
    /// Names the files that the stamp covers besides the configured ones.
    built_in: BuiltInCas,
    material: Material,
    /// The last error from reloading the TLS files, kept so that it is not logged every second.
    fault: Option<String>,
    /// CRLs that could not be written yet, or that were overwritten; they are enforced anyway.
    unwritten: Vec<RevocationList>,
}

impl Credentials {
    pub fn open(tls: Tls, limits: TlsLimits, metrics: Metrics) -> Result<Self, TlsError> {
        Self::open_with(tls, limits, metrics, RECHECK, Port::Client)
    }

    /// Like [`Self::open`], for the peer listener. As in etcd, a client's source address must match
    /// its certificate's SANs unless `tls` disables that check.
    pub fn open_for_peers(tls: Tls, limits: TlsLimits, metrics: Metrics) -> Result<Self, TlsError> {
        Self::open_with(tls, limits, metrics, RECHECK, Port::Peer)
    }

    /// Like [`Self::open`], with another minimum time between checks of the TLS files.
    pub fn open_rechecking(
        tls: Tls,
        limits: TlsLimits,
        metrics: Metrics,
        recheck: Duration,
    ) -> Result<Self, TlsError> {
        Self::open_with(tls, limits, metrics, recheck, Port::Client)
    }

    fn open_with(
        tls: Tls,
        limits: TlsLimits,
        metrics: Metrics,
        recheck: Duration,
        port: Port,
    ) -> Result<Self, TlsError> {
        let built_in = BuiltInCas::find(&tls);
        crl::share_kept(&tls, &built_in);
        // Record the TLS files' metadata before reading them, so that a concurrent replacement is
        // seen at the next check for changes.
        let stamp = stamp_of(&tls, &built_in);
        let material = Material::for_port(&tls, &limits, port)?;
        let live = publishable(&material, &tls, 1)?;
        announce(&material, &metrics);
        let at = Instant::now();
        let unwritten = Vec::new();
        let state = Mutex::new(FileState { at, stamp, built_in, material, fault: None, unwritten });
        let live = watch::Sender::new(live);
        let connected = Connected::default();
        let old_clients = OldClients::default();
        let inner =
            Inner { tls, limits, metrics, recheck, port, live, state, connected, old_clients };
        Ok(Self { inner: Arc::new(inner) })
    }

    pub fn live(&self) -> Live {
        self.inner.live.borrow().clone()
    }

    pub fn server(&self) -> Result<Arc<ServerConfig>, TlsError> {
        self.server_configs().map(|configs| configs.default)
    }

    pub(crate) fn server_configs(&self) -> Result<ServerConfigs, TlsError> {
        self.inner.live.borrow().server.clone().ok_or(TlsError::NoCertificate)
    }

    /// The listener's own certificate.
    pub fn certificate(&self) -> Option<CertificateInfo> {
        self.inner.state.lock().material.certificate().map(|(_, info)| info.clone())
    }

    /// Whether a client's source address must match its certificate's SANs.
    pub(crate) fn verifies_source(&self) -> bool {
        self.inner.port == Port::Peer && !self.inner.tls.skip_client_san_verify
    }

    /// The configured CRL file, followed by those of the trusted built-in CAs, which need not exist.
    pub fn list_files(&self) -> Vec<PathBuf> {
        shared_list::files_of(&self.inner.tls, &self.inner.state.lock().built_in)
    }

    /// Returns a receiver that is notified of every reload of the TLS files.
    pub fn subscribe(&self) -> watch::Receiver<Live> {
        self.inner.live.subscribe()
    }

    /// Reloads the TLS files whether or not they changed. If they are invalid, or the new
    /// certificate is not valid now, the current credentials stay.
    pub fn reload(&self) -> Result<(), TlsError> {
        let mut state = self.inner.state.lock();
        self.replace(&mut state)
    }

    /// Reloads the TLS files if they changed or were invalid last time. Costs a few `stat` calls at
    /// most once a second; errors are logged and counted.
    pub fn refresh(&self) {
        // If another task holds the lock, it is already checking the TLS files for changes.
        let Some(mut state) = self.inner.state.try_lock() else { return };
        let now = Instant::now();
        if now.duration_since(state.at) < self.inner.recheck {
            return;
        }
        state.at = now;
        let changed = stamp_of(&self.inner.tls, &state.built_in) != state.stamp;
        if changed || state.fault.is_some() {
            // A failed reload of the TLS files is logged and counted by `replace`.
            let _ = self.replace(&mut state);
        }
    }

    /// Why the last reload of the TLS files failed; `None` if it succeeded.
    pub fn fault(&self) -> Option<String> {
        self.inner.state.lock().fault.clone()
    }

    pub(crate) fn enter(
        &self,
        remote: &Arc<str>,
        certificate: &Arc<CertificateInfo>,
    ) -> ConnectedGuard {
        self.inner.connected.enter(remote, certificate)
    }

    /// The address and the certificate of each client that is connected.
    pub fn connected(&self) -> Vec<(Arc<str>, Arc<CertificateInfo>)> {
        self.inner.connected.all()
    }

    /// `None` unless the port was opened during a transition.
    pub fn transition(&self) -> Option<Transition> {
        let stage =
            || Transition::of(&self.inner.live.borrow().revoked).unwrap_or(Transition::Open);
        self.inner.tls.old.is_some().then(stage)
    }

    pub fn old_clients(&self) -> &OldClients {
        &self.inner.old_clients
    }

    /// Whether requests learn of a certificate that the old CA has signed. On the client port its
    /// common name would become a user, which it may not have been.
    pub(crate) fn passes_on_old_certificates(&self) -> bool {
        self.inner.tls.old.as_ref().is_some_and(|old| old.client_cert_auth)
    }

    pub(crate) async fn until_transition_closes(&self) {
        let is_closed = |live: &Live| Transition::of(&live.revoked) == Some(Transition::Closed);
        // `self` owns the sender, so the channel cannot close.
        let _ = self.subscribe().wait_for(is_closed).await;
    }

    /// Accepts a DER CRL from another member if a trusted CA signed it and it is newer than the
    /// enforced one. It applies at once, and survives a restart once it is on disk.
    pub fn take_list(&self, der: &[u8]) -> Result<(), ListRefused> {
        let tls = &self.inner.tls;
        let list = crl::check(tls, &self.live().lists, der)?;
        let written = crl::keep(tls, &list);
        let mut state = self.inner.state.lock();
        state.unwritten.retain(|other| !list.supersedes(other));
        if let Err(error) = written {
            tracing::error!(
                %error,
                "cannot write a revocation list to disk; the list is still enforced, and the write will be retried"
            );
            state.unwritten.push(list);
        }
        // `replace` enforces the CRL even if other files are invalid, and logs those errors itself.
        let _ = self.replace(&mut state);
        Ok(())
    }

    /// Retries writing the CRLs that could not be written; blocks on the disk.
    pub fn write_lists(&self) {
        let unwritten = self.inner.state.lock().unwritten.clone();
        for list in unwritten {
            if crl::keep(&self.inner.tls, &list).is_ok() {
                self.inner.state.lock().unwritten.retain(|other| *other != list);
                tracing::info!(
                    "saved a certificate revocation list to disk after an earlier write had \
                     failed"
                );
            }
        }
    }

    fn replace(&self, state: &mut FileState) -> Result<(), TlsError> {
        let inner = &*self.inner;
        state.built_in = BuiltInCas::find(&inner.tls);
        state.stamp = stamp_of(&inner.tls, &state.built_in);
        let generation = inner.live.borrow().generation + 1;
        match self.load_checked(generation, &mut state.unwritten) {
            Ok((material, live)) => {
                state.material = material;
                state.fault = None;
                self.publish(live);
                inner.metrics.reloads.with_label_values(&["success"]).inc();
                tracing::info!(generation, "TLS credentials reloaded");
                self.report("CertificatesReload", &state.material, None);
                Ok(())
            }
            Err(error) => {
                inner.metrics.reloads.with_label_values(&["failure"]).inc();
                let text = error.to_string();
                if state.fault.as_ref() != Some(&text) {
                    tracing::error!(error = %text, "TLS reload refused; credentials in use are kept");
                    self.report("CertificatesReload", &state.material, Some(&text));
                    state.fault = Some(text);
                }
                self.reload_crls_only(state, generation);
                Err(error)
            }
        }
    }

    /// Reports a reload, with the certificate that is in use after it.
    fn report(&self, name: &'static str, material: &Material, error: Option<&str>) {
        let certificate = material.certificate();
        let file = self.inner.tls.cert_file.as_ref().map(|file| file.display().to_string());
        let revoked =
            material.revoked().iter().filter(|it| !is_identity_entry(it)).count().to_string();
        let fields = [("file", file.as_deref()), ("revoked", Some(&*revoked)), ("error", error)];
        let fields: Vec<_> = fields.iter().filter_map(|(name, it)| Some((*name, (*it)?))).collect();
        self.inner.metrics.events.emit(&CertificateEvent {
            name,
            is_refusal: error.is_some(),
            certificate: certificate.map(|(_, info)| info),
            fields: &fields,
        });
    }

    fn publish(&self, mut live: Live) {
        let forgotten = self.inner.live.borrow().lists.forgotten(&live.lists);
        if !forgotten.is_empty() {
            tracing::warn!(
                serials = forgotten.join(","),
                "a newer revocation list no longer includes these certificates: if the list was \
                 created from a backup, revoke the certificates again"
            );
        }
        self.inner.live.send_modify(|current| {
            live.trust.succeed(&current.trust);
            if let Some((now, before)) = live.old_trust.as_mut().zip(current.old_trust.as_ref()) {
                now.succeed(before);
            }
            *current = live;
        });
    }

    /// Enforces newer, validly signed CRLs, and a transition's old files, even though other TLS
    /// files failed to reload.
    fn reload_crls_only(&self, state: &mut FileState, generation: u64) {
        let inner = &*self.inner;
        let newer = state.material.with_newer_lists(&inner.tls, &state.unwritten);
        let latest = newer.as_ref().unwrap_or(&state.material);
        let newer = latest.with_newer_old_files(&inner.tls, &inner.limits).or(newer);
        let Some(material) = newer else { return };
        match publishable(&material, &inner.tls, generation) {
            Ok(live) => {
                announce(&material, &inner.metrics);
                state.material = material;
                self.publish(live);
                tracing::info!(
                    generation,
                    "TLS revocation lists reloaded; certificates and keys were not reloaded"
                );
                self.report("RevocationsReload", &state.material, None);
            }
            Err(error) => tracing::error!(%error, "cannot enforce a newer revocation list"),
        }
    }

    fn load_checked(
        &self,
        generation: u64,
        unwritten: &mut Vec<RevocationList>,
    ) -> Result<(Material, Live), TlsError> {
        let inner = &*self.inner;
        let loaded = Material::for_port(&inner.tls, &inner.limits, inner.port)?;
        loaded.check_valid_at(unix_time().as_secs().cast_signed())?;
        // An older copy in place of the shared list must not take a revocation back.
        let enforced = self.live().lists;
        unwritten.extend(enforced.all().filter(|list| list.is_permanent()).cloned());
        unwritten.retain(|list| loaded.lists().lacks(list));
        *unwritten = crl::without_superseded(std::mem::take(unwritten));
        let newer = match unwritten.as_slice() {
            [] => None,
            lists => loaded.with_newer_lists(&inner.tls, lists),
        };
        let material = newer.unwrap_or_else(|| loaded.clone());
        let live = publishable(&material, &inner.tls, generation)?;
        announce(&loaded, &inner.metrics);
        Ok((material, live))
    }
}

fn stamp_of(tls: &Tls, built_in: &BuiltInCas) -> Stamp {
    let old = tls.old.iter().flat_map(|old| old.files());
    Stamp::take(tls.files().chain(old).chain(&built_in.lists).chain(&built_in.sources))
}

fn publishable(material: &Material, tls: &Tls, generation: u64) -> Result<Live, TlsError> {
    let server = match material.server_configs() {
        Ok(configs) => Some(configs),
        Err(TlsError::NoCertificate) => None,
        Err(error) => return Err(error),
    };
    // As in etcd, members with `--peer-auto-tls` certificates do not verify each other.
    let skip_verify = tls.auto && tls.trusted_ca_file.is_none();
    let client = material.client_config(skip_verify).ok().map(Arc::new);
    let expiries = material.expiries().into();
    let revoked = material.revoked();
    let lists = material.lists();
    let trust = Trust::of(material);
    let old_trust = material.old().map(Trust::of);
    Ok(Live { server, client, trust, old_trust, revoked, lists, expiries, generation })
}

fn announce(material: &Material, metrics: &Metrics) {
    for warning in material.warnings() {
        tracing::warn!("{warning}");
    }
    for expiry @ Expiry { file, kind, not_after, .. } in material.expiries() {
        let file = file.display().to_string();
        metrics.not_after.with_label_values(&[file.as_str(), kind]).set(*not_after);
        if *kind != super::file_expiry::LISTS {
            metrics
                .overdue
                .with_label_values(&[file.as_str(), kind])
                .set(expiry.schedule().overdue_at());
        }
    }
    for (file, mode) in material.keys() {
        let file = file.display().to_string();
        metrics.exposed.with_label_values(&[file.as_str()]).set(i64::from(mode.is_some()));
    }
    // Increment rather than set: the client and the peer credentials share this load count.
    metrics.generation.inc();
}
