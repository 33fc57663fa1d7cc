//! The issuer's gRPC service: rate limits, error mapping and the audit log around [`CsrSigner`].

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use prost::Message;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};
use tokio::task::spawn_blocking;
use tonic::{Request, Response, Status};

use super::addresses::texts;
use super::admission::check_release;
use super::audit::AuditedCall;
use super::failed_attempts::Attempts;
use super::members::{Cluster, NotYet, public};
use super::own_member::Roster;
use super::policy::check_master_key;
use super::records::{Membership, Role};
use super::sign::{CsrSigner, Refusal};
use super::{
    AllIssuers, Holdings, IssuerError, OtherIssuers, admin_text, dismiss, dismissal_text,
    leave_text, removal,
};
use crate::certs::{CertificateInfo, member_mark};
use etcd_audit::AuditLog;
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::hosts::site;
use etcd_base::types::url::{Scheme, Url};
use etcd_config::Policy;
use etcd_net::transport::{Credentials, Identity, check_source_address};
use etcd_proto::enrol::departure_server::Departure;
use etcd_proto::enrol::dismissal_server::Dismissal;
use etcd_proto::enrol::issuer_server::Issuer;
use etcd_proto::enrol::policies_server::Policies;
use etcd_proto::enrol::{
    Applicant, Credential, DismissRequest, DismissResponse, Dismissed, EnrolAnswer, EnrolRequest,
    FollowAnswer, FollowRequest, LeaveResponse, PolicyResponse, RegisterAnswer, RegisterRequest,
    RenewAnswer, RenewRequest, SyncAnswer, SyncRequest,
};
use etcd_proto::etcdserverpb::Member;

/// Each call takes the lock of the CA directory, so more concurrent calls would only queue.
const MAX_CONCURRENT_CALLS: usize = 32;
const MAX_PEER_URLS: usize = 16;
/// How long a call waits for one exchange with the other issuers.
const SYNC_TIMEOUT: Duration = Duration::from_secs(3);

const REMOVED: &str = "the certificate belongs to a machine whose member is not in the cluster; \
    `etcd rejoin` on that machine says how a removed member returns";

pub(super) struct Service {
    signer: CsrSigner,
    cluster: Cluster,
    roster: Roster,
    /// The issuer's TLS credentials, reloaded when a client is sent a new trust bundle.
    credentials: Credentials,
    audit: Option<AuditLog>,
    attempts: Attempts,
    quiet: RateLimitedLog,
    calls: Semaphore,
    /// Serialises registrations: each new member's `--initial-cluster` must include the previous
    /// one.
    registering: Mutex<()>,
}

impl Service {
    pub(super) fn new(
        signer: CsrSigner,
        cluster: Cluster,
        roster: Roster,
        credentials: Credentials,
        audit: Option<AuditLog>,
    ) -> Self {
        Self {
            signer,
            cluster,
            roster,
            credentials,
            audit,
            attempts: Attempts::default(),
            quiet: RateLimitedLog::default(),
            calls: Semaphore::new(MAX_CONCURRENT_CALLS),
            registering: Mutex::new(()),
        }
    }

