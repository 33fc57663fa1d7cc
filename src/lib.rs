//! A drop-in etcd: the daemon `etcd`, the tools `etcdctl` and `etcdutl`.
//!
//! Other programs may rely on [`config::load`], [`server::Embedded`] and [`server::ServerError`] for a node of their
//! own, on [`client`] with [`config::Tls`], and on the messages in [`proto`]; `examples/` uses them. Everything else may
//! change. The default feature `tools` builds `etcdctl` and `etcdutl`; none of these items needs it.
//!
//! The layers, from top to bottom. Imports only go down (`tests/layers` checks it):
//!
//! | layer | modules |
//! |---|---|
//! | 15 | `bin/`: the three programs; `fuzzing`: every decoder, for tests alone |
//! | 14 | `ctl` the commands of etcdctl |
//! | 13 | `cli` the commands of etcd and etcdutl, and what all three programs share |
//! | 12 | `undo` reverts changes in a running cluster |
//! | 11 | `archive` continuous backup |
//! | 10 | `server` builds and stops a node |
//! | 9 | `proxy` the gRPC proxy; `migration` moves data from the Go etcd |
//! | 8 | `api` the gRPC and HTTP handlers; `backup` reads and restores snapshot files, and copies data directories; `statefulset` a member as a pod |
//! | 7 | `bootstrap` discovery and joining; `lessor` lease expiry; `maintenance` compaction, alarms and other background jobs; `issuer` certificate enrolment and renewal; `export` writes the state as a snapshot file |
//! | 6 | `consensus` the only module that uses openraft |
//! | 5 | `watch` events for watchers; `client` gRPC client |
//! | 4 | `state` the replicated state machine; `audit` the audit log |
//! | 3 | `transport` sockets and TLS; `storage` log and state database; `certs` certificates; `tokens` passwords and tokens |
//! | 2 | `config`, `tasks`, `systemd`, `telemetry`, `files` atomic replacement and change detection, `open_file_limit`, `failpoint` where tests let a process die |
//! | 1 | `args` the command-line parser |
//! | 0 | `types`, `proto` |
//!
//! A put: `transport` accepts and decrypts, `api` checks, `consensus` batches it into a Raft entry and makes the
//! entry durable, `state` applies it, `api` responds; `watch` sends the event to watchers.
#![cfg_attr(
    all(fuzzing, not(test)),
    expect(dead_code, reason = "the tests write the inputs that fuzzing begins with")
)]
#![cfg_attr(
    not(feature = "tools"),
    expect(
        dead_code,
        unused_imports,
        reason = "the lower layers have functions for the tools; the default build finds unused code"
    )
)]

// The modules that other programs may use.
pub mod client;
pub mod config;
pub mod proto;
pub mod server;

// These modules are public only for the binaries, tests and benchmarks, which are separate crates.
#[doc(hidden)]
pub mod args;
#[doc(hidden)]
pub mod backup;
#[doc(hidden)]
pub mod certs;
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
pub mod failpoint;
#[doc(hidden)]
pub mod files;
#[cfg(all(any(test, fuzzing), feature = "tools"))]
#[doc(hidden)]
pub mod fuzzing;
#[doc(hidden)]
pub mod migration;
#[doc(hidden)]
pub mod state;
#[doc(hidden)]
pub mod storage;
#[doc(hidden)]
pub mod tasks;
#[doc(hidden)]
pub mod telemetry;
#[doc(hidden)]
pub mod transport;
#[doc(hidden)]
pub mod types;

mod api;
mod audit;
mod bootstrap;
mod consensus;
mod export;
mod issuer;
mod lessor;
mod maintenance;
mod open_file_limit;
mod proxy;
mod statefulset;
mod systemd;
mod tokens;
mod watch;

// These modules belong to `bin/etcdctl.rs`. They are here only for their unit tests and fuzz
// targets, which use the test support of the lower layers.
#[cfg(all(any(test, fuzzing), feature = "tools"))]
mod archive;
#[cfg(all(any(test, fuzzing), feature = "tools"))]
#[doc(hidden)]
pub mod ctl;
#[cfg(all(any(test, fuzzing), feature = "tools"))]
mod undo;
