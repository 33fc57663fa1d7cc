//! Follows the activity at one URL, and connects again whenever that fails.

use std::cell::RefCell;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tonic::{Code, Response, Status, Streaming};

use etcd_base::types::etcd_error::EtcdError;
use etcd_command::failure::describe;
use etcd_net::client::{Client, Failed};
use etcd_net::transport::HandshakeFailure;
use etcd_proto::etcdserverpb::{Member, MemberListRequest, StatusRequest};
use etcd_proto::load::{ActivityRequest, ActivityResponse};

const RETRY_PAUSE: Duration = Duration::from_secs(1);
const MEMBER_LIST_INTERVAL: Duration = Duration::from_secs(5);
/// The errors for a caller who is not root, or not known.
const DENIALS: [EtcdError; 4] = [
    EtcdError::PermissionDenied,
    EtcdError::UserEmpty,
    EtcdError::InvalidToken,
    EtcdError::WrongPassword,
];

#[derive(Clone, Debug, Default)]
pub(super) enum State {
    /// The first report is still to come.
    #[default]
    Connecting,
    Reporting(Rc<ActivityResponse>),
    /// The server responds, but has no `Load.Activity`.
    Unsupported,
    Denied(String),
    Unresponsive,
    Down(String),
}

impl State {
    pub(super) fn is_reachable(&self) -> bool {
        matches!(self, Self::Connecting | Self::Reporting(_) | Self::Unsupported)
    }
}

/// Which member a server is, and where it stands in Raft.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Position {
    pub(super) cluster: u64,
    pub(super) member: u64,
    pub(super) leader: u64,
    pub(super) is_learner: bool,
    pub(super) committed: u64,
    pub(super) applied: u64,
}

/// The latest that is known about a URL.
#[derive(Default)]
pub(super) struct Observed {
    pub(super) state: State,
    pub(super) position: Option<Position>,
    /// The server's member list, and the index that it had applied before.
    pub(super) members: Option<(u64, Vec<Member>)>,
    /// When the state was last confirmed.
    pub(super) updated_at: Option<Instant>,
    /// Set by the probe, and cleared by whoever reads the change.
    pub(super) is_changed: bool,
}

pub(super) struct Probe {
    pub(super) client: Client,
    pub(super) request: ActivityRequest,
    pub(super) timeout: Duration,
    pub(super) observed: Rc<RefCell<Observed>>,
}

impl Probe {
    pub(super) async fn run(mut self) -> Infallible {
        loop {
            // The calls would wait for a connection, so a server that is down is found out here.
            let state = if let Err(reason) = self.client.connection().await {
                let is_silent = self.client.unreached().iter().any(is_silent);
                if is_silent { State::Unresponsive } else { State::Down(reason) }
            } else {
                let Err(status) = self.follow().await;
                state_after(&status)
            };
            self.set(state);
            // The old connection may hang.
            self.client = self.client.elsewhere();
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn follow(&self) -> Result<Infallible, Status> {
        loop {
            // This also renews an expired token.
            self.fetch_members().await;
            // Without retries, which could log in again: that needs a quorum and a voting member.
            let mut load = self.client.once().load();
            match within(self.timeout, load.activity(self.request.clone())).await {
                Ok(reports) => tokio::select! {
                    ended = self.receive(reports.into_inner()) => return ended,
                    never = self.refresh() => match never {},
                },
                Err(status) if status.code() == Code::Unimplemented => {
                    self.fetch_status().await?;
                    self.set(State::Unsupported);
                }
                Err(status) => return Err(status),
            }
            tokio::time::sleep(RETRY_PAUSE.max(interval(&self.request))).await;
        }
    }

    async fn receive(
        &self,
        mut reports: Streaming<ActivityResponse>,
    ) -> Result<Infallible, Status> {
        self.set(State::Connecting);
        let timeout = interval(&self.request).saturating_add(self.timeout);
        loop {
            let report = within(timeout, reports.message()).await?;
            let report = report.ok_or_else(|| Status::unavailable("the member ended the call"))?;
            let header = report.header.unwrap_or_default();
            self.observed.borrow_mut().position = Some(Position {
                cluster: header.cluster_id,
                member: header.member_id,
                leader: report.leader,
                is_learner: report.is_learner,
                committed: report.committed_index,
                applied: report.applied_index,
            });
            self.set(State::Reporting(Rc::new(report)));
        }
    }

    /// Runs beside the reports, so that a rate limit on the status does not hold them up.
    async fn refresh(&self) -> Infallible {
        // The lag in the first reports is measured against this.
        let _ = self.fetch_status().await;
        loop {
            tokio::time::sleep(MEMBER_LIST_INTERVAL).await;
            self.fetch_members().await;
        }
    }

    async fn fetch_status(&self) -> Result<(), Status> {
        let mut maintenance = self.client.once().maintenance();
        let status = within(self.timeout, maintenance.status(StatusRequest {})).await?.into_inner();
        let header = status.header.unwrap_or_default();
        self.observed.borrow_mut().position = Some(Position {
            cluster: header.cluster_id,
            member: header.member_id,
            leader: status.leader,
            is_learner: status.is_learner,
            committed: status.raft_index,
            applied: status.raft_applied_index,
        });
        Ok(())
    }

    /// Learners refuse this, and another member's list does as well, so errors are ignored.
    async fn fetch_members(&self) {
        let mut cluster = self.client.cluster();
        let request = MemberListRequest::default();
        let listed = within(self.timeout, cluster.member_list(request)).await;
        if let Ok(listed) = listed.map(Response::into_inner) {
            let mut observed = self.observed.borrow_mut();
            // A gRPC proxy may respond without a member's header.
            if let Some(header) = listed.header.filter(|header| header.member_id != 0) {
                let cluster = header.cluster_id;
                let member = header.member_id;
                observed.position.get_or_insert(Position {
                    cluster,
                    member,
                    ..Position::default()
                });
            }
            let applied = observed.position.unwrap_or_default().applied;
            observed.members = Some((applied, listed.members));
        }
    }

    fn set(&self, state: State) {
        let mut observed = self.observed.borrow_mut();
        observed.state = state;
        observed.is_changed = true;
        observed.updated_at = Some(Instant::now());
    }
}

pub(super) fn interval(request: &ActivityRequest) -> Duration {
    Duration::from_millis(request.interval_ms.into())
}

async fn within<T>(
    timeout: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let ended = tokio::time::timeout(timeout, call).await;
    ended.unwrap_or_else(|_| Err(Status::deadline_exceeded("no response")))
}

fn is_silent(failed: &Failed) -> bool {
    let error = failed.error.as_ref();
    error.is_none_or(|error| matches!(error.handshake(), Some(HandshakeFailure::Silent)))
}

fn state_after(status: &Status) -> State {
    let message = status.message();
    match status.code() {
        Code::DeadlineExceeded => State::Unresponsive,
        _ if DENIALS.iter().any(|error| error.is_in(message)) => State::Denied(describe(status)),
        _ => State::Down(message.to_owned()),
    }
}
