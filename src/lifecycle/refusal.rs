//! Why a member does not start, or is not taken back into its cluster.

use std::path::PathBuf;

use etcd_base::types::identity::Identity;
use etcd_base::types::ids::{ClusterId, MemberId};

/// Why a start ends.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// `--initial-cluster` does not match this member; the message is etcd's.
    #[error("{0}")]
    Founding(String),
    /// The cluster already runs, and this member has served in it before but has no data.
    #[error(
        "member {member} has already been bootstrapped, and its data directory is empty. If --data-dir is \
         wrong, correct it. {advice}",
        member = .0.member,
        advice = .0.member.replacement_advice()
    )]
    AlreadyBootstrapped(Identity),
    #[error(transparent)]
    Join(#[from] JoinError),
    #[error(transparent)]
    MemberFile(#[from] MemberFileError),
    #[error("the data directory was written by the Go etcd, and --convert-data-dir is false")]
    GoEtcd,
    #[error(
        "the default data directory is empty, but a nearby directory holds a member's data: \
         specify the directory to use with --data-dir"
    )]
    HidesData,
    #[error(
        "the WAL directory holds a log, and the data directory holds no store: check --data-dir and \
         --wal-dir"
    )]
    LogWithoutStore,
    #[error(
        "`etcd cert recover` has recovered a lost cluster's CAs on this machine, but the \
         cluster's data is still missing: restore a backup; to continue without the data on \
         purpose, delete {}", .0.display()
    )]
    AwaitsRecovery(PathBuf),
    #[error(
        "--force-new-cluster is set while a majority of the cluster runs, and it is unclear \
         whether this is member {member} or a copy of that member: {doubt}. If this is the \
         original member, remove --force-new-cluster. To run a copy as a cluster of its own, set \
         --listen-peer-urls and --initial-advertise-peer-urls to an address or port that no \
         member has"
    )]
    CopyOrOriginal { member: MemberId, doubt: Doubt },
    /// The store cannot be opened, with this error.
    #[error("{0}")]
    Damaged(String),
}

/// Why a forced start is neither clearly the original member nor clearly a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    #[error(
        "the data directory was copied or moved, but this process still uses the original \
         member's peer URL"
    )]
    Relocated,
    #[error("the other members do not reach this process at the member's peer URL")]
    NotCalled,
}

/// Why a cluster cannot be joined; the messages are etcd's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    #[error(
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from the \
         given URLs"
    )]
    NoResponse,
    #[error(
        "cannot fetch cluster info from peer urls: failed to get raft cluster member(s) from the \
         given URLs"
    )]
    Empty,
    /// The cluster lacks this member, and `--initial-cluster` names more or fewer than it has.
    #[error("error validating peerURLs {cluster}: member count is unequal")]
    Count { cluster: String },
    #[error(
        "error validating peerURLs {cluster}: PeerURLs: no match found for existing member ({id}, \
         [{urls}]), last resolver error ({reason})"
    )]
    NoMatch {
        cluster: String,
        id: MemberId,
        urls: String,
        /// The DNS error, if a name could not be resolved.
        reason: String,
    },
    /// This member has no data, but has served in the cluster before. It could vote twice in one
    /// term.
    #[error(
        "member {member} has lost data: it has served in this cluster, and its data directory is empty. If \
         --data-dir is wrong, correct it. {advice}",
        member = .0.member,
        advice = .0.member.replacement_advice()
    )]
    LostData(Identity),
    /// The cluster version is outside the range that this release's peer protocol supports.
    #[error("incompatible with current running cluster: the cluster version is {0}")]
    Version(String),
    #[error(
        "the member at {0} runs the Go etcd, whose peer protocol etcd in Rust does not speak: \
         join with the Go etcd, or first replace the binary on the members that have the data"
    )]
    GoEtcd(String),
    /// `--initial-cluster` gives another member the name of this one.
    #[error(
        "{cause}; --initial-cluster also gives {url} the name {name:?}, but this member does not \
         advertise that URL: if two members share that name, give this member a unique name, in \
         --name and in --initial-cluster"
    )]
    SameName { cause: Box<JoinError>, name: String, url: String },
}

