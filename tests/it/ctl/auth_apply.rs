//! `etcdctl auth apply` and `auth init`.

use std::fs;

use etcd::certs::Purpose;

use super::{run, run_with};
use crate::support::cluster::{Cluster, Plan};
use crate::support::command::{CommandOutput, TIMEOUTS, bare_etcdctl};
use crate::support::pki::{Pki, valid};
use crate::support::server::{Kind, Server};
use crate::support::terminal::Terminal;
use crate::support::wait::eventually;

const DONE: &str = "Users and roles match the file, and authentication is enabled\n";
const FIRST: &str = "roles:
  shop:
    - {prefix: app/, access: readwrite}
    - {key: motd, access: read}
  reader: [{prefix: '', access: read}]
users:
  alice: [shop, reader]
  bob: [root]
";
const SECOND: &str =
    r#"{"roles": {"shop": [{"key": "motd", "access": "write"}]}, "users": {"alice": ["shop"]}}"#;

/// An endpoint and the flags with which `etcdctl` connects to it.
struct Caller(String, Vec<String>);

impl Caller {
    fn run(&self, line: &str) -> CommandOutput {
        run(bare_etcdctl(&self.0).args(TIMEOUTS).args(&self.1).args(line.split(' ')))
    }

    fn out(&self, line: &str) -> String {
        let ended = self.run(line);
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
        ended.stdout
    }

    fn may(&self, line: &str) -> bool {
        let ended = self.run(line);
        assert!(ended.code == Some(0) || ended.stderr.contains("permission denied"), "{ended:?}");
        ended.code == Some(0)
    }

    fn apply(&self, text: &str) -> CommandOutput {
        self.apply_with(text, "--yes")
    }

    fn apply_deleting(&self, text: &str) -> CommandOutput {
        self.apply_with(text, "--accept-loss=access")
    }

    fn apply_with(&self, text: &str, flag: &str) -> CommandOutput {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, text).unwrap();
        self.run(&format!("auth apply {} {flag}", file.path().display()))
    }
}

/// A server with TLS, and root, alice and bob, who connect with their certificates.
fn with_certificates(kind: &Kind, names_users: bool) -> (Server, Pki, [Caller; 3]) {
    let pki = Pki::new();
    let flags = pki.server_flags();
    let mut flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    flags.retain(|flag| names_users || *flag != "--client-cert-auth");
    flags.push("--bcrypt-cost=4");
    let server = Server::start_with(kind, "https", &flags);
    let callers = ["root", "alice", "bob"].map(|name| {
        pki.issue(name, Purpose::Client, &[], valid());
        Caller(server.url(), pki.client_flags(name))
    });
    (server, pki, callers)
}

#[test]
fn users_and_roles_follow_the_file_and_those_made_by_hand_stay() {
    for kind in Kind::available() {
        let (_server, _pki, [root, alice, bob]) = with_certificates(&kind, true);
        root.out("user add carol:secret");
        let first = root.apply(FIRST);
        assert!(first.code == Some(0) && first.stdout.ends_with(DONE), "{first:?}");
        let lines = ["put app/a 1", "get other", "put motd 1", "put app0 1", "user list"];
        assert_eq!(lines.map(|line| alice.may(line)), [true, true, false, false, false]);
        assert!(bob.may("user list"));

        let status = root.out("auth status");
        assert_eq!(root.apply(FIRST).stdout, DONE);
        assert_eq!(root.out("auth status"), status);

        root.out("user grant-role carol reader");
        root.out("user grant-role root etcd:applied");
        assert!(root.apply_deleting(SECOND).stdout.ends_with(DONE));
        assert_eq!(lines.map(|line| alice.may(line)), [false, false, true, false, false]);
        assert!(!alice.may("get motd") && !bob.may("get other"));
        assert!(alice.may("--user=carol:secret get other"));

        assert_eq!(root.apply_deleting("users: {}").stdout, format!("User alice deleted\n{DONE}"));
        assert_eq!(root.out("user list"), "carol\nroot\n");
    }
}

