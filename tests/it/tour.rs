//! A tour of the programs: a few short tests of each subject, on real processes.
//!
//! They need neither root nor a real etcd. Each module has a namesake in `tests/it`, which tests
//! the same subject in depth; `.ci/run` runs those.

#[expect(dead_code, reason = "the tour needs only some of the suite's helpers")]
mod support;

mod tour {
    mod archive;
    mod audit;
    mod auth;
    mod cert;
    mod cluster;
    mod compat;
    mod ctl;
    mod daemon;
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
    mod restore;
    mod statefulset;
    mod systemd;
    mod tcp_gateway;
    mod transport;
}

use etcd::client::{Client, Options};
use etcd::config::Tls;

use support::cluster::Plan;
use support::wait::LIMIT;

/// A client that connects with its first request, and waits long enough for a loaded machine.
fn client_of(endpoint: &str, tls: Option<Tls>) -> Client {
    let endpoints = vec![endpoint.to_owned()];
    Client::lazy(&Options { endpoints, tls, dial_timeout: LIMIT, ..Options::default() }).unwrap()
}

/// Three members with an election timeout that a loaded machine seldom reaches.
fn three_members() -> Plan {
    Plan::of(3).paced(200, 2_000)
}
