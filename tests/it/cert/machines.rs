//! Fixtures: members that are set up by `etcd cert` alone, each in a directory of its own.

use std::net::SocketAddr;
use std::process::Command;

use crate::cert::CertDir;
use crate::cert::enrol::{self, Addresses};
use crate::cert::load::url;
use crate::support::cluster::address;
use crate::support::command::CommandOutput;
use crate::support::process::Process;
use crate::support::server::Kind;
use crate::support::wait::eventually;

pub(super) struct Machine {
    pub(super) certs: CertDir,
    pub(super) name: &'static str,
    pub(super) at: Addresses,
    pub(super) issuer_at: SocketAddr,
    pub(super) member: Option<Process>,
    pub(super) issuer: Option<Process>,
}

impl Machine {
    /// A machine with the issuer's directory that the package makes.
    pub(super) fn new(name: &'static str) -> Self {
        let certs = CertDir::new();
        std::fs::create_dir(certs.home.path("pki-issuer")).unwrap();
        let at = (address::reserve(), address::reserve());
        let issuer_at = address::reserve();
        Self { certs, name, at, issuer_at, member: None, issuer: None }
    }

    /// The first member, running with its issuer.
    pub(super) fn first() -> Self {
        let mut first = Self::new("m1");
        first.certs.run(&["init", "--issuer", &url(first.issuer_at)]).good();
        first.member = Some(enrol::found(&first.certs, first.at));
        first.start_issuer();
        first.ensure_put("k", "1");
        first
    }

    /// Three voters. With `--can-issue` among `more`, each runs an issuer.
    pub(super) fn three(more: &[&str]) -> [Self; 3] {
        let first = Self::first();
        let [second, third] = ["m2", "m3"].map(|name| {
            let mut machine = Self::new(name);
            machine.enter("cert join", &first.token(name, more)).good();
            machine.start();
            if !more.is_empty() {
                machine.start_issuer();
            }
            machine
        });
        first.wait_for_voters(3);
        [first, second, third]
    }

    pub(super) fn start(&mut self) {
        self.member = Some(enrol::start(self.certs.home.dir()));
    }

    pub(super) fn start_issuer(&mut self) {
        let own = url(self.issuer_at);
        let mut command = self.command("cert serve --pki-dir=pki-issuer");
        command.args(["--listen", &own, "--advertise", &own, "--endpoints", &url(self.at.0)]);
        let mut issuer = Process::start(&mut command);
        issuer.wait_line("the issuer", |line| line.contains("serving certificates").then_some(()));
        self.issuer = Some(issuer);
    }

    pub(super) fn power_off(&mut self) {
        for mut process in [self.member.take(), self.issuer.take()].into_iter().flatten() {
            process.kill();
        }
    }

    pub(super) fn command(&self, words: &str) -> Command {
        let mut command = self.certs.home.program("etcd");
        command.args(words.split_whitespace());
        command
    }

    pub(super) fn etcd(&self, words: &str) -> CommandOutput {
        CommandOutput::of(&self.command(words).arg("--pki-dir=pki").output().unwrap())
    }

    /// Repeats a command for as long as it refuses because voters are down. They seem so while they
    /// stall or elect, and to a revoked machine while only some of them have the revocation.
    pub(super) fn with_quorum(&self, words: &str) -> CommandOutput {
        eventually("the voters to respond", || {
            let output = self.etcd(words);
            eprint!("{}", output.stderr);
            let is_early = output.code == Some(1) && output.stderr.contains(" down: first ");
            (!is_early).then_some(output)
        })
    }

    /// Runs `etcd cert join` or `etcd rejoin` with this machine's URLs.
    pub(super) fn enter(&self, command: &str, token: &str) -> CommandOutput {
        let client = url(self.at.0);
        let peer = url(self.at.1);
        self.etcd(&format!(
            "{command} {token} --client-url={client} --peer-url={peer} --timeout=60s"
        ))
    }

    /// A token for the member `name`, from this machine's issuer.
    pub(super) fn token(&self, name: &str, more: &[&str]) -> String {
        let issuer = url(self.issuer_at);
        let more = more.join(" ");
        let words =
            format!("cert token create --role=member --name={name} --issuer={issuer} {more}");
        self.etcd(&words).good().stdout.trim().to_owned()
    }

    /// Runs `etcdctl` at this member, with this machine's own administrator's certificate.
    pub(super) fn as_admin(&self, words: &str) -> CommandOutput {
        enrol::as_admin(&self.certs, self.at.0, &words.split(' ').collect::<Vec<_>>())
    }

    pub(super) fn ensure_put(&self, key: &str, value: &str) {
        let put = format!("put {key} {value}");
        eventually("a write", || (self.as_admin(&put).code == Some(0)).then_some(()));
    }

    pub(super) fn wait_for_value(&self, key: &str, value: &str) {
        let get = format!("get {key}");
        let expected = format!("{key}\n{value}\n");
        eventually("the value", || (self.as_admin(&get).stdout == expected).then_some(()));
    }

    /// Waits until the cluster consists of so many started voters; returns the member list.
    pub(super) fn wait_for_voters(&self, count: usize) -> String {
        eventually("the voters", || {
            let listed = self.as_admin("member list").stdout;
            let is_voter = |line: &str| line.contains(", started,") && line.ends_with("false");
            (listed.lines().count() == count && listed.lines().all(is_voter)).then_some(listed)
        })
    }

    /// This member's ID in a member list.
    pub(super) fn id_in(&self, listed: &str) -> String {
        let line =
            listed.lines().find(|line| line.contains(&format!(", {}, ", self.name))).unwrap();
        line.split(',').next().unwrap().to_owned()
    }

    /// Whether this member serves the client whose certificate is `clients/NAME` of `certs`.
    pub(super) fn admits(&self, certs: &CertDir, name: &str) -> bool {
        let mut command = Kind::Ours.command("etcdctl");
        command.args(["--command-timeout=2s", "--endpoints", &url(self.at.0), "get", "k"]);
        command.args(certs.client_flags(name)).output().unwrap().status.success()
    }
}

/// Asserts that a command failed with this text.
pub(super) fn assert_refused(output: &CommandOutput, text: &str) {
    assert_eq!(output.code, Some(1), "{}{}", output.stdout, output.stderr);
    assert!(output.stderr.contains(text), "{}", output.stderr);
}