#[test]
fn deleting_the_users_of_an_earlier_file_needs_consent() {
    let server = Server::start_with(&Kind::Ours, "http", &["--bcrypt-cost=4"]);
    let root = Caller(server.url(), vec!["--user=root:secret".to_owned()]);
    root.out("user add root:secret");
    let file = server.home().join("users.yaml");
    let apply = format!("auth apply {}", file.display());
    // A file that deletes nobody needs no flag.
    fs::write(&file, FIRST).unwrap();
    root.out(&apply);
    let status = root.out("auth status");

    fs::write(&file, "{roles: {other: []}, users: {carol: [other]}}").unwrap();
    for flag in ["", " --yes", " --dry-run", " --accept-loss=data"] {
        let refused = root.run(&format!("{apply}{flag}"));
        assert!(refused.code == Some(1) && refused.stdout.is_empty(), "{flag}: {refused:?}");
        for text in ["deleted: alice, bob.", "--accept-loss=access"] {
            assert!(refused.stderr.contains(text), "{flag}: {refused:?}");
        }
    }
    let preview = root.out(&format!("{apply} --dry-run --accept-loss=access"));
    assert!(preview.contains("delete the user alice"), "{preview}");
    let program = Kind::Ours.program("etcdctl");
    let line = format!("'{}' --endpoints={} {} {apply}", program.display(), root.0, root.1[0]);
    let respond = |response| {
        let mut terminal =
            Terminal::start(&format!("{line} {}", TIMEOUTS.join(" ")), server.home());
        terminal.wait("press Enter to stop:");
        terminal.type_line(response);
        terminal.end().1
    };
    assert_eq!(respond(""), Some(1));
    assert_eq!(root.out("auth status"), status);
    assert_eq!(respond("access"), Some(0));
    assert_eq!(root.out("user list"), "carol\nroot\n");
}

#[test]
fn passwords_follow_their_directory_and_equal_ones_are_not_set_again() {
    let server = Server::start_with(&Kind::Ours, "http", &["--bcrypt-cost=4"]);
    let dir = tempfile::tempdir().unwrap();
    let set = |user: &str, password: &str| fs::write(dir.path().join(user), password).unwrap();
    let caller = |login: &str| Caller(server.url(), vec![format!("--user={login}")]);
    let file = dir.path().join(".users.yaml");
    fs::write(&file, FIRST).unwrap();
    let apply = format!("auth apply {} --password-dir={}", file.display(), dir.path().display());
    let root = caller("root:one");
    set("root", "\r\n");
    assert!(root.run(&apply).stderr.contains("write a password"));
    set("root", "one");
    set("alice", "a");
    root.out("user add root --no-password");
    root.out("role add extra");
    root.out("user grant-role root extra");
    let first = root.run(&apply);
    assert!(first.code == Some(1) && first.stderr.contains("with --no-password"), "{first:?}");
    assert!(root.out("auth status").contains("Status: false"));
    assert_eq!(root.out("user get root"), "User: root\nRoles: extra root\n");
    for line in ["user delete root", "user add root:old", "user grant-role root extra"] {
        root.out(line);
    }
    assert_eq!(root.out(&apply), format!("Password of user root updated\n{DONE}"));
    assert_eq!(root.out("user get root"), "User: root\nRoles: extra root\n");
    assert!(caller("alice:a").may("put app/a 1"));
    let status = root.out("auth status");
    assert_eq!(root.out(&apply), DONE);
    assert_eq!(root.out("auth status"), status);

    for user in ["root", "alice", "bob"] {
        set(user, "two");
    }
    root.out(&apply);
    for login in ["root:two", "alice:two", "bob:two"] {
        assert!(caller(login).may("put app/a 1"));
    }
    assert!(caller("alice:a").run("get app/a").stderr.contains("authentication failed"));

    set("alice", "\u{feff}three \r\n");
    set("bob", "kept\r");
    let root = caller("root:two");
    root.out("user delete bob");
    root.out("user add bob:kept\r");
    let edited = root.run(&apply).good();
    assert!(edited.stderr.contains("alice ends with a space"), "{edited:?}");
    assert!(!edited.stdout.contains("Password of user bob"), "{edited:?}");
    assert!(caller("alice:three ").may("get app/a") && caller("bob:kept\r").may("get app/a"));
    set("carol", "c");
    assert!(caller("root:two").run(&apply).stderr.contains("listed under `users`"));
}

#[test]
fn root_is_never_locked_out() {
    let (_server, _pki, [root, alice, _]) = with_certificates(&Kind::Ours, false);
    let other = alice.apply(FIRST);
    assert!(other.code == Some(1) && other.stderr.contains("etcdctl user add root"), "{other:?}");
    assert_eq!(root.out("user list") + &root.out("role list"), "");

    let ignored = root.apply(FIRST);
    assert!(
        ignored.code == Some(1) && ignored.stderr.contains("--client-cert-auth"),
        "{ignored:?}"
    );
    assert!(root.out("auth status").contains("Status: false"));
    assert_eq!(root.out("user list"), "alice\nbob\n");

    root.out("user add root:secret");
    assert!(root.run("auth init").stderr.contains("authentication stays disabled"));
    assert_eq!(alice.apply_with(FIRST, "--accept-loss=access").stdout, DONE);
    assert!(alice.out("--user=root:secret auth status").contains("Status: true"));
}

