//! A mixed write load that records what was acknowledged, and checks a restarted member against
//! that record.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use etcd::proto::etcdserverpb::request_op::Request;
use etcd::proto::etcdserverpb::{
    CompactionRequest, DefragmentRequest, DeleteRangeRequest, HashKvRequest, LeaseGrantRequest,
    LeaseLeasesRequest, LeaseRevokeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};
use tokio::task::JoinSet;

use super::subject::TIMEOUT;
use crate::support::session::{Session, put_request};
use crate::support::wait::within;

const WRITERS: usize = 4;
/// Lease TTL, long enough that no lease expires during a test.
const TTL: i64 = 3600;
/// Number of revisions that each compaction keeps.
const KEPT: i64 = 50;
/// Value size that makes transactions a few hundred bytes long, so that segments fill up.
const PADDING: usize = 400;
/// Size of short-lived values, large enough to give defragmentation work.
const LITTER: usize = 2000;

/// A `HashKV` response, with the revision and compaction that it applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Hash {
    revision: i64,
    compacted: i64,
    hash: u32,
}

/// Everything acknowledged to clients, across all restarts of the member.
#[derive(Default)]
pub(super) struct History {
    next: Arc<AtomicI64>,
    /// Maps each pair's number to the revision at which it was written.
    pairs: BTreeMap<i64, i64>,
    /// Maps each lease ID to whether it was revoked; each lease has one key.
    leases: BTreeMap<i64, bool>,
    compacted: i64,
    newest: i64,
    hashes: Vec<Hash>,
}

/// One acknowledged operation.
enum Ack {
    Pair(i64, i64),
    Granted(i64),
    Revoked(i64),
    Compacted(i64),
    Hash(Hash),
}

fn key(side: &str, number: i64) -> String {
    format!("{side}/{number:08}")
}

fn pair(number: i64) -> TxnRequest {
    let value = format!("{number:0PADDING$}");
    let op = |side: &str| RequestOp {
        request: Some(Request::RequestPut(put_request(&key(side, number), &value))),
    };
    TxnRequest { success: vec![op("left"), op("right")], ..TxnRequest::default() }
}

impl History {
    /// Puts load on the member at `url` until it dies or has acknowledged `enough` transactions.
    pub(super) async fn load(&mut self, url: &str, enough: usize) {
        let (sender, mut acked) = tokio::sync::mpsc::unbounded_channel();
        let acks = Arc::new(AtomicUsize::new(0));
        let mut clients = JoinSet::new();
        for _ in 0..WRITERS {
            let acks = Arc::clone(&acks);
            let next = Arc::clone(&self.next);
            clients.spawn(write_pairs(url.to_owned(), next, acks, sender.clone()));
        }
        clients.spawn(use_leases(url.to_owned(), sender.clone()));
        clients.spawn(churn(url.to_owned()));
        clients.spawn(maintain(url.to_owned(), sender));
        let loaded = tokio::time::timeout(TIMEOUT, async {
            while acks.load(Ordering::Relaxed) < enough && clients.len() > WRITERS {
                let ended =
                    tokio::time::timeout(std::time::Duration::from_millis(5), clients.join_next());
                if let Ok(Some(ended)) = ended.await {
                    ended.unwrap();
                }
            }
        });
        loaded.await.unwrap_or_else(|_| panic!("{enough} writes take more than {TIMEOUT:?}"));
        clients.shutdown().await;
        while let Some(acked) = acked.recv().await {
            self.remember(&acked);
        }
    }

    fn remember(&mut self, acked: &Ack) {
        match *acked {
            Ack::Pair(number, revision) => {
                self.pairs.insert(number, revision);
                self.newest = self.newest.max(revision);
            }
            Ack::Granted(id) => {
                self.leases.insert(id, false);
            }
            Ack::Revoked(id) => {
                self.leases.insert(id, true);
            }
            Ack::Compacted(revision) => self.compacted = self.compacted.max(revision),
            Ack::Hash(hash) => {
                self.newest = self.newest.max(hash.revision);
                self.hashes.push(hash);
            }
        }
    }

    /// Reads everything from the member at `url`, and panics if anything acknowledged is missing or
    /// different.
    pub(super) async fn check(&mut self, url: &str) {
        let mut session = Session::connect(url).await;
        let (left, newest) = self.check_pairs(&mut session).await;
        self.check_leases(&mut session).await;
        self.check_hashes(&mut session).await;
        let fresh =
            within("a put", session.kv.put(put_request("fresh", "x"))).await.unwrap().into_inner();
        let revision = fresh.header.unwrap().revision;
        assert!(
            revision > self.newest,
            "revision {revision} was used before, {} was acknowledged",
            self.newest
        );
        assert_eq!(revision, newest + 1, "a revision was left out");
        // Writes that were in flight at the crash are decided now, and must not change later.
        self.pairs.extend(left.into_iter().map(|(number, (revision, _))| (number, revision)));
        self.newest = revision;
    }

    async fn check_pairs(&self, session: &mut Session) -> (BTreeMap<i64, (i64, i64)>, i64) {
        let (left, newest) = read(session, "left").await;
        let (right, _) = read(session, "right").await;
        assert_eq!(left, right, "a transaction was applied by half");
        for (number, revision) in &self.pairs {
            let stored = left.get(number);
            assert_eq!(stored, Some(&(*revision, 1)), "pair {number}, acknowledged at {revision}");
        }
        let mut revisions: Vec<i64> = left.values().map(|(revision, _)| *revision).collect();
        revisions.sort_unstable();
        let count = revisions.len();
        revisions.dedup();
        assert_eq!(revisions.len(), count, "two transactions share a revision");
        assert!(
            newest >= self.newest,
            "the store is at {newest}, {} was acknowledged",
            self.newest
        );
        (left, newest)
    }

