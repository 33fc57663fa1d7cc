//! The commands of `etcd` and `etcdutl`, and what they share with `etcdctl`.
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
pub mod command;
pub mod config;
pub mod daemon;
pub mod daemon_help;
pub mod grpc_proxy_flags;
pub mod guard;
pub mod key_advice;
pub mod label_pods;
pub mod machine;
pub mod preflight;
#[cfg(feature = "tools")]
pub mod print;
pub mod reload;
pub mod srv_endpoints;
pub mod tcp_gateway;
#[cfg(feature = "tools")]
pub mod usage_flags;
pub mod user_certificate;
#[cfg(feature = "tools")]
pub mod utl;

/// What `etcdctl doctor` shares with `etcd cert leave`.
#[cfg(feature = "tools")]
pub use etcd_pki::issuer::Holdings;

/// The member ID of the alarm by which `etcdctl freeze` stops writes.
#[cfg(feature = "tools")]
pub use etcd_cluster::go_snapshot::schema::TAKEOVER;

/// What `etcdctl doctor` shares with `etcd rejoin`.
#[cfg(feature = "tools")]
pub mod rejoin {
    pub use etcd_cluster::startup::{
        Inquiry, RejoinError, awaited_recovery_file, diagnose, peer_credentials, unfinished_join,
        unfinished_join_in,
    };
    pub use etcd_lifecycle::{
        Cause, Contents, MemberFileError, Obstacle, Refusal, Repair, Standing, Step,
    };
}
