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

/// The server's configuration: defaults, YAML file, environment and flags, in rising precedence.
pub mod config {
    use std::ffi::OsString;

    #[doc(inline)]
    pub use etcd_config::*;

    /// Loads the configuration from `args` (without the program's name) and the environment `env`.
    /// It reports all errors, not only the first. It reads files, but writes none.
    ///
    /// # Errors
    /// An [`Exit`] with etcd's output and exit code for `--help`, `--version` and invalid settings.
    pub fn load(
        args: &[OsString],
        env: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Loaded, Exit> {
        Launch::new(args, env).load(etcd_storage::datadir::contents)
    }

    /// Validates the configuration file at `path` on its own.
    pub fn check_file(path: &str) -> Checked {
        etcd_config::check_file(path, etcd_storage::datadir::contents)
    }
}

#[doc(inline)]
pub use {etcd_net::client, etcd_proto as proto};

// These are here only for the programs, the tests and the benchmarks.
#[doc(hidden)]
pub use {
    etcd_base::{failpoint, files, tasks, telemetry, types},
    etcd_lifecycle as lifecycle,
    etcd_net::transport,
    etcd_pki::certs,
    etcd_state as state, etcd_storage as storage,
};
