//! Records what a watch does not report: leases, users, roles, limits, compactions, and the hashes
//! that verify a restore.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::attachments::AttachmentsPoll;
use super::monitor::Operation;
use super::probe::Probed;
use super::timeline::Timeline;
use super::{limited, within};
use crate::ArchiveError;
use crate::scratch::scratch_file;
use etcd_base::types::range::V2_PREFIX;
use etcd_proto::archive::record::Kind;
use etcd_proto::archive::{Auth, Hash, Lease, Leases};
use etcd_proto::internal::AllLimits;
use etcd_proto::mvccpb::Event;
use etcd_snapshot::SnapshotError;
use etcd_snapshot::blocking;
use etcd_snapshot::cluster::Cluster;
use etcd_snapshot::contents::Contents;

/// The numbers of the polls.
const LEASES: usize = 0;
const AUTH: usize = 1;
const COMPACTION: usize = 2;
const HASH: usize = 3;

/// The shortest pause between two polls. A restore may include or miss a polled change that was
/// made about this close to its target.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A poll is followed by a pause of this many times its duration, so that many leases or a large
/// snapshot cost the cluster little.
const POLL_PAUSE_FACTOR: u32 = 10;
const HASH_INTERVAL: Duration = Duration::from_secs(10);
/// Like [`POLL_PAUSE_FACTOR`], for `HashKV`, which reads all of the cluster's keys.
const HASH_PAUSE_FACTOR: u32 = 500;
/// A stopping agent records a final hash if the previous one took at most this long.
const QUICK_HASH: Duration = Duration::from_millis(500);
const REFRESH_INTERVAL: Duration = Duration::from_millis(10);
const MAX_POLL_PAUSE: Duration = Duration::from_secs(60);
/// The longest time between two polls of a cluster that applies nothing.
const MAX_IDLE: Duration = Duration::from_secs(600);
/// The timeout for reading the TTLs of new leases, which delays the revisions that use them.
const GRANT_TIMEOUT: Duration = Duration::from_millis(400);
/// The timeout of requests whose duration grows with the cluster's data.
const LONG_TIMEOUT: Duration = Duration::from_secs(3600);

#[derive(Default)]
struct Known {
    /// For each lease, its TTL (zero if it could not be read) and the number of the poll during
    /// which it was found.
    leases: HashMap<i64, (i64, u64)>,
    polls: u64,
    /// The users and roles, and the cluster's auth status from before they were read.
    auth: Option<((bool, u64), Auth)>,
    limits: Option<AllLimits>,
    compacted: i64,
    /// Whether the cluster supports snapshots without keys, which are cheap to produce.
    omits_keys: bool,
    is_v2_used: bool,
    /// The last round in which the leases, the users and the compacted revision were each recorded
    /// in full.
    rounds: [u64; 3],
    /// For each poll, a revision that the cluster had reached when it last ran. What it finds next
    /// has changed after that revision.
    polled_at: [i64; 4],
    /// The newest round that requires a hash without waiting for the hash interval.
    hash_round: u64,
    last_hash: Option<(Instant, i64)>,
    hash_pause: Duration,
}

pub(super) struct Metadata<'a> {
    pub(super) timeline: &'a Timeline<'a>,
    pub(super) probed: watch::Sender<Probed>,
    known: Mutex<Known>,
    /// The current round. Incrementing it makes each poll record its full state again.
    round: watch::Sender<u64>,
    /// The round of the last hash.
    hashed: watch::Sender<u64>,
    /// The round of the last attempt to save the attachments.
    attached: watch::Sender<u64>,
    /// Held while a whole snapshot is downloaded.
    pub(super) downloading: tokio::sync::Mutex<()>,
}

pub(super) fn auth_of(contents: &Contents) -> Result<Auth, SnapshotError> {
    let (users, roles) = contents.users_and_roles()?;
    let (enabled, revision) = contents.auth_state()?;
    Ok(Auth { enabled, revision, users, roles, limits: None })
}

