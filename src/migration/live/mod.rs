//! Live migration: fills a new data directory from a running cluster's snapshot, applies every
//! later change, and completes shortly after an operator freezes the old cluster.

mod comparison;
mod error;
mod old_cluster;
mod replay;
mod retry;
mod roll_call;
mod v2_api;
mod v2_reader;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;

use super::carried::Carried;
use super::go::v2::{V2Auth, V2Content, V2Counts};
use crate::MigrationError;
use comparison::Comparison;
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::ClusterId;
use etcd_consensus::{Founding, RestorePoint};
use etcd_lifecycle::origin::Origin;
use etcd_net::client::Client;
use etcd_proto::authpb::{Role, User};
use etcd_proto::load::Limit;
use etcd_snapshot::SnapshotError;
use etcd_snapshot::blocking;
use etcd_snapshot::cluster::Cluster;
use etcd_snapshot::contents::Contents;
use etcd_snapshot::fill::{fill, open};
use etcd_snapshot::known_schema;
use etcd_snapshot::spool::Spool;
use etcd_state::StateMetadata;
use etcd_state::lease::Lease;
use etcd_storage::new_data_dir::NewDataDir;
use old_cluster::ClusterStatus;
use replay::Replay;
use retry::Retry;
use roll_call::{Announcement, is_announcement};
use v2_reader::V2Reader;

pub use error::FollowError;
pub use old_cluster::freeze;
pub use roll_call::{ANNOUNCEMENT_TTL, Followers, RollCall};
pub use v2_reader::V2Options;

/// Interval for polling the old cluster's status.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Status polls between two checks for changed users, each of which costs the old cluster a log
/// entry.
const POLLS_PER_USER_CHECK: u32 = 25;
/// Bytes of watch events applied per batch.
const BATCH_BYTES: u64 = 4 << 20;

/// Progress reports of a live migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The old cluster has v2 nodes, whose writes a freeze does not stop.
    FoundV2(V2Counts),
    /// The old cluster's snapshot is being downloaded.
    Receives { bytes: u64, all: u64 },
    /// The new member's state is being built from the old cluster's snapshot.
    Builds,
    /// The old cluster's changes are being applied as its watch delivers them.
    Follows {
        /// The newest revision applied locally.
        revision: i64,
        /// The old cluster's newest revision.
        newest: i64,
    },
    /// The history up to `revision` matches the old cluster's, which may now be frozen at any time.
    Ready { revision: i64 },
    /// The old cluster is frozen (refuses v3 writes), but v2 clients still write.
    WaitsForV2,
    /// The old cluster is frozen (refuses writes), and its last data is being copied.
    Completes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Followed {
    /// The last revision of the old cluster.
    pub revision: i64,
    pub leases: usize,
    pub users: usize,
    pub carried: Carried,
    /// The last imported v2 index, if the v2 store was used.
    pub v2_index: Option<i64>,
    /// The v2 users and roles not migrated because of [`V2Options::drop_auth`].
    pub dropped: V2Auth,
}

/// The old cluster's users and roles. No watch reports them; only snapshots have password hashes.
struct Users {
    /// The old cluster's auth status from just before the snapshot was requested.
    state: (bool, u64),
    users: Vec<User>,
    roles: Vec<Role>,
    enabled: bool,
    revision: u64,
    /// Those that the old cluster has kept from a restored snapshot.
    limits: Vec<Limit>,
}

/// What no watch reports, as read from the frozen cluster.
struct Remainder {
    v2: V2Content,
    compacted: i64,
    leases: Vec<Lease>,
    term: u64,
    index: u64,
}

/// The state of the old cluster that the copy has. A freeze stops only changes of the revision.
#[derive(Clone, Copy)]
struct Copied {
    status: ClusterStatus,
    auth: (bool, u64),
    v2_index: i64,
}

struct Follower<'a, T> {
    old: &'a Cluster,
    retry: &'a Retry<'a>,
    announcement: &'a Announcement,
    v2: V2Reader<'a>,
    /// The old cluster's revision just before the watch started.
    begun: i64,
    spool: &'a Spool,
    /// The error that ended the watch on the old cluster.
    failed: &'a Mutex<Option<FollowError>>,
    new: Arc<NewDataDir>,
    stop: Arc<AtomicBool>,
    progress: T,
}

