//! Applies committed entries and responds to the clients that wait for them.

pub(crate) mod apply;
pub(crate) mod apply_thread;
pub(crate) mod state_machine;
pub(crate) mod trail;