impl<'a> Metadata<'a> {
    pub(super) fn new(timeline: &'a Timeline<'a>) -> Self {
        let known =
            Mutex::new(Known { compacted: -1, polled_at: [timeline.start; 4], ..Known::default() });
        let probed = watch::Sender::default();
        let round = watch::Sender::new(1);
        let hashed = watch::Sender::new(0);
        let attached = watch::Sender::new(0);
        let downloading = tokio::sync::Mutex::new(());
        Self { timeline, probed, known, round, hashed, attached, downloading }
    }

    /// Notes the users and the v2 trim of a new snapshot, and starts a new round, because the
    /// snapshot may come from a lagging member. Returns the round to pass to [`Self::hashed`].
    pub(super) fn after_snapshot(&self, auth: Auth, v2_trimmed: i64) -> u64 {
        let mut known = self.known.lock();
        known.auth.get_or_insert(((auth.enabled, auth.revision), auth));
        known.is_v2_used |= v2_trimmed > 0;
        self.round.send_modify(|round| *round += 1);
        known.hash_round = *self.round.borrow();
        known.hash_round
    }

    /// Waits until the leases, the users, the compacted revision and the attachments have been polled
    /// once more. Also waits for a new hash, if hashing is quick.
    pub(super) async fn refresh(&self) {
        self.round.send_modify(|round| *round += 1);
        let round = *self.round.borrow();
        if self.known.lock().hash_pause <= QUICK_HASH * HASH_PAUSE_FACTOR {
            self.known.lock().hash_round = round;
            self.hashed(round).await;
        }
        while self.known.lock().rounds.iter().any(|done| *done < round) {
            sleep(REFRESH_INTERVAL).await;
        }
        let _ = self.attached.subscribe().wait_for(|attached| *attached >= round).await;
    }

    pub(super) async fn hashed(&self, round: u64) {
        let _ = self.hashed.subscribe().wait_for(|hashed| *hashed >= round).await;
    }

    /// Returns the leases of these events that are not known yet.
    pub(super) fn inspect(&self, events: &[Event]) -> BTreeSet<i64> {
        let mut known = self.known.lock();
        let pairs = || events.iter().filter_map(|event| event.kv.as_ref());
        known.is_v2_used |= pairs().any(|kv| kv.key.starts_with(V2_PREFIX));
        pairs().map(|kv| kv.lease).filter(|id| *id != 0 && !known.leases.contains_key(id)).collect()
    }

    /// Records leases ahead of the revisions that use them. If that fails, the next poll does it.
    pub(super) async fn add_leases(&self, cluster: &Cluster, ids: BTreeSet<i64>) {
        if ids.is_empty() {
            return;
        }
        let fetch = cluster.granted(ids.iter().copied().collect());
        let found = timeout(GRANT_TIMEOUT, fetch).await.ok().and_then(Result::ok);
        let granted = found.iter().flatten().map(|lease| Lease { id: lease.id.0, ttl: lease.ttl });
        let granted: Vec<Lease> = granted.collect();
        let mut known = self.known.lock();
        let poll = known.polls;
        for id in ids {
            known.leases.entry(id).or_insert((0, poll));
        }
        known.leases.extend(granted.iter().map(|lease| (lease.id, (lease.ttl, poll))));
        let leases = Leases { granted, ..Leases::default() };
        self.timeline.add(Kind::Leases(leases), self.timeline.revision());
    }

    /// Polls through one connection, as long as its watch lasts.
    pub(super) async fn poll(&self, cluster: &Cluster) -> ! {
        // What an earlier connection has probed may be of another member.
        self.probed.send_replace(Probed::default());
        tokio::select! {
            never = self.repeat(LEASES, async || self.poll_leases(cluster).await) => never,
            never = self.repeat(AUTH, async || self.poll_auth(cluster).await) => never,
            never = self.repeat(COMPACTION, async || self.poll_compaction(cluster).await) => never,
            never = self.repeat(HASH, async || self.poll_hash(cluster).await) => never,
            never = Box::pin(self.poll_attachments(cluster)) => never,
        }
    }

    /// Unlike the rest, the attachments change without a Raft entry.
    async fn poll_attachments(&self, cluster: &Cluster) -> ! {
        let mut poll = AttachmentsPoll::new(self.timeline, cluster);
        let mut rounds = self.round.subscribe();
        loop {
            let round = *rounds.borrow_and_update();
            poll.run_once().await;
            self.attached.send_replace(round);
            let _ = timeout(poll.interval(), rounds.changed()).await;
        }
    }

