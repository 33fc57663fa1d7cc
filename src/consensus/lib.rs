//! Raft consensus: takes proposals and returns their applied outcomes. The only user of openraft.
//!
//! A [`Node`] is one member. Its [`Proposer`] queues requests, the batcher packs them into log
//! entries, openraft replicates and commits them, and the apply thread applies them and responds.
//! Its [`LinearReader`] makes reads linearizable. This module does not interpret requests, except
//! to give some of them priority under overload.

mod applying;
mod commit_check;
mod comparison;
mod error;
mod force_new_cluster;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod history_id;
pub mod lessor;
mod members;
mod membership;
mod metrics;
mod node;
mod peers;
mod propose;
mod raft;
mod read;
mod recovery;
mod replay;
mod restore;
mod settings;
#[cfg(test)]
mod simulation;
mod status;

pub use comparison::Dissent;
pub use error::{ConsensusError, MoveError, ProposeError, ReadError};
pub use force_new_cluster::{stored_last_entry, stored_members};
pub use members::{Change, ChangeError};
pub use membership::{Configuration, Founding, Member, term_of};
pub use node::Node;
pub use peers::{
    HASH_KV_TIMEOUT, PeerChannel, PeerIdentity, PeerService, PeerState, PeerStatistics,
    comparable_keys, recipient,
};
pub use propose::proposer::Proposer;
pub use read::linearizable_reads::LinearReader;
pub use replay::{CastVote, Unapplied, decode_frame, replay};
pub use restore::{RestorePoint, epoch_of, epoch_start, term_after};
pub use settings::{Bootstrap, Parts, Settings};
pub use status::{Leadership, Reach};

#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
