//! Records the operations of clients, and checks that they are linearizable.

pub mod checker;
pub mod operation;
pub mod recording;
