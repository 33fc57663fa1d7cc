//! `etcdctl undo`.

mod namespace;
mod older;
mod relay;
mod repeated;

use std::collections::BTreeMap;
use std::process::Command;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{run, run_with};
use crate::support::cluster::requests::put;
use crate::support::cluster::{Cluster, Plan};
use crate::support::command::{CommandOutput, TIMEOUTS, bare_etcdctl};
use crate::support::process::Process;
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::terminal::Terminal;

/// `etcdctl` for one cluster.
struct Tool {
    endpoints: String,
    flags: Vec<String>,
}

impl Tool {
    fn of(server: &Server) -> Self {
        Self::at(server.address().to_owned())
    }

    fn at(endpoints: String) -> Self {
        let flags = TIMEOUTS.map(String::from).into();
        Self { endpoints, flags }
    }

    fn command(&self) -> Command {
        let mut command = bare_etcdctl(&self.endpoints);
        command.args(&self.flags);
        command
    }

    /// Runs a command whose words are separated by spaces.
    fn run(&self, line: &str) -> CommandOutput {
        run(self.command().args(line.split(' ')))
    }

    fn ok(&self, line: &str) -> String {
        let ended = self.run(line);
        assert_eq!(ended.code, Some(0), "{line}: {ended:?}");
        ended.stdout
    }

    fn refused(&self, line: &str, code: i32, text: &str) -> CommandOutput {
        let ended = self.run(line);
        assert!(ended.code == Some(code) && ended.stderr.contains(text), "{line}: {ended:?}");
        ended
    }

    /// Runs an undo that must fail because it has nothing to do, and returns its preview.
    fn restores_nothing(&self, line: &str) -> String {
        let revision = self.revision();
        let ended = self.refused(line, 1, "nothing was restored");
        assert_eq!(self.revision(), revision, "{line}: {ended:?}");
        ended.stdout
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} -w json"))).unwrap()
    }

    /// Makes the writes in one revision, and returns it.
    fn txn(&self, writes: &[impl AsRef<str>]) -> i64 {
        let writes: Vec<&str> = writes.iter().map(AsRef::as_ref).collect();
        let ended = run_with(self.command().arg("txn"), &format!("\n{}\n\n\n", writes.join("\n")));
        assert!(ended.stdout.starts_with("SUCCESS"), "{ended:?}");
        self.revision()
    }

    fn revision(&self) -> i64 {
        self.json("get /p/")["header"]["revision"].as_i64().unwrap()
    }

    fn grant(&self) -> String {
        self.ok("lease grant 3600").split(' ').nth(1).unwrap().to_owned()
    }

    /// The values and leases of the keys below `/p/`.
    fn state(&self) -> BTreeMap<String, (String, i64)> {
        let text = |field: &Value| {
            String::from_utf8(STANDARD.decode(field.as_str().unwrap_or_default()).unwrap()).unwrap()
        };
        let lease = |pair: &Value| pair["lease"].as_i64().unwrap_or_default();
        let response = self.json("get /p/ --prefix");
        let pairs = response["kvs"].as_array().into_iter().flatten();
        pairs.map(|pair| (text(&pair["key"]), (text(&pair["value"]), lease(pair)))).collect()
    }

    /// `key=value` of the keys below `/p/`, without that prefix.
    fn values(&self) -> String {
        let pair = |(key, (value, _)): (String, (String, i64))| format!("{}={value}", &key[3..]);
        self.state().into_iter().map(pair).collect::<Vec<_>>().join(" ")
    }

    /// Starts `undo /p/` on a terminal, and waits for its question.
    fn preview(&self, server: &Server, flags: &str) -> Terminal {
        let program = Kind::Ours.program("etcdctl");
        let line =
            format!("'{}' --endpoints={} undo /p/ {flags}", program.display(), self.endpoints);
        let mut terminal = Terminal::start(&line, server.home());
        terminal.wait("[y/N] ");
        terminal
    }
}

fn ours() -> (Server, Tool) {
    let server = Server::start(&Kind::Ours);
    let tool = Tool::of(&server);
    (server, tool)
}

