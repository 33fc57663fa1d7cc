//! What keeps a member in its cluster, apart from consensus itself.
//!
//! | module | job |
//! |---|---|
//! | [`startup`] | discovery, joining and rejoining |
//! | [`maintenance`] | compaction, alarms and other background jobs |
//! | [`renewal`] | keeps a machine's certificates current |

pub mod maintenance;
pub mod renewal;
pub mod startup;
