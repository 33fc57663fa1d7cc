//! Shell completion and manual pages, which the programs generate from their commands.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::support::command::{err, out};
use crate::support::server::Kind;

/// The completions that bash offers for the last of `words`. The script is named after its program.
fn completed(script: &Path, words: &[&str]) -> Vec<String> {
    let program = script.file_stem().unwrap().display();
    let quoted: Vec<String> = words.iter().map(|word| format!("'{word}'")).collect();
    let command = format!(
        "source '{}'; COMP_WORDS=({program} {}); COMP_CWORD={}; _{program}; printf '%s\\n' \
         \"${{COMPREPLY[@]}}\"",
        script.display(),
        quoted.join(" "),
        words.len()
    );
    let output = Command::new("bash").args(["--norc", "-c", &command]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

#[test]
fn bash_completes_commands_flags_and_formats() {
    let home = tempfile::tempdir().unwrap();
    let script = home.path().join("etcdctl.bash");
    let output =
        Command::new(Kind::Ours.program("etcdctl")).args(["completion", "bash"]).output().unwrap();
    fs::write(&script, &output.stdout).unwrap();
    assert_eq!(completed(&script, &["mem"]), ["member"]);
    assert_eq!(
        completed(&script, &["member", ""]),
        ["add", "list", "promote", "remove", "replace", "update"]
    );
    assert_eq!(completed(&script, &["lease", "k"]), ["keep-alive"]);
    assert_eq!(completed(&script, &["lock", "--t"]), ["--ttl"]);
    assert_eq!(completed(&script, &["get", "--min"]), ["--min-create-rev", "--min-mod-rev"]);
    assert_eq!(completed(&script, &["--endpoints", "member", "memb"]), ["member"]);
    assert_eq!(
        completed(&script, &["--endpoints", "=", "x", "endpoint", "h"]),
        ["hashkv", "health"]
    );
    assert_eq!(completed(&script, &["--endpoints", "mem"]), Vec::<String>::new());
    assert_eq!(completed(&script, &["endpoint", "-w", "json", "he"]), ["health"]);
    assert_eq!(completed(&script, &["member", "add", "--lea"]), ["--learner"]);
    assert_eq!(completed(&script, &["get", "-w", "t"]), ["table"]);
    assert_eq!(completed(&script, &["get", "--write-out", "=", "j"]), ["json"]);
    assert_eq!(completed(&script, &["endpoint", "status", "--clus"]), ["--cluster"]);
    for shell in ["zsh", "fish"] {
        let output =
            Command::new(Kind::Ours.program("etcdctl")).args(["completion", shell]).output();
        let text = out(&output.unwrap());
        assert!(text.contains("grant-permission") && text.contains("snapshot"), "{shell}");
    }
}

#[test]
fn bash_completes_the_flags_and_subcommands_of_the_daemon() {
    let home = tempfile::tempdir().unwrap();
    let script = home.path().join("etcd.bash");
    let generate = |shell| {
        Command::new(Kind::Ours.program("etcd")).args(["completion", shell]).output().unwrap()
    };
    fs::write(&script, generate("bash").stdout).unwrap();
    let stem = home.path().join("etcd.b").display().to_string();
    for (words, expected) in [
        (
            &[""][..],
            &[
                "cert",
                "completion",
                "config",
                "discovery",
                "gateway",
                "grpc-proxy",
                "help",
                "init",
                "join",
                "leave",
                "preflight",
                "prepare",
                "recover",
                "rejoin",
                "reload",
            ][..],
        ),
        (&["config", ""], &["check", "set", "show", "unset"]),
        (&["cert", "se"], &["serve"]),
        (&["--compact-n"], &["--compact-near-quota"]),
        (&["init", "--dry"], &["--dry-run"]),
        (&["leave", "-w", ""], &["json", "text"]),
        (&["--data-d"], &["--data-dir"]),
        (&["--name", "ce"], &[]),
        (&["--config-file", &stem], &[script.to_str().unwrap()]),
        (&["cert", "re"], &["recover", "renew", "revoke"]),
        (&["cert", "issue", "client", "app", "--t"], &["--ttl"]),
        (&["cert", "issue", "--pki"], &["--pki-dir"]),
        (&["cert", "issue", "--data-d"], &[]),
        (&["cert", "init", "--data-d"], &["--data-dir"]),
        (&["cert", "init", "--pki"], &["--pki-dir"]),
        (&["config", "show", "--data-d"], &["--data-dir"]),
        (&["preflight", "--pi"], &["--pid"]),
        (&["gateway", "start", "--retry"], &["--retry-delay"]),
        (&["grpc-proxy", "start", "--names"], &["--namespace"]),
    ] {
        assert_eq!(completed(&script, words), expected, "{words:?}");
    }
    for shell in ["zsh", "fish"] {
        let text = out(&generate(shell));
        assert!(text.contains("rotate-ca") && text.contains("listen-peer-urls"), "{shell}");
    }
    assert_eq!(generate("bogus").status.code(), Some(1));
}

#[test]
fn manual_pages_are_written_for_every_program() {
    let home = tempfile::tempdir().unwrap();
    let program = Kind::Ours.program("etcdctl");
    let written = Command::new(&program).arg("man").arg(home.path()).status().unwrap();
    assert!(written.success());
    for name in ["etcd", "etcd-cert", "etcdctl", "etcdutl"] {
        let page = fs::read_to_string(home.path().join(format!("{name}.1"))).unwrap();
        assert!(page.starts_with(&format!(".TH {} 1 ", name.to_uppercase())), "{page}");
        assert!(page.contains(&format!(".SH NAME\n{name} \\- ")), "{name}");
    }
    let etcd = fs::read_to_string(home.path().join("etcd.1")).unwrap();
    assert!(etcd.contains("\n.TP\n\\-\\-listen\\-client\\-urls"), "every flag has its entry");
    let cert = fs::read_to_string(home.path().join("etcd-cert.1")).unwrap();
    for part in [".SS cert rotate\\-ca\n", "\\-\\-pki\\-dir=DIR\n", "\netcd cert token list\n"] {
        assert!(cert.contains(part), "{part}: {cert}");
    }
    let printed = Command::new(&program).arg("man").output().unwrap();
    assert_eq!(printed.stdout, fs::read(home.path().join("etcdctl.1")).unwrap());
    let nowhere = Command::new(&program).args(["man", "/nonexistent"]).output().unwrap();
    assert_eq!(nowhere.status.code(), Some(1));
    assert!(err(&nowhere).contains("/nonexistent/etcd.1"), "{}", err(&nowhere));
}

#[test]
fn a_command_typed_at_the_wrong_program_gets_a_hint_after_the_error_of_etcd() {
    let home = tempfile::tempdir().unwrap();
    let run = |program: &str, words: &[&str]| {
        Kind::Ours.command(program).current_dir(home.path()).args(words).output().unwrap()
    };
    let [etcd, etcdctl, etcdutl] = ["etcd", "etcdctl", "etcdutl"].map(|program| {
        let script = home.path().join(format!("{program}.bash"));
        fs::write(&script, run(program, &["completion", "bash"]).stdout).unwrap();
        (program, completed(&script, &[""]))
    });
    for ((typed_at, own), (owner, commands), error) in [
        (&etcd, &etcdctl, "is not a valid flag"),
        (&etcd, &etcdutl, "is not a valid flag"),
        (&etcdctl, &etcd, "unknown command"),
        (&etcdutl, &etcd, "unknown command"),
    ] {
        for command in commands.iter().filter(|command| !own.contains(command)) {
            let ended = run(typed_at, &[command]);
            let right = match command.as_str() {
                "version" => "`etcd --version`".to_owned(),
                _ => format!("`{owner} {command}`"),
            };
            assert_eq!(ended.status.code(), Some(1), "{typed_at} {command}");
            assert!(err(&ended).contains(error) && err(&ended).contains(&right), "{}", err(&ended));
        }
    }
}