    /// Like [`Self::permit`], for the calls that only the issuer of a present member serves.
    fn admit(&self, from: &Caller) -> Result<SemaphorePermit<'_>, Status> {
        let permit = self.permit(from)?;
        self.check_own_member(from).map(|()| permit)
    }

    fn check_own_member(&self, from: &Caller) -> Result<(), Status> {
        let removed =
            removal(&self.signer.layout).map_err(|error| self.refuse(from, error.into()))?;
        // This code makes the caller try its next issuer.
        removed.map_or(Ok(()), |removed| Err(Status::unavailable(removed.to_string())))
    }

    /// Refuses the machine of a member that was removed. The holder of `info` is authenticated.
    async fn check_not_removed(&self, from: &Caller, info: CertificateInfo) -> Result<(), Status> {
        let members = self.roster.current().await.map_err(|error| self.fail(from, error))?;
        self.check_own_member(from)?;
        // Only an unlisted name is worth reading all records.
        let is_listed = members.iter().any(|member| info.is_of_member(&member_mark(&member.name)));
        if members.is_empty() || is_listed {
            return Ok(());
        }
        let check = move |signer: &CsrSigner, _: &str| {
            if Holdings::read(&signer.open()?)?.is_of_removed(&info, &members) {
                return Err(Refusal::Expired(REMOVED.to_owned()));
            }
            Ok(())
        };
        self.with_signer(from, check).await
    }

    /// Admits a call to the certificate issuer, unless its IP is rate-limited or too many are open.
    fn permit(&self, from: &Caller) -> Result<SemaphorePermit<'_>, Status> {
        if !self.attempts.may_try(from.ip, Instant::now()) {
            return Err(Status::resource_exhausted("too many failed attempts; wait a minute"));
        }
        self.calls.try_acquire().map_err(|_| Status::resource_exhausted("the issuer is busy"))
    }

    /// Runs a signer operation on a blocking thread, since it waits for the disk and a file lock.
    async fn with_signer<T: Send + 'static>(
        &self,
        from: &Caller,
        job: impl FnOnce(&CsrSigner, &str) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Status> {
        let signer = self.signer.clone();
        let remote = Arc::clone(&from.remote);
        let done = spawn_blocking(move || job(&signer, &remote)).await;
        let done = done.map_err(|_| Status::internal("the issuer failed"))?;
        done.map_err(|refusal| self.refuse(from, refusal))
    }

    fn refuse(&self, from: &Caller, refusal: Refusal) -> Status {
        let status = match refusal {
            Refusal::Denied(text) => {
                self.attempts.failed(from.ip, Instant::now());
                Status::permission_denied(text)
            }
            Refusal::Expired(text) => Status::permission_denied(text),
            Refusal::Request(text) => Status::invalid_argument(text),
            Refusal::Broken(error) if error.is_out_of_service() => {
                let others = texts(&OtherIssuers::read(&self.signer.layout).unwrap_or_default());
                Status::unavailable(format!(
                    "the certificate issuer that was contacted has CA keys that are no longer in \
                     use, so try the other issuers: {others:?}"
                ))
            }
            Refusal::Broken(error) => {
                tracing::error!(%error, "the certificate issuer failed to read or write its CA files or records");
                // Keep the error's text from the client, since it may contain local file paths.
                return Status::unavailable("the issuer cannot sign now; its log says why");
            }
        };
        self.quiet.log(|hidden| {
            let remote = &*from.remote;
            let error = status.message();
            tracing::warn!(logger = "audit", "remote-addr" = remote, error, hidden, "refused");
        });
        status
    }
}

/// The remote address of a call.
struct Caller {
    remote: Arc<str>,
    ip: Option<IpAddr>,
}

impl Caller {
    fn of<T>(request: &Request<T>) -> Self {
        let identity = request.extensions().get::<Identity>();
        let remote = identity.map_or_else(|| Arc::from("?"), |found| Arc::clone(&found.remote));
        let ip = remote.parse::<SocketAddr>().ok().map(|address| site(address.ip()));
        Self { remote, ip }
    }
}

impl Service {
    async fn sign_for_token(&self, request: Request<EnrolRequest>) -> Result<EnrolAnswer, Status> {
        let from = Caller::of(&request);
        let _permit = self.admit(&from)?;
        let request = request.into_inner();
        // Only a genuine token makes the issuer call the cluster.
        let credential = request.credential.clone();
        let token =
            self.with_signer(&from, move |signer, _| signer.known(credential.as_ref())).await?;
        let is_member = token.role == Role::Member;
        if is_member {
            check_release(request.applicant.as_ref())
                .map_err(|why| self.refuse(&from, Refusal::Request(why)))?;
        }
        let members = self.cluster.listed().await;
        if let Some(applicant) = request.applicant.as_ref().filter(|applicant| applicant.replaces) {
            self.check_replaceable(&token.name, applicant, &members).await?;
        }
        // A prepared machine calls as soon as the issuer runs, and must learn the cluster's settings.
        if token.address.is_some() && members.iter().all(|member| member.name.is_empty()) {
            return Err(Status::aborted("the cluster's first member is not serving clients yet"));
        }
        let policy = if is_member {
            self.cluster.policy_for(&token.name, &members).await.unwrap_or_default()
        } else {
            Policy::default()
        };
        check_master_key(&policy, request.applicant.as_ref(), &members)?;
        let listed = members.clone();
        let signed =
            self.with_signer(&from, move |signer, remote| signer.enrol(&request, &listed, remote));
        let mut response = signed.await?;
        if is_member {
            response.members = public(&members);
            response.policy = policy.to_json();
        } else {
            response.client_urls = self.cluster.client_urls(members);
        }
        Ok(response)
    }

