//! What several crates share and none of them owns: common values, and the services of the process.
//! Nothing here opens a store or speaks to another member.
//!
//! | module | job |
//! |---|---|
//! | [`types`] | IDs, key ranges, URLs and other shared values; the formats of Go, X.509 and PEM |
//! | [`args`] | the command-line parser |
//! | [`files`] | atomic replacement of files, change detection, and access as root |
//! | [`tasks`] | supervised tasks, and fair turns between them |
//! | [`telemetry`] | logs and metrics |
//! | [`systemd`] | readiness and the watchdog |
//! | [`memory`] | how much memory each cache and budget can have |
//! | [`open_file_limit`] | how many connections the process can have |
//! | [`failpoint`] | where tests let a process die |

pub mod args;
pub mod failpoint;
pub mod files;
pub mod memory;
pub mod open_file_limit;
pub mod systemd;
pub mod tasks;
pub mod telemetry;
pub mod types;
