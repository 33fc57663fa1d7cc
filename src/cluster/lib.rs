//! What keeps a member in its cluster, apart from consensus itself.
//!
//! | module | job |
//! |---|---|
//! | [`startup`] | discovery, joining and rejoining |
//! | [`maintenance`] | compaction, alarms and other background jobs |
//! | [`renewal`] | keeps a machine's certificates current |
//! | [`statefulset`] | a member as a pod |
//! | [`go_snapshot`] | writes the state as a snapshot file of the Go etcd |

pub mod go_snapshot;
pub mod maintenance;
pub mod renewal;
pub mod startup;
pub mod statefulset;
