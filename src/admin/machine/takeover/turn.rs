//! Has the members of a transition restart one at a time, if commands run on several machines at once.
//!
//! Each command would otherwise find all voters up, and stop its own. The lock is a lease with a fixed
//! ID, which writes no key and ends by itself if its command dies.

use std::time::{Duration, Instant};

use futures::future::join_all;
use tonic::Status;

use super::old_member::{loss_by_restarting, parse, process_with};
use crate::cert::context::{self, Context};
use crate::error::CommandError;
use crate::machine::voters::Voters;
use etcd_base::types::etcd_error::EtcdError;
use etcd_cluster::startup::{peer_credentials, progress_at, stored_identity};
use etcd_config::{Config, Tls};
use etcd_net::client::{Client, Options};
use etcd_pki::certs::Layout;
use etcd_proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};

const LEASE_ID: i64 = i64::from_be_bytes(*b"takeover");
/// It only has to last until the member has stopped, because the other commands then see that.
const LEASE_TTL: Duration = Duration::from_secs(30);
const WAIT_TIMEOUT: Duration = Duration::from_secs(5 * 60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The right to restart this machine's member. It ends when it is dropped.
pub(crate) struct Turn {
    /// As they were when the turn began.
    pub(crate) voters: Option<Voters>,
    _lease: Option<Lease>,
}

impl Turn {
    /// Fails if the restart would now cost the quorum, unless that is accepted.
    pub(crate) fn wait(
        config: &Config,
        layout: &Layout,
        is_loss_accepted: bool,
        context: &Context,
    ) -> Result<Self, CommandError> {
        let mut voters = Voters::around(config)?;
        let mut lease = None;
        if let Some(serving) = voters.as_ref().filter(|voters| voters.has_majority())
            && process_with(&config.member.data_dir).is_some()
        {
            lease = Lease::wait(taken_over(config, serving)?, layout)?;
            voters = Voters::around(config)?;
        }
        if let Some(cause) = loss_by_restarting(config, voters.as_ref(), context.seconds())
            && !is_loss_accepted
        {
            return Err(CommandError::Failed(format!(
                "the member was not restarted, because {cause} Then repeat the command"
            )));
        }
        Ok(Self { voters, _lease: lease })
    }
}

/// The client URLs of the other voters that accept the new certificates.
fn taken_over(config: &Config, voters: &Voters) -> Result<Vec<String>, CommandError> {
    let own = stored_identity(config).map(|identity| identity.member.0);
    let credentials = peer_credentials(config)?;
    let calls = voters.up().filter(|member| Some(member.id) != own).map(async |member| {
        let progress = progress_at(config, credentials.as_ref(), &parse(&member.peer_urls)).await;
        matches!(progress, Ok(Some(_))).then(|| parse(&member.client_urls))
    });
    let urls = context::block_on(join_all(calls))?.into_iter().flatten().flatten();
    Ok(urls.map(|url| url.with_tls().to_string()).collect())
}

struct Lease {
    options: Options,
    requested: Instant,
}

impl Lease {
    /// `None` if the cluster grants no lease, as when a quota's alarm is raised. The check of the
    /// voters then has to do alone.
    fn wait(endpoints: Vec<String>, layout: &Layout) -> Result<Option<Self>, CommandError> {
        if endpoints.is_empty() {
            return Ok(None);
        }
        let admin = layout.admin();
        let tls = Tls {
            trusted_ca_file: Some(layout.original_root()),
            cert_file: Some(admin.certificate),
            key_file: Some(admin.key),
            ..Tls::default()
        };
        let options = Options { endpoints, tls: Some(tls), ..Options::default() };
        let deadline = Instant::now() + WAIT_TIMEOUT;
        let request = LeaseGrantRequest { id: LEASE_ID, ttl: LEASE_TTL.as_secs().cast_signed() };
        let mut has_said = false;
        while Instant::now() < deadline {
            let requested = Instant::now();
            match call(&options, async |to| to.lease().lease_grant(request).await.map(drop))? {
                Ok(()) => return Ok(Some(Self { options, requested })),
                Err(status) if EtcdError::LeaseExists.is_in(status.message()) => {}
                Err(_) => break,
            }
            if !std::mem::replace(&mut has_said, true) {
                eprintln!("waiting until another member has restarted");
            }
            context::block_on(async { tokio::time::sleep(RETRY_INTERVAL).await })?;
        }
        Ok(None)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        // After its time, the ID may belong to another command. A lease that is not revoked expires.
        if self.requested.elapsed() < LEASE_TTL {
            let request = LeaseRevokeRequest { id: LEASE_ID };
            let _ =
                call(&self.options, async |to| to.lease().lease_revoke(request).await.map(drop));
        }
    }
}

fn call(
    options: &Options,
    request: impl AsyncFnOnce(Client) -> Result<(), Status>,
) -> Result<Result<(), Status>, CommandError> {
    context::block_on(async {
        let call = async {
            let client = Client::connect(options).await;
            request(client.map_err(|error| Status::unavailable(error.to_string()))?).await
        };
        let late = |_| Err(Status::deadline_exceeded("the cluster did not respond in time"));
        tokio::time::timeout(REQUEST_TIMEOUT, call).await.unwrap_or_else(late)
    })
}