    /// Refuses another machine for the member `name` while that runs, as the cluster would later.
    async fn check_replaceable(
        &self,
        name: &str,
        applicant: &Applicant,
        members: &[Member],
    ) -> Result<(), Status> {
        let is_applicant = |member: &Member| {
            member.id == applicant.member_id || member.peer_ur_ls == applicant.peer_urls
        };
        if !members.iter().any(is_applicant)
            && let Some(member) = members.iter().find(|member| member.name == name)
            && self.cluster.is_running(member).await
        {
            return Err(Status::failed_precondition(format!(
                "the member {name:?} still responds at {}; to replace that member with this \
                 machine, stop it and repeat the command",
                member.client_ur_ls.join(",")
            )));
        }
        Ok(())
    }

    async fn add_member(
        &self,
        request: Request<RegisterRequest>,
    ) -> Result<RegisterAnswer, Status> {
        let from = Caller::of(&request);
        let _permit = self.admit(&from)?;
        let RegisterRequest { credential, peer_urls } = request.into_inner();
        check_urls(&peer_urls)?;
        let token = || {
            let credential = credential.clone();
            self.with_signer(&from, move |signer, _| signer.may_register(credential.as_ref()))
        };
        token().await?;
        let _one_at_a_time = self.registering.lock().await;
        // Another call with the same token may have added its member meanwhile.
        let record = token().await?;
        let registered = self.cluster.register(&record, &peer_urls).await;
        let (member, initial_cluster) = registered.map_err(|not_yet| match not_yet {
            NotYet::Wait(text) => Status::aborted(text),
            NotYet::Never(text) => Status::failed_precondition(text),
        })?;
        // A voter that registers again is recorded as a learner too; the promotion task corrects
        // that.
        let id = record.id.clone();
        let note = move |signer: &CsrSigner, _: &str| {
            signer.note(&id, member, Membership::Learner).map_err(Refusal::Broken)
        };
        self.with_signer(&from, note).await?;
        tracing::info!(
            logger = "audit",
            name = record.name,
            "member-id" = format!("{member:x}"),
            "peer-urls" = peer_urls.join(","),
            "remote-addr" = &*from.remote,
            "registered a member; {}",
            if record.standby {
                "the member is a standby"
            } else {
                "the member will vote once it has caught up"
            }
        );
        Ok(RegisterAnswer { initial_cluster, member_id: member })
    }

    async fn sign_again(&self, request: Request<RenewRequest>) -> Result<RenewAnswer, Status> {
        let from = Caller::of(&request);
        let permit = self.admit(&from)?;
        let request = request.into_inner();
        let presented = CertificateInfo::parse(&request.certificate).ok();
        let is_client = presented.as_ref().is_some_and(|info| !info.serves);
        if presented.is_some_and(|info| info.belongs_to_member()) {
            // Only a genuine holder makes the issuer call the cluster.
            let proof = request.clone();
            let info = self.with_signer(&from, move |signer, _| signer.renewing(&proof)).await?;
            self.check_not_removed(&from, info).await?;
        }
        let signed = self.with_signer(&from, move |signer, remote| signer.renew(&request, remote));
        let mut response = signed.await?;
        drop(permit);
        if is_client {
            response.client_urls = self.cluster.client_urls(self.cluster.listed().await);
        }
        Ok(response)
    }

    /// Authenticates a member by its key and, as the peer port does, by its address.
    async fn member(
        &self,
        from: &Caller,
        request: RenewRequest,
        text: impl Fn(&[u8], &str) -> Vec<u8> + Send + 'static,
    ) -> Result<CertificateInfo, Status> {
        let peer = self.with_signer(from, move |signer, _| signer.member(&request, text)).await?;
        match check_source_address(&peer, &from.remote).await {
            Ok(()) => Ok(peer),
            Err(error) => Err(self.refuse(from, Refusal::Denied(error))),
        }
    }

    fn fail(&self, from: &Caller, error: IssuerError) -> Status {
        match error {
            IssuerError::Certs(error) => self.refuse(from, error.into()),
            IssuerError::Refused(text) => self.refuse(from, Refusal::Request(text)),
            other => Status::aborted(other.to_string()),
        }
    }

