//! What the production profile adds to a cluster: certificates from `etcd cert`, and users.

use std::path::{Path, PathBuf};

use etcd::config::Tls;
use etcd::proto::authpb::{Permission, permission};
use etcd::proto::etcdserverpb::{
    AuthEnableRequest, AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
    AuthUserGrantRoleRequest,
};
use tonic::Status;

use super::{Cluster, address, requests};
use crate::support::server::Kind;
use crate::support::wait::comes_true;

/// What a client authenticates with if its certificate names no user.
#[derive(Clone, Copy)]
pub(crate) struct Login {
    pub(crate) name: &'static str,
    pub(crate) password: &'static str,
}

/// A user that may read and write every key, and is not root.
pub(crate) const APPLICATION: Login = Login { name: "app", password: "app-password" };
/// An application's certificate. No user has its name, so it only opens the connection.
pub(crate) const ANONYMOUS: &str = "anonymous";
/// An administrator's certificate, which needs no token.
pub(super) const ROOT: &str = "root";

/// A directory that `etcd cert` manages.
pub(super) struct Certificates(PathBuf);

impl Certificates {
    pub(super) fn init(dir: &Path) -> Self {
        let certificates = Self(dir.join("pki"));
        certificates.run(&["init"]);
        certificates.run(&["issue", "client", ROOT, "--role=administrator"]);
        certificates.run(&["issue", "client", ANONYMOUS]);
        certificates
    }

    /// Issues the certificates of a member and returns the flags that name them.
    pub(super) fn issue_member(&self, name: &str) -> Vec<String> {
        // Peer connections arrive from 127.0.0.1.
        let hosts = format!("{},127.0.0.1", address::host());
        for purpose in ["server", "peer"] {
            self.run(&["issue", purpose, name, "--san", &hosts]);
        }
        let files = [
            ("cert-file", "server.crt"),
            ("key-file", "server.key"),
            ("trusted-ca-file", "client-ca.crt"),
            ("client-crl-file", "client.crl"),
            ("peer-cert-file", "peer.crt"),
            ("peer-key-file", "peer.key"),
            ("peer-trusted-ca-file", "peer-ca.crt"),
            ("peer-crl-file", "peer.crl"),
        ];
        let node = self.0.join("nodes").join(name);
        let files = files.map(|(flag, file)| format!("--{flag}={}", node.join(file).display()));
        let switches = ["--client-cert-auth", "--peer-client-cert-auth"].map(String::from);
        files.into_iter().chain(switches).collect()
    }

    pub(super) fn client(&self, name: &str) -> Tls {
        Tls {
            trusted_ca_file: Some(self.0.join("ca.crt")),
            cert_file: Some(self.0.join(format!("clients/{name}.crt"))),
            key_file: Some(self.0.join(format!("clients/{name}.key"))),
            ..Tls::default()
        }
    }

    fn run(&self, words: &[&str]) {
        let mut command = Kind::Ours.command("etcd");
        command.arg("cert").args(words).arg("--pki-dir").arg(&self.0);
        let output = command.output().unwrap();
        assert!(output.status.success(), "etcd cert {words:?}: {output:?}");
    }
}

impl Cluster {
    pub(crate) fn anonymous_tls(&self) -> Tls {
        self.certificates.as_ref().unwrap().client(ANONYMOUS)
    }

    /// The flags of a program that logs in as [`APPLICATION`], with a certificate that is no user.
    pub(crate) fn application_flags(&self) -> Vec<String> {
        let mut flags = super::tls_flags(self.anonymous_tls());
        flags.push(format!("--user={}:{}", APPLICATION.name, APPLICATION.password));
        flags
    }

    /// The flags of a gRPC proxy that serves plaintext, with a certificate that has no common name.
    pub(crate) fn proxy_flags(&self) -> Vec<String> {
        let certificates = self.certificates.as_ref().unwrap();
        certificates.run(&["issue", "client", "proxy", "--no-common-name"]);
        let mut flags = super::tls_flags(certificates.client("proxy"));
        flags.push("--insecure-allow-any-client".to_owned());
        flags
    }

    /// Adds root and [`APPLICATION`] and enables authentication. [`Cluster::start`] does so in the production profile.
    pub(crate) async fn enable_auth(&self) {
        let client = self.client(self.leader().await);
        let Login { name, password } = APPLICATION;
        let role = AuthRoleAddRequest { name: name.into() };
        ensure(async || client.auth().role_add(role.clone()).await).await;
        let everything = Permission {
            perm_type: permission::Type::Readwrite.into(),
            key: vec![0].into(),
            range_end: vec![0].into(),
        };
        let grant = AuthRoleGrantPermissionRequest { name: name.into(), perm: Some(everything) };
        ensure(async || client.auth().role_grant_permission(grant.clone()).await).await;
        for (name, password) in [(ROOT, "root-password"), (name, password)] {
            let user = AuthUserAddRequest {
                name: name.into(),
                password: password.into(),
                ..AuthUserAddRequest::default()
            };
            ensure(async || client.auth().user_add(user.clone()).await).await;
            let grant = AuthUserGrantRoleRequest { user: name.into(), role: name.into() };
            ensure(async || client.auth().user_grant_role(grant.clone()).await).await;
        }
        ensure(async || client.auth().auth_enable(AuthEnableRequest {}).await).await;
        // A linearizable read makes each member apply all of this before the test begins.
        for member in self.running() {
            let client = self.client(member);
            comes_true("a read as root", async || requests::try_get(&client, "x").await.ok()).await;
        }
    }
}

/// Repeats a change until it has taken effect: a busy machine may cause an election at any time.
pub(crate) async fn ensure<T>(change: impl AsyncFn() -> Result<T, Status>) {
    comes_true("a change of users or roles", async || match change().await {
        Ok(_) => Some(()),
        Err(status) if status.message().ends_with("already exists") => Some(()),
        Err(status) if super::retrying::is_transient(&status) => None,
        Err(status) => panic!("the change was refused: {status}"),
    })
    .await;
}
