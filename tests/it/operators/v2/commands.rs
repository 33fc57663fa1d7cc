//! `ETCDCTL_API=2 etcdctl`. `transcript.txt` has shell lines behind `$ `, each with what real etcd 3.5 prints for it.

use std::process::{Command, Stdio};

use super::{etcdctl_v2, run_at, run_with};
use crate::support::cluster::address::reserve;
use crate::support::cluster::{Cluster, Plan, tls_flags};
use crate::support::command::text;
use crate::support::http::{post, request};
use crate::support::process::restore_sigint;
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

const TRANSCRIPT: &str = include_str!("transcript.txt");
/// `index` prints the index at which the node of a command was last changed.
const PRELUDE: &str = r#"
exec 2>&1
etcdctl() { timeout --foreground 120 "$PROGRAM" --timeout 60s --total-timeout 60s "$@"; }
index() { etcdctl -o extended "$@" | sed -n 's/^Modified-Index: //p'; }
"#;

/// Puts `N` for indexes and TTLs: the Go etcd uses up some indexes for itself, and time passes.
fn mask_numbers(text: &str) -> String {
    let mut masked = String::new();
    let mut rest = text;
    while let Some(next) = rest.chars().next() {
        let before = ["[", "Index: ", "Index\":", "!= ", "TTL: ", "\"ttl\":"];
        if ('1'..='9').contains(&next) && before.iter().any(|before| masked.ends_with(before)) {
            masked.push('N');
            rest = rest.trim_start_matches(|digit: char| digit.is_ascii_digit());
        } else {
            masked.push(next);
            rest = &rest[next.len_utf8()..];
        }
    }
    masked
}

