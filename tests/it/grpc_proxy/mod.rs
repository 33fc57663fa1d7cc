//! `etcd grpc-proxy start`, in front of our server and of a real one.

mod calls;
mod connections;
mod failover;
mod flags_and_http;
mod identity;
mod keys;
mod leasing;
mod production;
mod sharing;
mod slow_clients;
mod users;
mod watches;