    /// Repeats a poll, which returns how long it kept the cluster busy.
    async fn repeat(
        &self,
        number: usize,
        poll: impl AsyncFn() -> Result<Duration, ArchiveError>,
    ) -> ! {
        let mut round = self.round.subscribe();
        let mut probed = self.probed.subscribe();
        let monitor = &self.timeline.agent.monitor;
        let operation = if number == HASH { Operation::Hash } else { Operation::Poll(number) };
        loop {
            let began = Instant::now();
            let Probed { header, mut applied } = *probed.borrow();
            let revision = self.timeline.revision().max(header.revision);
            let took = match poll().await {
                Ok(took) => {
                    self.known.lock().polled_at[number] = revision;
                    monitor.succeeded(operation);
                    took
                }
                Err(error) => {
                    monitor.failed(operation, error);
                    applied = None;
                    began.elapsed()
                }
            };
            let pause = async {
                sleep((took * POLL_PAUSE_FACTOR).clamp(POLL_INTERVAL, MAX_POLL_PAUSE)).await;
                // Nothing changes without a Raft entry. The hash poll asks only when it is due.
                if applied.is_some() && number != HASH {
                    drop(timeout(MAX_IDLE, probed.wait_for(|now| now.applied != applied)).await);
                }
            };
            tokio::select! {
                () = pause => {}
                _ = round.changed() => {}
            }
        }
    }

    async fn poll_leases(&self, cluster: &Cluster) -> Result<Duration, ArchiveError> {
        let round = *self.round.borrow();
        let poll = {
            let mut known = self.known.lock();
            known.polls += 1;
            known.polls
        };
        let began = Instant::now();
        let (revision, mut ids) = limited(LONG_TIMEOUT, cluster.lease_ids()).await?;
        let took = began.elapsed();
        ids.sort_unstable();
        let new = {
            let known = self.known.lock();
            let is_new = |id: &i64| known.leases.get(id).is_none_or(|(ttl, _)| *ttl == 0);
            ids.iter().copied().filter(is_new).collect()
        };
        let found = limited(LONG_TIMEOUT, cluster.granted(new)).await?;
        self.timeline.reached(revision).await;

        let mut known = self.known.lock();
        let mut leases = Leases { complete: known.rounds[LEASES] < round, ..Leases::default() };
        known.leases.retain(|id, (_, found_in)| {
            // A lease that the watch reported during this poll may be newer than the list.
            let stays = *found_in == poll || ids.binary_search(id).is_ok();
            leases.revoked.extend((!stays).then_some(*id));
            stays
        });
        known.leases.extend(found.iter().map(|lease| (lease.id.0, (lease.ttl, poll))));
        leases.granted = if leases.complete {
            let all = known.leases.iter().map(|(id, (ttl, _))| Lease { id: *id, ttl: *ttl });
            all.filter(|lease| lease.ttl > 0).collect()
        } else {
            found.iter().map(|lease| Lease { id: lease.id.0, ttl: lease.ttl }).collect()
        };
        known.rounds[LEASES] = round;
        if leases != Leases::default() {
            self.timeline.add(Kind::Leases(leases), known.polled_at[LEASES]);
            self.timeline.flush_soon();
        }
        Ok(took)
    }

