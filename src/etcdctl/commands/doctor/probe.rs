//! Samples one endpoint twice.

use std::io::ErrorKind;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::join_all;
use futures::join;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::{Response, Status};

use super::Deadlines;
use super::hashes::Hashes;
use super::service::LocalService;
use crate::commands::endpoint::certificate_expiry;
use crate::session::{Session, connection_hints};
use etcd_base::telemetry::metrics::Metrics;
use etcd_base::types::clock::unix_time;
use etcd_base::types::url::Url;
use etcd_command::failure::describe;
use etcd_net::client::Client;
use etcd_net::transport::{HandshakeFailure, connect_tcp};
use etcd_pki::certs::CertificateInfo;
use etcd_proto::etcdserverpb::{
    AuthStatusRequest, Member, MemberListRequest, StatusRequest, StatusResponse,
};

/// The time between the samples, over which counters are compared.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Counters for each peer, and the label that names it.
const RECEIVED: (&str, &str) = ("etcd_network_peer_received_bytes_total", "From");
const FAILED: (&str, &str) = ("etcd_network_peer_sent_failures_total", "To");
pub(super) const DISK_HUNG: &str = "etcd_rs_disk_hung";
pub(super) const MOVED: &str = "etcd_rs_moved_info";
pub(super) const ISSUER_UP: &str = "etcd_rs_tls_issuer_up";
pub(super) const LATE: &str = "no response in time";

/// What became of an attempt to connect, below TLS and HTTP.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Port {
    #[default]
    Unknown,
    Open,
    Closed,
}

impl Port {
    async fn of(url: Option<Url>, deadline: Instant) -> Self {
        let Some(url) = url.filter(|url| !url.scheme.is_unix()) else { return Self::Unknown };
        let deadline = deadline.min(Instant::now() + SAMPLE_INTERVAL);
        match timeout_at(deadline, connect_tcp(&url.address())).await {
            Ok(Ok(_)) => Self::Open,
            Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Self::Closed,
            _ => Self::Unknown,
        }
    }
}

/// What was learnt at one URL.
#[derive(Default)]
pub(super) struct Probe {
    pub(super) endpoint: String,
    pub(super) client: Option<Client>,
    /// Why there is no status.
    pub(super) failure: String,
    /// What to do about a connection that failed.
    pub(super) hint: String,
    pub(super) status: Option<StatusResponse>,
    /// The first sample, if `status` is the second.
    pub(super) earlier_status: Option<StatusResponse>,
    pub(super) metrics: Metrics,
    /// The first sample, if `metrics` is the second.
    pub(super) earlier: Metrics,
    pub(super) certificate: Option<CertificateInfo>,
    pub(super) hashes: Hashes,
    /// By how many seconds its clock is at least ahead of this machine's; negative if it is behind.
    pub(super) clock_lead: Option<i64>,
    /// Whether the URL is that of this machine's service.
    pub(super) is_here: bool,
    /// Whether it is one of the caller's endpoints.
    pub(super) is_given: bool,
    /// The port of an endpoint that does not respond.
    pub(super) port: Port,
    /// Whether anything came back, be it only an error.
    pub(super) has_reacted: bool,
    /// Whether the member has other peer URLs than the listed ones, and those take no connection.
    pub(super) has_moved: bool,
    pub(super) is_auth_enabled: Option<bool>,
    /// Whether either sample had a leader, so that one election is no finding.
    pub(super) has_leader: bool,
    /// The member's issuers, as far as this machine has tried to connect to them.
    pub(super) issuers: Vec<(String, Port)>,
    pub(super) members: Vec<Member>,
}

impl Probe {
    pub(super) fn new(session: &Session, endpoint: String, service: Option<&LocalService>) -> Self {
        let mut probe = Self { endpoint, failure: LATE.to_owned(), ..Self::default() };
        match session.at(&probe.endpoint) {
            // A retry could log in again, which needs a quorum.
            Ok(client) => probe.client = Some(client.once()),
            Err(failure) => probe.failure = failure.message.unwrap_or_default(),
        }
        probe.is_given = session.endpoints().contains(&probe.endpoint);
        probe.is_here = service.is_some_and(|service| service.is_at(&probe));
        probe
    }