fn undo_a_deletion(tool: &Tool) {
    tool.refused("undo /p/ --yes", 1, "no key with this prefix was ever deleted");
    tool.txn(&["put /p/old 1", "put /p/a 1", "put /p/b 2", r#"put "/p/c\n\x1b" 3"#, "put /q 1"]);
    tool.ok("put /p/d 4");
    tool.ok("del /p/old");
    tool.ok("put /p/old 2");
    let before = tool.state();
    let deletion = tool.txn(&["del /p/ --prefix"]);
    tool.txn(&["put /p/new 5", "del /q"]);

    let preview = format!(
        "Undo of revision {deletion}, the newest deletion for the prefix \"/p/\"\nRecreate 5 keys:\n  \
         \"/p/a\"\n  \"/p/b\"\n  \"/p/c\\n\\x1b\"\n  \"/p/d\"\n  \"/p/old\"\n"
    );
    assert_eq!(tool.ok("undo /p/ --dry-run --yes"), preview);
    assert_eq!(tool.refused("undo /p/", 128, "pass --yes").stdout, preview);
    assert_eq!(tool.revision(), deletion + 1);

    assert_eq!(tool.ok("undo /p/ --yes"), preview + "Changed 5 keys.\n");
    let mut after = tool.state();
    assert_eq!(after.remove("/p/new"), Some(("5".to_owned(), 0)));
    assert_eq!(after, before);
    assert_eq!(tool.ok("get /q"), "");
    assert!(tool.restores_nothing("undo /p/").ends_with("\nNothing to change.\n"));
}

fn undo_to_a_revision(tool: &Tool) {
    tool.ok("del /p/ --prefix");
    let target = tool.txn(&["put /p/a 1", "put /p/b 1", "put /p/c 1", "put /p/same 1"]);
    tool.txn(&["del /p/a", "put /p/b 2", "del /p/c", "put /p/d 2", "put /p/same 1"]);
    tool.ok("put /p/c 3");
    let line = format!("undo /p/ --to-revision={target} --yes");
    let ended =
        tool.refused(&format!("{line} -w json"), 1, "did not revert 1 key because of conflicts");
    let lines: Vec<Value> = ended.stdout.lines().map(|line| line.parse().unwrap()).collect();
    for (list, key) in [("recreate", "a"), ("revert", "b"), ("conflicts", "c"), ("delete", "d")] {
        assert_eq!(lines[0]["plan"][list], json!([STANDARD.encode(format!("/p/{key}"))]), "{list}");
    }
    assert_eq!(lines[0]["plan"]["revision"], target);
    assert_eq!(lines[1]["result"]["changed"], 3);
    assert_eq!(tool.values(), "a=1 b=1 c=3 same=1");
    let forced = tool.ok(&format!("{line} --force"));
    assert!(forced.contains("overwrite 1 key in conflict:\n  \"/p/c\"\n"), "{forced}");
    assert_eq!(tool.values(), "a=1 b=1 c=1 same=1");
}

/// The server takes at most 50 operations and 40,000 bytes.
fn undo_within_limits(kind: &Kind) {
    let limits = ["--max-txn-ops=50", "--max-request-bytes=40000"];
    let server = Server::start_with(kind, "http", &limits);
    let tool = Tool::of(&server);
    for part in 0..4 {
        tool.txn(&(0..50).map(|key| format!("put /p/{part}/{key} v")).collect::<Vec<_>>());
        tool.ok(&format!("put /p/large/{part} {}", "v".repeat(30_000)));
    }
    let before = tool.state();
    let deletion = tool.txn(&["del /p/ --prefix"]);
    assert!(tool.ok("undo /p/ --yes").ends_with("Changed 204 keys.\n"));
    assert_eq!(tool.state(), before);
    // Both states are read in several pages.
    tool.txn(&["put /p/0/0 w", "put /p/3/9 w", "put /p/z w"]);
    let line = format!("undo /p/ --yes --force --to-revision={}", deletion - 1);
    assert!(tool.ok(&line).ends_with("Changed 3 keys.\n"));
    assert_eq!(tool.state(), before);
}

fn undo_after_compactions(tool: &Tool) {
    let target = tool.txn(&["put /p/a 1", "put /p/b 1"]);
    let deletion = tool.txn(&["del /p/a"]);
    tool.ok("put /p/b 2");
    tool.ok(&format!("compaction {target}"));
    assert!(tool.ok("undo /p/ --dry-run").contains("Recreate 1 key:\n  \"/p/a\"\n"));
    tool.ok(&format!("undo /p/ --dry-run --deletion={deletion}"));
    tool.ok(&format!("compaction {deletion}"));
    tool.refused(&format!("undo /p/ --yes --deletion={deletion}"), 1, "pass --archive");
    tool.refused("undo /p/ --yes", 1, &format!("was deleted after revision {deletion},"));
    tool.refused(&format!("undo /p/ --yes --to-revision={target}"), 1, "pass --archive");
    assert_eq!(tool.revision(), deletion + 1);
}

fn undo_on_live_leases(tool: &Tool) {
    tool.ok("del /p/ --prefix");
    let old = tool.grant();
    let new = tool.grant();
    for key in ["detached", "kept", "passed", "released"] {
        tool.ok(&format!("put /p/{key} 1 --lease={old}"));
    }
    let target = tool.txn(&["put /p/attached 1"]);
    let before = tool.state();
    tool.ok("del /p/released");
    tool.refused("undo /p/ --yes", 1, "did not revert 1 key");
    tool.ok("put /p/detached 2");
    for (key, lease) in [("attached", &new), ("kept", &old), ("passed", &new), ("taken", &new)] {
        tool.ok(&format!("put /p/{key} 2 --lease={lease}"));
    }
    let line = format!("undo /p/ --yes --to-revision={target}");
    tool.refused(&line, 1, "did not revert 5 keys");
    assert_eq!(tool.values(), "attached=2 detached=2 kept=1 passed=2 taken=2");
    assert!(tool.ok(&format!("{line} --force")).contains("overwrite 5 keys in conflict"));
    assert_eq!(tool.state(), before);
}

#[test]
fn a_deleted_prefix_comes_back_with_one_command() {
    let (_server, tool) = ours();
    undo_a_deletion(&tool);
}

#[test]
fn a_prefix_goes_back_to_a_revision_except_for_conflicts() {
    let (_server, tool) = ours();
    undo_to_a_revision(&tool);
}

#[test]
fn keys_of_separate_revisions_return_in_separate_revisions_and_the_oldest_first() {
    let (_server, tool) = ours();
    for line in ["put /p/owner large", "put /p/child v", "put /p/owner larger"] {
        tool.ok(line);
    }
    let target = tool.txn(&["put /p/a v", "put /p/b v"]);
    for flags in [String::new(), format!(" --to-revision={target}")] {
        let deletion = tool.txn(&["del /p/ --prefix"]);
        tool.ok(&format!("undo /p/ --yes{flags}"));
        let revisions = ["owner", "child", "a", "b"].map(|key| {
            tool.json(&format!("get /p/{key}"))["kvs"][0]["mod_revision"].as_i64().unwrap()
                - deletion
        });
        assert_eq!(revisions, [1, 2, 3, 3], "{flags}");
    }
}

#[test]
fn transactions_stay_within_the_limits_of_the_server() {
    undo_within_limits(&Kind::Ours);
}

#[test]
fn what_is_compacted_is_refused_without_an_archive() {
    let (_server, tool) = ours();
    undo_after_compactions(&tool);
}

#[test]
#[ignore = "needs real etcd"]
fn undo_works_on_real_etcd() {
    for kind in [reference::folder(), reference::newest()].map(Kind::Reference) {
        let server = Server::start_with(&kind, "http", &[]);
        let tool = Tool::of(&server);
        undo_a_deletion(&tool);
        undo_to_a_revision(&tool);
        undo_after_compactions(&tool);
        undo_on_live_leases(&tool);
        repeated::undo_twice(&tool);
        older::undo_three_deletions(&tool);
        undo_within_limits(&kind);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn undo_needs_only_the_prefix_in_the_production_profile() {
    // A long election timeout: the test's own writes are not retried.
    let cluster = Cluster::start(Plan::production().paced(100, 5_000)).await;
    let urls: Vec<String> = cluster.members.iter().map(|one| one.client_url()).collect();
    let mut tool = Tool::at(urls.join(","));
    tool.flags.extend(cluster.client_flags());
    tool.ok("role add p");
    tool.ok("role grant-permission p readwrite /p/ --prefix");
    tool.ok("user add p:password");
    tool.ok("user grant-role p p");
    tool.txn(&["put /p/a 1", "put /p/b 2"]);
    tool.ok(&format!("put /p/c 3 --lease={}", tool.grant()));
    let before = tool.state();
    tool.ok("del /p/ --prefix");
    tool.flags.push("--user=p:password".to_owned());
    assert!(
        tool.refused("undo /p/ --yes", 1, "did not revert 1 key")
            .stdout
            .ends_with("Changed 2 keys.\n")
    );
    assert!(tool.ok("undo /p/ --yes --force").ends_with("Changed 1 key.\n"));
    assert_eq!(tool.state(), before);
    tool.refused("undo /q/ --yes", 1, "permission denied");

    // A lock is taken after a mistake that fills the quota; the user is held to that quota.
    let user = tool.flags.pop().unwrap();
    tool.ok(&format!("put /p/a {}", "v".repeat(600)));
    tool.ok("limit set prefix /p/ --quota=1000");
    tool.flags.push(user);
    let target = tool.revision();
    tool.txn(&["del /p/a".to_owned(), format!("put /p/z {}", "v".repeat(600))]);
    let mut holder = Process::start(tool.command().args(["lock", "/p/lock", "--ttl=600"]));
    holder.wait_line("the lock", |line| line.starts_with("/p/lock/").then_some(()));
    assert!(tool.ok("undo /p/ --yes").ends_with("Changed 2 keys.\n"));
    let undone = tool.revision();
    assert!(tool.restores_nothing("undo /p/ --yes").ends_with("Nothing to change.\n"));
    tool.refused(&format!("undo /p/ --yes --to-revision={target}"), 1, "did not revert 1 key");
    assert_eq!(tool.revision(), undone);
}

#[test]
fn the_whole_revision_of_a_deletion_is_reverted_unless_written_since() {
    let (_server, tool) = ours();
    tool.txn(&["put /p/a 1", "put /p/b 1", "put /p/c 1", "put /p/d 1", "put /p/bb 1"]);
    tool.txn(&["del /p/a", "del /p/b", "put /p/c 2", "put /p/d 2", "put /p/e 2"]);
    tool.txn(&["put /p/b 3", "put /p/bb 3", "put /p/d 3"]);
    let out = tool.refused("undo /p/ --yes", 1, "did not revert 2 keys").stdout;
    assert!(out.contains("(see --force):\n  \"/p/b\"\n  \"/p/d\"\nChanged 3 keys.\n"), "{out}");
    assert_eq!(tool.values(), "a=1 b=3 bb=3 c=1 d=3");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deletion_is_found_far_back_in_the_history() {
    let cluster = Cluster::start(Plan::of(1)).await;
    let tool = Tool::at(cluster.members[0].client_address());
    tool.txn(&["put /p/a 1", "put /p/b 1"]);
    tool.ok("del /p/a");
    tool.ok("del /p/b");
    let client = cluster.client(0);
    for _ in 0..11 {
        futures::future::join_all((0..100).map(|_| put(&client, "/p/c", "2"))).await;
    }
    let out = tool.ok("undo --all-keys --yes");
    assert_eq!(tool.values(), "b=1 c=2");
    older::run_printed(&out, 0, "");
    assert_eq!(tool.values(), "a=1 b=1 c=2");
}

#[test]
fn keys_whose_lease_has_ended_come_back_only_on_request() {
    let (_server, tool) = ours();
    let lease = tool.grant();
    tool.ok(&format!("put /p/a 1 --lease={lease}"));
    tool.ok(&format!("lease revoke {lease}"));
    tool.refused("undo /p/ --yes --force", 1, "(revision 3), pass --restore-expired");
    let out = tool.restores_nothing("undo /p/ --yes --force --deletion=3");
    assert!(out.contains("Leave 1 key whose lease has ended"), "{out}");
    assert_eq!(tool.values(), "");
    let out = tool.ok("undo /p/ --yes --restore-expired");
    assert!(out.contains("write 1 key without the lease"), "{out}");
    assert_eq!(tool.state()["/p/a"], ("1".to_owned(), 0));
    let out = tool.restores_nothing("undo /p/ --restore-expired");
    assert!(out.ends_with("\"/p/\"\nNothing to change.\n"), "{out}");
}

#[test]
fn a_terminal_gets_a_short_list_and_a_question() {
    let (server, tool) = ours();
    tool.txn(&(10..40).map(|key| format!("put /p/{key} v")).collect::<Vec<_>>());
    tool.ok("del /p/ --prefix");
    let mut terminal = tool.preview(&server, "");
    terminal.type_line("");
    let (out, code) = terminal.end();
    assert!(out.contains("\"/p/29\"\r\n  and 10 more") && out.contains("Change 30 keys?"), "{out}");
    assert_eq!((code, tool.values().as_str()), (Some(1), ""));
    let mut terminal = tool.preview(&server, "");
    terminal.type_line("y");
    assert_eq!((terminal.end().1, tool.state().len()), (Some(0), 30));
}

#[test]
fn what_changes_after_the_preview_is_left_alone() {
    let (server, tool) = ours();
    let target = tool.txn(&["put /p/a 1", "put /p/b 1", "put /p/c 1"]);
    tool.txn(&["del /p/a", "put /p/b 2", "put /p/c 2", "put /p/d 2"]);
    let mut terminal = tool.preview(&server, &format!("--to-revision={target}"));
    tool.txn(&["put /p/a 3", "put /p/b 3", "put /p/d 3"]);
    terminal.type_line("y");
    let (out, code) = terminal.end();
    assert!(out.contains("did not revert 3 keys"), "{out}");
    assert_eq!((code, tool.values().as_str()), (Some(1), "a=3 b=3 c=1 d=3"));
}

#[test]
fn a_key_whose_lease_ends_after_the_preview_is_left_alone() {
    let (server, tool) = ours();
    let lease = tool.grant();
    tool.ok(&format!("put /p/leased 1 --lease={lease}"));
    tool.ok("put /p/a 1");
    tool.ok("del /p/ --prefix");
    let mut terminal = tool.preview(&server, "--force");
    tool.ok(&format!("lease revoke {lease}"));
    terminal.type_line("y");
    let (out, code) = terminal.end();
    assert!(out.contains("1 key whose lease has"), "{out}");
    assert_eq!((code, tool.values().as_str()), (Some(0), "a=1"));
}

#[test]
fn keys_on_live_leases_are_conflicts() {
    let (_server, tool) = ours();
    undo_on_live_leases(&tool);
}

#[test]
fn a_lock_keeps_its_holder() {
    let (_server, tool) = ours();
    let target = tool.txn(&["put /p/a 1"]);
    let mut holder = Process::start(tool.command().args(["lock", "/p/lock"]));
    holder.wait_line("the lock", |line| line.starts_with("/p/lock/").then_some(()));
    let held = tool.state();
    tool.refused(&format!("undo /p/ --to-revision={target} --yes"), 1, "did not revert 1 key");
    assert_eq!(tool.state(), held);
}

#[test]
fn a_transaction_that_timed_out_but_was_applied_is_no_conflict() {
    const VALUE: &str = "only-in-the-transaction";
    let (server, tool) = ours();
    tool.ok(&format!("put /p/a {VALUE}"));
    let deletion = tool.txn(&["del /p/a"]);
    let relay = relay::Relay::holding_responses_until_repeated(server.address(), VALUE);
    let relayed = Tool { endpoints: relay.address, flags: Vec::new() };
    assert!(relayed.ok("undo /p/ --yes").ends_with("Changed 1 key.\n"));
    assert_eq!((tool.values(), tool.revision()), (format!("a={VALUE}"), deletion + 1));
}

#[test]
fn bad_arguments_are_refused() {
    let (_server, tool) = ours();
    for (line, code, text) in [
        ("undo", 128, "either one prefix or --all-keys"),
        ("undo /p/ --all-keys", 128, "either one prefix or --all-keys"),
        ("undo  --yes", 128, "the prefix is empty"),
        ("undo /p/ --to-time=2020-01-01T00:00:00Z", 128, "--to-time needs --archive"),
        ("undo /p/ --to-revision=0", 128, "--to-revision"),
        ("undo /p/ --to-revision=9", 1, "the cluster is at revision 1"),
        ("undo /p/ --deletion=0", 128, "--deletion takes the revision"),
        ("undo /p/ --deletion=9", 1, "the cluster is at revision 1"),
        ("undo /p/ --deletion=2 --to-revision=1", 128, "cannot be combined"),
        ("undo /p/ --deletion=2 --kubernetes-namespace=a", 128, "cannot be combined"),
        ("undo /p/ --timeline=2", 128, "--timeline needs --archive"),
        ("undo /p/ -w table", 4, "not supported"),
    ] {
        tool.refused(line, code, text);
    }
}
