//! Everything that a start knows. The optional facts are `None` until a step has found them out.

use std::path::PathBuf;

use super::contents::Contents;
use super::peers::{ListedCluster, ListedMember, Standing, Survey};
use super::pod::PodFacts;
use super::refusal::{JoinError, MemberFileError, Obstacle, Refusal};
use crate::history::{History, HistoryId};
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::MemberId;
use etcd_base::types::url::Url;

#[derive(Clone, Debug)]
pub struct Facts {
    pub flags: Flags,
    pub contents: Contents,
    pub member_file: Result<Option<Remembered>, MemberFileError>,
    pub awaited_recovery: Option<AwaitedRecovery>,
    /// Whether the data directory is only a default, and a member's data lies near it.
    pub hides_data: bool,
    /// Whether the store last ran in another directory: it was copied or moved since.
    pub is_relocated: bool,
    /// Whether the other members' calls to this member arrive at this process.
    pub is_called: Option<bool>,
    /// The stores that differed from the cluster, and that this machine has set aside and still keeps.
    pub differing_kept: usize,
    /// The peer URLs of the other members of the cluster that has refused an earlier start.
    pub former_peers: Vec<String>,
    /// `None` outside a StatefulSet.
    pub pod: Option<PodFacts>,
    pub initial: Option<Initial>,
    pub lists: Option<Survey<ListedCluster>>,
    /// The listed member that `--initial-cluster` means by this one's name, if host names resolve.
    pub matched: Option<Result<MemberId, JoinError>>,
    pub standings: Option<Survey<Standing>>,
    /// The entries of this member in `standings` and in `open` that lead elsewhere.
    pub moved: Vec<Moved>,
    pub open: Option<OpenStore>,
    /// The term and the index at which the log of the opened store ends.
    pub last_entry: Option<(u64, u64)>,
    /// Whether this start has converted the directory.
    pub is_converted: bool,
    /// How the last repair of this start has ended.
    pub repaired: Option<Result<(), Obstacle>>,
}

/// The settings that decide a start.
#[derive(Clone, Debug, Default)]
pub struct Flags {
    pub name: String,
    pub peer_urls: Vec<Url>,
    /// The number of members in `--initial-cluster`.
    pub initial_size: usize,
    /// Whether `--initial-cluster-state` is `existing`.
    pub joins: bool,
    pub force_new: bool,
    pub auto_rejoin: bool,
    pub rejoins_on_damage: bool,
    pub standby: bool,
    pub converts: bool,
    pub proxy: bool,
}

/// What the member file says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Remembered {
    pub identity: Identity,
    pub history: Option<HistoryId>,
    /// The number of members, and of those that are not this one.
    pub size: usize,
    pub others: usize,
    /// The recorded data directory, if that is not the configured one and holds a store.
    pub store_elsewhere: Option<PathBuf>,
    /// The file and the configured data directory, for messages.
    pub path: PathBuf,
    pub data_dir: PathBuf,
}

/// The mark of a machine that has the CAs of a lost cluster, and not yet its data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwaitedRecovery {
    pub path: PathBuf,
    /// The history that a start had bootstrapped here before.
    pub premature: Option<HistoryId>,
}

/// What the `--initial-*` flags, or discovery, make of a first start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Initial {
    Founder(Identity),
    Joiner,
    /// `--initial-cluster` does not describe this member, for this reason.
    Unlisted(String),
}

/// Listed peer URLs of this member that are not its present ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Moved {
    pub listed: Vec<String>,
    pub present: Vec<String>,
    /// The `etcdctl` command that updates the member list.
    pub command: String,
}

/// What only the opened store shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenStore {
    pub identity: Identity,
    /// Whether the log has neither a vote nor an entry, so that it has promised nothing.
    pub is_log_empty: bool,
    /// Its members. They are read only for `--force-new-cluster`.
    pub members: Vec<ListedMember>,
}

impl Facts {
    /// The facts of a machine without a member file, of which nothing more has been found out.
    pub fn new(flags: Flags, contents: Contents) -> Self {
        Self {
            flags,
            contents,
            member_file: Ok(None),
            awaited_recovery: None,
            hides_data: false,
            is_relocated: false,
            is_called: None,
            differing_kept: 0,
            former_peers: Vec::new(),
            pod: None,
            initial: None,
            lists: None,
            matched: None,
            standings: None,
            moved: Vec::new(),
            open: None,
            last_entry: None,
            is_converted: false,
            repaired: None,
        }
    }

    /// The member file. Fails if it forbids a start without a store.
    pub(super) fn checked_member_file(&self) -> Result<Option<&Remembered>, MemberFileError> {
        let Some(file) = self.member_file.as_ref().map_err(Clone::clone)? else { return Ok(None) };
        match &file.store_elsewhere {
            Some(recorded) => Err(MemberFileError::StoreElsewhere {
                path: file.path.clone(),
                configured: file.data_dir.clone(),
                recorded: recorded.clone(),
            }),
            None => Ok(Some(file)),
        }
    }

    /// Why this machine must not serve its store, or bootstrap one if it has none.
    pub fn lacks_recovered_data(&self) -> Option<Refusal> {
        let awaited = self.awaited_recovery.as_ref()?;
        let premature = awaited.premature.map(History::Named);
        let lacks =
            self.contents.data().is_none_or(|store| Some(store.lineage.history) == premature);
        lacks.then(|| Refusal::AwaitsRecovery(awaited.path.clone()))
    }

    /// Whether this machine has no data, and neither a member file nor a ConfigMap that may know of some.
    pub fn has_nothing(&self) -> bool {
        !self.contents.holds_data() && self.member_file == Ok(None) && self.pod.is_none()
    }

    pub(super) fn remembered(&self) -> Option<&Remembered> {
        self.member_file.as_ref().ok()?.as_ref()
    }

    /// The IDs under which this machine has been a member, the newest first.
    pub(super) fn former_ids(&self) -> impl Iterator<Item = MemberId> {
        let stored = self.contents.data().map(|store| store.identity);
        let recorded = self.remembered().map(|file| file.identity);
        [stored, recorded, self.contents.lost()].into_iter().flatten().map(|it| it.member)
    }

    pub(super) fn moved_from(&self, entry: &ListedMember) -> Option<&Moved> {
        self.moved.iter().find(|moved| moved.listed == entry.peer_urls)
    }
}

impl Remembered {
    pub(super) fn only_member(&self) -> MemberFileError {
        MemberFileError::OnlyMember { path: self.path.clone(), data_dir: self.data_dir.clone() }
    }
}
