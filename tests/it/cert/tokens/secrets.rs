//! Tokens and keys stay out of logs, command lines and Git.

use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::process::ExitStatusExt as _;
use std::process::Command;

use crate::cert::CertDir;
use crate::cert::enrol::{join, serve, token};
use crate::cert::machines::assert_refused;
use crate::support::command::{CommandOutput, stdout_of};
use crate::support::process::{Process, restore_sigint};
use crate::support::pty::Pty;
use crate::support::server::Kind;
use crate::support::wait::eventually;

pub(in crate::cert) fn on_terminal(certs: &CertDir, words: &[&str]) -> Pty {
    let dir = format!("--pki-dir={}", certs.path("").display());
    let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).chain([dir]).collect();
    Pty::start(&Kind::Ours.program("etcd"), &words, &[])
}

#[test]
fn a_token_is_printed_once() {
    let certs = CertDir::ready();
    for format in ["--output=text", "--output=json"] {
        let created = certs.run(&["token", "create", "--role=client", "--name=app", format]).good();
        assert_eq!(created.stdout.matches("etcd1.").count(), 1, "{}", created.stdout);
        assert!(!created.stderr.contains("etcd1."), "{}", created.stderr);
    }
    let created = certs.run(&["token", "create", "--role=client", "--name=app"]).good();
    let revoked = certs.run(&["token", "revoke", created.stdout.trim()]).good();
    assert!(revoked.stdout.starts_with("revoked"), "{}", revoked.stdout);
    assert!(!revoked.stdout.contains("etcd1."), "{}", revoked.stdout);
}

#[test]
fn join_reads_standard_input_or_prompts_without_echo() {
    let certs = CertDir::ready();
    let issuer = serve(&certs, &[]);
    let text = token(&certs, &issuer, "client", "app", &["--uses=2"]);

    let piped = CertDir::new();
    assert_refused_usage(&piped.run(&["join"]), "standard input has no token");
    let input = fs::File::open(piped.home.write("token", format!("{text}\r\n"))).unwrap();
    CommandOutput::run(piped.home.command("etcd join --pki-dir=pki").stdin(input)).good();
    assert_eq!(piped.name_of("clients/app.crt"), "app");

    let typed = CertDir::new();
    let mut terminal = on_terminal(&typed, &["join"]);
    let (start, end) = text.split_at(72);
    terminal.wait_line(&["Paste the token"]);
    terminal.press(&format!("{start}\n"));
    terminal.wait_line(&["Paste the rest"]);
    terminal.press(&format!("{end}\n"));
    assert!(terminal.end().success() && terminal.is_restored());
    assert!(!terminal.output().contains(start) && !terminal.output().contains(end));
    assert_eq!(typed.name_of("clients/app.crt"), "app");

    restore_sigint();
    let mut terminal = on_terminal(&typed, &["rejoin", "-"]);
    terminal.wait_line(&["Paste the token"]);
    terminal.press("etcd1.\x03");
    assert_eq!(terminal.end().signal(), Some(2));
    assert!(terminal.is_restored());
}

fn assert_refused_usage(output: &CommandOutput, words: &str) {
    assert!(output.code == Some(2) && output.stderr.contains(words), "{output:?}");
}

#[test]
fn a_token_leaves_the_command_line_while_the_issuer_is_down() {
    let certs = CertDir::ready();
    let issuer = serve(&certs, &[]);
    // The tokens come first, because the issuer may be stopped while it has locked its directory.
    let joins = [("join", "client"), ("cert join", "member"), ("rejoin", "member")]
        .map(|(command, role)| (command, token(&certs, &issuer, role, "m2", &[])));
    issuer.process.signal("STOP");
    for (command, text) in joins {
        let new = CertDir::new();
        let line = format!("etcd {command} --pki-dir=pki --timeout=10m -- {text}");
        let mut waiting = Process::start(&mut new.home.command(&line));
        eventually("the new keys' directory", || new.path("").exists().then_some(()));
        let shown = ["cmdline", "environ"]
            .map(|file| fs::read_to_string(format!("/proc/{}/{file}", waiting.pid())).unwrap());
        assert!(shown[0].contains("join") && !shown.concat().contains("etcd1."), "{shown:?}");
        assert!(!waiting.has_ended());
    }
}

