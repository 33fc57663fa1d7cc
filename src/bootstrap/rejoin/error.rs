//! Why a member is not taken back into its cluster.

use crate::bootstrap::member_file::MemberFileError;
use crate::storage::StorageError;
use crate::types::identity::IdentityError;
use crate::types::ids::{ClusterId, MemberId};

#[doc(hidden)]
#[derive(Debug, thiserror::Error)]
pub enum RejoinError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    MemberFile(#[from] MemberFileError),
    #[error(
        "this machine has no usable store and knows no other member: name the present members in \
         --initial-cluster"
    )]
    NoOthers,
    #[error(
        "no other member can be asked ({reasons}): start them, and check --initial-cluster, the \
         network and this machine's peer certificate"
    )]
    Unreachable { reasons: String },
    #[error(
        "the other members have no quorum, so they cannot take this one back: start those that are \
         down; if they are lost for good, start a surviving member once with --force-new-cluster, \
         or restore a backup"
    )]
    NoQuorum,
    #[error(
        "member {id}, which this machine would replace, still responds at {url}: stop it there, or \
         give this machine another name"
    )]
    StillResponds { id: MemberId, url: String },
    #[error(
        "{url} belongs to cluster {found}, and this machine to cluster {own}: correct \
         --initial-cluster; to leave the old cluster on purpose, delete the member file and move \
         the store away"
    )]
    OtherCluster { url: String, found: ClusterId, own: ClusterId },
    #[error(
        "the members that respond, such as {url}, have another history than this machine and are no \
         majority of its cluster, so they may have been founded anew by accident: start the other \
         members; if that history is the right one, delete the member file and move the store away"
    )]
    OtherHistory { url: String },
    #[error(
        "{one} and {other} belong to different clusters or histories: name only members of the \
         right one in --initial-cluster"
    )]
    Ambiguous { one: String, other: String },
    #[error(
        "this member has new peer URLs, and the other voters have no quorum without it: start those \
         that are down, or, while this one runs, run `{command}`"
    )]
    NeededForQuorum { command: String },
    #[error(
        "the cluster did not make the change ({reason}): check `etcdctl member list` and that the \
         other members are healthy, then try again"
    )]
    Refused { reason: String },
}
