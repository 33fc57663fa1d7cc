//! The help and the JSON output of the `etcd cert` commands.

use crate::cert::CertDir;
use crate::cert::enrol::{join, serve, token};
use crate::support::command::CommandOutput;
use etcd::types::clock::unix_time;

#[test]
fn every_command_has_help() {
    let run = |words: &[&str]| {
        let output = std::process::Command::new(crate::support::server::Kind::Ours.program("etcd"))
            .arg("cert")
            .args(words)
            .output()
            .unwrap();
        CommandOutput::of(&output)
    };
    let overview = run(&["--help"]).good().stdout;
    for name in [
        "init",
        "serve",
        "token",
        "join",
        "issue",
        "status",
        "verify",
        "csr",
        "sign",
        "renew",
        "rotate-ca",
        "revoke",
        "export-trust",
    ] {
        assert!(overview.contains(&format!("\n  {name}")), "{overview}");
        let help = run(&[name, "--help"]).good().stdout;
        assert!(help.contains("Example:") && help.contains("--output"), "{help}");
        assert_eq!(run(&["help", name]).stdout, help);
    }
    assert_eq!(run(&["help", "--help"]).good().stdout, overview);
    assert_eq!(run(&[]).code, Some(2));
    let unknown = run(&["rotate"]);
    assert_eq!(unknown.code, Some(2));
    assert!(unknown.stderr.contains("commands are init, serve"), "{}", unknown.stderr);
}

#[test]
fn every_command_has_json_output() {
    let certs = CertDir::ready();
    let node = CertDir::new();
    let issuer = serve(&certs, &[]);
    let csr = node.path("server.csr").display().to_string();
    let pair = ["verify", "--pair", "pki/server.crt", "pki/server.key"];
    let create = ["token", "create", "--role=client", "--name=app2"];
    for (at, words, printed) in [
        (&certs, &["init"][..], "flags"),
        (&certs, &["issue", "client", "app"], "files"),
        (&certs, &["issue", "server", "db2"], "next"),
        (&node, &["csr", "server", "db3"], "names"),
        (&certs, &["sign", "server", &csr], "serial"),
        (&certs, &["status"], "certificates"),
        (&certs, &["status", "--endpoints", &issuer.url], "state"),
        (&certs, &pair, "checks"),
        (&certs, &["verify", &issuer.url, "--server-name=localhost"], "checks"),
        (&certs, &create, "token"),
        (&certs, &["token", "list"], "tokens"),
        (&certs, &["renew"], "files"),
        (&certs, &["rotate-ca", "status"], "phase"),
        (&certs, &["rotate-ca", "finish"], "generation"),
        (&certs, &["rotate-ca", "abort"], "next"),
        (&certs, &["revoke", "app"], "revoked"),
        (&certs, &["export-trust"], "sha256"),
        // The next steps, which these commands print on standard error, are in the JSON too.
        (&certs, &create, "next"),
        (&certs, &["export-trust"], "next"),
    ] {
        let result = at.run(&[words, &["--output=json"]].concat());
        assert_eq!(result.code, Some(0), "{words:?}: {}{}", result.stdout, result.stderr);
        assert!(!result.json()[printed].is_null(), "{words:?} has no {printed}: {}", result.stdout);
    }
    let made = certs.run(&[&create[..], &["--output=json"]].concat()).good().json();
    let left = made["expires"].as_i64().unwrap() - unix_time().as_secs().cast_signed();
    assert!((1700..=1800).contains(&left), "{left} seconds are not half an hour");
    let text = token(&certs, &issuer, "client", "app3", &[]);
    let joined = join(&certs.home.path("app3"), &text, &["--output=json"]).good();
    assert_eq!(joined.json()["name"], "app3");
    let tokens = certs.run(&["token", "list", "--output=json"]).good().json();
    let id = tokens["tokens"][0]["id"].as_str().unwrap().to_owned();
    for changed in [true, false] {
        let revoked = certs.run(&["token", "revoke", &id, "--output=json"]).good().json();
        assert_eq!(
            (&revoked["revoked"], &revoked["changed"]),
            (&id.as_str().into(), &changed.into())
        );
    }
    let tokens = certs.run(&["token", "list", "--output=json"]).good().json();
    assert_eq!(tokens["tokens"][0]["state"], "revoked");
    let renewed = ["renew", "--pki-dir=app3/pki", "--force", "--output=json"];
    assert_eq!(certs.run(&renewed).good().json()["changed"], true);
    assert!(certs.run(&renewed[..2]).good().stdout.contains("Nothing is due"));
}

#[test]
fn errors_have_json_output() {
    let certs = CertDir::ready();
    let refused = certs.run(&["init", "--heartbeat-interval=0", "--output=json"]).json();
    let error = refused["error"].as_str().unwrap();
    assert!(error.starts_with("--heartbeat-interval must be"), "{error}");
    for words in [
        &["issue", "robot", "x"][..],
        &["revoke", "nobody"],
        &["token", "revoke", "00"],
        &["join", "nothing"],
        &["serve", "--listen=http://127.0.0.1:0"],
        &["status", "--bogus"],
        &["init", "--heartbeat-interval=0"],
        &["nothing"],
    ] {
        let result = certs.run(&[words, &["--output=json"]].concat());
        assert_ne!(result.code, Some(0), "{words:?}");
        let error = result.json()["error"].as_str().unwrap().to_owned();
        assert!(!error.is_empty() && result.stderr.contains(&error), "{words:?}");
    }
}
