//! Starts the issuer: its gRPC listeners, the renewal of its own certificates, and the promotion of
//! learners.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tonic::service::Routes;

use super::MAX_REQUEST_BYTES;
use super::certificates;
use super::members::Cluster;
use super::own_member::Roster;
use super::records::Membership;
use super::service::Service;
use super::sign::CsrSigner;
use super::sync::{SYNC_INTERVAL, Syncer};
use crate::certs::{CertError, Layout};
use etcd_audit::AuditLog;
use etcd_base::tasks::{Stage, Supervisor};
use etcd_base::telemetry::metrics::Registry;
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::clock::unix_time;
use etcd_base::types::url::Url;
use etcd_config::{Tls, TlsLimits};
use etcd_net::transport::{
    BindError, BindOptions, Bound, ConnectionPool, Credentials, Limits, Memory, Metrics, Serving,
    TlsError, bind_all, serve,
};
use etcd_proto::enrol::departure_server::DepartureServer;
use etcd_proto::enrol::dismissal_server::DismissalServer;
use etcd_proto::enrol::issuer_server::IssuerServer;
use etcd_proto::enrol::policies_server::PoliciesServer;

/// How often the issuer tries to promote waiting learners.
const PROMOTION_INTERVAL: Duration = Duration::from_secs(1);
/// How often the issuer checks whether its own certificates are due.
const CERTIFICATE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
const COMPACTION_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub struct IssuerOptions {
    /// The certificate directory with the CA keys.
    pub layout: Layout,
    /// The URLs on which the issuer listens; all must use TLS.
    pub listen: Vec<Url>,
    /// Where other machines reach this issuer; may be empty.
    pub advertise: Vec<Url>,
    /// Client URLs of the cluster that new members join.
    pub endpoints: Vec<String>,
    /// Validity period of the certificates issued in exchange for join tokens.
    pub life: Duration,
    /// Extra SANs for the issuer's server certificate.
    pub hosts: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
pub enum IssuerError {
    #[error(transparent)]
    Certs(#[from] CertError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Bind(#[from] BindError),
    /// One of the issuer's listen URLs does not use TLS.
    #[error("{0} is not encrypted, and the issuer transfers secrets: use an https:// URL")]
    Plaintext(String),
}

impl IssuerError {
    pub fn is_address_in_use(&self) -> bool {
        matches!(self, Self::Bind(BindError::Bind { source, .. }) if source.kind() == std::io::ErrorKind::AddrInUse)
    }
}

#[derive(Debug)]
pub struct Issuer {
    urls: Vec<Url>,
}

impl Issuer {
    /// Starts the issuer; `supervisor` owns its tasks.
    pub async fn start(
        options: IssuerOptions,
        audit: Option<AuditLog>,
        supervisor: &Supervisor,
    ) -> Result<Self, IssuerError> {
        if let Some(url) = options.listen.iter().find(|url| !url.scheme.is_tls()) {
            return Err(IssuerError::Plaintext(url.to_string()));
        }
        let IssuerOptions { layout, life, advertise, .. } = options.clone();
        let signer = CsrSigner { layout, life, advertise, clock: unix_time };
        let own = certificates::ensure(&signer.open()?, &options.hosts)?;
        let metrics = Metrics::new(&Registry::new());
        let tls = Tls {
            cert_file: Some(own.server.certificate.clone()),
            key_file: Some(own.server.key.clone()),
            ..Tls::default()
        };
        // Recheck the certificate files at every handshake: handshakes are rare, and a machine that
        // was sent a new root uses it at once.
        let allowed = TlsLimits::default();
        let always = Duration::ZERO;
        let credentials = Credentials::open_rechecking(tls, allowed, metrics.clone(), always)?;
        let bound = bind_all(&options.listen, BindOptions::default()).await?;
        let urls = bound.iter().flat_map(Bound::urls).collect();
        let cluster = Cluster::of(&options.layout, options.endpoints.clone());
        let serving = serving(credentials.clone(), metrics, supervisor);
        let roster = Roster::watch(signer.layout.clone(), cluster.clone(), supervisor);
        let service =
            Service::new(signer.clone(), cluster.clone(), roster, credentials.clone(), audit);
        let service = Arc::new(service);
        let departure = DepartureServer::from_arc(Arc::clone(&service))
            .max_decoding_message_size(MAX_REQUEST_BYTES);
        let dismissal = DismissalServer::from_arc(Arc::clone(&service))
            .max_decoding_message_size(MAX_REQUEST_BYTES);
        let policies = PoliciesServer::from_arc(Arc::clone(&service))
            .max_decoding_message_size(MAX_REQUEST_BYTES);
        let service = IssuerServer::from_arc(service).max_decoding_message_size(MAX_REQUEST_BYTES);
        let service = Routes::new(service)
            .add_service(departure)
            .add_service(dismissal)
            .add_service(policies)
            .into_axum_router();
        for bound in bound {
            serve(bound, serving.clone(), service.clone())?;
        }
        compact_records(signer.clone(), supervisor);
        renew_own_certificates(&signer, options.hosts, credentials, supervisor);
        sync(Syncer::new(signer.clone(), cluster.clone()), supervisor);
        super::succession::watch(signer.layout.clone(), cluster.clone(), supervisor);
        promote(signer, cluster, supervisor);
        Ok(Self { urls })
    }

    /// The listen URLs, with the ports that the kernel chose.
    pub fn urls(&self) -> &[Url] {
        &self.urls
    }
}

pub(super) fn serving(
    credentials: Credentials,
    metrics: Metrics,
    supervisor: &Supervisor,
) -> Serving {
    Serving {
        name: "issuer",
        credentials: Some(credentials),
        limits: limits(),
        memory: Memory::default(),
        client_time: None,
        metrics,
        supervisor: supervisor.clone(),
        stage: Stage::Serving,
    }
}

/// Tight limits, since the issuer has few clients and their connections are short.
fn limits() -> Limits {
    Limits {
        max_handshakes: 64,
        max_handshake_extension: Duration::ZERO,
        handshake_deadline_under_load: Duration::from_secs(2),
        connections: ConnectionPool::new(1024),
        max_concurrent_streams: 8,
        stream_window: 64 << 10,
        connection_window: 256 << 10,
        max_headers: 16 << 10,
        keepalive_interval: Duration::from_secs(30),
        header_timeout: Duration::from_secs(60),
        ..Limits::default()
    }
}

/// Starts the task that renews the issuer's own certificates.
fn renew_own_certificates(
    signer: &CsrSigner,
    hosts: Vec<String>,
    credentials: Credentials,
    supervisor: &Supervisor,
) {
    let signer = signer.clone();
    let stop = supervisor.stop_token(Stage::Maintenance);
    supervisor.spawn("issuer-certificates", Stage::Maintenance, async move {
        while !stop.sleep(CERTIFICATE_CHECK_INTERVAL).await {
            let signer = signer.clone();
            let hosts = hosts.clone();
            let renewed = spawn_blocking(move || certificates::ensure(&signer.open()?, &hosts));
            if let Ok(Err(error)) = renewed.await {
                tracing::error!(%error, "the issuer cannot renew its own certificates");
            }
            credentials.refresh();
        }
    });
}

fn compact_records(signer: CsrSigner, supervisor: &Supervisor) {
    let stop = supervisor.stop_token(Stage::Maintenance);
    supervisor.spawn("issuer-records", Stage::Maintenance, async move {
        loop {
            let signer = signer.clone();
            if let Ok(Err(error)) = spawn_blocking(move || signer.open()?.compact_records()).await {
                tracing::error!(%error, "cannot compact the records of expired certificates");
            }
            if stop.sleep(COMPACTION_INTERVAL).await {
                return;
            }
        }
    });
}

/// Starts the task that exchanges state with the other issuers.
fn sync(mut syncer: Syncer, supervisor: &Supervisor) {
    supervisor.spawn_until_stop("issuer-sync", Stage::Maintenance, async move {
        loop {
            if let Err(error) = syncer.round().await {
                tracing::error!(%error, "cannot exchange records with the other issuers");
            }
            tokio::time::sleep(SYNC_INTERVAL).await;
        }
    });
}

/// Starts the task that promotes the learners that joined with tokens.
fn promote(signer: CsrSigner, cluster: Cluster, supervisor: &Supervisor) {
    supervisor.spawn_until_stop("promoter", Stage::Maintenance, async move {
        let mut error_logs = HashMap::new();
        loop {
            tokio::time::sleep(PROMOTION_INTERVAL).await;
            promote_once(&signer, &cluster, &mut error_logs).await;
        }
    });
}

async fn promote_once(
    signer: &CsrSigner,
    cluster: &Cluster,
    error_logs: &mut HashMap<u64, RateLimitedLog>,
) {
    let tokens = signer.tokens();
    let records = match spawn_blocking(move || tokens.all()).await {
        Ok(Ok(records)) => records,
        Ok(Err(error)) => return tracing::error!(%error, "cannot read the tokens"),
        Err(_) => return,
    };
    for record in records {
        let Some((member, _)) = record.member.filter(|_| record.waits()) else { continue };
        let id = format!("{member:x}");
        match cluster.advance(member).await {
            Ok(Membership::Learner) => {}
            Ok(state) => {
                tracing::info!(
                    "member-id" = id,
                    name = record.name,
                    ?state,
                    "stopped trying to promote a new member, because it is no longer a learner \
                     that awaits promotion"
                );
                let signer = signer.clone();
                let noted = spawn_blocking(move || signer.note(&record.id, member, state)).await;
                if let Ok(Err(error)) = noted {
                    tracing::error!(%error, "cannot record the member's state");
                }
            }
            Err(error) => {
                let log = error_logs
                    .entry(member)
                    .or_insert_with(|| RateLimitedLog::once_in(Duration::MAX));
                log.log_text(&error, |_| {
                    tracing::info!("member-id" = id, error, "cannot promote the member yet");
                });
            }
        }
    }
}
