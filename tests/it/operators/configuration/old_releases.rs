//! The settings of etcd 3.3 and 3.4.

use std::process::Command;

use super::Host;
use crate::support::command::CommandOutput;
use crate::support::pki::Pki;
use crate::support::reference;
use crate::support::server::{Kind, Server};

#[test]
#[ignore = "needs real etcd"]
fn every_flag_in_their_help_is_known_as_a_flag_and_as_a_variable() {
    let host = Host::new();
    for release in [reference::oldest()].into_iter().chain(reference::others()) {
        let help = CommandOutput::run(Command::new(release.join("etcd")).arg("--help"));
        let help = help.stdout + &help.stderr;
        let flags =
            help.lines().filter_map(|line| line.split_whitespace().next()?.strip_prefix("--"));
        let flags: Vec<&str> = flags.collect();
        assert!(flags.len() > 60, "{flags:?}");
        for flag in flags {
            let variable = format!("ETCD_{}", flag.to_uppercase().replace('-', "_"));
            let shown = host.etcd(&["config", "show", &format!("--{flag}=1")], &[(&variable, "1")]);
            for unknown in ["not defined", "unrecognized environment"] {
                assert!(!shown.stderr.contains(unknown), "{flag}: {}", shown.stderr);
            }
        }
    }
}

#[test]
fn a_replaced_setting_sets_its_successor() {
    let host = Host::new();
    for (old, value, new, expected) in [
        ("ca-file", "/a", "trusted-ca-file", "/a"),
        ("peer-ca-file", "/a", "peer-trusted-ca-file", "/a"),
        ("debug", "true", "log-level", "debug"),
        ("debug", "false", "log-level", "info"),
        ("log-output", "stdout", "log-outputs", "stdout"),
        ("log-package-levels", "etcdserver=WARNING,raft=E", "log-level", "warn"),
        ("logger", "capnslog", "log-format", "console"),
        ("experimental-backend-bbolt-freelist-type", "map", "backend-bbolt-freelist-type", "map"),
    ] {
        let variable = format!("ETCD_{}", old.to_uppercase().replace('-', "_"));
        for shown in [
            host.etcd(&["config", "show", &format!("--{old}={value}")], &[]),
            host.etcd(&["config", "show"], &[(&variable, value)]),
            host.show(format!("{old}: {value}"), &[]),
        ] {
            assert_eq!(shown.value(new), expected, "{old}");
        }
    }
    let both = host.etcd(&["config", "show", "--ca-file=/a", "--trusted-ca-file=/b"], &[]);
    both.assert(0, &["the CAs in /a: to keep trusting those CAs, append /a to /b"]);
}

#[test]
fn the_old_variable_for_the_ca_demands_client_certificates() {
    let pki = Pki::new();
    let [cert, key, ca] =
        ["server.crt", "server.key", "ca.crt"].map(|name| pki.file(name).display().to_string());
    let variables = [("ETCD_CERT_FILE", &*cert), ("ETCD_KEY_FILE", &key), ("ETCD_CA_FILE", &ca)];
    let mut server = Server::start_in(&Kind::Ours, "https", &[], &variables);
    let get = |flags: &[String], timeout: &str| {
        let mut command = Kind::Ours.command("etcdctl");
        command.args(["--endpoints", &server.url(), "get", "a"]).args(flags);
        CommandOutput::run(command.args(["--dial-timeout", timeout, "--command-timeout", timeout]))
            .code
    };
    assert_eq!(get(&pki.client_flags("client"), "60s"), Some(0));
    assert_eq!(get(&[format!("--cacert={ca}")], "2s"), Some(1));
    server
        .process
        .wait_line("the refusal", |line| line.contains("rejected connection").then_some(()));
}
