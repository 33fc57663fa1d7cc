//! The behavioural suite: real processes, real sockets, real certificates. Scenarios under `compat`
//! are played on real etcd as well, when `ETCD_REFERENCE_DIR` names a folder that holds it.

mod archive;
mod audit;
mod auth;
mod cert;
mod cluster;
mod compat;
mod ctl;
mod daemon;
mod differential;
mod discovery;
mod durability;
mod encryption;
mod grpc_proxy;
mod hostile;
mod json_gateway;
mod library;
mod load;
mod locks;
mod manual;
mod monitoring;
mod moving_in;
mod operators;
mod released;
mod restore;
mod statefulset;
mod support;
mod systemd;
mod tcp_gateway;
mod transport;