    async fn check_leases(&self, session: &mut Session) {
        let held = session.lease.lease_leases(LeaseLeasesRequest {});
        let held = within("leases", held).await.unwrap().into_inner().leases;
        for (id, revoked) in &self.leases {
            let there = held.iter().any(|lease| lease.id == *id);
            assert!(there || *revoked, "lease {id} was granted and is not there");
            assert!(!there || !revoked, "lease {id} was revoked and is there");
            let request = RangeRequest { key: key("lease", *id).into(), ..RangeRequest::default() };
            let kvs = within("a range", session.kv.range(request)).await.unwrap().into_inner().kvs;
            let attached: Vec<i64> = kvs.iter().map(|kv| kv.lease).collect();
            assert_eq!(attached, if *revoked { vec![] } else { vec![*id] }, "keys of lease {id}");
        }
    }

    async fn check_hashes(&mut self, session: &mut Session) {
        for acked in self.hashes.split_off(self.hashes.len().saturating_sub(20)) {
            let now = hash(session, acked.revision).await;
            // Hashes are comparable only under the same compaction, and a compacted revision has
            // none.
            if let Some(now) = now.filter(|now| now.compacted == acked.compacted) {
                assert_eq!(now, acked, "the hash of a revision changed");
            }
        }
        let request = RangeRequest {
            key: "left/".into(),
            revision: self.compacted - 1,
            limit: 1,
            ..RangeRequest::default()
        };
        if self.compacted > 1 {
            let error = within("a range", session.kv.range(request)).await.unwrap_err();
            assert!(error.message().contains("compacted"), "{error}, compacted {}", self.compacted);
        }
    }
}

/// Reads one side of all pairs: a map from number to mod revision and version, and the store's
/// revision.
async fn read(session: &mut Session, side: &str) -> (BTreeMap<i64, (i64, i64)>, i64) {
    let request = RangeRequest {
        key: format!("{side}/").into(),
        range_end: format!("{side}0").into(),
        ..RangeRequest::default()
    };
    let response = within("a range", session.kv.range(request)).await.unwrap().into_inner();
    let pairs = response.kvs.into_iter().map(|kv| {
        let number = std::str::from_utf8(&kv.value).unwrap().parse().unwrap();
        assert_eq!(kv.key, key(side, number).into_bytes(), "a value under another key");
        (number, (kv.mod_revision, kv.version))
    });
    (pairs.collect(), response.header.unwrap().revision)
}

async fn hash(session: &mut Session, revision: i64) -> Option<Hash> {
    let response = session.maintenance.hash_kv(HashKvRequest { revision });
    let response = within("a hash", response).await.ok()?.into_inner();
    Some(Hash { revision, compacted: response.compact_revision, hash: response.hash })
}

type AckSender = tokio::sync::mpsc::UnboundedSender<Ack>;

async fn write_pairs(url: String, next: Arc<AtomicI64>, acks: Arc<AtomicUsize>, acked: AckSender) {
    let Some(mut session) = Session::try_connect(&url).await else { return };
    loop {
        let number = next.fetch_add(1, Ordering::Relaxed) + 1;
        let Ok(response) = session.kv.txn(pair(number)).await else { return };
        let _ = acked.send(Ack::Pair(number, response.into_inner().header.unwrap().revision));
        acks.fetch_add(1, Ordering::Relaxed);
    }
}

/// Grants leases with a key each, and revokes every second one.
async fn use_leases(url: String, acked: AckSender) {
    let Some(mut session) = Session::try_connect(&url).await else { return };
    for round in 0.. {
        let request = LeaseGrantRequest { ttl: TTL, id: 0 };
        let Ok(granted) = session.lease.lease_grant(request).await else { return };
        let id = granted.into_inner().id;
        let request = PutRequest { lease: id, ..put_request(&key("lease", id), "held") };
        if session.kv.put(request).await.is_err() {
            return;
        }
        if round % 2 == 0 {
            let _ = acked.send(Ack::Granted(id));
            continue;
        }
        if session.lease.lease_revoke(LeaseRevokeRequest { id }).await.is_err() {
            return;
        }
        let _ = acked.send(Ack::Revoked(id));
    }
}

/// Creates and deletes keys, to produce tombstones and work for compactions.
async fn churn(url: String) {
    let Some(mut session) = Session::try_connect(&url).await else { return };
    let value = "x".repeat(LITTER);
    for round in 0.. {
        let key = format!("churn/{}", round % 7);
        let request =
            DeleteRangeRequest { key: key.clone().into(), ..DeleteRangeRequest::default() };
        if session.kv.put(put_request(&key, &value)).await.is_err()
            || round % 3 == 0 && session.kv.delete_range(request).await.is_err()
        {
            return;
        }
    }
}

/// Runs `HashKV`, compaction and defragmentation in a loop.
async fn maintain(url: String, acked: AckSender) {
    let Some(mut session) = Session::try_connect(&url).await else { return };
    loop {
        let request = HashKvRequest::default();
        let Ok(response) = session.maintenance.hash_kv(request).await else { return };
        let newest = response.into_inner().header.unwrap().revision;
        let Some(hash) = hash(&mut session, newest).await else { return };
        let _ = acked.send(Ack::Hash(hash));
        let revision = newest - KEPT;
        if revision <= hash.compacted.max(1) {
            continue;
        }
        let request = CompactionRequest { revision, physical: true };
        if session.kv.compact(request).await.is_err() {
            return;
        }
        let _ = acked.send(Ack::Compacted(revision));
        // The member defragments only when enough space can be reclaimed.
        if session.maintenance.defragment(DefragmentRequest {}).await.is_err() {
            return;
        }
    }
}
