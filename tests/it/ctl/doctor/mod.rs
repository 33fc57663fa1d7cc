//! `etcdctl doctor`. Each test causes conditions, waits for their findings, follows the advice, and
//! waits for the findings to go.

mod advice;
mod backups;
mod forced_start;
mod go_etcd;
mod machine;
mod members;
mod own_certificates;
mod peer_port;
mod security;
mod standby;
mod states;
mod storage;
mod truth;
mod worst_day;

use std::ffi::OsStr;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use serde_json::Value;

use super::{run, run_with};
use crate::support::cluster::Cluster;
use crate::support::command::CommandOutput;
use crate::support::home::Home;
use crate::support::process::install;
use crate::support::server::Kind;
use crate::support::wait::eventually;

/// Stands in for `systemctl` and `journalctl`. It records what it is to do and with which settings, and
/// leaves that to the test.
const SYSTEMD: &str = r#"#!/bin/sh
case $1 in
show) cat "$HOME/state" ;;
--unit=*) cat "$HOME/journal" ;;
*) echo "$*" >> "$HOME/calls"; cat "$HOME/etcd.conf" > "$HOME/loaded" 2>/dev/null || : ;;
esac
"#;

const SERVING: &str = "ActiveState=active\nSubState=running\nStatusText=serving\n";

/// An operator's shell, on a machine whose units are the files in its directory.
struct Operator {
    home: Home,
    variables: Vec<(String, String)>,
}

impl Operator {
    /// `flags` are those of the connection, as `--NAME=VALUE`.
    fn new(endpoint: &str, flags: &[String]) -> Self {
        let mut operator = Self { home: Home::new(), variables: Vec::new() };
        let script = operator.write("script", SYSTEMD);
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
        for name in ["systemctl", "journalctl"] {
            install(&script, &operator.path(name));
        }
        let home = operator.path("").display().to_string();
        let etcdctl = Kind::Ours.program("etcdctl");
        operator
            .set("PATH", &format!("{home}:{}:/usr/bin:/bin", etcdctl.parent().unwrap().display()));
        operator.set("HOME", &home);
        operator.set("SYSTEMD_UNIT_PATH", &home);
        operator.set("ETCDCTL_ENDPOINTS", endpoint);
        operator.set("ETCDCTL_COMMAND_TIMEOUT", "20s");
        for (name, value) in flags.iter().map(|flag| flag[2..].split_once('=').unwrap()) {
            operator.set(&format!("ETCDCTL_{}", name.to_uppercase()), value);
        }
        operator
    }

    fn of(cluster: &Cluster, member: usize) -> Self {
        Self::new(&cluster.members[member].client_url(), &cluster.client_flags())
    }

    /// On the machine of a member, whose service has the member's flags.
    fn beside(cluster: &Cluster, member: usize) -> Self {
        let operator = Self::of(cluster, member);
        let member = &cluster.members[member];
        let unit = format!(
            "[Service]\nWorkingDirectory={}\nEnvironmentFile=-{}\nExecStart=etcd {}\n",
            member.home().display(),
            operator.path("etcd.conf").display(),
            member.arguments(&[]).join(OsStr::new(" ")).display()
        );
        operator.write("etcd.service", &unit);
        operator.write("state", SERVING);
        operator
    }

    fn set(&mut self, name: &str, value: &str) {
        self.variables.push((name.to_owned(), value.to_owned()));
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path(name)
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        self.home.write(name, text)
    }

    fn shell(&self, line: &str) -> Command {
        let mut shell = Command::new("/bin/sh");
        shell
            .env_clear()
            .envs(self.variables.clone())
            .current_dir(self.home.dir())
            .args(["-c", line]);
        shell
    }

    fn run(&self, line: &str) -> CommandOutput {
        run(&mut self.shell(line))
    }

    /// Repeats a command until it succeeds, since an election may come in between. Returns its
    /// output.
    fn succeed(&self, line: &str) -> String {
        eventually(line, || {
            let ended = run_with(&mut self.shell(line), "secret\nsecret\n");
            (ended.code == Some(0)).then(|| ended.stdout.trim().to_owned()).or_else(|| {
                eprintln!("{line}: {ended:?}");
                None
            })
        })
    }

    /// Runs the advised command of a finding that contains `words`.
    fn follow(&self, finding: &Value, words: &str) {
        self.succeed(&advised(finding, words));
    }

    /// Follows advice for systemd, and checks that `call` has reached it.
    fn follow_to_systemd(&self, finding: &Value, words: &str, call: &str) {
        self.write("calls", "");
        self.follow(finding, words);
        let calls = fs::read_to_string(self.path("calls")).unwrap();
        assert_eq!(calls.lines().last(), Some(call));
    }

    fn report(&self) -> Value {
        let ended = self.run("etcdctl doctor -w json");
        let report: Value =
            serde_json::from_str(&ended.stdout).unwrap_or_else(|_| panic!("{ended:?}"));
        let code =
            ["ok", "warning", "critical", "unknown"].iter().position(|it| report["status"] == *it);
        assert_eq!(ended.code, code.map(|code| i32::try_from(code).unwrap()), "{ended:?}");
        assert!(!ended.stderr.contains("panicked"), "{ended:?}");
        eprintln!("{report}");
        report
    }

    fn until(&self, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        eventually(what, || Some(self.report()).filter(&holds))
    }

    /// Waits for a finding that contains `words`.
    fn finds(&self, id: &str, words: &str) -> Value {
        eventually(id, || finding(&self.report(), id, words))
    }

    /// Waits for a report on all members without these findings.
    fn loses(&self, ids: &[&str]) -> Value {
        self.until(&format!("the end of {ids:?}"), |report| {
            let gaps = report["not_checked"].to_string();
            let is_whole = report["members_may_fail"].is_u64()
                && !["in time", "cannot be read"].iter().any(|gap| gaps.contains(gap));
            is_whole && ids.iter().all(|id| finding(report, id, "").is_none())
        })
    }

    fn healthy(&self) -> Value {
        self.until("a healthy cluster", |report| report["status"] == "ok")
    }
}

fn finding(report: &Value, id: &str, words: &str) -> Option<Value> {
    let mut findings = report["findings"].as_array().unwrap().iter();
    findings.find(|finding| finding["id"] == id && finding.to_string().contains(words)).cloned()
}

fn advised(finding: &Value, words: &str) -> String {
    let remedies = finding["remedies"].as_array().unwrap().iter();
    let command =
        remedies.filter_map(|remedy| remedy["command"].as_str()).find(|it| it.contains(words));
    command.unwrap_or_else(|| panic!("no command with {words:?} in {finding}")).to_owned()
}

/// The kinds of a finding's remedies, in their order.
fn kinds(finding: &Value) -> Vec<&str> {
    finding["remedies"].as_array().unwrap().iter().filter_map(|it| it["kind"].as_str()).collect()
}

/// Runs a member under another name, so that doctor takes it for one of another machine.
fn as_if_remote() -> Vec<String> {
    ["/bin/bash", "-c", r#"exec -a member "$0" "$@""#].map(String::from).into()
}

fn assert_lacks(text: &impl ToString, words: &str) {
    let text = text.to_string();
    assert!(!text.contains(words), "{words:?} in {text}");
}

fn assert_has(text: &impl ToString, words: &str) {
    let text = text.to_string();
    assert!(text.contains(words), "no {words:?} in {text}");
}
