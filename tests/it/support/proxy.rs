//! A process of `etcd grpc-proxy start`, and clients of it or of a member behind it.

use std::process::Command;

use etcd::client::{Client, Options};
use tempfile::TempDir;

use super::process::Process;
use super::server::{Kind, Server};
use super::wait::within;

pub(crate) struct Proxy {
    pub(crate) process: Process,
    pub(crate) address: String,
    _home: TempDir,
}

pub(crate) fn command(flags: &[&str]) -> (Command, TempDir) {
    let home = tempfile::tempdir().unwrap();
    let mut command = Kind::Ours.command("etcd");
    command.current_dir(home.path()).args(["grpc-proxy", "start"]).args(flags);
    (command, home)
}

impl Proxy {
    /// Starts one on a port of the system's choice, and waits until it serves.
    pub(crate) fn start(endpoints: &str, flags: &[&str]) -> Self {
        let endpoints = format!("--endpoints={endpoints}");
        let flags = [&["--listen-addr=127.0.0.1:0", &endpoints], flags].concat();
        let (mut command, home) = command(&flags);
        let mut process = Process::start(&mut command);
        let address = process.wait_address("started gRPC proxy");
        Self { process, address, _home: home }
    }

    pub(crate) fn before(server: &Server) -> Self {
        Self::start(server.address(), &[])
    }

    pub(crate) async fn client(&self) -> Client {
        client(&self.address).await
    }
}

pub(crate) async fn client(endpoint: &str) -> Client {
    let options = Options { endpoints: vec![endpoint.to_owned()], ..Options::default() };
    within("a connection", Client::connect(&options)).await.unwrap()
}
