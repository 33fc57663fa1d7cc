//! A real S3 server with versioning on loopback: MinIO, whose bucket has Object Lock.

use std::net::SocketAddr;
use std::process::Command;

use serde_json::json;
use tempfile::TempDir;

use super::Archive;
use super::s3::{ACCESS_KEY, SECRET_KEY, served_at};
use crate::support::cluster::address::reserve;
use crate::support::command::stdout_of;
use crate::support::process::Process;
use crate::support::reference;

const LOCK: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule>\
                    <DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention>\
                    </Rule></ObjectLockConfiguration>";

pub(in crate::archive) struct Minio {
    pub(in crate::archive) address: SocketAddr,
    _server: Process,
    _home: TempDir,
}

impl Minio {
    /// The server refuses to write or delete a name that has `max_versions`.
    pub(in crate::archive) fn start(max_versions: usize) -> Self {
        let home = tempfile::tempdir().unwrap();
        let address = reserve();
        let mut command = Command::new(reference::tool("minio"));
        command.env_clear().env("HOME", home.path()).current_dir(home.path()).envs([
            ("MINIO_UPDATE", "off"),
            ("MINIO_CALLHOME_ENABLE", "off"),
            ("MINIO_BROWSER", "off"),
            ("MINIO_ROOT_USER", ACCESS_KEY),
            ("MINIO_ROOT_PASSWORD", SECRET_KEY),
        ]);
        command.env("MINIO_API_OBJECT_MAX_VERSIONS", max_versions.to_string());
        command.args(["server", "--address", &address.to_string(), "data"]);
        let mut server = Process::start(&mut command);
        server.wait_line("MinIO's address", |line| line.starts_with("API: http").then_some(()));
        let minio = Self { address, _server: server, _home: home };
        minio.request("", &["-XPUT", "-Hx-amz-bucket-object-lock-enabled:true"]);
        minio.put("?object-lock=", LOCK);
        minio
    }

    /// The archive below the prefix `etcd`. Its objects are not files in [`Archive::root`].
    pub(in crate::archive) fn archive(&self) -> Archive {
        let mut archive = served_at(self.address, "etcd");
        archive.set("AWS_ACCESS_KEY_ID", ACCESS_KEY);
        archive.set("AWS_SECRET_ACCESS_KEY", SECRET_KEY);
        archive
    }

    /// Lets unsigned requests do everything but `action` on the archive's objects that match
    /// `pattern`. No policy applies to the server's owner.
    pub(in crate::archive) fn deny(&self, action: &str, pattern: &str) {
        let all = ["arn:aws:s3:::bucket", "arn:aws:s3:::bucket/*"];
        let denied = format!("arn:aws:s3:::bucket/etcd/{pattern}");
        let policy = json!({"Version": "2012-10-17", "Statement": [
            {"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": all},
            {"Effect": "Deny", "Principal": "*", "Action": action, "Resource": denied},
        ]});
        self.put("?policy=", &policy.to_string());
    }

    /// The name of each version of the archive's objects.
    pub(in crate::archive) fn versions(&self) -> Vec<String> {
        self.listed("<Version><Key>etcd/")
    }

    pub(in crate::archive) fn delete_markers(&self) -> Vec<String> {
        self.listed("<DeleteMarker><Key>etcd/")
    }

    /// `path` follows the bucket's URL.
    pub(in crate::archive) fn put(&self, path: &str, body: &str) {
        self.request(path, &["-XPUT", "--data-binary", body]);
    }

    fn listed(&self, start: &str) -> Vec<String> {
        let listing = self.request("?versions=", &[]);
        assert!(listing.contains("<IsTruncated>false<"), "{listing}");
        let entries = listing.split(start).skip(1);
        entries.map(|entry| entry.split_once('<').unwrap().0.to_owned()).collect()
    }

    fn request(&self, path: &str, options: &[&str]) -> String {
        let mut curl = Command::new("curl");
        curl.args(["--disable", "--silent", "--show-error", "--fail", "--noproxy", "*"]);
        curl.args(["--retry", "5", "--aws-sigv4", "aws:amz:us-east-1:s3"]);
        curl.args(["--user", &format!("{ACCESS_KEY}:{SECRET_KEY}")]);
        curl.arg("-Hx-amz-content-sha256:UNSIGNED-PAYLOAD").args(options);
        stdout_of(curl.arg(format!("http://{}/bucket{path}", self.address)))
    }
}
