//! Certificates of applications: their owner, their renewal, and the command after it.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

use rustix::process::{getegid, geteuid};

use crate::cert::CertDir;
use crate::cert::enrol::{IssuerProcess, serve, token};
use crate::cert::machines::assert_refused;
use crate::support::allowed::skip;
use crate::support::command::CommandOutput;
use crate::support::files::chmod;
use crate::support::home::Home;
use crate::support::server::Kind;

/// The application's user and group. Only root can give files to another user.
fn user() -> (u32, u32) {
    if geteuid().is_root() { (12345, 12345) } else { (geteuid().as_raw(), getegid().as_raw()) }
}

/// An application's machine, and an issuer elsewhere.
struct Host {
    certs: CertDir,
    cas: CertDir,
    issuer: IssuerProcess,
}

impl Host {
    fn new() -> Self {
        let cas = CertDir::ready();
        // Another user cannot enter a private TMPDIR.
        let certs = CertDir { home: Home::below("/tmp") };
        chmod(certs.home.dir(), 0o755);
        Self { certs, issuer: serve(&cas, &[]), cas }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.certs.home.dir().join(name)
    }

    fn token(&self, name: &str) -> String {
        token(&self.cas, &self.issuer, "client", name, &[])
    }

    /// The command appends a line to the file `reloads`, and fails while the file `down` exists.
    fn join(&self, token: &str, dir: &str) -> CommandOutput {
        let (uid, gid) = user();
        let command =
            format!("cd '{}' && test ! -e down && echo {dir} >>reloads", self.path("").display());
        let owner = format!("--owner={uid}:{gid}");
        self.certs.run(&[
            "join",
            token,
            "--pki-dir",
            dir,
            &owner,
            "--on-renew",
            &command,
            "--applications-dir=apps",
        ])
    }

    fn renew(&self, more: &[&str]) -> CommandOutput {
        self.certs.run(&[&["renew", "--applications", "--applications-dir=apps"], more].concat())
    }

    fn reloads(&self) -> String {
        fs::read_to_string(self.path("reloads")).unwrap_or_default()
    }
}

#[test]
fn the_command_runs_once_for_each_renewal_and_is_repeated_until_it_succeeds() {
    let host = Host::new();
    host.join(&host.token("app"), "pki").good();
    host.renew(&[]).good();
    assert_eq!(host.reloads(), "");

    let before = host.certs.read("clients/app.crt");
    chmod(&host.certs.path("clients/app.key"), 0o640);
    fs::write(host.path("down"), "").unwrap();
    assert_refused(&host.renew(&["--force"]), "the next renewal run tries the command again");
    assert_ne!(host.certs.read("clients/app.crt"), before);
    fs::remove_file(host.path("down")).unwrap();
    for changed in [true, false] {
        assert_eq!(host.renew(&["--output=json"]).good().json()["changed"], changed);
        assert_eq!(host.reloads(), "pki\n");
    }
    assert_eq!(host.certs.mode("clients/app.key"), 0o640);
    for (path, _) in host.certs.contents() {
        assert_eq!(path.metadata().unwrap().uid(), user().0, "{}", path.display());
    }

    // New CAs make the certificate due, whatever its dates.
    let nowhere = format!("--endpoints=https://{}", crate::support::cluster::address::reserve());
    host.cas.run(&["rotate-ca", "start", "--force", "--timeout=0s", &nowhere]).good();
    host.renew(&[]).good();
    assert_eq!(host.reloads(), "pki\npki\n");
    assert!(
        host.cas
            .read("client-ca.crt")
            .lines()
            .take(4)
            .all(|line| host.certs.read("clients/app.crt").contains(line))
    );
}

#[test]
fn an_application_that_fails_is_named_and_keeps_no_other_from_its_renewal() {
    let host = Host::new();
    let names = ["deleted", "open", "revoked", "unreadable", "well"];
    for name in names {
        host.join(&host.token(name), name).good();
    }
    fs::remove_file(host.path("deleted/clients/deleted.crt")).unwrap();
    chmod(&host.path("apps/open.json"), 0o666);
    host.cas.run(&["revoke", "revoked"]).good();
    chmod(&host.path("unreadable/clients/unreadable.key"), 0);
    for more in [&[][..], &["--force"]] {
        let renewed = host.renew(more);
        for name in &names[..4] {
            assert_refused(&renewed, &format!("{name}.json: "));
        }
    }
    assert_eq!(host.reloads(), "well\n");
}

#[test]
fn a_directory_that_the_user_cannot_have_is_refused_before_the_token_is_spent() {
    if !geteuid().is_root() {
        return skip("only root gives files away");
    }
    let host = Host::new();
    let token = host.token("app");
    fs::create_dir_all(host.path("private/other")).unwrap();
    chmod(&host.path("private"), 0o700);
    assert_refused(&host.join(&token, "private"), "belongs to a user other than");
    assert_refused(&host.join(&token, "private/pki"), "access to the parent directories");
    assert_eq!(host.join(&token, host.cas.path("").to_str().unwrap()).code, Some(2));
    host.join(&token, "pki").good();

    chown(host.path("apps/app.json"), Some(user().0), None).unwrap();
    assert_refused(&host.renew(&["--force"]), "another user can change this path");
}

#[test]
fn the_timers_command_fails_for_a_directory_that_it_cannot_read() {
    let host = Host::new();
    host.join(&host.token("app"), "pki").good();
    let renew = || {
        // The user may not be able to enter the program's directory.
        let mut command = Command::new("/proc/self/fd/0");
        command.stdin(fs::File::open(Kind::Ours.program("etcd")).unwrap());
        command.env_clear().env("ETCD_PKI_DIR", host.path("pki")).uid(user().0).gid(user().1);
        CommandOutput::of(&command.args(["cert", "renew", "--if-needed"]).output().unwrap())
    };
    for name in ["pki", "pki/clients", "pki/clients/app.key", "pki/clients/app.crt"] {
        renew().good();
        chmod(&host.path(name), 0);
        assert_refused(&renew(), "Permission denied");
        chmod(&host.path(name), 0o700);
    }
}
