//! Writes the state to fjall and loads it back.

pub(super) mod background_thread;
pub(super) mod changes;
pub(super) mod index_checkpoints;
pub(super) mod load;
pub(super) mod progress;
pub(super) mod write_behind;
