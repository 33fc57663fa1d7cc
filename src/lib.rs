//! A drop-in etcd: the daemon `etcd`, the tools `etcdctl` and `etcdutl`.
//!
//! Other programs may rely on [`config::load`], [`server::Embedded`] and [`server::ServerError`] for a node of their
//! own, on [`client`] with [`config::Tls`], and on the messages in [`proto`]; `examples/` uses them. Everything else may
//! change.
//!
//! The layers, from top to bottom. Imports only go down (`tests/layers.rs` checks it):
//!
//! | layer | modules |
//! |---|---|
//! | 10 | `bin/`: the three programs; `fuzzing`: every decoder, for tests alone |
//! | 9 | `server` builds and stops a node; `cli` command-line tools |
//! | 8 | `proxy` stands between clients and a cluster |
//! | 7 | `api` gRPC and HTTP: decode, check, ask, answer |
//! | 6 | `bootstrap` how a node starts; `upkeep` jobs that look at the state and propose; `enrol` the issuer of certificates; `backup` etcd's own database files |
//! | 5 | `consensus` the only module that uses openraft |
//! | 4 | `watch` events for watchers; `client` gRPC client |
//! | 3 | `state` the replicated state machine |
//! | 2 | `transport` sockets and TLS; `storage` log and state database; `certs` certificates; `tokens` passwords and tokens |
//! | 1 | `config`, `tasks`, `systemd`, `telemetry`, `files` that are followed, `failpoint` where tests let a process die |
//! | 0 | `types`, `proto` |
//!
//! A put: `transport` accepts and decrypts, `api` checks, `consensus` batches it into a Raft entry and makes the
//! entry durable, `state` applies it, `api` answers; `watch` sends the event to watchers.
#![cfg_attr(
    all(fuzzing, not(test)),
    expect(dead_code, reason = "the tests write the inputs that fuzzing begins with")
)]

// Offered to other programs.
pub mod client;
pub mod config;
pub mod proto;
pub mod server;

// Public for the three programs, the tests and the benchmarks, which are crates of their own.
#[doc(hidden)]
pub mod certs;
#[doc(hidden)]
pub mod cli;
#[doc(hidden)]
pub mod failpoint;
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub mod fuzzing;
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
mod backup;
mod bootstrap;
mod consensus;
mod enrol;
mod files;
mod proxy;
mod systemd;
mod tokens;
mod upkeep;
mod watch;
