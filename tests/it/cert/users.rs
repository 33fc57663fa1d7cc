//! Certificates while authentication is enabled: JSON clients, joins, rotation, renewal and backups.

use serde_json::Value;

use crate::cert::access::{ctl, post};
use crate::cert::enrol::{self, Addresses};
use crate::cert::load::{point_at, url};
use crate::cert::{CertDir, members};
use crate::support::backup_unit;
use crate::support::cluster::address;
use crate::support::command::CommandOutput;
use crate::support::reference;
use crate::support::server::Kind;
use crate::support::wait::eventually;

const GET: &str = r#"{"key":"Zm9v"}"#;
const BAR: &str = r#""value":"YmFy""#;
const QUICK_PASSWORDS: &str = "--bcrypt-cost=4";

/// A server with users, as its administrator sees it.
struct Users<'a> {
    certs: &'a CertDir,
    url: String,
}

impl<'a> Users<'a> {
    /// Puts `foo` and enables authentication. The client `root` is root, also for the Go etcd.
    fn enable(certs: &'a CertDir, url: String) -> Self {
        certs.run(&["issue", "client", "root", "--role=administrator"]).good();
        let users = Self { certs, url };
        eventually("a write", || (users.run("root", "put foo bar").code == Some(0)).then_some(()));
        users.as_root(&["user add root --no-password", "user grant-role root root", "auth enable"]);
        users
    }

    /// Adds `app`, which may read `foo` and has the password `pw`.
    fn add_reader(&self) {
        let grants = ["role grant-permission app read foo", "user grant-role app app"];
        self.as_root(&[&["user add app:pw", "role add app"][..], &grants].concat());
    }

    fn run(&self, client: &str, line: &str) -> CommandOutput {
        let pair = self.certs.path(&format!("clients/{client}"));
        let timeouts = ["--dial-timeout=30s", "--command-timeout=30s"];
        let words: Vec<&str> = timeouts.into_iter().chain(line.split_whitespace()).collect();
        ctl(&self.url, &self.certs.path("ca.crt"), Some(&pair), &words)
    }

    fn as_root(&self, lines: &[&str]) {
        for line in lines {
            self.run("root", line).good();
        }
    }

    fn assert_denied(&self, client: &str, line: &str) {
        let refused = self.run(client, line);
        assert!(refused.stderr.contains("permission denied"), "{line}: {}", refused.stderr);
    }

    fn json(&self, client: &str, path: &str, headers: &str, body: &str) -> String {
        post(self.certs, &self.url, client, path, headers, body)
    }