fn play_transcript(client: &Kind, server: &Kind) {
    restore_sigint();
    let address = reserve().to_string();
    let closed = reserve().to_string();
    let [listen, advertise] =
        ["listen", "advertise"].map(|flag| format!("--{flag}-client-urls=http://{address}"));
    let server = Server::start_with(server, "http", &["--enable-v2", &listen, &advertise]);
    eventually("the member to publish its URL", || {
        request(&address, "GET", "/v2/members/leader").body.contains(&address).then_some(())
    });
    let mut differences = Vec::new();
    for step in format!("\n{}", TRANSCRIPT.trim_end()).split("\n$ ").skip(1) {
        let step = format!("{step}\n");
        let (line, expected) = step.split_once('\n').unwrap();
        let mut shell = Command::new("sh");
        shell.env_clear().env("PATH", "/usr/bin:/bin").env("PROGRAM", client.program("etcdctl"));
        shell.env("ETCDCTL_API", "2").env("ETCDCTL_ENDPOINTS", server.url()).env("CLOSED", &closed);
        let ended =
            shell.args(["-c", &format!("{PRELUDE}{line}")]).stdin(Stdio::null()).output().unwrap();
        let mut got = mask_numbers(
            &text(&ended.stdout).replace(&address, "SERVER").replace(&closed, "CLOSED"),
        );
        if !ended.status.success() {
            got += &format!("exit {}\n", ended.status.code().unwrap_or(-1));
        }
        if got != expected {
            differences.push(format!("$ {line}\nexpected:\n{expected}got:\n{got}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn v2_commands_print_and_exit_as_those_of_etcd() {
    play_transcript(&Kind::Ours, &Kind::Ours);
}

#[test]
#[ignore = "needs real etcd"]
fn the_transcript_of_v2_commands_holds_for_the_real_etcdctl_and_the_real_server() {
    let real = Kind::Reference(reference::patched());
    play_transcript(&real, &real);
    play_transcript(&Kind::Ours, &real);
    play_transcript(&real, &Kind::Ours);
}

/// The Go etcd 3.5 responds to this with an internal error.
#[test]
fn updatedir_sets_the_ttl_of_a_directory() {
    let server = Server::start_with(&Kind::Ours, "http", &["--enable-v2"]);
    let run = |words: &[&str]| {
        etcdctl_v2().args(["--no-sync", "-C", server.address()]).args(words).output().unwrap()
    };
    assert!(run(&["set", "/d/key", "kept"]).status.success());
    let updated = text(&run(&["-o", "json", "updatedir", "/d", "--ttl", "1000"]).stdout);
    assert!(updated.contains(r#""dir":true"#) && updated.contains(r#""ttl":"#), "{updated}");
    assert_eq!(text(&run(&["get", "/d/key"]).stdout), "kept\n");
}

#[test]
fn what_is_not_served_of_v2_says_why() {
    let server = Server::start(&Kind::Ours);
    for (words, code, why) in [
        (["ls"].as_slice(), 4, "only with --enable-v2"),
        (&["cluster-health"], 4, "only with --enable-v2"),
        (&["member", "list"], 1, "only with --enable-v2"),
        (&["user", "list"], 1, "users and roles of API version 2 are not supported"),
        (&["role", "add", "x"], 1, "users and roles of API version 2 are not supported"),
        (&["auth", "enable"], 1, "users and roles of API version 2 are not supported"),
    ] {
        let ended = etcdctl_v2().args(["--endpoints", &server.url()]).args(words).output().unwrap();
        assert_eq!(ended.status.code(), Some(code), "{words:?}: {ended:?}");
        assert!(text(&ended.stderr).contains(why), "{words:?}: {ended:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn v2_commands_add_update_and_remove_a_member() {
    let cluster =
        Cluster::start(Plan::of(3).flags(&["--enable-v2", "--strict-reconfig-check=false"])).await;
    // Repeated, because a loaded machine may cause an election at any time.
    let run = |words: &[&str]| {
        eventually("a command to succeed", || {
            let ended = run_at(&cluster, 0, words);
            ended.status.success().then(|| text(&ended.stdout))
        })
    };
    let [url, moved] = [reserve(), reserve()].map(|address| format!("http://{address}"));
    let json = [("Content-Type", "application/json")];
    let address = cluster.members[0].client_address();
    for (headers, body, status) in [(&json[..], "{}", 400), (&json, "[", 400), (&[], "{}", 415)] {
        assert_eq!(post(&address, "/v2/members", headers, body).status, status, "{body}");
    }
    let added = eventually("the member to be added", || {
        let ended = run_at(&cluster, 0, &["member", "add", "fourth", &url]);
        let was_added = text(&ended.stderr).contains("peerURL exists");
        (ended.status.success() || was_added).then_some(ended)
    });
    let list_with = |url: &str| {
        eventually("the list", || Some(run(&["member", "list"])).filter(|list| list.contains(url)))
    };
    let listed = list_with(&url);
    let unstarted = format!("[unstarted]: peerURLs={url}");
    let id = listed.lines().find_map(|line| line.strip_suffix(&unstarted)).unwrap();
    if added.status.success() {
        let added = text(&added.stdout);
        let head =
            format!("Added member named fourth with ID {id} to cluster\n\nETCD_NAME=\"fourth\"\n");
        assert!(added.starts_with(&head) && added.ends_with("_STATE=\"existing\"\n"), "{added}");
        assert!(
            added.contains(&format!("fourth={url}")) && added.contains(&cluster.members[1].entry()),
            "{added}"
        );
    }
    let health = run_at(&cluster, 0, &["cluster-health"]);
    let unreachable = format!("member {id} is unreachable: no available published client urls\n");
    assert!(
        health.status.code() == Some(5) && text(&health.stdout).contains(&unreachable),
        "{health:?}"
    );
    assert_eq!(
        run(&["member", "update", id, &moved]),
        format!("Updated member with ID {id} in cluster\n")
    );
    assert!(!list_with(&moved).contains(&format!("{url}\n")));
    eventually("the member to be removed", || {
        run_at(&cluster, 0, &["member", "remove", id]);
        (run(&["member", "list"]).lines().count() == 3).then_some(())
    });
    eventually("the member to be gone for good", || {
        (request(&address, "DELETE", &format!("/v2/members/{id}")).status == 410).then_some(())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn v2_commands_work_with_certificates_and_change_no_members_once_there_are_users() {
    let mut cluster = Cluster::start(Plan::production().flags(&["--enable-v2"])).await;
    let await_health = |cluster: &Cluster, code: i32, end: &str| {
        eventually(end, || {
            let ended = run_at(cluster, 0, &["cluster-health"]);
            let printed = text(&ended.stdout);
            (ended.status.code() == Some(code) && printed.ends_with(end)).then_some(printed)
        })
    };
    assert_eq!(
        await_health(&cluster, 0, "cluster is healthy\n").matches("got healthy result").count(),
        3
    );
    let id = format!("{:x}", cluster.id(2).await);
    eventually("the refusal", || {
        let of_application = tls_flags(cluster.anonymous_tls());
        let ended = run_with(of_application, &cluster, 0, &["member", "remove", &id]);
        assert_eq!(ended.status.code(), Some(1), "{ended:?}");
        text(&ended.stderr).contains("authentication is enabled").then_some(())
    });
    let anonymous =
        etcdctl_v2().args(["-C", &cluster.members[0].client_url(), "ls"]).output().unwrap();
    assert_eq!(anonymous.status.code(), Some(4), "{anonymous:?}");
    cluster.kill(2);
    let degraded = await_health(&cluster, 5, "cluster is degraded\n");
    let url = cluster.members[2].client_url();
    assert!(
        degraded.contains(&format!("member {id} is unreachable: [{url}] are all unreachable")),
        "{degraded}"
    );
}