    async fn revoke_other(
        &self,
        request: Request<DismissRequest>,
        dismissed: Dismissed,
    ) -> Result<DismissResponse, Status> {
        let from = Caller::of(&request);
        let _permit = self.admit(&from)?;
        let DismissRequest { dismissed: signed, proof } = request.into_inner();
        let peer = self
            .member(&from, proof.unwrap_or_default(), move |der, csr| {
                dismissal_text(der, csr, &signed)
            })
            .await?;
        self.check_not_removed(&from, peer.clone()).await?;
        let name = dismissed.name.clone();
        let own = self.with_signer(&from, |signer, _| Ok(signer.open()?.machine_name()?)).await?;
        // This code makes the caller try its next issuer.
        if own.as_ref() == Some(&name) {
            return Err(Status::unavailable(format!(
                "the certificate issuer that was contacted runs on {name:?} itself, and cannot \
                 revoke its own machine's certificates"
            )));
        }
        let members = self.cluster.members_without(None).await;
        let members = members.map_err(|error| {
            Status::unavailable(format!("an issuer cannot list the members: {error}"))
        })?;
        let dry_run = dismissed.dry_run;
        let response = dismiss(&self.signer.layout, dismissed, members, SYNC_TIMEOUT).await;
        let response = response.map_err(|error| self.fail(&from, error))?;
        if !dry_run || !response.certificates.is_empty() {
            tracing::info!(
                logger = "audit",
                name,
                "requested-by" = peer.name(),
                "remote-addr" = &*from.remote,
                "revoked the certificates of a former member"
            );
        }
        Ok(response)
    }

    async fn revoke_caller(&self, request: Request<RenewRequest>) -> Result<LeaveResponse, Status> {
        let from = Caller::of(&request);
        let _permit = self.admit(&from)?;
        let peer = self.member(&from, request.into_inner(), leave_text).await?;
        let members = self.cluster.listed().await;
        let leaving = peer.clone();
        let target =
            self.with_signer(&from, move |signer, _| signer.departure(&leaving, &members)).await?;
        let revoked = async {
            AllIssuers::sync(&self.signer.layout, SYNC_TIMEOUT).await?.revoke(&target).await
        };
        revoked.await.map_err(|error| self.fail(&from, error))?;
        tracing::info!(
            logger = "audit",
            name = peer.name(),
            "remote-addr" = &*from.remote,
            "revoked the certificates of a member that has left"
        );
        Ok(LeaveResponse {})
    }

    async fn sign_for_member(&self, request: Request<RenewRequest>) -> Result<RenewAnswer, Status> {
        let from = Caller::of(&request);
        let _permit = self.admit(&from)?;
        let request = request.into_inner();
        let peer = self.member(&from, request.clone(), admin_text).await?;
        self.check_not_removed(&from, peer).await?;
        self.with_signer(&from, move |signer, remote| signer.administer(&request, remote)).await
    }
}

#[tonic::async_trait]
impl Issuer for Service {
    async fn enrol(&self, request: Request<EnrolRequest>) -> Result<Response<EnrolAnswer>, Status> {
        let mut call = AuditedCall::new(self.audit.as_ref(), "Enrol", &request);
        call.token(request.get_ref().credential.as_ref());
        let signed = call.run(self.sign_for_token(request), |call, response| {
            call.signed("server", &response.server);
            call.signed("peer", &response.peer);
            call.signed("client", &response.client);
            if !response.ca_files.is_empty() {
                call.text("can_issue", "true");
            }
        });
        signed.await.map(Response::new)
    }

    async fn register(
        &self,
        request: Request<RegisterRequest>,
    ) -> Result<Response<RegisterAnswer>, Status> {
        let mut call = AuditedCall::new(self.audit.as_ref(), "Register", &request);
        call.token(request.get_ref().credential.as_ref());
        call.text("peer_urls", &request.get_ref().peer_urls.join(","));
        let added = call.run(self.add_member(request), |call, response| {
            call.text("target_member", &format!("{:x}", response.member_id));
        });
        added.await.map(Response::new)
    }

    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<RenewAnswer>, Status> {
        let mut call = AuditedCall::new(self.audit.as_ref(), "Renew", &request);
        call.presented(&request.get_ref().certificate);
        let signed = call.run(self.sign_again(request), |call, response| {
            call.signed("new", &response.certificate);
        });
        signed.await.map(Response::new)
    }