    /// On the Go etcd, each of these polls adds an entry to the Raft log.
    async fn poll_auth(&self, cluster: &Cluster) -> Result<Duration, ArchiveError> {
        let round = *self.round.borrow();
        let status = within(cluster.auth_state()).await?;
        let is_known = || self.known.lock().auth.as_ref().is_some_and(|(at, _)| *at == status);
        let is_changed = !is_known();
        let mut took = Duration::ZERO;
        let mut found = None;
        if is_changed && matches!(status, (false, ..=1)) {
            found = Some((status, Auth { revision: status.1, ..Auth::default() }));
        } else if is_changed {
            let omits_keys = self.known.lock().omits_keys;
            let _turn = if omits_keys { None } else { Some(self.downloading.lock().await) };
            if !is_known() {
                let began = Instant::now();
                let (auth, _) = self.read_without_keys(cluster).await?;
                found = Some((status, auth));
                took = began.elapsed();
            }
        }
        let limits = within(cluster.limits()).await?;
        let is_changed = is_changed || self.known.lock().limits != limits;
        if !is_changed && self.known.lock().rounds[AUTH] >= round {
            return Ok(took);
        }
        // Record the current users only after the watch has delivered all earlier revisions.
        self.timeline.reached(within(cluster.header()).await?.revision).await;
        let mut known = self.known.lock();
        known.auth = found.or(known.auth.take());
        if let Some((_, auth)) = &known.auth {
            let auth = Auth { limits: limits.clone(), ..auth.clone() };
            self.timeline.add(Kind::Auth(auth), known.polled_at[AUTH]);
            self.timeline.flush_soon();
        }
        known.limits = limits;
        known.rounds[AUTH] = round;
        Ok(took)
    }

    /// Reads the users and the revision up to which the v2 history is trimmed. Only a snapshot
    /// contains them.
    async fn read_without_keys(&self, cluster: &Cluster) -> Result<(Auth, i64), ArchiveError> {
        let file = scratch_file(&self.timeline.agent.settings.scratch_dir)?;
        limited(LONG_TIMEOUT, cluster.snapshot_without_keys(&file)).await?;
        let (auth, v2_trimmed, omits_keys) = blocking(move || {
            let path = Path::new("the snapshot");
            let contents = Contents::read(file, path, false)?;
            Ok::<_, SnapshotError>((
                auth_of(&contents)?,
                contents.v2_trimmed()?,
                contents.check_is_etcds(path).is_err(),
            ))
        })
        .await?;
        let mut known = self.known.lock();
        known.omits_keys = omits_keys;
        known.is_v2_used |= v2_trimmed > 0;
        Ok((auth, v2_trimmed))
    }

    async fn poll_compaction(&self, cluster: &Cluster) -> Result<Duration, ArchiveError> {
        let round = *self.round.borrow();
        let before = self.known.lock().compacted;
        let compacted = within(cluster.compacted_since(before)).await?;
        self.timeline.reached(compacted).await;
        let mut known = self.known.lock();
        if compacted > before || (compacted > 0 && known.rounds[COMPACTION] < round) {
            self.timeline.add(Kind::Compacted(compacted), known.polled_at[COMPACTION]);
        }
        known.compacted = compacted;
        known.rounds[COMPACTION] = round;
        Ok(Duration::ZERO)
    }

    async fn poll_hash(&self, cluster: &Cluster) -> Result<Duration, ArchiveError> {
        let round = self.known.lock().hash_round;
        let began = Instant::now();
        let (last, pause, is_v2_used) = {
            let known = self.known.lock();
            (known.last_hash, known.hash_pause, known.is_v2_used)
        };
        let is_due = last.is_some_and(|(at, revision)| {
            at.elapsed() >= pause.max(HASH_INTERVAL) && revision < self.timeline.revision()
        });
        if !is_due && round <= *self.hashed.borrow() {
            self.known.lock().last_hash.get_or_insert((began, 0));
            return Ok(Duration::ZERO);
        }
        let trim = async || match is_v2_used {
            true => self.read_without_keys(cluster).await.map(|(_, v2_trimmed)| v2_trimmed),
            false => Ok(0),
        };
        let v2_trimmed = trim().await?;
        let hash = limited(LONG_TIMEOUT, cluster.newest_hash()).await?;
        let took = began.elapsed();
        let is_same_trim = trim().await? == v2_trimmed;
        if !is_same_trim {
            return Ok(took);
        }
        let revision = hash.header.map_or(0, |header| header.revision);
        self.timeline.reached(revision).await;
        let compacted = hash.compact_revision;
        let hash = hash.hash;
        self.timeline.add(Kind::Hash(Hash { revision, compacted, hash, v2_trimmed }), revision);
        let mut known = self.known.lock();
        known.last_hash = Some((began, revision));
        known.hash_pause = took * HASH_PAUSE_FACTOR;
        self.hashed.send_replace(round);
        Ok(Duration::ZERO)
    }
}