/// Why the member file forbids a start on an empty data directory.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberFileError {
    #[error(
        "the member file {} cannot be read ({reason}), so etcd cannot tell whether this machine \
         already belongs to a cluster: repair the file, or delete it to skip this check", path.display()
    )]
    Unreadable { path: PathBuf, reason: String },
    #[error(
        "the data directory {} is empty, but this member's store is in {}, according to {}: set \
         --data-dir to the directory with the store, or move the store to the empty directory",
        configured.display(), recorded.display(), path.display()
    )]
    StoreElsewhere { path: PathBuf, configured: PathBuf, recorded: PathBuf },
    #[error(
        "the data directory {} holds no usable store, and {} records this machine as the only \
         member of a cluster, so nobody else has its data: mount the disk if it is missing, or \
         restore a backup or an archive; to start with an empty store, delete {}",
        data_dir.display(), path.display(), path.display()
    )]
    OnlyMember { path: PathBuf, data_dir: PathBuf },
    #[error(
        "the data directory {} is empty, although {} records this machine as member {member:x} \
         of a cluster, and {reason}: mount the disk if it is missing, or rejoin the cluster; if \
         all members have lost their data, restore a backup, or delete {} to start with an empty \
         store",
        data_dir.display(), path.display(), path.display()
    )]
    NotExpected { path: PathBuf, data_dir: PathBuf, member: u64, reason: String },
}

/// Why a member is not taken back into its cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error(transparent)]
    MemberFile(#[from] MemberFileError),
    #[error(
        "this machine has no usable store and knows no other member: list the current members in \
         --initial-cluster"
    )]
    NoOthers,
    #[error(
        "no other member is reachable ({reasons}): start the other members, and check \
         --initial-cluster, the network and this machine's peer certificate"
    )]
    Unreachable { reasons: String },
    #[error(
        "the other members have no quorum, so they cannot add this member again: start the \
         members that are down; if they are lost for good, run `etcd recover` on a surviving \
         member, or start it once with --force-new-cluster"
    )]
    NoQuorum,
    #[error(
        "member {id}, which this machine would replace, still responds at {url}: stop that \
         member, or give this machine another name"
    )]
    StillResponds { id: MemberId, url: String },
    #[error(
        "{url} belongs to cluster {found}, and this machine to cluster {own}: correct \
         --initial-cluster; to leave the old cluster on purpose, run `etcd rejoin - --force`, \
         or delete the membership record (--member-file) and move the data directory away"
    )]
    OtherCluster { url: String, found: ClusterId, own: ClusterId },
    #[error(
        "the members that respond, such as {url}, were bootstrapped or restored separately from \
         this machine, possibly by accident, and are not a majority of this machine's cluster: \
         start the other members. If the responding members have the right data, delete this \
         machine's membership record (--member-file) and move its data directory away"
    )]
    OtherHistory { url: String },
    #[error(
        "{one} and {other} belong to different clusters, or were bootstrapped or restored \
         separately: list only members of the right cluster in --initial-cluster"
    )]
    Ambiguous { one: String, other: String },
    #[error(
        "this member has new peer URLs, which the other voters cannot record because they have \
         no quorum without this member: start the voters that are down, or start this member and \
         run `{command}`"
    )]
    NeededForQuorum { command: String },
    #[error(
        "this member cannot become a standby (a permanent learner), because the other voters have \
         no quorum without this member: add voters first, or start the voters that are down"
    )]
    NeededAsVoter,
    #[error(
        "the cluster did not make the change ({reason}): check `etcdctl member list` and that the \
         other members are healthy, then try again"
    )]
    Refused { reason: String },
    #[error(
        "this member's store is damaged, and no other member is known from which to copy the \
         data: list the other members in --initial-cluster, or restore a backup"
    )]
    DamagedAlone,
    #[error(
        "the other running, undamaged members do not form a quorum: start the members that are \
         down; if several are damaged, replace them one at a time"
    )]
    NoHealthyQuorum,
    #[error("member {0} is still catching up, and only one member is replaced at a time")]
    OtherRejoins(MemberId),
    #[error(
        "{kept} damaged stores have already been replaced on this machine, so the disk may be \
         failing: replace the disk, or, to allow another repair, delete the old stores from \
         set-aside/ in the data directory"
    )]
    FailingDisk { kept: usize },
    #[error(
        "{kept} stores that differed from the cluster have already been replaced on this machine, \
         so the machine may be faulty: check the machine, then replace the member by hand or \
         delete the old stores from set-aside/ in the data directory"
    )]
    KeepsDiffering { kept: usize },
    #[error(
        "the disk has no room for a new store beside the damaged one: free twice the store's \
         size, or replace the member by hand and delete the damaged store from set-aside/ in the \
         data directory"
    )]
    NoRoom,
}
