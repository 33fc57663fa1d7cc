//! A drop-in etcd: the daemon `etcd`, the tools `etcdctl` and `etcdutl`.
//!
//! Other programs may rely on [`config::load`], [`server::Embedded`] and [`server::ServerError`] for a node of their
//! own, on [`client`] with [`config::Tls`], and on the messages in [`proto`]; `examples/` uses them. Everything else may
//! change. The default feature `tools` builds `etcdctl` and `etcdutl`; none of these items needs it.
//!
//! This crate builds and stops a node from the parts in the crates beside it, of which `docs/internals/architecture.md` has a
//! diagram.
#![warn(missing_docs)]

pub mod server;

#[cfg(all(any(test, fuzzing), feature = "tools"))]
#[doc(hidden)]
pub mod fuzzing;

#[doc(inline)]
pub use {etcd_config as config, etcd_net::client, etcd_proto as proto};

// These are here only for the programs, the tests and the benchmarks.
#[doc(hidden)]
pub use {
    etcd_base::{failpoint, files, tasks, telemetry, types},
    etcd_lifecycle as lifecycle,
    etcd_net::transport,
    etcd_pki::certs,
    etcd_state as state, etcd_storage as storage,
};