#[test]
fn a_faulty_file_is_refused_with_its_line_before_any_change() {
    let server = Server::start(&Kind::Ours);
    let caller = Caller(server.url(), Vec::new());
    caller.out("user add root --no-password");
    let ended = caller.apply("roles:\n  a: []\nusers:\n  u: [a, b]");
    assert!(
        ended.code == Some(128) && ended.stderr.contains(":4: unknown role \"b\""),
        "{ended:?}"
    );
    assert_eq!(caller.out("role list"), "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_is_applied_in_the_production_profile() {
    let cluster = Cluster::start(Plan::production()).await;
    let follower = cluster.follower().await;
    let root = Caller(cluster.members[follower].client_url(), cluster.client_flags());
    let application = Caller(root.0.clone(), cluster.application_flags());
    // An election may interrupt any run.
    let succeeded = |ended: CommandOutput| (ended.code == Some(0)).then_some(ended.stdout);
    let out = |caller: &Caller, line: &str| eventually(line, || succeeded(caller.run(line)));
    let apply = |text: &str| eventually("the file is applied", || succeeded(root.apply(text)));
    let before = out(&root, "user list");
    apply(FIRST);
    assert_eq!(apply(FIRST), DONE);
    assert_eq!(out(&root, "user get alice"), "User: alice\nRoles: etcd:applied reader shop\n");
    eventually("the users are deleted", || succeeded(root.apply_deleting("users: {}")));
    assert_eq!(out(&root, "user list"), before);
    assert_eq!(out(&application, "put k v"), "OK\n");
}

#[test]
fn an_administrator_hands_over_to_another_with_one_file() {
    let (_server, _pki, [root, alice, bob]) = with_certificates(&Kind::Ours, true);
    // The caller sorts before both its successor and another administrator who goes.
    for (caller, login) in [(&alice, None), (&bob, Some("--user=alice:secret"))] {
        let flags = caller.1.iter().cloned().chain(login.map(str::to_owned));
        let caller = Caller(caller.0.clone(), flags.collect());
        for kept in ["", ", alice: []", ", carol: []", ", alice: [shop], carol: [shop]"] {
            root.run("user delete alice");
            root.out("user add alice:secret");
            let before = "{roles: {shop: []}, users: {alice: [root, shop], carol: [root]}}";
            assert!(root.apply_deleting(before).stdout.ends_with(DONE));
            let file = format!("{{roles: {{shop: []}}, users: {{bob: [root]{kept}}}}}");
            let mut ended = caller.apply(&file);
            let is_demoted = kept.contains("alice");
            if is_demoted || !kept.contains("carol") {
                assert!(ended.code == Some(1) && ended.stdout.is_empty(), "{file}: {ended:?}");
                let warns = ended.stderr.contains("Loss of access: this command logs in as alice");
                assert_eq!(warns, is_demoted, "{file}: {ended:?}");
                ended = caller.apply_deleting(&file);
            }
            assert!(ended.code == Some(0) && ended.stdout.ends_with(DONE), "{file}: {ended:?}");
            let left = if is_demoted { "" } else { "User alice deleted\n" };
            assert_eq!(bob.apply_deleting(&file).stdout, format!("{left}{DONE}"));
            assert_ne!(caller.run("user list").code, Some(0));
        }
    }
}

#[test]
fn init_makes_the_caller_an_administrator_and_nobody_else_under_another_ca() {
    let (_server, _pki, [_, alice, bob]) = with_certificates(&Kind::Ours, true);
    alice.out("user add etcd:enabling --no-password");
    assert_eq!(alice.run("auth init").good().stderr, "");
    assert_eq!(alice.out("user list"), "alice\nroot\n");
    assert!(!bob.may("get a"));
    assert_eq!(alice.out("auth init"), "Authentication is enabled\n");
    let preview = alice.apply_with("users: {bob: [root]}", "--dry-run").good().stdout;
    assert_eq!(preview, "The command would:\n  - add the user bob with the roles [root]\n");
    assert!(!bob.may("get a"));
}

#[test]
fn init_prompts_a_caller_without_a_login_for_the_password_of_root() {
    let server = Server::start_with(&Kind::Ours, "http", &["--bcrypt-cost=4"]);
    assert_eq!(run_with(&mut server.etcdctl("auth init"), "pw\ntypo\n").code, Some(128));
    run_with(&mut server.etcdctl("auth init"), "pw\npw\n").good();
    assert_eq!(run(&mut server.etcdctl("user list")).code, Some(1));
    assert_eq!(run(&mut server.etcdctl("user list --user=root:pw")).stdout, "root\n");
}
