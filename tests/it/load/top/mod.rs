//! `etcdctl top`, on a terminal and in print.

mod picture;

use std::process::Output;
use std::time::Duration;

use etcd::client::{Client, Options};
use etcd::proto::etcdserverpb::WatchCreateRequest;
use rustix::process::Signal;
use serde_json::Value;
use tokio::task::JoinSet;

use crate::support::cluster::production::APPLICATION;
use crate::support::cluster::{Cluster, Plan, address, requests};
use crate::support::pty::Pty;
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::session::{WatchSession, opening, put_request};
use crate::support::wait::{LIMIT, eventually};

/// Sets the window's title, clears the screen and reverses the text, if it is printed as it is.
const HOSTILE: &str = "/x/\x1b]0;t\x07\u{9b}2J\u{202e}\n";
const ESCAPED: &str = r"/x/\x1b]0;t\a\u009b2J\u202e\n";

/// The arguments of `top`. A busy machine must not make a member seem to hang.
fn arguments(url: &str, more: &[&str]) -> Vec<String> {
    let timeouts = ["--dial-timeout=30s", "--command-timeout=30s"];
    let words = ["top", "--endpoints", url, "--interval=200ms"].into_iter().chain(timeouts);
    words.chain(more.iter().copied()).map(str::to_owned).collect()
}

fn arguments_in(cluster: &Cluster, member: usize, more: &[&str]) -> Vec<String> {
    [arguments(&cluster.members[member].client_url(), more), cluster.client_flags()].concat()
}

fn on_terminal(arguments: &[String], variables: &[(&str, &str)]) -> Pty {
    Pty::start(&Kind::Ours.program("etcdctl"), arguments, variables)
}

fn piped(arguments: &[String]) -> Output {
    Kind::Ours.command("etcdctl").args(arguments).output().unwrap()
}

/// The exit code and the error output.
fn failure(arguments: &[String]) -> (Option<i32>, String) {
    let output = piped(arguments);
    assert!(output.stdout.is_empty(), "{output:?}");
    (output.status.code(), String::from_utf8(output.stderr).unwrap())
}

/// Repeats a command until its output is as expected: any one interval may pass without a request.
fn printed(arguments: &[String], is_expected: &dyn Fn(&str) -> bool) -> String {
    eventually("the expected report", || {
        let output = piped(arguments);
        eprintln!("{output:?}");
        let text = String::from_utf8(output.stdout).unwrap();
        (output.status.success() && is_expected(&text)).then_some(text)
    })
}