    /// Logs in as `app`, and returns the `Authorization` header with its token.
    fn log_in(&self, client: &str) -> String {
        let response =
            self.json(client, "auth/authenticate", "", r#"{"name":"app","password":"pw"}"#);
        let body = response.rsplit("\r\n\r\n").next().unwrap();
        let body: Value = serde_json::from_str(body).unwrap_or_else(|_| panic!("{response}"));
        format!("Authorization: {}\r\n", body["token"].as_str().unwrap())
    }

    /// Runs `etcd cert rotate-ca start` and `finish`, and checks that the root has changed.
    fn rotate(&self, between: impl FnOnce()) {
        let old = self.certs.read("ca.crt");
        let run =
            |verb| self.certs.run(&["rotate-ca", verb, "--endpoints", &self.url, "--timeout=2m"]);
        run("start").good();
        between();
        run("finish").good();
        assert!(!self.certs.read("ca.crt").contains(&old));
    }
}

#[test]
fn a_json_client_is_the_user_of_its_token_or_else_of_its_certificate() {
    let certs = CertDir::ready();
    let server = certs.server_with(&[QUICK_PASSWORDS, "--cors=https://page.test:8443"]);
    let users = Users::enable(&certs, server.url());
    users.add_reader();
    certs.run(&["issue", "client", "app"]).good();
    certs.run(&["issue", "client", "stranger"]).good();
    certs.run(&["issue", "client", "nameless", "--no-common-name"]).good();
    let token = users.log_in("admin");
    let from_a_page = format!("{token}Origin: https://page.test:8443\r\n");
    for (client, path, headers, expected) in [
        ("app", "kv/range", "", BAR),
        ("app", "kv/put", "", "permission denied"),
        ("stranger", "kv/range", "", "permission denied"),
        ("admin", "kv/range", "", BAR),
        ("nameless", "kv/range", "", "user name is empty"),
        ("stranger", "kv/range", &token, BAR),
        ("nameless", "kv/range", &token, BAR),
        ("root", "auth/user/list", "", r#"["app","root"]"#),
        ("root", "auth/user/list", &token, "permission denied"),
        ("root", "kv/range", "Authorization: wrong\r\n", "invalid auth token"),
        ("app", "kv/range", "Origin: https://localhost\r\nSec-Fetch-Site: same-origin\r\n", BAR),
        ("app", "kv/range", "Origin: https://page.test:8443\r\n", "user name is empty"),
        ("app", "kv/range", "Origin: http://localhost\r\n", "user name is empty"),
        ("app", "kv/range", "Origin: https://localhost:8443\r\n", "user name is empty"),
        ("app", "kv/range", "Origin: null\r\n", "user name is empty"),
        ("app", "kv/range", "Sec-Fetch-Site: same-site\r\n", "user name is empty"),
        ("app", "kv/range", &from_a_page, BAR),
    ] {
        let response = users.json(client, path, headers, GET);
        assert!(response.contains(expected), "{client} {path} {headers:?}: {response}");
    }
}

#[test]
#[ignore = "needs real etcd"]
fn real_etcd_serves_json_only_to_a_certificate_without_a_common_name() {
    let certs = CertDir::ready();
    let addr = address::reserve();
    certs.run(&["renew", "server", "--san", &addr.ip().to_string()]).good();
    certs.run(&["issue", "client", "nameless", "--no-common-name"]).good();
    let urls = ["listen", "advertise"].map(|word| format!("--{word}-client-urls=https://{addr}"));
    let kind = Kind::Reference(reference::folder());
    let server = certs.server_of(&kind, &[&urls[0], &urls[1], QUICK_PASSWORDS]);
    let users = Users::enable(&certs, server.url());
    users.add_reader();
    let token = users.log_in("nameless");
    for (client, headers, expected) in
        [("nameless", &*token, BAR), ("admin", &*token, "CommonName of client")]
    {
        let response = users.json(client, "kv/range", headers, GET);
        assert!(response.contains(expected), "{client} {headers:?}: {response}");
    }
}

#[test]
fn a_client_without_a_common_name_is_renewed_and_revoked_by_its_name() {
    let certs = CertDir::ready();
    for name in ["app", "other"] {
        certs.run(&["issue", "client", name, "--no-common-name"]).good();
    }
    let renewed = certs.run(&["renew", "app", "--force"]).good().stdout;
    assert!(renewed.contains("reload or restart the clients that use"), "{renewed}");
    assert!(!renewed.contains("nothing to do"), "{renewed}");
    assert_eq!(certs.name_of("clients/app.crt"), "");
    let of_server = certs.run(&["renew", "server", "--force"]).good().stdout;
    assert!(of_server.contains("nothing to do"), "{of_server}");
    let revoked = certs.run(&["revoke", "app", "--output=json"]).good().json();
    let names: Vec<_> =
        revoked["revoked"].as_array().unwrap().iter().map(|one| &one["name"]).collect();
    assert_eq!(names, ["app", "app"]);
    assert_eq!(certs.run(&["issue", "server", "db2", "--no-common-name"]).code, Some(2));
}

#[test]
fn members_join_without_a_user_for_the_issuer_and_the_cas_are_replaced() {
    let certs = CertDir::new();
    let addresses: [Addresses; 3] = [(); 3].map(|()| (address::reserve(), address::reserve()));
    let mut members = vec![enrol::found(&certs, addresses[0])];
    let users = Users::enable(&certs, url(addresses[0].0));
    let issuer = enrol::serve(&certs, &["--endpoints", &users.url]);
    point_at(&certs, &issuer);
    for (name, addr) in ["m2", "m3"].into_iter().zip(&addresses[1..]) {
        let home = certs.home.dir().join(name);
        let token = enrol::token(&certs, &issuer, "member", name, &[]);
        let urls = [format!("--client-url={}", url(addr.0)), format!("--peer-url={}", url(addr.1))];
        enrol::join(&home, &token, &[&urls[0], &urls[1], "--timeout=2m"]).good();
        members.push(enrol::start(&home));
    }
    eventually("three voters", || {
        let listed = users.run("root", "member list").stdout;
        (listed.lines().filter(|line| line.ends_with("false")).count() == 3).then_some(())
    });

    // A client certificate on a member's machine, as used for backups.
    let home = certs.home.path("m2");
    enrol::join(&home, &enrol::token(&certs, &issuer, "client", "backup", &[]), &[]).good();
    users.rotate(|| {
        let mut renew = Kind::Ours.command("etcd");
        renew.current_dir(&home).args(["cert", "renew", "backup", "--pki-dir=pki"]);
        let renewed = CommandOutput::of(&renew.output().unwrap()).good().stdout;
        assert!(renewed.contains("reload or restart the clients that use"), "{renewed}");
    });
    for addr in addresses {
        let member = Users { certs: &certs, url: url(addr.0) };
        eventually("a read", || {
            (member.run("root", "get foo").stdout == "foo\nbar\n").then_some(())
        });
    }
}

#[test]
fn a_member_with_copied_certificates_follows_its_issuer_which_needs_no_user() {
    let certs = CertDir::ready();
    let addr = (address::reserve(), address::reserve());
    let issuer = enrol::serve(&certs, &["--endpoints", &url(addr.0)]);
    let host = address::host().to_string();
    for purpose in ["server", "peer"] {
        certs.run(&["issue", purpose, "db2", "--san", &host, "--issuer", &issuer.url]).good();
    }
    let home = tempfile::tempdir().unwrap();
    for file in std::fs::read_dir(certs.path("nodes/db2")).unwrap().map(Result::unwrap) {
        std::fs::copy(file.path(), home.path().join(file.file_name())).unwrap();
    }
    let _member = members::member(home.path(), "db2", addr, &format!("db2={}", url(addr.1)));
    let users = Users::enable(&certs, url(addr.0));
    // No running server uses the certificates that `init` made, so they are renewed by hand.
    users.rotate(|| drop(certs.run(&["renew", "server", "peer"]).good()));
    assert_eq!(users.run("root", "get foo").good().stdout, "foo\nbar\n");
    let pin = |path| {
        serde_json::from_str::<Value>(&certs.read(path)).unwrap()["root_spki_sha256"].clone()
    };
    assert_eq!(pin("nodes/db2/issuer.json"), pin("issuer.json"));
}

#[test]
fn the_roles_for_backups_and_joins_grant_nothing_else() {
    let certs = CertDir::ready();
    let server = certs.server();
    let users = Users::enable(&certs, server.url());
    for (name, role) in [("backup", "etcd:snapshot"), ("joiner", "etcd:join")] {
        certs.run(&["issue", "client", name]).good();
        users.as_root(&[&format!("user add {name} --no-password"), &format!("role add {role}")]);
    }
    let refused = back_up(&users);
    assert!(refused.stderr.contains("permission denied"), "{}", refused.stderr);
    users.as_root(&["user grant-role backup etcd:snapshot", "user grant-role joiner etcd:join"]);
    let saved = back_up(&users);
    assert!(!saved.stderr.contains("not recorded"), "{}", saved.stderr);
    saved.good();
    assert!(refused.stderr.contains("role etcd:snapshot"), "{}", refused.stderr);
    let mut forget = Kind::Ours.command("etcdctl");
    forget.current_dir(certs.path("clients"));
    forget.args([
        "snapshot",
        "backup",
        "--forget",
        "--command-timeout=30s",
        "--endpoints",
        &users.url,
    ]);
    forget.args(["--cacert=../ca.crt", "--cert=joiner.crt", "--key=joiner.key"]);
    assert!(CommandOutput::of(&forget.output().unwrap()).stderr.contains("permission denied"));
    assert_eq!(std::fs::read_dir(certs.path("backups")).unwrap().count(), 1);

    let add = format!("member add new --peer-urls={}", url(address::reserve()));
    for line in ["get foo", "defrag", "compact 1", "user list", "member remove 1", &add] {
        users.assert_denied("backup", line);
        users.assert_denied("joiner", line);
    }
    users.assert_denied("backup", &format!("{add} --learner"));
    users.assert_denied("backup", "member promote 1");
    users.assert_denied("joiner", &format!("snapshot save {}", certs.path("stolen.db").display()));
}

/// The command of `etcd-backup.service`, with the variables that the manual gives it.
fn back_up(users: &Users<'_>) -> CommandOutput {
    let mut command = backup_unit::command(&users.certs.path("backups"));
    command.envs([("BACKUP_KEEP", "1"), ("ETCDCTL_ENDPOINTS", &users.url)]);
    command.envs([("ETCDCTL_DIAL_TIMEOUT", "30s"), ("ETCDCTL_COMMAND_TIMEOUT", "30s")]);
    for (name, file) in [
        ("BACKUP_DIR", "backups"),
        ("ETCDCTL_CACERT", "ca.crt"),
        ("ETCDCTL_CERT", "clients/backup.crt"),
        ("ETCDCTL_KEY", "clients/backup.key"),
    ] {
        command.env(name, users.certs.path(file));
    }
    CommandOutput::of(&command.output().unwrap())
}
