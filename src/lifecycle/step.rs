//! The steps of a start, and their reasons.

use std::fmt;

use super::peers::ListedCluster;
use super::pod::PodWait;
use super::record::Witness;
use super::refusal::{JoinError, Obstacle, Refusal};
use super::repair::Repair;
use crate::history::History;
use etcd_base::types::identity::Identity;
use etcd_base::types::ids::MemberId;
use etcd_base::types::url::Url;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    // These end the decision.
    /// Continue with the store, which is open.
    Resume(Note),
    ForceNew,
    /// `witness` is another founder, which may know more than the flags.
    Bootstrap {
        identity: Identity,
        witness: Option<Witness>,
    },
    /// Join the cluster that the member at `url` has listed.
    Join {
        member: MemberId,
        url: Url,
        cluster: ListedCluster,
    },
    Proxy,
    Refuse(Refusal),

    // These end the decision of a pod on its CAs, or on its running member.
    RefillCas,
    CreateCas,
    Serve,
    /// Serve, and record the member's history.
    RecordHistory,
    Stop,

    // These find out a fact.
    OpenStore,
    ReadInitialCluster,
    ListMembers,
    MatchUrls(ListedCluster),
    SurveyStandings,
    /// Listen on the peer port for a call to this member.
    AwaitCall,

    // These change the facts.
    UndoConversion,
    Convert {
        is_alone: bool,
    },
    Repair(Repair),
    SetAside,
    TakeRestore(String),
    /// Keep this pod from starting with its store while the ConfigMap is unreadable or empty.
    Hold,
    /// Say in the ConfigMap that this pod has no data, or data of this history.
    RecordEmpty,
    RecordStore(History),
    /// Say there that the restore with this ID is complete.
    RecordRestored(String),
    /// Say there of what time this pod's copy of the CAs is, if it has one.
    RecordCopy(Option<u64>),
    /// Withdraw the request to continue with this pod, since the pod with this ordinal has more.
    RefuseRecovery {
        ahead: u32,
    },
    Wait(Wait),
}

/// What an operator should know of a start that continues with its store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Note {
    #[default]
    None,
    /// The cluster cannot be asked about the store, for this reason.
    Unchecked(String),
    /// The others may need this member for their quorum.
    NotMended(Obstacle),
    OtherHistory,
    /// The Kubernetes API fails with this error, and may depend on this cluster.
    WithoutApi(String),
    /// `--force-new-cluster` is set, and these members serve without this one.
    NotForced(Vec<MemberId>),
}

impl Note {
    /// Whether the start has found other data, between which only an operator can choose.
    pub fn needs_operator(&self) -> bool {
        use Obstacle::{Ambiguous, OtherCluster, OtherHistory};
        matches!(
            self,
            Self::OtherHistory
                | Self::NotMended(OtherHistory { .. } | OtherCluster { .. } | Ambiguous { .. })
        )
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Wait {
    /// The member at this URL is still starting, and has data.
    PeerHasData(Url),
    /// This member had another store, and the members at these URLs do not respond.
    FormerStore {
        identity: Identity,
        silent: Vec<String>,
    },
    Rejoin(Obstacle),
    Pod(PodWait),
}

impl Step {
    /// The member that has lost a store, which the data directory is to remember.
    pub fn lost(&self) -> Option<Identity> {
        match self {
            Self::Refuse(
                Refusal::AlreadyBootstrapped(identity)
                | Refusal::Join(JoinError::LostData(identity)),
            )
            | Self::Wait(Wait::FormerStore { identity, .. }) => Some(*identity),
            _ => None,
        }
    }

    /// The name of the step in the log and in the rules of `decide`.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Resume(_) => "resume",
            Self::ForceNew => "force-new",
            Self::Bootstrap { .. } => "bootstrap",
            Self::Join { .. } => "join",
            Self::Proxy => "proxy",
            Self::Refuse(_) => "refuse",
            Self::OpenStore => "open-store",
            Self::ReadInitialCluster => "read-initial-cluster",
            Self::ListMembers => "list-members",
            Self::MatchUrls(_) => "match-urls",
            Self::SurveyStandings => "survey-standings",
            Self::AwaitCall => "await-call",
            Self::UndoConversion => "undo-conversion",
            Self::Convert { .. } => "convert",
            Self::Repair(_) => "repair",
            Self::SetAside => "set-aside",
            Self::TakeRestore(_) => "take-restore",
            Self::Hold => "hold",
            Self::RecordEmpty => "record-empty",
            Self::RecordStore(_) => "record-store",
            Self::RecordRestored(_) => "record-restored",
            Self::RecordCopy(_) => "record-copy",
            Self::RecordHistory => "record-history",
            Self::RefillCas => "refill-cas",
            Self::CreateCas => "create-cas",
            Self::Serve => "serve",
            Self::Stop => "stop",
            Self::RefuseRecovery { .. } => "refuse-recovery",
            Self::Wait(_) => "wait",
        }
    }
}

