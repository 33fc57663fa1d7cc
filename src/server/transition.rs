//! A member's part in the transition to the built-in CAs: it reports the clients that still use the
//! old ways, and drops those ways when the CRLs say so.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use axum::routing::get;
use tokio::sync::watch;

use super::listeners::Listeners;
use super::old_copies::OldCopies;
use super::taken_over;
use etcd_api::Backend;
use etcd_api::http::respond;
use etcd_base::tasks::blocking::run_blocking;
use etcd_base::tasks::{Stage, Supervisor, until_tick};
use etcd_base::types::transition::{
    OPEN_METRIC, OldFiles, PROGRESS_PATH, Progress, Transition, directory,
};
use etcd_cluster::maintenance::publish;
use etcd_config::{Config, OldWays};
use etcd_net::transport::{Credentials, Metrics};
use etcd_pki::certs::{CertError, read_json, remove_file, remove_tree, write_json};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often the times in the list of clients are saved. A new client is saved at once.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(super) struct InTransition {
    pki_dir: PathBuf,
    since: u64,
    client: Credentials,
    peer: Credentials,
    counters: Metrics,
    /// The channel closes once nothing writes the copies of the old files any more.
    old_files: watch::Receiver<OldFiles>,
    /// Whether nothing is left of the old ways, neither on disk nor in the member list.
    is_done: Arc<AtomicBool>,
}

impl InTransition {
    /// `None` outside a transition.
    pub(super) fn start(
        config: &Config,
        listeners: &Listeners,
        copies: Option<OldCopies>,
        backend: &Arc<Backend>,
        supervisor: &Supervisor,
    ) -> Option<Self> {
        let copies = copies?;
        let pki_dir = config.pki_dir.clone()?;
        let [client, peer] = listeners.credentials().try_into().ok()?;
        let since = OldWays::read(&pki_dir).ok()??.since;
        let counters = listeners.counters().clone();
        let (sender, old_files) = watch::channel(copies.state().clone());
        let is_done = Arc::default();
        let member = Self { pki_dir, since, client, peer, counters, old_files, is_done };
        match read_json(&member.clients_file()) {
            Ok(earlier) => member.client.old_clients().remember(earlier.unwrap_or_default()),
            Err(error) => {
                tracing::warn!(%error, "cannot tell which clients used the old ways before this start")
            }
        }
        // This needs no quorum, which an expired certificate may be the reason for lacking.
        let following = member.clone().update_copies_until_closed(copies, sender);
        supervisor.spawn_until_stop("old-files", Stage::Maintenance, following);
        taken_over::follow(config, &member.peer, backend, supervisor);
        Some(member)
    }

    async fn update_copies_until_closed(
        self,
        mut copies: OldCopies,
        state: watch::Sender<OldFiles>,
    ) {
        while self.stage() != Transition::Closed {
            let update = run_blocking(move || {
                copies.update();
                copies
            });
            let Ok(updated) = update.await else { return };
            copies = updated;
            state.send_replace(copies.state().clone());
            tokio::time::sleep(until_tick(POLL_INTERVAL)).await;
        }
        copies.close();
        state.send_replace(OldFiles::default());
    }

    fn clients_file(&self) -> PathBuf {
        directory(&self.pki_dir).join("old-clients.json")
    }

    /// The stage of the port that is behind.
    fn stage(&self) -> Transition {
        let [client, peer] = [&self.client, &self.peer].map(Credentials::transition);
        client.min(peer).unwrap_or(Transition::Open)
    }

    pub(super) fn router(&self, backend: &Backend) -> Router {
        let member = self.clone();
        let id = backend.member.0;
        Router::new()
            .route(PROGRESS_PATH, get(async move || respond::json_line(&member.progress(id))))
    }

    fn progress(&self, member: u64) -> Progress {
        let is_done = self.is_done.load(Ordering::Relaxed);
        let own = self.peer.certificate().unwrap_or_default();
        let connected = self.client.connected().into_iter();
        let new_clients = connected.filter(|(_, info)| !info.belongs_to_member());
        let new_clients = BTreeSet::from_iter(new_clients.map(|(_, info)| info.name().to_owned()));
        Progress {
            member,
            stage: if is_done { Transition::Closed } else { self.stage().min(Transition::Closing) },
            peer_ca: own.issuer,
            peer_hosts: own.hosts,
            since: self.since,
            old_clients: self.client.old_clients().all(),
            new_clients: new_clients.into_iter().collect(),
            old_files: Some(self.old_files.borrow().clone()),
        }
    }

    /// Call this once the member has published its old client URLs.
    pub(super) fn follow(self, config: &Config, backend: &Arc<Backend>, supervisor: &Supervisor) {
        let help = "1 while this member still accepts the plaintext or the certificates that it \
             accepted before `etcd init` or `etcd join` took it over.";
        let is_open = backend.registry.gauge(OPEN_METRIC, help);
        is_open.set(1);
        let name = config.member.name.clone();
        let urls = config.member.advertise_client_urls.iter();
        let urls = Vec::from_iter(urls.map(|url| url.with_tls().to_string()));
        let backend = Arc::clone(backend);
        supervisor.spawn_until_stop("transition", Stage::Maintenance, async move {
            self.save_clients_until_closed().await;
            let Backend { proposer, linear, reader, member, .. } = &*backend;
            if publish::attributes(proposer, linear, reader, *member, &name, &urls).await.is_err() {
                return;
            }
            let mut own = self.clone();
            while own.old_files.changed().await.is_ok() {}
            if let Ok(Err(error)) = run_blocking(move || own.delete_old_ways()).await {
                tracing::error!(%error, "cannot delete the files of the finished transition to mutual TLS");
            }
            for listener in ["client", "client-http", "peer"] {
                self.counters.set_plaintext(listener, &[]);
            }
            is_open.set(0);
            self.is_done.store(true, Ordering::Relaxed);
            tracing::info!("the transition to mutual TLS has finished");
        });
    }

    async fn save_clients_until_closed(&self) {
        let mut saved = (self.client.old_clients().all(), Instant::now());
        while self.stage() != Transition::Closed {
            let clients = self.client.old_clients().all();
            if clients.len() != saved.0.len()
                || (clients != saved.0 && saved.1.elapsed() > SAVE_INTERVAL)
            {
                saved = (clients.clone(), Instant::now());
                let path = self.clients_file();
                if let Ok(Err(error)) =
                    run_blocking(move || write_json(&path, &clients, None)).await
                {
                    tracing::warn!(%error, "cannot save which clients still use the old ways");
                }
            }
            tokio::time::sleep(until_tick(POLL_INTERVAL)).await;
        }
    }

    /// The record goes first, because it refers to the other files.
    fn delete_old_ways(&self) -> Result<(), CertError> {
        remove_file(&OldWays::path(&self.pki_dir))?;
        remove_tree(&directory(&self.pki_dir)).map(drop)
    }
}
