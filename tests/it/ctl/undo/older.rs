//! Expiries, older deletions, and an undo that restores nothing.

use std::process::Command;

use serde_json::{Value, json};

use super::{Tool, ours, run_with};
use crate::support::command::TIMEOUTS;
use crate::support::server::{Kind, Server};

fn printed_commands(preview: &str) -> Vec<&str> {
    preview.lines().map(str::trim).filter(|line| line.starts_with("etcdctl undo")).collect()
}

/// Pastes the printed command of this position into a shell without any settings for `etcdctl`.
pub(super) fn run_printed(preview: &str, position: usize, input: &str) -> String {
    let program = Kind::Ours.program("etcdctl");
    let line = printed_commands(preview)[position];
    let script = format!("etcdctl() {{ \"$0\" {} \"$@\"; }}; {line}", TIMEOUTS.join(" "));
    let mut shell = Command::new("/bin/bash");
    shell.env_clear().args(["-c", &script]).arg(program);
    run_with(&mut shell, input).good().stdout
}

fn expire(tool: &Tool, key: &str) {
    let lease = tool.grant();
    tool.ok(&format!("put {key} 1 --lease={lease}"));
    tool.ok(&format!("lease revoke {lease}"));
}

pub(super) fn undo_three_deletions(tool: &Tool) {
    tool.ok("del /p/ --prefix");
    tool.txn(&["put /p/a 1", "put /p/b/1 2", "put /p/b/2 2", "put /p/c 3"]);
    let first = tool.txn(&["del /p/a"]);
    expire(tool, "/p/worker");
    let second = tool.txn(&["del /p/b/ --prefix"]);
    let third = tool.txn(&["del /p/c"]);
    expire(tool, "/p/worker");
    expire(tool, "/p/lock");
    tool.ok("put /p/later 4");

    let plan = &tool.json("undo /p/ --dry-run")["plan"];
    assert_eq!([&plan["deletion"], &plan["skipped_expiries"]], [&json!(third), &json!(2)]);
    let older = &plan["older_deletions"];
    assert_eq!([&older[0]["revision"], &older[1]["revision"]], [second, first]);

    let out = tool.ok("undo /p/ --yes");
    assert!(out.contains("Skipped 2 newer deletions"), "{out}");
    assert!(out.contains(&format!("Revision {second} deleted \"/p/b/1\" and 1 more:")), "{out}");
    assert_eq!(tool.values(), "c=3 later=4");
    assert_eq!(printed_commands(&tool.restores_nothing("undo /p/ --yes")), printed_commands(&out));
    run_printed(&out, 1, "");
    assert_eq!(tool.values(), "a=1 c=3 later=4");
    run_printed(&out, 0, "");
    assert_eq!(tool.values(), "a=1 b/1=2 b/2=2 c=3 later=4");
    assert!(!tool.restores_nothing("undo /p/ --yes").contains("deleted \"/p/a\""));
    tool.refused(&format!("undo /p/ --deletion={}", first - 1), 1, "deleted no key");
    tool.refused(&format!("undo /p/c --deletion={first}"), 1, "deleted no key");
    let newest = tool.txn(&["put /q 1"]);
    tool.refused(&format!("undo /p/ --deletion={newest}"), 1, "deleted no key");
}

#[test]
fn expiries_are_skipped_and_each_older_deletion_comes_back_by_its_printed_command() {
    let (_server, tool) = ours();
    undo_three_deletions(&tool);
}

#[test]
fn an_undo_that_restores_nothing_fails() {
    let (_server, tool) = ours();
    let target = tool.txn(&["put /p/a 1"]);
    for flags in ["--yes", "--dry-run"] {
        tool.restores_nothing(&format!("undo /p/ --to-revision={target} {flags}"));
    }
    let out = tool.restores_nothing(&format!("undo /p/ --to-revision={target} --yes -w json"));
    let result: Value = out.lines().last().unwrap().parse().unwrap();
    assert_eq!(result["result"]["changed"], 0);

    // An expiry hides neither a compaction nor a conflict.
    tool.ok("del /p/a");
    tool.ok("put /p/a 2");
    let recreated = tool.revision();
    expire(&tool, "/p/worker");
    tool.refused("undo /p/ --dry-run", 1, "because of conflicts");
    tool.ok(&format!("compaction {recreated}"));
    tool.refused("undo /p/ --yes", 1, &format!("up to revision {recreated} has been compacted"));
}

#[test]
fn an_older_undo_does_not_revert_a_later_deletion() {
    let (_server, tool) = ours();
    tool.txn(&["put /p/a 1", "put /p/b 1"]);
    let deletion = tool.txn(&["del /p/a", "put /p/b 2"]);
    tool.ok("del /p/b");
    tool.refused(&format!("undo /p/ --yes --deletion={deletion}"), 1, "did not revert 1 key");
    assert_eq!(tool.values(), "a=1");
}

#[test]
fn a_long_list_of_older_deletions_continues_from_its_oldest() {
    let (_server, tool) = ours();
    // The shell and the parser of flags must both leave this prefix alone.
    tool.txn(&(1..=8).map(|key| format!("put -- -$a;{key} v")).collect::<Vec<_>>());
    for key in 1..=8 {
        tool.ok(&format!("del -- -$a;{key}"));
    }
    let out = tool.ok("undo --yes -- -$a;");
    assert!(printed_commands(&out).len() == 5 && out.contains("To list more"), "{out}");
    let out = run_printed(&out, 4, "");
    assert!(printed_commands(&out).len() == 2 && !out.contains("To list more"), "{out}");
    run_printed(&out, 1, "");
    assert_eq!(tool.ok("get --prefix --keys-only -- -$a;"), "-$a;1\n\n-$a;3\n\n-$a;8\n\n");
}

#[test]
fn a_printed_command_logs_in_as_the_same_user_and_shows_no_password() {
    let server = Server::start_with(&Kind::Ours, "http", &["--bcrypt-cost=4"]);
    let mut tool = Tool::of(&server);
    tool.txn(&["put /p/a 1", "put /p/b 2"]);
    for line in [
        "role add p",
        "role grant-permission p readwrite /p/ --prefix",
        "user add p:secret",
        "user grant-role p p",
        "user add root:root",
        "auth enable",
    ] {
        tool.ok(line);
    }
    tool.flags.push("--user=p:secret".to_owned());
    tool.ok("del /p/a");
    tool.ok("del /p/b");
    expire(&tool, "/p/worker");
    let out = tool.ok("undo /p/ --yes");
    assert!(!out.contains("secret"), "{out}");
    run_printed(&out, 0, "secret\n");
    assert_eq!(tool.values(), "a=1 b=2");
}
