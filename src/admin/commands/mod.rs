//! The commands of `etcd`: their flags and their help. Only this module reads a command line.

mod applications;
pub(crate) mod args;
pub(crate) mod cert;
pub(crate) mod config;
pub(crate) mod flags;
pub(crate) mod handler;
pub(crate) mod init;
pub(crate) mod join;
mod join_client;
pub(crate) mod leave;
pub(crate) mod prepare;
#[cfg(feature = "tools")]
pub(crate) mod recover;
pub(crate) mod rejoin;
pub(crate) mod setup_unit;
pub(crate) mod survey;
pub(crate) mod token_input;
mod values;