/// Writes a key again and again until the set is dropped.
fn keep_writing(tasks: &mut JoinSet<()>, client: &Client, key: &str) {
    let mut kv = client.kv();
    let request = put_request(key, "value");
    tasks.spawn(async move {
        loop {
            let _ = kv.put(request.clone()).await;
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
}

fn has_color(pty: &Pty) -> bool {
    pty.output().contains("38;5;")
}

/// The server advertises port 0, so all of this comes through the given endpoint.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_screen_shows_the_load_and_follows_keys_and_sizes() {
    let server = Server::start(&Kind::Ours);
    let options =
        Options { endpoints: vec![server.url()], dial_timeout: LIMIT, ..Options::default() };
    let client = Client::lazy(&options).unwrap();
    let mut tasks = JoinSet::new();
    keep_writing(&mut tasks, &client, "/registry/pods/default/web");
    keep_writing(&mut tasks, &client, HOSTILE);
    requests::grant(&client, 3600).await;
    let mut watch = WatchSession::over(&client);
    watch.send(opening(WatchCreateRequest { key: "quiet".into(), ..Default::default() })).await;
    assert!(watch.next().await.created);

    let mut pty = on_terminal(&arguments(&server.url(), &[]), &[]);
    pty.wait_line(&["etcdctl top", "1 of 1 members"]);
    pty.wait_line(&["watchers 1 (0 slow)", "leases 1 "]);
    pty.wait_line(&["default", "leader", &server.url()]);
    pty.wait_line(&["127.0.0.1 ", "%"]);
    pty.wait_line(&["Put "]);
    pty.wait_line(&["/registry/pods/ "]);
    pty.wait_line(&["/registry/pods/default/web "]);
    pty.wait_line(&[ESCAPED]);
    pty.wait_line(&["q quit", "p pause", "s sort", "Tab All", "Watchers"]);
    assert!(has_color(&pty) && !pty.is_restored());

    pty.wait_line(&["CLIENT ADDRESS", "▼LOAD"]);
    pty.press("s");
    pty.wait_line(&["CLIENT ADDRESS", "▼REQ/s"]);
    pty.press("\t\t");
    pty.wait_until("the clients alone", &|pty| {
        pty.lines()[2].starts_with("CLIENT") && !pty.has_line(&["METHOD"])
    });
    pty.press("\x1b[D\x1b[D");
    pty.wait_line(&["METHOD", "PREFIX"]);

    pty.press("p");
    pty.wait_line(&["PAUSED"]);
    keep_writing(&mut tasks, &client, "/later/key");
    printed(&arguments(&server.url(), &[]), &|text| text.contains("/later/key"));
    pty.press("s");
    pty.wait_line(&["HOT KEY", "▼OUT/s"]);
    assert!(!pty.has_line(&["/later/"]));
    pty.press("p");
    pty.wait_line(&["/later/key"]);

    // No key follows: crossterm holds back one that comes together with a resize until the next.
    pty.resize(20, 4);
    pty.wait_until("a tiny screen", &|pty| pty.lines()[3].starts_with("q quit"));
    pty.resize(180, 50);
    pty.wait_line(&["CLIENT ADDRESS", "METHOD"]);
    pty.wait_until("a large screen", &|pty| pty.lines()[49].starts_with("q quit"));

    pty.signal(Signal::TERM);
    assert_eq!(pty.end().code(), Some(5));
    assert!(pty.is_restored());
    assert_eq!(pty.screen().contents().trim(), "");
    let output = pty.output();
    assert!(!output.contains("\x1b]") && !output.contains(['\x07', '\n', '\u{9b}', '\u{202e}']));

    let by_letter = arguments(&server.url(), &["--separator=e", "--depth=3", "--limit=3"]);
    printed(&by_letter, &|text| text.contains("\n/registry/pods/default/we "));
    let one_row = printed(&arguments(&server.url(), &["--limit=1", "-wjson"]), &|text| {
        text.contains(r#""truncated""#)
    });
    let report: Value = serde_json::from_str(&one_row).unwrap();
    assert_eq!(report["keys"].as_array().unwrap().len(), 1);
}

#[test]
fn the_terminal_is_restored_at_every_exit() {
    let server = Server::start(&Kind::Ours);
    let start = || {
        let mut pty = on_terminal(&arguments(&server.url(), &[]), &[("NO_COLOR", "1")]);
        pty.wait_line(&["default", "leader"]);
        assert!(!pty.is_restored() && !has_color(&pty));
        pty
    };
    for key in ["q", "\x03"] {
        let mut pty = start();
        pty.press(key);
        assert_eq!(pty.end().code(), Some(0), "{key:?}");
        assert!(pty.is_restored(), "{key:?}");
    }
    for signal in [Signal::TERM, Signal::HUP, Signal::INT, Signal::QUIT] {
        let mut pty = start();
        pty.signal(signal);
        assert_eq!(pty.end().code(), Some(5), "{signal:?}");
        assert!(pty.is_restored(), "{signal:?}");
    }
    // The signal or a failed write comes first.
    let ended = start().hang_up();
    assert!(matches!(ended.code(), Some(1 | 5)), "{ended}");

    let mut pty = on_terminal(&arguments(&address::reserve().to_string(), &[]), &[]);
    assert_eq!(pty.end().code(), Some(1));
    assert!(pty.is_restored());
    assert!(pty.has_line(&["hint: ", "nothing listens there"]));
    assert!(pty.has_line(&["Error: no member reports its activity"]));
}

#[test]
fn once_and_a_dumb_terminal_get_plain_text() {
    let server = Server::start(&Kind::Ours);
    for (flags, term) in [(&["--once"][..], "xterm"), (&[], "dumb")] {
        let mut pty = on_terminal(&arguments(&server.url(), flags), &[("TERM", term)]);
        assert_eq!(pty.end().code(), Some(0));
        let output = pty.output();
        assert!(output.starts_with("1 of 1 members") && !output.contains('\x1b'), "{output}");
        assert!(output.contains("leader"), "{output}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_limit_on_the_own_certificate_does_not_lock_out() {
    let cluster = Cluster::start(Plan::of(1).with_mutual_tls()).await;
    cluster.etcdctl(0, &["put", "a", &"x".repeat(100_000)]);
    cluster.etcdctl(0, &["limit", "set", "certificate", "client", "--bytes=100"]);
    // The response leaves a debt of a quarter of an hour.
    cluster.etcdctl(0, &["get", "a"]);
    printed(&arguments_in(&cluster, 0, &[]), &|text| text.starts_with("1 of 1 members"));
}

#[test]
fn flags_out_of_range_are_refused() {
    let url = address::reserve().to_string();
    for (flag, code, text) in [
        ("--interval=99ms", 128, "--interval must be from 100ms to 60s"),
        ("--depth=0", 128, "--depth must be from 1 to 16"),
        ("--limit=4294967297", 128, "--limit must be from 0 to 1000"),
        ("--separator=", 128, "--separator must have from 1 to 16 bytes"),
        ("-wfields", 4, "fields not supported as output format"),
    ] {
        assert_eq!(failure(&arguments(&url, &[flag])), (Some(code), format!("Error: {text}\n")));
    }
}

#[test]
#[ignore = "needs real etcd"]
fn a_go_etcd_is_named_as_the_reason_for_no_report() {
    let server = Server::start(&Kind::Reference(reference::folder()));
    let (code, text) = failure(&arguments(&server.url(), &[]));
    let reason = "default: the server does not report client activity: it is a Go etcd";
    assert!(code == Some(1) && text.contains(reason), "{code:?} {text}");
}

fn states(report: &str) -> Vec<String> {
    let report: Value = serde_json::from_str(report).unwrap();
    let members = report["members"].as_array().unwrap().iter();
    members.map(|member| member["state"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_production_the_busiest_client_is_found_and_capped_with_a_member_down() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let down = cluster.follower().await;
    let up = (down + 1) % 3;
    let other = (down + 2) % 3;
    cluster.kill(down);
    let mut tasks = JoinSet::new();
    for member in [up, other] {
        let mut client = cluster.retrying_client(member);
        tasks.spawn(async move {
            loop {
                let request = || put_request("/registry/pods/default/web", "value");
                let _ = client.call(|client| async move { client.kv().put(request()).await }).await;
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
    }

    // The second endpoint is another spelling of the first.
    let again = format!("--endpoints={}", cluster.members[up].client_address());
    let mut expected = ["reporting"; 3];
    expected[down] = "down";
    let json = arguments_in(&cluster, up, &[&again, "--interval=500ms", "-wjson"]);
    let report = printed(&json, &|text| states(text) == expected && text.contains("/web"));
    let report: Value = serde_json::from_str(&report).unwrap();
    let rate = |of: &Value| of["requests_per_second"].as_f64().unwrap();
    let sum = rate(&report["members"][up]) + rate(&report["members"][other]);
    assert!((rate(&report["total"]) - sum).abs() < 0.1, "{report}");
    let clients = report["clients"].as_array().unwrap();
    let of_app: Vec<&Value> = clients.iter().filter(|client| client["user"] == "app").collect();
    assert!(matches!(of_app[..], [client] if client["certificate"] == "anonymous"), "{report}");
    assert_eq!(report["prefixes"][0]["text"], "/registry/pods/");

    let table = arguments_in(&cluster, up, &["--interval=1s", "--once"]);
    let table = printed(&table, &|text| text.contains("limit set user app --requests"));
    let advice = table.lines().last().unwrap();
    let command = advice.strip_prefix("To cap the busiest client: etcdctl ").unwrap();
    let run = |command: &str| {
        let mut words: Vec<String> = command.split(' ').map(str::to_owned).collect();
        words.push(format!("--endpoints={}", cluster.members[up].client_url()));
        printed(&[words, cluster.client_flags()].concat(), &|_| true)
    };
    run(command);
    assert!(run("limit list").contains("app"));
    // However slow the machine has become, the client exceeds this.
    run("limit set user app --requests 1");
    printed(&arguments_in(&cluster, up, &["--interval=1s"]), &|text| text.contains("LIMITED/s"));

    tasks.abort_all();
    let user = format!("--user={}:{}", APPLICATION.name, APPLICATION.password);
    eventually("a refusal", || {
        let (code, text) = failure(&arguments_in(&cluster, up, &[&user]));
        eprintln!("{text}");
        (code == Some(1) && text.contains("permission denied: top needs the root role"))
            .then_some(())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn in_production_members_hang_die_and_return_while_the_screen_goes_on() {
    let mut cluster = Cluster::start(Plan::production()).await;
    let mut pty = on_terminal(&arguments_in(&cluster, 0, &[]), &[]);
    pty.wait_line(&["3 of 3 members"]);
    cluster.pause(1);
    pty.wait_line(&["m1 ", "no response"]);
    // The only given endpoint, and with it the quorum.
    cluster.kill(0);
    pty.wait_line(&["m0 ", "down"]);
    pty.wait_line(&["m2 ", "no leader"]);
    pty.wait_line(&["1 of 3 members"]);

    let once = arguments_in(&cluster, 2, &["--dial-timeout=2s", "-wjson"]);
    printed(&once, &|text| states(text) == ["down", "unresponsive", "reporting"]);

    cluster.resume(1);
    cluster.restart(0).await;
    pty.wait_line(&["3 of 3 members"]);
    let added = cluster.add(2, true).await.node;
    pty.wait_line(&["not started"]);
    cluster.restart(added).await;
    pty.wait_line(&["m3 ", "learner"]);
    pty.press("q");
    assert_eq!(pty.end().code(), Some(0));
    assert!(!pty.output().contains('\n'), "a line was logged: {}", pty.output());
}
