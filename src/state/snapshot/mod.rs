//! Snapshots of the state: sending, receiving and installing them, and importing and exporting
//! whole states.

pub mod build;
pub(crate) mod capture;
pub(crate) mod chunk;
pub(crate) mod contents;
mod finish_build;
pub(crate) mod install;
pub(crate) mod receive;
mod received_index;
pub(crate) mod replaced_states;
mod source;
