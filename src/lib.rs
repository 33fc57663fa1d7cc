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
//! | 17 | `bin/`: the three programs; `fuzzing`: every decoder, for tests alone |
//! | 16 | `ctl` the commands of etcdctl |
//! | 15 | `cli` the commands of etcd and etcdutl, and what all three programs share |
//! | 14 | `undo` reverts changes in a running cluster |
//! | 13 | `archive` continuous backup |
//! | 12 | `server` builds and stops a node |
//! | 11 | `proxy` the gRPC proxy; `migration` moves data from the Go etcd |
//! | 10 | `api` the gRPC and HTTP handlers; `backup` reads and restores snapshot files, and copies data directories; `statefulset` a member as a pod; `consensus/simulation/` whole members in virtual time, for tests alone |
//! | 9 | `bootstrap` discovery and joining; `lessor` lease expiry; `maintenance` compaction, alarms and other background jobs; `renewal` keeps a machine's certificates current; `export` writes the state as a snapshot file |
//! | 8 | `consensus` the only module that uses openraft; `issuer` signs and revokes certificates for other machines |
//! | 7 | `watch` events for watchers; `client` gRPC client |
//! | 6 | `state` the replicated state machine; `audit` the audit log |
//! | 5 | `transport` sockets and TLS; `certs` certificates; `tokens` passwords and tokens; `key_sources` master keys |
//! | 4 | `config` |
//! | 3 | `storage` data directory, log and state database |
//! | 2 | `tasks`, `systemd`, `telemetry`, `files` atomic replacement and change detection, `open_file_limit`, `failpoint` where tests let a process die |
//! | 1 | `args` the command-line parser; `lifecycle` the rules for a start, and for two members that meet |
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
pub mod key_sources;
#[doc(hidden)]
pub mod lifecycle;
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
mod renewal;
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