/// The reason for the step.
impl fmt::Display for Step {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = match self {
            Self::Resume(_) | Self::OpenStore => "the data directory holds a store",
            Self::ForceNew => {
                "--force-new-cluster takes effect: either the other members have no quorum, or \
                 this data directory is only a copy of a member's directory"
            }
            Self::Bootstrap { .. } => {
                "this member has no data and is in the initial cluster, and no peer reports that \
                 this member has run before"
            }
            Self::Join { member, url, .. } => {
                return write!(
                    out,
                    "this member has no data, and joins as member {member}, which the cluster at \
                     {url} already lists"
                );
            }
            Self::Proxy => "the data directory belongs to a proxy, or is empty and --proxy is set",
            Self::Refuse(refusal) => return refusal.fmt(out),
            Self::ReadInitialCluster => {
                "this member has no data, so the initial cluster configuration applies"
            }
            Self::ListMembers => "asking the other members whether this member has run before",
            Self::MatchUrls(_) => {
                "resolving host names, because no entry of the member list has exactly this \
                 member's advertised peer URLs"
            }
            Self::SurveyStandings => {
                "asking the other members whether this member previously ran with a different \
                 data directory"
            }
            Self::AwaitCall => {
                "--force-new-cluster is set while a majority is running; waiting for those \
                 members to contact this process, to tell whether it is the original member or a \
                 copy"
            }
            Self::UndoConversion => "a conversion was interrupted",
            Self::Convert { .. } => "the data directory was written by the Go etcd",
            Self::Repair(repair) => return repair.fmt(out),
            Self::SetAside => {
                "this pod's data was bootstrapped or restored separately from the cluster \
                 recorded in the ConfigMap, and that cluster has a quorum"
            }
            Self::TakeRestore(_) => {
                "the ConfigMap requests a restore, and the restored store is ready"
            }
            Self::Hold | Self::Stop => {
                "the ConfigMap requests a recovery, or shows that this pod's data does not \
                 belong to the current cluster"
            }
            Self::RecordEmpty | Self::RecordStore(_) | Self::RecordHistory => {
                "the ConfigMap does not yet record which bootstrap or restore created this \
                 cluster"
            }
            Self::RecordRestored(_) => {
                "the ConfigMap requests a restore that has already completed"
            }
            Self::RecordCopy(_) | Self::RefillCas | Self::CreateCas => {
                "the Kubernetes Secret for the CAs is empty"
            }
            Self::Serve => {
                "the ConfigMap or all other members confirm that this pod's data belongs to the \
                 current cluster"
            }
            Self::RefuseRecovery { .. } => "another pod has a newer log than this pod",
            Self::Wait(Wait::PeerHasData(url)) => {
                return write!(
                    out,
                    "the member at {url} has data and is still starting, so this member does not \
                     bootstrap a new, empty cluster; check that member's log for the cause of \
                     the delay"
                );
            }
            Self::Wait(Wait::FormerStore { identity, silent }) => {
                let awaited = if silent.is_empty() {
                    "a quorum of the other members".to_owned()
                } else {
                    format!("the members at {}", silent.join(", "))
                };
                return write!(
                    out,
                    "member {} had another store before this start and may have lost \
                     acknowledged writes, so the member waits for {awaited}. If --data-dir is \
                     wrong, correct it. If the quorum is lost for good, start a member that has \
                     data once with --force-new-cluster. To begin without data, stop all \
                     members, empty their data directories, and start them",
                    identity.member
                );
            }
            Self::Wait(Wait::Rejoin(obstacle)) => return obstacle.fmt(out),
            Self::Wait(Wait::Pod(_)) => {
                "this pod cannot start without risking a second, separate cluster"
            }
        };
        out.write_str(reason)
    }
}
