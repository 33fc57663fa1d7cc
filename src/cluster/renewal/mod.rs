//! Keeps a machine's certificates and trusted CAs current. `certs::verdict` decides, and a
//! [`Renewal`] acts on that with one of three signers. A server runs the tasks in `task` and
//! `trust_task`; commands and pods call the same code.

mod signer;
mod task;
mod trust_task;
mod trust_updates;

pub use signer::{Outcome, Renewal, Signer, issue_chain, request_admin};
pub use task::{HasTimer, complete_interrupted_renewals, renewed_certificates, start_renewal};
pub use trust_task::start_trust_updates;
pub use trust_updates::{Poll, TrustUpdater};
