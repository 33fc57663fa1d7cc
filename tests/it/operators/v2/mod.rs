//! API version 2: its quota and its commands.

mod backup;
mod commands;
mod limits;
mod quota;

use std::process::{Command, Output};

use crate::support::cluster::Cluster;
use crate::support::server::Kind;

fn etcdctl_v2() -> Command {
    let mut command = Kind::Ours.command("etcdctl");
    command.env("ETCDCTL_API", "2").args(["--timeout=60s", "--total-timeout=60s"]);
    command
}

/// Runs `etcdctl` of API version 2 against one member, with the cluster's certificates if it has
/// any.
pub(crate) fn run_at(cluster: &Cluster, member: usize, words: &[&str]) -> Output {
    run_with(cluster.client_flags(), cluster, member, words)
}

/// Like [`run_at`], with other TLS flags of API version 3.
fn run_with(flags: Vec<String>, cluster: &Cluster, member: usize, words: &[&str]) -> Output {
    let flags = flags.into_iter().map(|flag| {
        flag.replace("--cacert=", "--ca-file=")
            .replace("--cert=", "--cert-file=")
            .replace("--key=", "--key-file=")
    });
    let url = cluster.members[member].client_url();
    etcdctl_v2().args(flags).args(["-C", &url]).args(words).output().unwrap()
}
