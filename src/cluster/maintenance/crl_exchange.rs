//! Spreads certificate revocation lists: every member polls the others for CRLs newer than its own.
//! A CRL issued on one machine thus reaches all running members within seconds, and the rest when
//! they return.

use std::collections::HashMap;
use std::time::Duration;

use futures::future::join_all;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use etcd_base::tasks::{Stage, Supervisor, until_tick};
use etcd_base::telemetry::metrics::{IntCounterVec, Registry};
use etcd_base::telemetry::rate_limited_log::RateLimitedLog;
use etcd_base::types::ids::MemberId;
use etcd_consensus::{Node, PeerService};
use etcd_net::transport::{Credentials, ListRefused, MAX_LIST_BYTES};
use etcd_proto::revocation::revocations_client::RevocationsClient;
use etcd_proto::revocation::revocations_server::{self, RevocationsServer};
use etcd_proto::revocation::{Authority, Lists, Wanted};

/// Interval between polls for newer CRLs; a revocation should take effect everywhere within
/// seconds.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub struct CrlExchangeParts {
    pub node: Node,
    /// The TLS credentials of each port, on which CRLs are enforced.
    pub credentials: Vec<Credentials>,
    pub supervisor: Supervisor,
    pub registry: Registry,
}

/// Polls the other members for newer CRLs, and serves this member's.
pub struct CrlExchange {
    credentials: Vec<Credentials>,
}

impl CrlExchange {
    /// Starts polling for CRLs, unless no port uses TLS.
    pub fn start(parts: CrlExchangeParts) -> Self {
        let CrlExchangeParts { node, credentials, supervisor, registry } = parts;
        let taken = registry.counter_vec(
            "etcd_rs_tls_passed_lists_total",
            "The total number of revocation lists received from other members, by result.",
            &["result"],
        );
        let poller = CrlPeers {
            node,
            credentials: credentials.clone(),
            taken,
            quiet: RateLimitedLog::default(),
        };
        if !credentials.is_empty() {
            supervisor.spawn_until_stop("revocation lists", Stage::Maintenance, async move {
                loop {
                    poller.round().await;
                    tokio::time::sleep(until_tick(POLL_INTERVAL)).await;
                }
            });
        }
        Self { credentials }
    }

    /// The TLS credentials of each port, on which CRLs are enforced.
    pub fn credentials(&self) -> &[Credentials] {
        &self.credentials
    }

    pub fn server(&self, peers: PeerService) -> RevocationsServer<ListService> {
        RevocationsServer::new(ListService { credentials: self.credentials.clone(), peers })
    }
}

struct CrlPeers {
    node: Node,
    credentials: Vec<Credentials>,
    taken: IntCounterVec,
    quiet: RateLimitedLog,
}

impl CrlPeers {
    /// Polls every other member once for newer CRLs.
    async fn round(&self) {
        let wanted = self.wanted();
        if wanted.authorities.is_empty() {
            return;
        }
        let credentials = self.credentials.clone();
        // Retry writing CRLs that could not be saved to disk earlier.
        let _ = spawn_blocking(move || credentials.iter().for_each(Credentials::write_lists)).await;
        let own = self.node.id();
        let others = self.node.members().into_iter().map(|member| member.id);
        let calls = others.filter(|id| *id != own).filter_map(|id| {
            let mut client = RevocationsClient::new(self.node.peer(id)?);
            let wanted = wanted.clone();
            Some(async move { (id, timeout(REQUEST_TIMEOUT, client.newer(wanted)).await) })
        });
        for (member, response) in join_all(calls).await {
            // Skip a member that is down or too old to serve CRLs; the next round polls it again.
            let Ok(Ok(lists)) = response else { continue };
            for list in lists.into_inner().lists {
                self.take(member, list.to_vec()).await;
            }
        }
    }

    /// The CRL number held for each trusted CA; the lower one if both ports trust the same CA.
    fn wanted(&self) -> Wanted {
        let mut least: HashMap<Vec<u8>, Vec<u8>> = HashMap::new();
        for live in self.credentials.iter().map(Credentials::live) {
            for (ca, number) in live.lists.wanted() {
                let known = least.entry(ca.to_vec()).or_insert_with(|| number.to_vec());
                if (number.len(), number) < (known.len(), &known[..]) {
                    *known = number.to_vec();
                }
            }
        }
        let cas = least
            .into_iter()
            .map(|(key, number)| Authority { key: key.into(), number: number.into() });
        Wanted { authorities: cas.collect() }
    }

    /// Installs a received CRL on every port that trusts its CA.
    async fn take(&self, member: MemberId, list: Vec<u8>) {
        let credentials = self.credentials.clone();
        // Installing a CRL verifies a signature and writes a file, so use a blocking thread.
        let results = spawn_blocking(move || {
            credentials.iter().map(|held| held.take_list(&list)).collect::<Vec<_>>()
        });
        let Ok(results) = results.await else { return };
        if results.iter().any(Result::is_ok) {
            self.taken.with_label_values(&["taken"]).inc();
            tracing::info!(
                "from-member" = %member,
                "installed a newer revocation list from another member"
            );
        }
        let refusals: Vec<ListRefused> = results.into_iter().filter_map(Result::err).collect();
        let distrusted = |refusal: &ListRefused| matches!(refusal, ListRefused::Untrusted(_));
        let nobody_trusts =
            refusals.len() == self.credentials.len() && refusals.iter().all(distrusted);
        for refusal in refusals {
            // A CRL is usually for either the client or the peer port, so the other may refuse it.
            let expected =
                refusal == ListRefused::Older || (distrusted(&refusal) && !nobody_trusts);
            if !expected {
                self.taken.with_label_values(&["refused"]).inc();
                self.quiet.log(|hidden| {
                    tracing::warn!(
                        "from-member" = %member,
                        error = %refusal,
                        hidden,
                        "refused a revocation list received from another member"
                    );
                });
            }
        }
    }
}

pub struct ListService {
    credentials: Vec<Credentials>,
    peers: PeerService,
}

#[tonic::async_trait]
impl revocations_server::Revocations for ListService {
    async fn newer(&self, request: Request<Wanted>) -> Result<Response<Lists>, Status> {
        self.peers.admit(&request)?;
        let mut lists: Vec<Vec<u8>> = Vec::new();
        let mut bytes = 0;
        for live in self.credentials.iter().map(Credentials::live) {
            for list in live.lists.lists() {
                let mut wanted = request.get_ref().authorities.iter();
                let newer = wanted
                    .any(|ca| ca.key == list.issuer_key_id() && list.is_newer_than(&ca.number));
                let fits = bytes + list.der().len() <= MAX_LIST_BYTES;
                if newer && fits && !lists.iter().any(|known| known == list.der()) {
                    bytes += list.der().len();
                    lists.push(list.der().to_vec());
                }
            }
        }
        Ok(Response::new(Lists { lists: lists.into_iter().map(Into::into).collect() }))
    }
}