/// What `git add -A` stages in `certs.home` that has a private key or a token.
fn staged_secrets(certs: &CertDir) -> Vec<String> {
    let git = |words: &[&str]| {
        let mut git = Command::new("git");
        git.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
        stdout_of(git.current_dir(certs.home.dir()).args(words))
    };
    git(&["init", "--quiet"]);
    let untracked = git(&["ls-files", "--others", "--exclude-standard"]);
    assert!(untracked.contains("ca.crt"), "{untracked}");
    let is_secret = |name: &&str| {
        let text = fs::read_to_string(certs.home.path(name)).unwrap_or_default();
        text.contains("PRIVATE KEY") || text.contains("etcd1.")
    };
    untracked.lines().filter(is_secret).map(str::to_owned).collect()
}

#[test]
fn git_stages_no_key() {
    let certs = CertDir::ready();
    let issuer = serve(&certs, &[]);
    join(&certs.home.path("app"), &token(&certs, &issuer, "client", "app", &[]), &[]).good();
    fs::create_dir_all(certs.home.path("other-issuer")).unwrap();
    fs::create_dir(certs.home.path("project")).unwrap();
    let own = certs.home.write("project/.gitignore", "/target");
    for line in [
        "cert issue client app --pki-dir=pki --bundle=pem",
        "cert issue peer db2 --pki-dir=pki",
        "cert issue client job --pki-dir=pki --out=job",
        "cert csr client job --pki-dir=pki --out=request",
        "prepare db1=10.0.0.5 db2=10.0.0.6 --out=prepared",
        "cert init --pki-dir=other",
        "cert init --pki-dir=project",
        "cert init --pki-dir=project",
    ] {
        certs.home.ok(&format!("etcd {line}"));
    }
    assert_eq!(staged_secrets(&certs), [""; 0]);
    let rules = fs::read_to_string(own).unwrap();
    assert!(rules.starts_with("/target\n") && rules.matches("*.key\n").count() == 1, "{rules}");
}

#[test]
fn a_directory_of_an_earlier_release_gets_its_gitignore_but_a_link_is_not_followed() {
    let certs = CertDir::ready();
    let file = certs.path(".gitignore");
    for command in [&["init"][..], &["issue", "client", "app"]] {
        fs::remove_file(&file).unwrap();
        certs.run(command).good();
        assert_eq!(staged_secrets(&certs), [""; 0]);
    }
    let target = certs.home.write("target", "untouched");
    fs::remove_file(&file).unwrap();
    symlink(&target, &file).unwrap();
    certs.run(&["init"]).good();
    assert_eq!(fs::read_to_string(target).unwrap(), "untouched");
}

#[test]
fn a_revoked_administrator_needs_consent_and_is_issued_again_with_a_new_key() {
    let certs = CertDir::ready();
    let server = certs.server();
    certs.run(&["issue", "client", "admin", "--bundle=pem"]).good();
    let before = certs.contents();
    assert_refused(&certs.run(&["revoke", "admin"]), "Loss of access");
    assert_eq!(certs.contents(), before);

    let key = certs.read("clients/admin.key");
    let put = || {
        let mut etcdctl = certs.home.command("etcdctl put k v --command-timeout=2s");
        let endpoint = format!("--endpoints={}", server.url());
        CommandOutput::run(etcdctl.arg(endpoint).args(certs.client_flags("admin")))
    };
    certs.run(&["revoke", "admin", "--accept-loss=access"]).good();
    eventually("the advice", || put().stderr.contains("etcd cert issue").then_some(()));
    // The other members have an `admin` too.
    assert_refused(&certs.run(&["revoke", "admin"]), "every member's");
    certs.run(&["issue", "client", "admin"]).good();
    let new_key = certs.read("clients/admin.key");
    assert!(new_key != key && certs.read("clients/admin.pem").contains(&new_key));
    put().good();
    certs.run(&["issue", "client", "admin"]).good();
    assert_eq!(certs.read("clients/admin.key"), new_key);
}
