//! The commands that move data to another cluster.

pub(super) mod follow;
pub(super) mod freeze;
pub(super) mod make_mirror;
