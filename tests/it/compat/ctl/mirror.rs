//! Compares `make-mirror` and the `check` commands.

use etcd::client::{Client, Options};
use futures::future::join_all;

use crate::compat::ctl::{four_ways, line, mask_errors, run, run_all, start};
use crate::support::cluster::requests;
use crate::support::server::{Kind, Server};
use crate::support::wait::{LIMIT, comes_true, eventually};

fn held(server: &Server) -> String {
    run(&Kind::Ours, server, &[], &line("get '' --prefix"))
}

#[test]
#[ignore = "needs real etcd"]
fn make_mirror_matches_etcd() {
    four_ways(|program, server| {
        let mut record = Vec::new();
        for (flags, last) in [
            ("", "a/3\nthree"),
            ("--prefix=a/", "a/3\nthree"),
            ("--prefix=a/ --dest-prefix=z/", "z/3\nthree"),
            ("--prefix=a/ --no-dest-prefix", "3\nthree"),
        ] {
            let source = Server::start(server);
            let copy = Server::start(server);
            run_all(&source, &["put a/1 one", "put a/a/2 two", "put b elsewhere"]);
            let text = format!("make-mirror {flags} {}", copy.address());
            let mut mirror = start(program, &source, &text);
            eventually("the copy of what was there", || held(&copy).contains("two").then_some(()));
            run_all(&source, &["del a/1", "put a/a/2 changed", "put a/3 three"]);
            eventually("the copy of what came", || held(&copy).contains(last).then_some(()));
            mirror.signal("INT");
            let code = mirror.wait_end().code();
            // `make-mirror` dies of the signal without printing anything.
            let said = mask_errors(&mirror.output().join("\n"), &source);
            record.push(format!("{flags}: {code:?} {said}\n{}", held(&copy)));
        }
        record
    });
}

/// The lines of a `check` command without their numbers. Progress bars and our latency and verdict
/// lines are dropped.
fn without_measures(printed: &[String]) -> Vec<String> {
    let text = printed.join("\n").replace('\r', "\n");
    let is_said = |line: &&str| {
        let own = ["Latency: ", "Verdict: ", "Stopped after "];
        !line.is_empty() && !own.iter().any(|own| line.starts_with(own))
    };
    let mut said = Vec::new();
    for line in text.lines().filter(is_said) {
        // etcd's progress bar ends without a newline, so a message may start in the middle of a
        // line. It prints two of its failures without "FAIL: ".
        let known = ["PASS", "FAIL", "Slowest", "Stddev", "Start", "Compact", "Defragment"];
        let Some(at) = known.iter().filter_map(|word| line.find(word)).min() else { continue };
        let line: String =
            line[at..].chars().map(|c| if c.is_ascii_digit() { '_' } else { c }).collect();
        let judged = line.strip_prefix("PASS: ").or(line.strip_prefix("FAIL: "));
        let subject = judged.and_then(|text| text.split(' ').next());
        // PASS or FAIL depends on the machine's speed and is not compared.
        said.push(match subject {
            Some(subject) => subject.to_owned(),
            None if line == "PASS" || line == "FAIL" => "a verdict".to_owned(),
            None => line.split_whitespace().next().unwrap_or_default().to_owned(),
        });
    }
    said
}

/// Waits until a `check` command has written at least one key.
fn wait_for_writes(server: &Server, prefix: &'static str) {
    let count = line(Box::leak(format!("get {prefix} --prefix --count-only -w fields").into()));
    eventually("some writes", || {
        let counted = run(&Kind::Ours, server, &[], &count);
        (!counted.contains("\"Count\" : 0\n")).then_some(())
    });
}

#[test]
#[ignore = "needs real etcd"]
fn check_perf_and_datascale_match_etcd() {
    four_ways(|program, server| {
        let server = Server::start(server);
        let mut scale = start(program, &server, "check datascale --auto-compact --auto-defrag");
        let mut record = vec![format!("{:?}", scale.wait_end_for(5 * LIMIT).code())];
        record.extend(without_measures(&scale.printed()));
        record.push(held(&server));
        let mut perf = start(program, &server, "check perf --auto-compact --auto-defrag");
        wait_for_writes(&server, "/etcdctl-check-perf/");
        // On SIGINT both programs report on the writes so far and delete them.
        perf.signal("INT");
        let code = perf.wait_end().code();
        assert!(matches!(code, Some(0 | 1)), "{code:?}");
        record.extend(without_measures(&perf.printed()));
        record.push(held(&server));
        record
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mirror_copies_keys_and_a_backlog_in_few_transactions() {
    const KEYS: i64 = 300;
    let connect = |server: &Server| {
        let endpoints = vec![server.address().to_owned()];
        Client::lazy(&Options { endpoints, ..Options::default() }).unwrap()
    };
    let source = Server::start(&Kind::Ours);
    let client = connect(&source);
    let keys: Vec<String> = (0..KEYS).map(|number| format!("key-{number:03}")).collect();
    join_all(keys.iter().map(|key| requests::put(&client, key, "first"))).await;
    requests::put(&client, "key-000", "second").await;
    requests::delete(&client, "key-000").await;
    requests::put(&client, "last", "v").await;
    let pairs = async |client: &Client| {
        let kvs = requests::range(client, requests::prefix("key-")).await.kvs;
        kvs.into_iter().map(|kv| (kv.key, kv.value)).collect::<Vec<_>>()
    };
    // If the destination's `--max-txn-ops` is lower than the mirror's, changes are sent one by one.
    for (flags, limit) in [("", 128), ("--rev=1", 128), ("", 2)] {
        let copy = Server::start_with(&Kind::Ours, "http", &[&format!("--max-txn-ops={limit}")]);
        let _mirror =
            start(&Kind::Ours, &source, &format!("make-mirror {flags} {}", copy.address()));
        let copy = connect(&copy);
        comes_true("the last key", async || requests::get(&copy, "last").await).await;
        assert_eq!(pairs(&copy).await, pairs(&client).await, "{flags} {limit}");
        let revision = requests::put(&copy, "after", "v").await;
        assert_eq!(revision < KEYS / 10, limit == 128, "{flags} {limit}: revision {revision}");
    }
}
