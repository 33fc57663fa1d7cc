//! `lock` and `elect` fail as soon as they no longer hold their key.

use std::path::Path;

use super::run;
use crate::support::process::Process;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

fn as_root(server: &Server, line: &str) {
    run(&mut server.etcdctl(&format!("--user=root:pw {line}"))).good();
}

/// Starts `words` as alice, and returns it with the key that it holds.
fn hold(server: &Server, words: &[&str]) -> (Process, String) {
    let mut holder = Process::start(server.etcdctl("--user=alice:pw").args(words));
    let key = holder.wait_line("the key", |line| line.starts_with("l/").then(|| line.to_owned()));
    (holder, key)
}

fn is_running(pid: &str) -> bool {
    let stat = std::fs::read_to_string(Path::new("/proc").join(pid).join("stat"));
    stat.is_ok_and(|stat| !stat.contains(") Z "))
}

fn server_with_alice() -> Server {
    let server = Server::start_with(&Kind::Ours, "http", &["--bcrypt-cost=4"]);
    for line in [
        "user add root:pw",
        "user add alice:pw",
        "role add locker",
        "role grant-permission locker --prefix readwrite l/",
        "user grant-role alice locker",
        "auth enable",
    ] {
        run(&mut server.etcdctl(line)).good();
    }
    server
}

#[test]
fn a_lost_lock_or_leadership_is_a_failure_and_ends_the_command() {
    // The shell does not pass a signal on to its child.
    let script = "sleep 600 & echo child $!; echo $ETCD_LOCK_KEY; wait";
    let server = server_with_alice();
    for words in [
        &["lock", "l", "--ttl=600"][..],
        &["lock", "l", "--ttl=600", "--", "/bin/sh", "-c", script],
        &["elect", "l", "me"],
    ] {
        for (cause, error) in [
            ("lease revoke LEASE", "session expired"),
            ("del l/LEASE", "was lost: its key was deleted"),
            ("user revoke-role alice locker", "was lost: etcdserver: permission denied"),
        ] {
            let (mut holder, key) = hold(&server, words);
            as_root(&server, &cause.replace("LEASE", &key["l/".len()..]));
            let code = holder.wait_end().code();
            let output = holder.output();
            let has_error =
                output.iter().any(|line| line.starts_with("Error") && line.ends_with(error));
            assert!(code == Some(1) && has_error, "{words:?} after {cause}: {code:?} {output:?}");
            let child = output.iter().find_map(|line| line.strip_prefix("child "));
            assert_eq!(child.map(is_running), words.contains(&script).then_some(false));
        }
        as_root(&server, "del --prefix l/");
        as_root(&server, "user grant-role alice locker");
    }
}

#[test]
fn a_command_that_ignores_sigterm_is_killed() {
    let script = "trap '' TERM; sleep 600 & echo child $!; echo $ETCD_LOCK_KEY; wait";
    let server = server_with_alice();
    let (mut holder, key) = hold(&server, &["lock", "l", "--", "/bin/sh", "-c", script]);
    let child =
        holder.wait_line("the child", |line| line.strip_prefix("child ").map(str::to_owned));
    as_root(&server, &format!("del {key}"));
    assert_eq!(holder.wait_end().code(), Some(1), "{:?}", holder.output());
    eventually("the end of the child", || (!is_running(&child)).then_some(()));
}

#[test]
fn a_command_that_ends_while_etcdctl_is_paused_fails_if_the_lock_is_gone() {
    let server = server_with_alice();
    let done = server.home().join("done");
    let script = format!(
        "echo shell $$; echo $ETCD_LOCK_KEY; until [ -e {} ]; do sleep 0.05; done",
        done.display()
    );
    let (mut holder, key) =
        hold(&server, &["lock", "l", "--ttl=600", "--", "/bin/sh", "-c", &script]);
    let shell =
        holder.wait_line("the shell", |line| line.strip_prefix("shell ").map(str::to_owned));
    holder.signal("STOP");
    as_root(&server, &format!("del {key}"));
    std::fs::write(done, "").unwrap();
    eventually("the end of the command", || (!is_running(&shell)).then_some(()));
    holder.signal("CONT");
    assert_eq!(holder.wait_end().code(), Some(1), "{:?}", holder.output());
}
