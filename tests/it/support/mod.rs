//! Shared test helpers: child processes, clusters, clients, polling, and the location of real etcd.

pub(crate) mod allowed;
pub(crate) mod backup_unit;
pub(crate) mod bare_http2;
pub(crate) mod clock;
pub(crate) mod cluster;
pub(crate) mod command;
pub(crate) mod hardened;
pub(crate) mod home;
pub(crate) mod http;
pub(crate) mod manager;
pub(crate) mod own_network;
pub(crate) mod pki;
pub(crate) mod preload;
pub(crate) mod process;
pub(crate) mod pty;
pub(crate) mod puts;
pub(crate) mod random;
pub(crate) mod reference;
pub(crate) mod relay;
pub(crate) mod sample;
pub(crate) mod server;
pub(crate) mod session;
pub(crate) mod terminal;
pub(crate) mod wait;
pub(crate) mod websocket;
pub(crate) mod writer;
