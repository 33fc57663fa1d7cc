//! Checks mutual exclusion: a lock or election has one holder at a time, who keeps it until it
//! releases it, and whose revision fences off earlier holders. Leases are long, so none expires.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use etcd::client::Client;
use etcd::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use etcd::proto::etcdserverpb::{Compare, LeaseRevokeRequest, TxnRequest};
use etcd::proto::v3electionpb::{LeaderKey, ResignRequest};
use etcd::proto::v3lockpb::UnlockRequest;
use fastrand::Rng;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::support::cluster::Cluster;
use crate::support::cluster::requests::{prefix, put_op};
use crate::support::cluster::retrying::RetryingClient;
use crate::support::wait::{comes_true, within};

const TTL: i64 = 3_600;
const CONTENDERS: usize = 3;
const MAX_HOLD_MS: u64 = 400;
const BACKOFF: Duration = Duration::from_millis(50);
const COLLECT_INTERVAL: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Debug)]
enum Recipe {
    Lock,
    Election,
}

/// The interval in which one client certainly held a lock or election.
#[derive(Clone, Debug, Default)]
struct Tenure {
    name: String,
    key: Bytes,
    /// The fencing token: the revision that the holder would present to a resource.
    token: i64,
    /// When the grant arrived.
    from: Duration,
    /// When the holder was about to release it.
    until: Duration,
    /// Whether the holder's key was deleted or recreated before it was released.
    lost: bool,
}

fn check(history: &[Tenure]) -> Result<(), String> {
    let mut history: Vec<&Tenure> = history.iter().collect();
    history.sort_by_key(|tenure| (&tenure.name, tenure.from));
    for pair in history.windows(2).filter(|pair| pair[0].name == pair[1].name) {
        if pair[1].from < pair[0].until {
            return Err(format!("two holders at once: {pair:#?}"));
        }
        if pair[1].token <= pair[0].token {
            return Err(format!("a later holder has no higher revision: {pair:#?}"));
        }
    }
    match history.iter().find(|tenure| tenure.lost) {
        Some(tenure) => Err(format!("a holder lost its key: {tenure:#?}")),
        None => Ok(()),
    }
}

struct Shared {
    began: Instant,
    stop: AtomicBool,
    history: Mutex<Vec<Tenure>>,
}

/// Running clients of locks and elections.
pub(crate) struct Exclusion {
    shared: Arc<Shared>,
    contended: Vec<String>,
    clients: JoinSet<()>,
}

impl Exclusion {
    /// Starts clients on names that begin with `round`.
    pub(crate) fn start(cluster: &Cluster, round: &str, seed: u64) -> Self {
        let (stop, history) = Default::default();
        let shared = Arc::new(Shared { began: Instant::now(), stop, history });
        let mut clients = JoinSet::new();
        let mut contended = Vec::new();
        let mut random = Rng::with_seed(seed);
        for recipe in [Recipe::Lock, Recipe::Election] {
            let name = format!("{round}-{recipe:?}");
            let holder = |number: usize| Holder {
                client: cluster.retrying_client(number % cluster.members.len()),
                recipe,
                lease: 0,
                shared: Arc::clone(&shared),
            };
            for number in 0..CONTENDERS {
                clients.spawn(holder(number).contend(name.clone(), Rng::with_seed(random.u64(..))));
            }
            clients.spawn(holder(0).collect(format!("{name}-kept")));
            contended.push(name);
        }
        Self { shared, contended, clients }
    }

    /// Waits until the lock and the election have both been granted and released once more.
    async fn progress(&self) {
        let since = self.shared.began.elapsed();
        comes_true("the lock and the election to be granted", async || {
            let history = self.shared.history.lock().unwrap();
            let granted =
                |name: &String| history.iter().any(|one| one.name == *name && one.from > since);
            self.contended.iter().all(granted).then_some(())
        })
        .await;
    }

    /// Ends the clients and returns the number of grants.
    ///
    /// # Panics
    /// When the history breaks a rule, or nothing is granted any more.
    pub(crate) async fn finish(self) -> usize {
        self.progress().await;
        self.shared.stop.store(true, Ordering::Relaxed);
        within("the holders to end", self.clients.join_all()).await;
        let history = self.shared.history.lock().unwrap();
        check(&history).unwrap_or_else(|violation| panic!("mutual exclusion: {violation}"));
        history.len()
    }
}

struct Holder {
    client: RetryingClient,
    recipe: Recipe,
    lease: i64,
    shared: Arc<Shared>,
}

impl Holder {
    /// Repeatedly acquires and releases one lock or election in competition with other clients.
    async fn contend(mut self, name: String, mut random: Rng) {
        self.lease = self.client.grant(TTL).await;
        while let Some(mut tenure) = self.acquire(&name).await {
            sleep(Duration::from_millis(random.u64(..MAX_HOLD_MS))).await;
            tenure.lost = !self.write_fenced(&tenure).await;
            tenure.until = self.shared.began.elapsed();
            self.release(&tenure).await;
            self.shared.history.lock().unwrap().push(tenure);
        }
        self.revoke().await;
    }

