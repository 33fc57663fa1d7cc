//! Runs the steps about leases, including their expiry.

use std::time::{Duration, Instant};

use etcd::proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};

use super::player::{Halt, Player, TIMEOUT};
use super::step::{Action, Expiry};

/// Time limit for setting up a one-second lease; beyond it the lease might expire too early.
const IN_TIME: Duration = Duration::from_millis(700);
/// Polling interval while waiting for a lease to expire.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Seconds that may pass between a grant and a TimeToLive request for it.
const SLACK: i64 = 300;

impl Player {
    pub(super) async fn act_on_lease(&mut self, action: Action) -> Result<(), Halt> {
        match action {
            Action::Grant(request) => {
                self.grant(request).await;
            }
            Action::Brief(request) => self.brief(request).await?,
            Action::Revoke(request) => self.revoke(request.id).await,
            Action::KeepAlive(ids) => self.keep_alive(ids.ids).await?,
            Action::TimeToLive(request) => self.time_to_live(request).await,
            Action::Leases(()) => self.leases().await,
            Action::Expiry(expiry) => self.expiry(expiry).await?,
            other => return Err(Halt::Stuck(format!("no step about leases: {other:?}"))),
        }
        Ok(())
    }

    /// Grants a lease; true if that succeeded.
    async fn grant(&mut self, request: LeaseGrantRequest) -> bool {
        let response = self.session.lease.lease_grant(request).await;
        self.keep(response).is_some()
    }

    async fn revoke(&mut self, id: i64) {
        let response = self.session.lease.lease_revoke(LeaseRevokeRequest { id }).await;
        self.keep(response);
    }

    async fn brief(&mut self, request: LeaseGrantRequest) -> Result<(), Halt> {
        let begun = Instant::now();
        let mut response = self.session.lease.lease_grant(request).await;
        let mut id = request.id;
        if let Ok(response) = &mut response {
            let response = response.get_mut();
            id = response.id;
            if request.id == 0 {
                // The server chose the lease ID, so compare only its sign.
                response.id = response.id.signum();
            }
        }
        self.keep(response);
        self.revoke(id).await;
        if Instant::now() - begun > IN_TIME {
            return Err(Halt::Void("a brief lease was revoked too late".to_owned()));
        }
        Ok(())
    }

    async fn keep_alive(&mut self, ids: Vec<i64>) -> Result<(), Halt> {
        let count = ids.len();
        let requests = tokio_stream::iter(ids.into_iter().map(|id| LeaseKeepAliveRequest { id }));
        let stuck = |what: &str| Halt::Stuck(format!("keep alive: {what}"));
        let call = self.session.lease.lease_keep_alive(requests);
        let called = tokio::time::timeout(TIMEOUT, call).await;
        let stream = called.map_err(|_| stuck("no stream"))?;
        let mut stream = stream.map_err(|status| stuck(&status.to_string()))?.into_inner();
        for _ in 0..count {
            let response = tokio::time::timeout(TIMEOUT, stream.message()).await;
            let response = response.map_err(|_| stuck("no response"))?;
            let response =
                response.and_then(|it| it.ok_or(tonic::Status::internal("the stream ended")));
            self.keep(response.map(tonic::Response::new));
        }
        Ok(())
    }

    async fn get_time_to_live(
        &mut self,
        request: LeaseTimeToLiveRequest,
    ) -> Result<tonic::Response<LeaseTimeToLiveResponse>, tonic::Status> {
        self.session.lease.lease_time_to_live(request).await
    }

    /// Records a TimeToLive response, with any plausible remaining TTL normalized and the keys
    /// sorted.
    async fn time_to_live(&mut self, request: LeaseTimeToLiveRequest) {
        let mut response = self.get_time_to_live(request).await;
        if let Ok(response) = &mut response {
            let response = response.get_mut();
            let oldest = (response.granted_ttl - SLACK).max(0);
            if (oldest..=response.granted_ttl + 1).contains(&response.ttl) {
                response.ttl = response.granted_ttl;
            }
            response.keys.sort();
        }
        self.keep(response);
    }

    /// Lists the leases sorted by ID. etcd sorts by remaining time, which is arbitrary for leases
    /// of equal age.
    async fn leases(&mut self) {
        let mut response = self.session.lease.lease_leases(LeaseLeasesRequest {}).await;
        if let Ok(response) = &mut response {
            response.get_mut().leases.sort_by_key(|lease| lease.id);
        }
        self.keep(response);
    }

    /// Lets a lease expire. Nothing else is written meanwhile, so the expiry gets the same revision
    /// on both servers.
    async fn expiry(&mut self, expiry: Expiry) -> Result<(), Halt> {
        let Some(grant) = expiry.grant else { return Ok(()) };
        self.prevent_wal_replay().await;
        self.settle().await?;
        let begun = Instant::now();
        if !self.grant(grant).await {
            return Ok(());
        }
        for put in expiry.puts {
            self.record_put(put).await;
        }
        self.time_to_live(LeaseTimeToLiveRequest { id: grant.id, keys: true }).await;
        if expiry.renew {
            self.keep_alive(vec![grant.id]).await?;
        }
        if Instant::now() - begun > IN_TIME {
            return Err(Halt::Void("a lease that was to run out was set up too late".to_owned()));
        }
        if let Some(how) = &expiry.restart {
            self.restart(how).await?;
        }
        self.await_end(grant.id).await?;
        self.everything().await;
        self.settle().await
    }

    async fn await_end(&mut self, id: i64) -> Result<(), Halt> {
        let begun = Instant::now();
        loop {
            let response = self.get_time_to_live(LeaseTimeToLiveRequest { id, keys: false }).await;
            match response.map(|response| response.into_inner().granted_ttl) {
                Ok(0) => return Ok(()),
                Ok(_) if Instant::now() - begun < TIMEOUT => {
                    tokio::time::sleep(POLL_INTERVAL).await
                }
                Ok(_) => return Err(Halt::Stuck(format!("lease {id} does not run out"))),
                Err(status) => return Err(Halt::Stuck(format!("lease {id}: {status:?}"))),
            }
        }
    }
}
