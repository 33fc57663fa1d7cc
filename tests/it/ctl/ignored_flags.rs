//! The commands that etcd lacks obey each flag, or say that they do not.

use super::run;
use super::variables::{complete, offline, own_commands};
use crate::support::command::{CommandOutput, bare_etcdctl};
use crate::support::server::{Kind, Server};

fn is_reported(ended: &CommandOutput, flag: &str) -> bool {
    ended.stderr.contains(&format!("{flag} has no effect"))
}

#[test]
fn every_command_of_our_own_obeys_or_reports_the_flags_of_the_output() {
    let server = Server::start(&Kind::Ours);
    for tool in ["etcdctl", "etcdutl"] {
        for path in own_commands(tool, "") {
            let mut line = complete(tool, &path);
            line += match (tool, path.as_str()) {
                ("etcdutl", "du") => " file",
                (_, "auth apply") => " file",
                (_, "limit delete") => " user u",
                (_, "limit set") => " user u --requests=1",
                (_, "member replace") => " 1 --peer-urls=http://127.0.0.1:0",
                (_, "undo") => " k",
                _ => "",
            };
            if path == "encryption status" {
                line += &format!(" --data-dir={}", server.home().join("data").display());
            }
            if tool == "etcdctl" {
                line += &format!(" --endpoints={}", server.address());
                // This also shows that the program counts the command as its own.
                let ended = offline(tool, &format!("{line} --hex -w json"), None);
                assert!(is_reported(&ended, "--hex"), "{line}: {ended:?}");
            }
            let ended = offline(tool, &format!("{line} -w none"), None);
            let is_read =
                ["output format", "not \"none\""].iter().any(|text| ended.stderr.contains(text));
            assert!(is_read || is_reported(&ended, "--write-out"), "{line}: {ended:?}");
        }
    }
}

#[test]
fn a_flag_without_effect_in_this_form_of_a_command_is_reported() {
    let server = Server::start(&Kind::Ours);
    for (tool, line, flag) in [
        ("etcdctl", "undo k", "--hex"),
        ("etcdctl", "undo k", "--archive=a"),
        ("etcdctl", "undo k --to-revision=1", "--identity=i"),
        ("etcdctl", "follow --data-dir=d --drop-v2", "--v2-hidden=/_a"),
        ("etcdutl", "audit verify log", "--timeout=1s"),
        ("etcd", "cert init --if-needed", "--ttl=1d"),
        ("etcd", "cert token list", "--role=client"),
        ("etcd", "cert token create --role=client --name=a", "--san=b"),
        ("etcd", "cert verify --pair a b", "--server-name=c"),
        ("etcd", "cert status", "--timeout=1s"),
        ("etcd", "cert rotate-ca finish", "--ca-ttl=1y"),
        ("etcd", "cert rotate-ca status", "--timeout=1s"),
        ("etcd", "cert export-trust", "--force"),
    ] {
        let target = match tool {
            "etcdctl" => format!("--endpoints={}", server.address()),
            "etcd" => "--pki-dir=pki".to_owned(),
            _ => String::new(),
        };
        let ended = offline(tool, &format!("{line} {flag} {target}"), None);
        assert!(is_reported(&ended, flag.split('=').next().unwrap()), "{line}: {ended:?}");
    }
}

#[test]
fn settings_for_all_commands_get_a_warning_and_etcds_commands_stay_silent() {
    let server = Server::start(&Kind::Ours);
    let line = format!("archive keygen key -w simple --endpoints={}", server.address());
    let ended = offline("etcdctl", &line, Some(("ETCDCTL_HEX", "true")));
    assert_eq!(ended.code, Some(0), "{ended:?}");
    for name in ["--endpoints", "ETCDCTL_HEX"] {
        assert!(ended.stderr.contains(&format!("warning: {name} has no effect")), "{ended:?}");
    }
    for line in ["put k v --hex -w json", "version -w table", "ls --hex"] {
        let ended =
            run(bare_etcdctl(server.address()).arg("--command-timeout=1m").args(line.split(' ')));
        assert_eq!((ended.code, ended.stderr.as_str()), (Some(0), ""), "{line}");
    }
}
