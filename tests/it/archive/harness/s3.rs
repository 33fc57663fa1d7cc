//! A real S3 server on loopback: `rclone serve s3`, over a temporary directory.

use std::net::SocketAddr;
use std::process::Command;

use tempfile::TempDir;

use super::Archive;
use super::relay::Relay;
use crate::support::process::Process;
use crate::support::reference;

pub(super) const ACCESS_KEY: &str = "test-access-key";
pub(in crate::archive) const SECRET_KEY: &str = "test-secret-key";

pub(in crate::archive) struct S3 {
    /// All requests pass through it.
    pub(in crate::archive) relay: Relay,
    _server: Process,
    home: TempDir,
}

impl S3 {
    pub(in crate::archive) async fn start() -> Self {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(home.path().join("served/bucket")).unwrap();
        let mut command = Command::new(reference::tool("rclone"));
        command
            .env_clear()
            .env("HOME", home.path())
            .env("TMPDIR", home.path())
            .current_dir(home.path());
        command.args(["serve", "s3", "served", "--addr=127.0.0.1:0", "--config="]);
        let mut server =
            Process::start(command.arg(format!("--auth-key={ACCESS_KEY},{SECRET_KEY}")));
        let address: SocketAddr = server.wait_line("the S3 server's address", |line| {
            line.split_once("[http://")?.1.split_once('/')?.0.parse().ok()
        });
        Self { relay: Relay::start(address).await, _server: server, home }
    }

    /// An archive below a prefix of the bucket.
    pub(in crate::archive) fn archive(&self, prefix: &str) -> Archive {
        let mut archive = served_at(self.relay.address, prefix);
        archive.root = self.home.path().join("served/bucket").join(prefix);
        archive.set("AWS_ACCESS_KEY_ID", ACCESS_KEY);
        archive.set("AWS_SECRET_ACCESS_KEY", SECRET_KEY);
        archive
    }
}

/// An archive without credentials. The services that give some out are at the same address, so the
/// S3 library contacts no other host.
pub(in crate::archive) fn served_at(address: SocketAddr, prefix: &str) -> Archive {
    let mut archive = Archive::new();
    archive.location = format!("s3://bucket/{prefix}");
    for name in ["AWS_ENDPOINT_URL", "AWS_METADATA_ENDPOINT", "AWS_ENDPOINT_URL_STS"] {
        archive.set(name, &format!("http://{address}"));
    }
    archive.set("AWS_ALLOW_HTTP", "true");
    archive.set("AWS_REGION", "us-east-1");
    archive
}