/// Fills a new data directory for one of `members` from the cluster behind `client`, until that
/// cluster is [frozen](freeze). Each new member runs this independently. Leaves no data behind on
/// failure. Calls that fail for a passing reason are retried without limit, with a call of `warn`.
pub async fn follow(
    client: Client,
    new: NewDataDir,
    founding: Founding,
    v2: &V2Options,
    stop: &Arc<AtomicBool>,
    progress: impl FnMut(Step),
    warn: &dyn Fn(&str),
) -> Result<Followed, FollowError> {
    let identity = founding.identity;
    let old = Cluster { client };
    let retry = &Retry::new(&old, stop, warn);
    let begun = retry.run(async || old_cluster::status(&old).await).await?.revision;
    let source = ClusterId(retry.run(async || old.header().await).await?.cluster_id);
    let may_serve_v2 = retry.run(async || old_cluster::may_serve_v2(&old).await).await?;
    let announcement = &Announcement::new(identity, &founding.members);
    let without_v2 = V2Options::default();
    let v2 = V2Reader::new(if may_serve_v2 { v2 } else { &without_v2 });
    let spool = Spool::new(new.scratch().map_err(SnapshotError::from)?);
    let failed = Mutex::new(None);
    let new = Arc::new(new);
    let stop = Arc::clone(stop);
    let mut follower = Follower {
        old: &old,
        retry,
        announcement,
        v2,
        begun,
        spool: &spool,
        failed: &failed,
        new,
        stop,
        progress,
    };
    let recording = async {
        // Only store the watch's error: the data directory's writer must finish first, to clean up.
        *failed.lock() = Some(old_cluster::record(&old, begun, &spool).await);
        std::future::pending().await
    };
    let following = async {
        announcement.publish(retry).await?;
        let (replay, users, remainder, copied) = follower.follow_until_frozen().await?;
        let followed = follower.complete(replay, users, remainder, founding).await?;
        match follower.change_since(copied).await? {
            Some(what) => Err(FollowError::ChangedAtTheEnd { what }),
            None => Ok(followed),
        }
    };
    let followed = tokio::select! {
        followed = following => followed?,
        never = recording => never,
        never = announcement.keep_alive(&old.client) => never,
    };
    // Mix the old cluster's final revision and v2 index into the cluster ID, so that members
    // migrated at different points, which have different histories, refuse each other.
    let end = followed.revision ^ followed.v2_index.unwrap_or(0).rotate_left(32);
    let cluster = ClusterId(identity.cluster.0 ^ end.cast_unsigned());
    let identity = Identity { cluster, ..identity };
    if let Some(new) = Arc::into_inner(follower.new) {
        // The new cluster has members of its own, of which none has served.
        let origin = Origin::Converted { cluster: source, served: BTreeSet::new() };
        new.finish_from(origin, identity).map_err(SnapshotError::from)?;
    }
    Ok(followed)
}

