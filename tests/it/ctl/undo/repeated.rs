//! The same undo again, also after a quota has interrupted it.

use serde_json::Value;

use super::{Tool, ours};
use crate::support::server::{Kind, Server};

/// Runs an undo twice, and returns the values after it. The second run must write nothing, and fail.
fn twice(tool: &Tool, flags: &str, code: i32) -> String {
    let line = format!("undo /p/ --yes {flags}");
    let first = tool.run(line.trim());
    let revision = tool.revision();
    let second = tool.run(line.trim());
    assert_eq!([first.code, second.code], [Some(code), Some(1)], "{first:?} {second:?}");
    assert!(second.stdout.contains(" to change.\n"), "{second:?}");
    assert_eq!(tool.revision(), revision, "{second:?}");
    tool.values()
}

/// Leaves only `a=1 b=1`, and returns that revision.
fn reset(tool: &Tool) -> i64 {
    tool.ok("del /p/ --prefix");
    tool.txn(&["put /p/a 1", "put /p/b 1"])
}

pub(super) fn undo_twice(tool: &Tool) {
    let rename = ["del /p/a", "put /p/b 2", "put /p/new 1"];
    reset(tool);
    // The mistake that is made again reverts its undo exactly.
    for _ in 0..2 {
        tool.txn(&rename);
        assert_eq!(twice(tool, "", 0), "a=1 b=1");
    }
    let flag = format!("--deletion={}", tool.revision());
    assert!(tool.restores_nothing("undo /p/").contains(&format!("pass {flag}.")));
    assert!(tool.ok(&format!("undo /p/ --dry-run {flag}")).contains("Delete 1 key:\n  \"/p/a\""));
    let preview: Value = tool.restores_nothing("undo /p/ --dry-run -w json").parse().unwrap();
    assert_eq!(preview["plan"]["undone_by"], tool.revision());
    tool.ok("put /p/new 3");
    assert_eq!(twice(tool, "--force", 1), "a=1 b=1 new=3");

    // Because of a conflict, this undo only deletes.
    reset(tool);
    tool.txn(&["del /p/a", "put /p/new 1"]);
    tool.ok("put /p/a 3");
    assert_eq!(twice(tool, "", 1), "a=3 b=1");
    assert_eq!(twice(tool, "--force", 0), "a=1 b=1");

    // So does this one, because of a lease that has ended.
    let lease = tool.grant();
    tool.ok(&format!("put /p/leased 1 --lease={lease}"));
    let deletion = tool.txn(&["del /p/leased", "put /p/new 1"]);
    tool.ok(&format!("lease revoke {lease}"));
    assert_eq!(twice(tool, &format!("--deletion={deletion}"), 0), "a=1 b=1");
    assert_eq!(twice(tool, "--restore-expired", 0), "a=1 b=1 leased=1");

    let target = reset(tool);
    tool.txn(&rename);
    assert_eq!(twice(tool, &format!("--to-revision={target}"), 0), "a=1 b=1");
}

#[test]
fn the_same_undo_changes_nothing_the_second_time() {
    let (_server, tool) = ours();
    undo_twice(&tool);
}

#[test]
fn the_deletion_of_a_renamed_key_is_not_taken_for_an_undo() {
    let (_server, tool) = ours();
    reset(&tool);
    tool.txn(&["del /p/a", "put /p/new 1"]);
    tool.ok("del /p/new");
    assert_eq!(twice(&tool, "", 0), "b=1 new=1");
}

#[test]
fn a_long_run_of_reversals_needs_a_target() {
    let (_server, tool) = ours();
    reset(&tool);
    for _ in 0..17 {
        tool.txn(&["del /p/a", "put /p/new 1"]);
        tool.txn(&["del /p/new", "put /p/a 1"]);
    }
    tool.refused("undo /p/ --yes", 1, "revert each other");
}

fn puts(name: &str, count: usize, bytes: usize) -> Vec<String> {
    (0..count).map(|key| format!("put /p/{name}/{key:03} {}", "v".repeat(bytes))).collect()
}

#[test]
fn an_interrupted_undo_goes_on_with_the_same_mistake() {
    // The undo writes 32 keys at a time, so its deletions could fill the first transaction.
    let server = Server::start_with(&Kind::Ours, "http", &["--max-txn-ops=50"]);
    let tool = Tool::of(&server);
    tool.txn(&puts("old", 50, 100));
    tool.txn(&puts("older", 50, 100));
    let before = tool.state();
    tool.txn(&[puts("new", 40, 1), vec!["del /p/old --prefix".to_owned()]].concat());
    tool.ok("limit set prefix /p/ --quota=1000");
    tool.refused("undo /p/ --yes", 1, "at least 32 of 140 keys changed");
    tool.ok("limit delete prefix /p/");
    twice(&tool, "", 0);
    assert_eq!(tool.state(), before);
}

#[test]
fn an_undo_succeeds_under_quotas_that_its_result_fits() {
    let (_server, tool) = ours();
    // Keys that grow come first by name, and fill more than one transaction.
    for (name, bytes) in [("a/1", 100), ("a/2", 100), ("z/1", 1)] {
        tool.txn(&puts(name, 100, bytes));
    }
    let target = tool.revision();
    let before = tool.state();
    tool.ok("del /p/a/ --prefix");
    tool.txn(&puts("z/1", 100, 100));
    tool.txn(&puts("z/2", 100, 90));
    tool.ok("limit set prefix /p/ --quota=23100");
    tool.ok("limit set prefix /p/a/ --quota=22000");
    twice(&tool, &format!("--to-revision={target}"), 0);
    assert_eq!(tool.state(), before);
}

#[test]
fn a_renamed_value_that_fills_its_quota_and_a_transaction_comes_back() {
    let (_server, tool) = ours();
    let value = "v".repeat(600_000);
    tool.txn(&[format!("put /p/a {value}")]);
    tool.ok("limit set prefix /p/ --quota=700000");
    tool.txn(&["del /p/a".to_owned(), format!("put /p/b {value}")]);
    assert!(twice(&tool, "", 0) == format!("a={value}"));
}