    pub(super) async fn take(mut self, deadline: Instant) -> Self {
        let Some(client) = self.client.clone() else { return self };
        if timeout_at(deadline, self.connect(&client)).await == Ok(true) {
            let mut cluster = client.cluster();
            let ((), listed, certificate) = join!(
                self.sample(&client, deadline),
                call(deadline, cluster.member_list(MemberListRequest::default())),
                timeout_at(deadline, certificate_expiry::served(&client)),
            );
            self.members = listed.map(|listed| listed.members).unwrap_or_default();
            // A gRPC proxy lists itself, without an ID.
            self.members.retain(|member| member.id != 0);
            self.certificate = certificate.ok().flatten();
        }
        self
    }

    /// Calls would wait for a connection, so a server that is down is found out here.
    async fn connect(&mut self, client: &Client) -> bool {
        let Err(reason) = client.connection().await else { return true };
        self.failure = reason;
        if let Some(failed) = client.unreached().first() {
            let error = failed.error.as_ref();
            self.has_reacted =
                error.is_some_and(|it| !matches!(it.handshake(), Some(HandshakeFailure::Silent)));
            let hint = connection_hints::of_failure(failed, client.shows_certificate());
            (self.failure, self.hint) = hint.await;
        }
        false
    }

    async fn sample(&mut self, client: &Client, deadline: Instant) {
        let mut maintenance = client.maintenance();
        let sent = unix_time();
        let (status, page) = join!(
            call(deadline, maintenance.status(StatusRequest {})),
            timeout_at(deadline, client.dated_page("/metrics")),
        );
        self.has_reacted |= page.is_ok();
        if let Ok(Ok((page, date))) = page {
            self.clock_lead = date.and_then(|date| clock_lead(date, sent));
            self.earlier = std::mem::replace(&mut self.metrics, Metrics::parse(&page));
            self.has_leader |= self.metrics.is_set("etcd_server_has_leader");
        }
        match status {
            Ok(status) => {
                self.has_leader |= status.leader != 0;
                self.earlier_status = self.status.replace(status);
            }
            Err(failure) => self.failure = failure,
        }
    }

    /// Takes the second sample, or finds out more about an endpoint that has not responded.
    pub(super) async fn complete(&mut self, deadlines: Deadlines) {
        let Some(client) = self.client.clone().filter(|_| self.responds()) else {
            self.port = Port::of(self.url().cloned(), deadlines.end).await;
            if self.port == Port::Open && !self.has_reacted {
                "the server accepts connections, but does not serve requests"
                    .clone_into(&mut self.failure);
                "the member is either waiting for a quorum or hung: start the \
                    other members, and run `etcdctl doctor` as root on this \
                    member's machine"
                    .clone_into(&mut self.hint);
            }
            return;
        };
        // The Go etcd commits an entry to respond to this call.
        let reads_auth = self.is_ours() && self.has_leader;
        let mut auth = client.auth();
        let auth = async {
            let request = reads_auth.then_some(AuthStatusRequest {})?;
            Some(call(deadlines.end, auth.auth_status(request)).await.ok()?.enabled)
        };
        let issuers = self.metrics.all(ISSUER_UP).filter_map(|sample| {
            let url = Url::parse(sample.label("issuer")).ok()?;
            let is_in_reach = !url.is_local() || self.url().is_some_and(Url::is_local);
            (self.is_here || is_in_reach).then_some(url)
        });
        let issuers =
            join_all(issuers.map(|url| async move {
                (url.to_string(), Port::of(Some(url), deadlines.end).await)
            }));
        let listed = self.metrics.all(MOVED).flat_map(|it| it.label("listed").split(','));
        let listed = join_all(listed.map(|url| Port::of(Url::parse(url).ok(), deadlines.end)));
        let sample = async {
            sleep_until(deadlines.second_sample.min(Instant::now() + SAMPLE_INTERVAL)).await;
            self.sample(&client, deadlines.end).await;
        };
        let (listed, is_auth_enabled, issuers, ()) = join!(listed, auth, issuers, sample);
        self.has_moved = !listed.is_empty() && !listed.contains(&Port::Open);
        self.is_auth_enabled = is_auth_enabled;
        self.issuers = issuers;
    }