    async fn administer(
        &self,
        request: Request<RenewRequest>,
    ) -> Result<Response<RenewAnswer>, Status> {
        let mut call = AuditedCall::new(self.audit.as_ref(), "Administer", &request);
        call.presented(&request.get_ref().certificate);
        let signed = call.run(self.sign_for_member(request), |call, response| {
            call.signed("client", &response.certificate);
        });
        signed.await.map(Response::new)
    }

    async fn sync(&self, request: Request<SyncRequest>) -> Result<Response<SyncAnswer>, Status> {
        let from = Caller::of(&request);
        let _permit = self.permit(&from)?;
        let request = request.into_inner();
        // Issuers call every few seconds, and must not wait for a cluster that is down.
        let last = self.roster.last();
        let names = last.iter().map(|member| member.name.as_str());
        let may_have_left = !last.is_empty()
            && CertificateInfo::parse(&request.certificate).is_ok_and(|info| info.has_left(names));
        let members = if may_have_left {
            self.roster.current().await.map_err(|error| self.fail(&from, error))?
        } else {
            Vec::new()
        };
        let sync = move |signer: &CsrSigner, _: &str| signer.sync(&request, &members);
        self.with_signer(&from, sync).await.map(Response::new)
    }

    async fn follow(
        &self,
        request: Request<FollowRequest>,
    ) -> Result<Response<FollowAnswer>, Status> {
        let from = Caller::of(&request);
        let _permit = self.admit(&from)?;
        let request = request.into_inner();
        let response = self.with_signer(&from, move |signer, _| signer.follow(&request)).await?;
        if response.trust.is_some() {
            // A client that gets a new trust bundle may reconnect trusting a new root CA, so reload
            // the issuer's own certificate. A reload error shows in that handshake.
            let _ = self.credentials.reload();
        }
        Ok(Response::new(response))
    }
}

#[tonic::async_trait]
impl Policies for Service {
    async fn read(&self, request: Request<Credential>) -> Result<Response<PolicyResponse>, Status> {
        let from = Caller::of(&request);
        let _permit = self.admit(&from)?;
        let credential = request.into_inner();
        let token = self
            .with_signer(&from, move |signer, _| signer.may_register(Some(&credential)))
            .await?;
        let members = self.cluster.listed().await;
        let policy = self.cluster.policy_for(&token.name, &members).await;
        let policy = policy.map_err(|why| Status::aborted(why.to_string()))?;
        Ok(Response::new(PolicyResponse { policy: policy.to_json() }))
    }
}

#[tonic::async_trait]
impl Departure for Service {
    async fn leave(
        &self,
        request: Request<RenewRequest>,
    ) -> Result<Response<LeaveResponse>, Status> {
        let mut call = AuditedCall::new(self.audit.as_ref(), "Leave", &request);
        call.presented(&request.get_ref().certificate);
        call.run(self.revoke_caller(request), |_, _| {}).await.map(Response::new)
    }
}

#[tonic::async_trait]
impl Dismissal for Service {
    async fn dismiss(
        &self,
        request: Request<DismissRequest>,
    ) -> Result<Response<DismissResponse>, Status> {
        let dismissed = Dismissed::decode(&*request.get_ref().dismissed)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let mut call = AuditedCall::new(self.audit.as_ref(), "Dismiss", &request);
        if let Some(proof) = &request.get_ref().proof {
            call.presented(&proof.certificate);
        }
        call.text("target_name", &dismissed.name);
        call.text("dry_run", &(dismissed.dry_run && !dismissed.retires_predecessors).to_string());
        call.run(self.revoke_other(request, dismissed), |_, _| {}).await.map(Response::new)
    }
}

/// Requires peer URLs to be HTTPS, and limits their number.
pub(super) fn check_urls(urls: &[String]) -> Result<(), Status> {
    let good = |url: &String| Url::parse(url).is_ok_and(|url| url.scheme == Scheme::Https);
    if urls.is_empty() || urls.len() > MAX_PEER_URLS || !urls.iter().all(good) {
        let text = format!("expected 1 to {MAX_PEER_URLS} https peer URLs, not {urls:?}");
        return Err(Status::invalid_argument(text));
    }
    Ok(())
}