impl<T: FnMut(Step)> Follower<'_, T> {
    /// Downloads a snapshot into an unlinked file, and reads its users and roles.
    async fn receive(&mut self) -> Result<(Contents, Users), SnapshotError> {
        let state = self.old.auth_state().await?;
        let file = self.new.scratch()?;
        let progress = |bytes, all| (self.progress)(Step::Receives { bytes, all });
        self.old.snapshot(&file, progress).await?;
        // Skip the snapshot's SHA-256: the download has verified it already.
        let contents = Contents::read(file, Path::new("the snapshot"), false)?;
        known_schema::check(&contents)?;
        let (users, roles) = contents.users_and_roles()?;
        let (enabled, revision) = contents.auth_state()?;
        let limits = contents.limits()?;
        Ok((contents, Users { state, users, roles, enabled, revision, limits }))
    }

    /// Builds the new member's state from a snapshot of the old cluster.
    async fn build(&mut self) -> Result<(Replay, Users), FollowError> {
        // Fail early if the old cluster is too old to report its auth status.
        let retry = self.retry;
        retry.run(async || self.old.auth_state().await).await?;
        let v2 = retry.run(async || self.v2.inspect().await).await?;
        if v2.is_used {
            (self.progress)(Step::FoundV2(v2.counts()));
        }
        let (contents, users) = retry.run(async || self.receive().await).await?;
        (self.progress)(Step::Builds);
        let new = Arc::clone(&self.new);
        let stop = Arc::clone(&self.stop);
        let replay = blocking(move || {
            let (compacted, swept) = contents.compactions()?;
            let leases = contents.leases()?;
            let metadata = StateMetadata { compacted, swept, leases, ..StateMetadata::default() };
            fill(&open(&new)?, &contents, &metadata, &stop)?;
            Replay::open(&new)
        })
        .await?;
        // A lagging member's snapshot may end before the watch starts; the missing revisions would
        // otherwise show only at the next write, if ever.
        let expected = replay.revision() + 1;
        let got = self.begun + 1;
        if expected < got {
            return Err(FollowError::Gap { expected, got });
        }
        replay.check_v2(&v2)?;
        Ok((replay, users))
    }

    async fn follow_until_frozen(
        &mut self,
    ) -> Result<(Replay, Users, Remainder, Copied), FollowError> {
        let retry = self.retry;
        let (mut replay, mut users) = self.build().await?;
        let mut comparison = Comparison::default();
        let mut is_compared = false;
        let mut polls = 0;
        loop {
            if self.stop.load(Ordering::Relaxed) {
                return Err(SnapshotError::Interrupted.into());
            }
            if let Some(error) = self.failed.lock().take() {
                return Err(error);
            }
            let responses = self.spool.take(BATCH_BYTES).map_err(FollowError::Spool)?;
            if !responses.is_empty() {
                replay = blocking(move || replay.write(responses).map(|()| replay)).await?;
                continue;
            }
            if !is_compared {
                (replay, is_compared) = comparison.attempt(retry, replay).await?;
                if is_compared {
                    self.announcement.set_ready();
                    (self.progress)(Step::Ready { revision: replay.revision() });
                }
                continue;
            }
            let status = retry.run(async || old_cluster::status(self.old).await).await?;
            let revision = replay.revision();
            let newest = status.revision;
            (self.progress)(Step::Follows { revision, newest });
            if status.is_frozen
                && newest <= revision
                && let Some(remainder) = self.remainder(&mut users).await?
                && let copied = (Copied { status, auth: users.state, v2_index: remainder.v2.index })
                && self.change_since(copied).await?.is_none()
            {
                return Ok((replay, users, remainder, copied));
            }
            polls += 1;
            if polls % POLLS_PER_USER_CHECK == 0 {
                retry.run(async || self.renew(&mut users).await).await?;
            }
            tokio::select! {
                () = self.spool.grown() => {}
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// Reads the rest of the frozen cluster, and renews `users`; `None` if its v2 store still
    /// changes.
    async fn remainder(&mut self, users: &mut Users) -> Result<Option<Remainder>, FollowError> {
        let old = self.old;
        let retry = self.retry;
        let Some(v2) = retry.run(async || self.v2.read_if_quiet().await).await? else {
            (self.progress)(Step::WaitsForV2);
            return Ok(None);
        };
        (self.progress)(Step::Completes);
        let reading = retry.run(async || {
            // This goes through the log, so the member that responds to the rest does not lag.
            self.renew(users).await?;
            tokio::try_join!(old.compacted(), old.leases(), old_cluster::term_and_index(old))
        });
        let (compacted, mut leases, (term, index)) = reading.await?;
        leases.retain(|lease| !is_announcement(lease));
        Ok(Some(Remainder { v2, compacted, leases, term, index }))
    }

    /// What the old cluster has changed since it was in the state `copied`, for a message.
    async fn change_since(&mut self, copied: Copied) -> Result<Option<&'static str>, FollowError> {
        let old = self.old;
        let retry = self.retry;
        if retry.run(async || old_cluster::status(old).await).await? != copied.status {
            return Ok(Some("has ended the freeze"));
        }
        if !retry.run(async || self.v2.is_unchanged(copied.v2_index).await).await? {
            return Ok(Some("has accepted a write of API version 2"));
        }
        let auth = retry.run(async || old.auth_state().await).await?;
        Ok((auth != copied.auth).then_some("has changed a user or a role"))
    }

    /// Reads the old cluster's users and roles again if they have changed.
    async fn renew(&mut self, users: &mut Users) -> Result<(), SnapshotError> {
        if self.old.auth_state().await? != users.state {
            (_, *users) = self.receive().await?;
        }
        Ok(())
    }

    /// Ends the live migration: adds what no watch reports (users, leases, compaction, v2 nodes),
    /// and starts the WAL.
    async fn complete(
        &mut self,
        mut replay: Replay,
        users: Users,
        Remainder { v2, compacted, leases, term, index }: Remainder,
        Founding { identity, members }: Founding,
    ) -> Result<Followed, MigrationError> {
        let Users { users, roles, enabled, revision: auth_revision, limits, .. } = users;
        let revision = replay.revision();
        let origin = RestorePoint::after(index, members);
        let mut metadata = StateMetadata {
            log_id: origin.log_id(),
            applied: origin.position,
            membership: origin.membership()?,
            members: origin.members.iter().map(|member| member.id).collect(),
            leases,
            users,
            roles,
            auth_enabled: enabled,
            auth_revision,
            limits,
            ..StateMetadata::default()
        };
        let carried = Carried { v2: v2.counts(), ..Carried::of(&metadata, replay.keys()) };
        let Carried { leases, users, .. } = carried;
        let v2_index = v2.is_used.then_some(v2.index);
        let followed = Followed { revision, leases, users, carried, v2_index, dropped: v2.auth };
        let new = Arc::clone(&self.new);
        blocking(move || {
            replay.compact(compacted)?;
            metadata.leases.extend(replay.write_v2(&v2)?);
            replay.finalize(&metadata)?;
            origin.begin_log(&new, term, identity.member)?;
            Ok(followed)
        })
        .await
    }
}
