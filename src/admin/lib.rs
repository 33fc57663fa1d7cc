//! The commands of `etcd` that administer a machine and its certificates.
//!
//! [`daemon`] lists every command of `etcd`, and `commands` reads their flags into requests. Below
//! that, [`config`] shows and changes a machine's settings, [`preflight`] checks whether it can
//! replace a Go etcd, `machine` changes its part in a cluster, and [`cert`] works on a certificate
//! directory. `etcdctl doctor` reuses their checks.
//!
//! The feature `tools` adds what reads backups and stopped members, such as `etcd recover`.
#![cfg_attr(
    not(feature = "tools"),
    expect(
        dead_code,
        reason = "some functions are for the tools; the default build finds unused code"
    )
)]

pub mod application;
pub mod cert;
pub mod checklist;
mod commands;
pub mod config;
pub mod daemon;
pub mod daemon_help;
mod error;
pub mod key_advice;
pub mod label_pods;
mod machine;
pub mod preflight;
pub mod reload;
mod report;
pub mod user_certificate;

pub use commands::cert::GROUP as CERT_COMMANDS;
pub use machine::settings::is_foreign;
pub use machine::survey::{Found, Stopped, Survey};
pub use machine::takeover::saved::Unfinished;
