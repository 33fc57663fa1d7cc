//! Agreement: proposals in, applied outcomes out. The only module that uses openraft.
//!
//! A [`Node`] is one member. Its [`Proposer`] queues requests, a task makes log entries of them,
//! the core replicates and commits them, and a thread of its own, as a rule, applies them and answers.
//! Its [`LinearReader`] waits until the local state is current. Nothing here knows what a request
//! means, except which of them make room.

mod applying;
mod commit_check;
mod configuration;
mod error;
mod force_new_cluster;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzz;
mod member_parts;
mod members;
mod metrics;
mod node;
mod origin;
mod peers;
mod propose;
mod raft;
mod read;
mod recovery;
mod replay;
#[cfg(test)]
mod simulation;
mod status;

pub use configuration::{Configuration, term_of};
pub use error::{ConsensusError, MoveError, ProposeError, ReadError};
pub use member_parts::{Beginning, Member, Parts, Settings};
pub use members::{Change, ChangeError, Rules};
pub use node::Node;
pub use origin::{Origin, epoch_of};
pub use peers::{PeerChannel, PeerIdentity, PeerService, PeerStatistics};
pub use propose::proposer::Proposer;
pub use read::linearizable_reads::LinearReader;
pub use replay::replay;
pub use status::{Leadership, Reach};

#[cfg(test)]
pub(crate) mod tests;