    /// Acquires one unused name after another and keeps all to the end, because the cleanup of a
    /// timed-out attempt may arrive many seconds later.
    async fn collect(mut self, stem: String) {
        self.lease = self.client.grant(TTL).await;
        let mut held = Vec::new();
        while let Some(tenure) = self.acquire(&format!("{stem}-{}", held.len())).await {
            held.push(tenure);
            self.client.switch_to(held.len());
            sleep(COLLECT_INTERVAL).await;
        }
        let request = &prefix(&stem);
        let read = |client: Client| async move { client.kv().range(request.clone()).await };
        let stored = self.client.call(read).await.unwrap().kvs;
        for mut tenure in held {
            let found = stored.iter().find(|kv| kv.key == tenure.key);
            tenure.lost = found.is_none_or(|kv| kv.create_revision > tenure.token);
            tenure.until = self.shared.began.elapsed();
            self.shared.history.lock().unwrap().push(tenure);
        }
        self.revoke().await;
    }

    /// Retries with the same lease until the name is granted; `None` when the round is over.
    async fn acquire(&mut self, name: &str) -> Option<Tenure> {
        while !self.shared.stop.load(Ordering::Relaxed) {
            let granted = match self.recipe {
                Recipe::Lock => {
                    let response = self.client.try_lock(name, self.lease).await;
                    response.map(|lock| (lock.key, lock.header.unwrap().revision))
                }
                Recipe::Election => {
                    let response = self.client.try_campaign(name, self.lease, "candidate").await;
                    response.map(|won| won.leader.unwrap()).map(|leader| (leader.key, leader.rev))
                }
            };
            if let Ok((key, token)) = granted {
                let from = self.shared.began.elapsed();
                return Some(Tenure { name: name.into(), key, token, from, ..Tenure::default() });
            }
            sleep(BACKOFF).await;
        }
        None
    }

    /// Writes under the condition that the holder's key is the one that was granted.
    async fn write_fenced(&mut self, tenure: &Tenure) -> bool {
        let created = |result: CompareResult, revision| Compare {
            result: result.into(),
            target: CompareTarget::Create.into(),
            key: tenure.key.clone(),
            target_union: Some(TargetUnion::CreateRevision(revision)),
            ..Compare::default()
        };
        let request = &TxnRequest {
            compare: vec![
                created(CompareResult::Greater, 0),
                created(CompareResult::Less, tenure.token + 1),
            ],
            success: vec![put_op("fenced", &tenure.token.to_string())],
            ..TxnRequest::default()
        };
        let write = |client: Client| async move { client.kv().txn(request.clone()).await };
        self.client.call(write).await.unwrap().succeeded
    }

    async fn release(&mut self, tenure: &Tenure) {
        let key = tenure.key.clone();
        match self.recipe {
            Recipe::Lock => {
                let request = UnlockRequest { key };
                let unlock = |client: Client| async move { client.lock().unlock(request).await };
                // Unlock names only the key. One that timed out may still delete it, so that key is not used again.
                if self.client.attempt(unlock).await.is_err() {
                    self.revoke().await;
                    self.lease = self.client.grant(TTL).await;
                }
            }
            Recipe::Election => {
                let name = tenure.name.clone().into();
                let leader = LeaderKey { name, key, rev: tenure.token, lease: self.lease };
                let request = &ResignRequest { leader: Some(leader) };
                let resign =
                    |client: Client| async move { client.election().resign(request.clone()).await };
                self.client.call(resign).await.unwrap();
            }
        }
    }

    async fn revoke(&mut self) {
        let request = LeaseRevokeRequest { id: self.lease };
        let revoke = |client: Client| async move { client.lease().lease_revoke(request).await };
        if let Err(status) = self.client.call(revoke).await {
            // `NotFound` means that an earlier attempt has revoked the lease.
            assert_eq!(status.code(), tonic::Code::NotFound, "{status}");
        }
    }
}

#[test]
fn overlapping_holders_falling_revisions_and_lost_keys_are_found() {
    let tenure = |name: &str, token, from, until| Tenure {
        name: name.into(),
        token,
        from: Duration::from_secs(from),
        until: Duration::from_secs(until),
        ..Tenure::default()
    };
    let first = tenure("a", 5, 1, 3);
    assert_eq!(check(&[tenure("a", 6, 4, 5), tenure("b", 2, 2, 9), first.clone()]), Ok(()));
    for (second, violation) in [
        (tenure("a", 6, 2, 5), "two holders"),
        (tenure("a", 5, 4, 5), "no higher revision"),
        (Tenure { lost: true, ..tenure("a", 6, 4, 5) }, "lost its key"),
    ] {
        assert!(check(&[second, first.clone()]).unwrap_err().contains(violation));
    }
}
