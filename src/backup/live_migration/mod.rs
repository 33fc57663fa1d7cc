//! A cluster that runs becomes another one: a new data directory is filled from its snapshot, follows every change, and is
//! complete a moment after an operator has stopped the writes of the old cluster.

mod journal;
mod old_cluster;
mod replay;
mod v2_api;
mod v2_reader;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::spawn_blocking;

use super::carried::Carried;
use super::contents::Contents;
use super::error::BackupError;
use super::go_schema;
use super::go_v2::{V2Auth, V2Content, V2Counts};
use super::restore::fill;
use crate::client::Client;
use crate::consensus::{Member, Origin};
use crate::proto::authpb::{Role, User};
use crate::state::StateMetadata;
use crate::storage::new_data_dir::NewDataDir;
use crate::types::identity::Identity;
use crate::types::ids::{ClusterId, MemberId};
use journal::Journal;
use old_cluster::{OldCluster, Standing};
use replay::Replay;
use v2_reader::V2Reader;

pub use old_cluster::{TAKEOVER, freeze};
pub use v2_reader::V2Options;

/// How often the old cluster is asked where it stands.
const LOOK: Duration = Duration::from_millis(200);
/// Looks between two at the users, which cost the old cluster an entry in its log.
const LOOKS_AT_USERS: u32 = 25;
/// Bytes of changes that are written here at once.
const ENOUGH: u64 = 4 << 20;

/// How far it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The old cluster has so many nodes of API version 2, whose writes no freeze stops.
    FoundV2(V2Counts),
    /// A snapshot comes.
    Receives {
        /// So many bytes are here.
        bytes: u64,
        /// So many there will be.
        all: u64,
    },
    /// The state is built from it.
    Builds,
    /// Changes are written as they come.
    Follows {
        /// The newest revision here.
        revision: i64,
        /// The newest revision there.
        newest: i64,
    },
    /// Everything up to a revision was compared: from now on this may take over at any time.
    Ready {
        /// That revision.
        revision: i64,
    },
    /// The old cluster is frozen, but clients of API version 2 still write.
    WaitsForV2,
    /// The old cluster writes nothing more.
    Completes,
}

/// What was taken over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Followed {
    /// The last revision of the old cluster.
    pub revision: i64,
    /// How many leases there are.
    pub leases: usize,
    /// How many users there are.
    pub users: usize,
    /// What came along, by kind.
    pub carried: Carried,
    /// The last index of API version 2 that came along, if that was used.
    pub v2_index: Option<i64>,
    /// What [`V2Options::drop_auth`] left behind.
    pub dropped: V2Auth,
}

/// Users and roles are in no watch, and their passwords only in a snapshot.
struct Users {
    /// What the old cluster said of them before it was asked for the snapshot.
    state: (bool, u64),
    users: Vec<User>,
    roles: Vec<Role>,
    enabled: bool,
    revision: u64,
}

struct Follower<'a, T> {
    old: &'a OldCluster,
    v2: V2Reader<'a>,
    /// The newest revision before the recording.
    begun: i64,
    journal: &'a Journal,
    /// Why no more changes come.
    failed: &'a Mutex<Option<BackupError>>,
    new: Arc<NewDataDir>,
    stop: Arc<AtomicBool>,
    told: T,
}

/// Fills a new data directory, for one of `members`, with what the cluster of `client` holds, until an operator
/// lets it [`freeze`]. Each of them does so on its own, and together they are the new cluster.
///
/// # Errors
/// The old cluster does not answer, has lost what is needed, or the directory cannot be written. Nothing is left behind
/// then.
pub async fn follow(
    client: Client,
    new: NewDataDir,
    (identity, members): (Identity, Vec<Member>),
    v2: &V2Options,
    stop: &Arc<AtomicBool>,
    told: impl FnMut(Step),
) -> Result<Followed, BackupError> {
    let old = OldCluster { client };
    let begun = old.standing().await?.revision;
    let without_v2 = V2Options::default();
    let v2 = V2Reader::new(if old.may_serve_v2().await? { v2 } else { &without_v2 });
    let (journal, failed) = (Journal::new(new.scratch()?), Mutex::new(None));
    let (new, stop) = (Arc::new(new), Arc::clone(stop));
    let mut follower =
        Follower { old: &old, v2, begun, journal: &journal, failed: &failed, new, stop, told };
    let recording = async {
        // The writer of the new directory finishes first, so that nothing is left behind.
        *failed.lock() = Some(old.record(begun, &journal).await);
        std::future::pending().await
    };
    let following = async {
        let (replay, users, v2) = follower.follow_until_frozen().await?;
        follower.complete(replay, users, v2, (identity.member, members)).await
    };
    let followed = tokio::select! {
        followed = following => followed?,
        never = recording => never,
    };
    // Those that end at another freeze have another history: they must not take each other for one cluster.
    let end = followed.revision ^ followed.v2_index.unwrap_or(0).rotate_left(32);
    let cluster = ClusterId(identity.cluster.0 ^ end.cast_unsigned());
    let identity = Identity { cluster, ..identity };
    if let Some(new) = Arc::into_inner(follower.new) {
        new.finish(identity.to_text().as_bytes())?;
    }
    Ok(followed)
}

