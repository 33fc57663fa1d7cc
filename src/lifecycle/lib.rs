//! The rules of a member's life, as pure functions: `decide` chooses the next step of a start, and
//! [`HistoryRecord::conflict_with`] says whether two members that meet may work together.
//! [`Trail`], [`Content`] and [`Processes`] show members that differ, and [`outvoted`] which one stops.
//! [`history`] and [`origin`] hold what a store remembers for these rules.
//!
//! `etcd-cluster` gathers the [`Facts`], and the daemon carries out each [`Step`]. The tests in
//! `search` play every short life of a cluster through these functions.

mod comparison;
mod contents;
mod damage;
mod decide;
mod departure;
mod diagnose;
mod facts;
mod first_start;
mod forcing;
mod former_store;
pub mod history;
mod incarnation;
mod meeting;
mod new_cluster;
pub mod origin;
mod peers;
mod pod;
mod processes;
mod record;
mod recovery;
mod refusal;
mod repair;
#[cfg(test)]
mod search;
mod step;
mod trail;

pub use comparison::{Arrival, Baseline, Content, Finding, Outvoted, Report, outvoted};
pub use contents::{Contents, MemberDir, Remains, Store};
pub use damage::{Damage, automatic_repair};
pub use decide::decide;
pub use departure::Departure;
pub use diagnose::diagnose;
pub use facts::{AwaitedRecovery, Facts, Flags, Initial, Moved, OpenStore, Remembered};
pub use incarnation::supersedes;
pub use meeting::{Caller, Conflict, Roster};
pub use new_cluster::is_new_cluster;
pub use peers::{Failure, ListedCluster, ListedMember, Position, Standing, Starting, Survey};
pub use pod::{
    ApiFailure, CaFacts, CaWait, ClusterRecord, CopyStamp, LogEnd, PodFacts, PodStage, PodWait,
    Recovery, RestoreProgress, RunningMember, Source, is_surplus,
};
pub use processes::{Calling, Processes, Route};
pub use record::{Beginning, Exclusion, HistoryRecord, Witness};
pub use recovery::{Objection, RecoveryFacts, RecoveryPlan, plan_recovery};
pub use refusal::{Doubt, JoinError, MemberFileError, Obstacle, Refusal};
pub use repair::{Cause, Contact, Entry, Repair};
pub use step::{Note, Step, Wait};
pub use trail::Trail;
