//! Stands in for the issuer of a prepared cluster that is not bootstrapped yet, and notes which
//! machines present their tokens. It signs nothing for them, and spends no token. If the cluster
//! exists after all, its members see an issuer that is down.

use std::collections::HashMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use super::preparation::FirstToken;
use super::records::Record;
use super::server::{IssuerError, serving};
use super::{ISSUER_NAME, MAX_REQUEST_BYTES};
use crate::certs::{Ca, Key, Layout, Leaf, New, Purpose, Side, Validity, remove_file, write_all};
use etcd_base::tasks::Supervisor;
use etcd_base::telemetry::metrics::Registry;
use etcd_base::types::clock::unix_time;
use etcd_base::types::url::Url;
use etcd_config::{Tls, TlsLimits};
use etcd_net::transport::{BindOptions, Credentials, Identity, Metrics, bind_all, serve};
use etcd_proto::enrol::issuer_server::{Issuer, IssuerServer};
use etcd_proto::enrol::{
    EnrolAnswer, EnrolRequest, FollowAnswer, FollowRequest, RegisterAnswer, RegisterRequest,
    RenewAnswer, RenewRequest, SyncAnswer, SyncRequest,
};

/// A waiting machine calls every second. One that has been silent for so long may have data by now.
const MAX_SILENCE: Duration = Duration::from_secs(30);

pub struct RollCall {
    tokens: Vec<Record>,
    /// By the machine's name.
    last_calls: Mutex<HashMap<String, Instant>>,
}

impl RollCall {
    /// Listens at the token's issuer URL until `supervisor` is shut down.
    pub async fn start(
        token: FirstToken<'_>,
        layout: &Layout,
        supervisor: &Supervisor,
    ) -> Result<Arc<Self>, IssuerError> {
        let listen = match token.issuer.host().parse::<IpAddr>() {
            Ok(_) => token.issuer.clone(),
            Err(_) => Url::https("0.0.0.0", token.issuer.port().unwrap_or(super::PORT)),
        };
        let bound = bind_all(&[listen], BindOptions::default()).await?;
        let metrics = Metrics::new(&Registry::new());
        let credentials = credentials(token, &layout.for_new_cas().of_issuer(), &metrics)?;
        let serving = serving(credentials, metrics, supervisor);
        let roll_call = Arc::new(Self { tokens: token.records(), last_calls: Mutex::default() });
        let service = IssuerServer::from_arc(Arc::clone(&roll_call))
            .max_decoding_message_size(MAX_REQUEST_BYTES);
        let service = Routes::new(service).into_axum_router();
        for bound in bound {
            serve(bound, serving.clone(), service.clone())?;
        }
        Ok(roll_call)
    }

    /// The names of the machines that are not known to be waiting without data.
    pub fn absent(&self) -> Vec<String> {
        let last_calls = self.last_calls.lock();
        let is_absent =
            |name: &String| last_calls.get(name).is_none_or(|at| at.elapsed() > MAX_SILENCE);
        self.tokens.iter().map(|token| token.name.clone()).filter(is_absent).collect()
    }
}

/// An issuer's certificate, whose files are in `cas` only until they are loaded.
fn credentials(
    token: FirstToken<'_>,
    cas: &Layout,
    metrics: &Metrics,
) -> Result<Credentials, IssuerError> {
    const WHAT: &str = "the CA in the token";
    let text_of = |path: PathBuf| {
        let mut files = token.prepared.ca_files.iter();
        files.find(|file| path.ends_with(Path::new(&file.name))).map_or("", |it| it.text.as_str())
    };
    let key = Key::from_pem(WHAT, text_of(cas.ca_key(Side::Client)))?;
    let ca = Ca::load(WHAT, text_of(cas.ca(Side::Client)), key)?;
    let now = unix_time();
    let life = Duration::from_secs(token.prepared.expires).saturating_sub(now) + MAX_SILENCE;
    let issued = ca.issue(&Leaf {
        common_name: ISSUER_NAME.to_owned(),
        hosts: vec![ISSUER_NAME.to_owned()],
        purpose: Purpose::Server,
        validity: Validity::starting(now, life),
    })?;
    let chain = [issued.certificate.as_str(), ca.certificate(), text_of(cas.root())].concat();
    let files = cas.files("roll-call");
    write_all(&[
        New::private(&files.key, issued.key.expose(), None),
        New::public(&files.certificate, &chain, None),
    ])?;
    let tls = Tls {
        cert_file: Some(files.certificate.clone()),
        key_file: Some(files.key.clone()),
        ..Tls::default()
    };
    let loaded = Credentials::open_rechecking(tls, TlsLimits::default(), metrics.clone(), life);
    remove_file(&files.key)?;
    remove_file(&files.certificate)?;
    Ok(loaded?)
}

/// This code makes the caller try its next issuer.
fn no_issuer() -> Status {
    Status::unavailable(
        "the machine that was asked for a certificate cannot issue certificates yet, because it \
         is waiting to bootstrap a new cluster",
    )
}

#[tonic::async_trait]
impl Issuer for RollCall {
    async fn enrol(&self, request: Request<EnrolRequest>) -> Result<Response<EnrolAnswer>, Status> {
        let remote = request.extensions().get::<Identity>().map(|it| it.remote.to_string());
        let request = request.into_inner();
        let credential = request.credential.ok_or_else(no_issuer)?;
        let is_presented =
            |it: &&Record| it.id == credential.id && it.is_secret(&credential.secret);
        let token = self.tokens.iter().find(is_presented).ok_or_else(no_issuer)?;
        let record = token.clone();
        let checked = spawn_blocking(move || record.check_source(&remote.unwrap_or_default()));
        // A host name may not resolve here yet.
        checked.await.map_err(|_| no_issuer())?.map_err(Status::aborted)?;
        if !request.applicant.is_some_and(|it| it.member_id == 0 && it.registers) {
            return Err(Status::failed_precondition(
                "the first machine is waiting to bootstrap a new cluster; only \
                 new machines can join now, and the joining machine has been a member before",
            ));
        }
        self.last_calls.lock().insert(token.name.clone(), Instant::now());
        Err(Status::aborted(match self.absent().as_slice() {
            [] => "the first member is starting".to_owned(),
            absent => format!("the first machine waits for {}", absent.join(", ")),
        }))
    }

    async fn register(
        &self,
        _: Request<RegisterRequest>,
    ) -> Result<Response<RegisterAnswer>, Status> {
        Err(no_issuer())
    }

    async fn renew(&self, _: Request<RenewRequest>) -> Result<Response<RenewAnswer>, Status> {
        Err(no_issuer())
    }

    async fn administer(&self, _: Request<RenewRequest>) -> Result<Response<RenewAnswer>, Status> {
        Err(no_issuer())
    }

    async fn sync(&self, _: Request<SyncRequest>) -> Result<Response<SyncAnswer>, Status> {
        Err(no_issuer())
    }

    async fn follow(&self, _: Request<FollowRequest>) -> Result<Response<FollowAnswer>, Status> {
        Err(no_issuer())
    }
}