impl<T: FnMut(Step)> Follower<'_, T> {
    /// Reads a snapshot into a file that vanishes with what is returned.
    async fn receive(&mut self) -> Result<(Contents, Users), BackupError> {
        let state = self.old.auth_state().await?;
        let file = self.new.scratch()?;
        let copy = file.try_clone().map_err(BackupError::Journal)?;
        let (told, stop) = (&mut self.told, &self.stop);
        let interrupted = async {
            while !stop.load(Ordering::Relaxed) {
                tokio::time::sleep(LOOK).await;
            }
        };
        tokio::select! {
            received = self.old.snapshot(copy, |bytes, all| told(Step::Receives { bytes, all })) => received?,
            () = interrupted => return Err(BackupError::Interrupted),
        };
        // The checksum was compared on the way.
        let contents = Contents::read(file, Path::new("the snapshot"), false)?;
        go_schema::check(&contents)?;
        let (users, roles) = contents.users_and_roles()?;
        let (enabled, revision) = contents.auth_state()?;
        Ok((contents, Users { state, users, roles, enabled, revision }))
    }

    /// Builds the state from a snapshot.
    async fn build(&mut self) -> Result<(Replay, Users), BackupError> {
        // A cluster that is too old hears that first.
        self.old.auth_state().await?;
        let v2 = self.v2.inspect().await?;
        if v2.is_used {
            (self.told)(Step::FoundV2(v2.counts()));
        }
        let (contents, users) = self.receive().await?;
        (self.told)(Step::Builds);
        let (new, stop) = (Arc::clone(&self.new), Arc::clone(&self.stop));
        let replay = blocking(move || {
            let (compacted, swept) = contents.compactions()?;
            let leases = contents.leases()?;
            let metadata = StateMetadata { compacted, swept, leases, ..StateMetadata::default() };
            fill(&new, &contents, &metadata, &stop)?;
            Replay::open(&new)
        })
        .await?;
        // A member that lags behind may have sent it; what is missing would come only with the next write, if ever.
        let (expected, got) = (replay.revision() + 1, self.begun + 1);
        if expected < got {
            return Err(BackupError::Gap { expected, got });
        }
        replay.check_v2(&v2)?;
        Ok((replay, users))
    }

    async fn follow_until_frozen(&mut self) -> Result<(Replay, Users, V2Content), BackupError> {
        let (mut replay, mut users) = self.build().await?;
        let (mut is_compared, mut looks) = (false, 0);
        loop {
            if self.stop.load(Ordering::Relaxed) {
                return Err(BackupError::Interrupted);
            }
            if let Some(error) = self.failed.lock().take() {
                return Err(error);
            }
            let answers = self.journal.take(ENOUGH).map_err(BackupError::Journal)?;
            if !answers.is_empty() {
                replay = blocking(move || replay.write(answers).map(|()| replay)).await?;
                continue;
            }
            if !is_compared {
                let revision = replay.revision();
                let Some(expected) = self.old.hash(revision, replay.compacted()).await? else {
                    tokio::time::sleep(LOOK).await;
                    continue;
                };
                replay =
                    blocking(move || replay.compare(revision, &expected).map(|()| replay)).await?;
                (self.told)(Step::Ready { revision });
                is_compared = true;
                continue;
            }
            let standing = match self.old.standing().await {
                Ok(standing) => standing,
                // It is asked again: it may be on its way to another leader.
                Err(BackupError::Ask { .. }) => {
                    tokio::time::sleep(LOOK).await;
                    continue;
                }
                Err(error) => return Err(error),
            };
            let (revision, newest) = (replay.revision(), standing.revision);
            (self.told)(Step::Follows { revision, newest });
            if standing.is_frozen
                && newest <= revision
                && let Some(v2) = self.final_v2(standing).await?
            {
                return Ok((replay, users, v2));
            }
            looks += 1;
            if looks % LOOKS_AT_USERS == 0 {
                users = self.renew(users).await?;
            }
            tokio::select! {
                () = self.journal.grown() => {}
                () = tokio::time::sleep(LOOK) => {}
            }
        }
    }

    /// What API version 2 holds; `None` while it changes, or if the freeze was taken back meanwhile.
    async fn final_v2(&mut self, frozen: Standing) -> Result<Option<V2Content>, BackupError> {
        let Some(content) = self.v2.read_if_quiet().await? else {
            (self.told)(Step::WaitsForV2);
            return Ok(None);
        };
        Ok((self.old.standing().await? == frozen).then_some(content))
    }

    /// Reads users and roles again if they have changed.
    async fn renew(&mut self, users: Users) -> Result<Users, BackupError> {
        if self.old.auth_state().await? == users.state {
            return Ok(users);
        }
        let (_, users) = self.receive().await?;
        Ok(users)
    }

    /// Adds what belongs to no key.
    async fn complete(
        &mut self,
        mut replay: Replay,
        users: Users,
        v2: V2Content,
        (member, members): (MemberId, Vec<Member>),
    ) -> Result<Followed, BackupError> {
        (self.told)(Step::Completes);
        let Users { users, roles, enabled, revision: auth_revision, .. } =
            self.renew(users).await?;
        let (compacted, leases) = tokio::try_join!(self.old.compacted(), self.old.leases())?;
        let revision = replay.revision();
        let (term, index) = self.old.term_and_index().await?;
        let origin = Origin::after(index, members);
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
            origin.begin_log(&new.wal(), term, member)?;
            Ok(followed)
        })
        .await
    }
}

/// Runs work that waits for the disk on a thread of its own, so that connections go on meanwhile.
async fn blocking<R: Send + 'static>(
    work: impl FnOnce() -> Result<R, BackupError> + Send + 'static,
) -> Result<R, BackupError> {
    match spawn_blocking(work).await {
        Ok(done) => done,
        // It is never cancelled, and a panic goes on here.
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}