    /// Only from the member's own machine does a connection take the way of its polls.
    pub(super) fn stopped_issuers(&self) -> impl Iterator<Item = &str> {
        let closed = self.issuers.iter().filter(|(_, port)| self.is_here && *port == Port::Closed);
        closed.map(|(url, _)| url.as_str())
    }

    /// Whether it has refused a peer between the samples, for having another history.
    pub(super) fn refuses_histories(&self) -> bool {
        let name = "etcd_rs_peer_history_refusals_total";
        self.earlier.value(name).is_some_and(|before| self.metrics.value(name) > Some(before))
    }

    pub(super) fn leader(&self) -> Option<u64> {
        Some(self.status.as_ref()?.leader).filter(|leader| *leader != 0)
    }

    pub(super) fn responds(&self) -> bool {
        self.status.is_some() || self.id().is_some()
    }

    pub(super) fn url(&self) -> Option<&Url> {
        Some(&self.client.as_ref()?.endpoints().first()?.url)
    }

    /// The metrics name the member also to a caller who may not read its status.
    pub(super) fn id(&self) -> Option<u64> {
        let of_metrics = || {
            let sample = self.metrics.all("etcd_server_id").next()?;
            u64::from_str_radix(sample.label("server_id"), 16).ok()
        };
        self.status.as_ref().and_then(|it| Some(it.header?.member_id)).or_else(of_metrics)
    }

    pub(super) fn cluster(&self) -> Option<u64> {
        Some(self.status.as_ref()?.header?.cluster_id)
    }

    pub(super) fn revision(&self) -> Option<i64> {
        Some(self.status.as_ref()?.header?.revision)
    }

    /// Whether the metrics are those of this implementation, rather than of the Go etcd.
    pub(super) fn is_ours(&self) -> bool {
        self.metrics.value("etcd_rs_disk_slow").is_some()
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.metrics.is_set("etcd_rs_encryption_at_rest")
    }

    pub(super) fn setting(&self, name: &str) -> Option<&str> {
        Some(self.metrics.with("etcd_rs_setting_info", "setting", name)?.label("value"))
    }

    /// Whether this is a Go etcd before 3.4, whose status has no alarms and no applied index.
    pub(super) fn is_before_3_4(&self) -> bool {
        let minor = |status: &StatusResponse| status.version.split('.').nth(1)?.parse::<u32>().ok();
        self.status.as_ref().and_then(minor).is_some_and(|minor| minor < 4)
    }

    pub(super) fn shows_links(&self) -> bool {
        let has_link = self.metrics.value("etcd_network_active_peers").is_some();
        has_link || !(self.metrics.is_empty() || self.is_before_3_4())
    }

    /// Whether either sample shows a connection to the member `id`. A proxy may hold one open that
    /// carries nothing, which the calls of a member without a leader reveal.
    pub(super) fn reaches(&self, id: u64) -> bool {
        let is_mute = !self.has_leader && self.rises(FAILED, id) && !self.rises(RECEIVED, id);
        !is_mute && [&self.earlier, &self.metrics].into_iter().any(|it| is_connected(it, id))
    }

    /// Whether messages of the member `id` arrived between the samples, other than the refusals of
    /// one that waits to start.
    pub(super) fn has_heard(&self, id: u64) -> bool {
        self.rises(RECEIVED, id) && !self.rises(FAILED, id)
    }

    fn rises(&self, (name, label): (&'static str, &str), id: u64) -> bool {
        let sample = self.metrics.with(name, label, &format!("{id:x}"));
        sample.is_some_and(|sample| sample.value > self.earlier.value_of(sample))
    }
}

pub(super) fn is_connected(metrics: &Metrics, id: u64) -> bool {
    let link = metrics.with("etcd_network_active_peers", "Remote", &format!("{id:x}"));
    link.is_some_and(|link| link.value > 0.0)
}

/// The server has read its clock between `sent` and now.
fn clock_lead(date: SystemTime, sent: Duration) -> Option<i64> {
    let times = [date.duration_since(UNIX_EPOCH).ok()?, sent, unix_time()];
    let [date, sent, now] = times.map(|time| time.as_secs().cast_signed());
    Some(date - date.max(sent).min(now))
}

pub(super) async fn call<T>(
    deadline: Instant,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, String> {
    let response = timeout_at(deadline, call).await.map_err(|_| LATE.to_owned())?;
    response.map(Response::into_inner).map_err(|status| describe(&status))
}
