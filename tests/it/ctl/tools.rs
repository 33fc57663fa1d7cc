//! The operators' commands of our `etcdctl`, such as snapshots, mirrors, checks and downgrades.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output, Stdio};

use etcd::types::version::Level;

use crate::support::command::{bare_etcdctl, err, out};
use crate::support::pki::Pki;
use crate::support::process::Process;
use crate::support::server::{Kind, Server};
use crate::support::terminal::Terminal;
use crate::support::wait::eventually;
use crate::support::{http, reference};

fn etcdctl_in_home(server: &Server) -> Command {
    let mut command = bare_etcdctl(server.address());
    command.current_dir(server.home());
    command
}

fn run(server: &Server, words: &[&str]) -> Output {
    etcdctl_in_home(server).args(words).output().unwrap()
}

fn value(server: &Server, key: &str) -> String {
    out(&run(server, &["get", key, "--print-value-only"]))
}

#[test]
#[ignore = "needs real etcd"]
fn a_snapshot_of_a_real_server_is_whole_private_and_what_etcdutl_reads() {
    let dir = reference::folder();
    let server = Server::start(&Kind::Reference(dir.clone()));
    assert!(run(&server, &["put", "a", &"x".repeat(100_000)]).status.success());
    let saved = run(&server, &["snapshot", "save", "s.db"]);
    assert_eq!(out(&saved), "Snapshot saved at s.db\n", "{}", err(&saved));
    assert!(!err(&saved).contains('\r'), "no progress without a terminal: {}", err(&saved));
    let path = server.home().join("s.db");
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(!server.home().join("s.db.part").exists());
    let status = Command::new(dir.join("etcdutl"))
        .args(["snapshot", "status", "-w", "json"])
        .arg(&path)
        .output()
        .unwrap();
    assert!(out(&status).contains("\"revision\":2"), "{status:?}");
    let restored = Command::new(dir.join("etcdutl"))
        .args(["snapshot", "restore", "s.db", "--data-dir=restored"])
        .current_dir(server.home())
        .output()
        .unwrap();
    assert!(restored.status.success(), "the checksum is compared: {}", err(&restored));
    let level = format!("--emulated-version={}", reference::level());
    let here = run(&server, &["snapshot", "status", "s.db", "-w", "json", &level]);
    assert_eq!(out(&here), out(&status), "{}", err(&here));
}

#[test]
#[ignore = "needs real etcd"]
fn an_interrupted_snapshot_leaves_no_file() {
    let dir = reference::folder();
    let server = Server::start(&Kind::Reference(dir));
    server.process.signal("STOP");
    let mut saving = Process::start(etcdctl_in_home(&server).args(["snapshot", "save", "s.db"]));
    let part = server.home().join("s.db.part");
    eventually("the unfinished file", || part.exists().then_some(()));
    saving.signal("INT");
    assert_eq!(saving.wait_end().code(), Some(5));
    assert!(!part.exists() && !server.home().join("s.db").exists());
    assert!(saving.output().join("\n").contains("interrupt"), "{:?}", saving.output());
    server.process.signal("CONT");
}

#[test]
#[ignore = "needs real etcd"]
fn a_mirror_follows_puts_and_deletes() {
    let dir = reference::folder();
    let source = Server::start(&Kind::Reference(dir));
    let copy = Server::start(&Kind::Ours);
    for (key, value) in [("a/1", "one"), ("a/a/2", "two"), ("b", "elsewhere")] {
        assert!(run(&source, &["put", key, value]).status.success());
    }
    let words = ["make-mirror", "--prefix=a/", "--dest-prefix=z/", copy.address()];
    let mut mirror = Process::start(etcdctl_in_home(&source).args(words));
    eventually("the copy of what was there", || (value(&copy, "z/a/2") == "two\n").then_some(()));
    assert_eq!(value(&copy, "z/1"), "one\n");
    assert!(run(&source, &["put", "a/3", "three"]).status.success());
    assert!(run(&source, &["del", "a/1"]).status.success());
    eventually("the deletion", || value(&copy, "z/1").is_empty().then_some(()));
    assert_eq!(value(&copy, "z/3"), "three\n");
    assert_eq!(out(&run(&copy, &["get", "", "--prefix", "--keys-only"])), "z/3\n\nz/a/2\n\n");
    assert!(!mirror.has_ended());
    assert!(mirror.output().is_empty(), "nothing is said meanwhile: {:?}", mirror.output());
    let both = ["make-mirror", "--no-dest-prefix", "--dest-prefix=z", copy.address()];
    let both = run(&source, &both);
    assert_eq!(both.status.code(), Some(128));
    assert!(err(&both).contains("choose one"), "{}", err(&both));
    assert_eq!(run(&source, &["make-mirror"]).status.code(), Some(128));
}

#[test]
fn a_check_of_the_speed_ends_with_a_verdict_and_leaves_nothing() {
    let server = Server::start(&Kind::Ours);
    let words = ["check", "perf", "--duration=1s", "--auto-compact", "--auto-defrag"];
    let ended = run(&server, &words);
    let text = out(&ended);
    // PASS or FAIL depends on the machine's speed; only check that the report is complete.
    for part in ["Compacted with revision 152\n", "Defragmented \"", "Stddev", "p99.9", "Verdict: "]
    {
        assert!(text.contains(part), "{part}: {text}{}", err(&ended));
    }
    let passed = text.ends_with("\nPASS\n");
    assert_eq!(passed, ended.status.success(), "{text}");
    assert!(passed || text.ends_with("\nFAIL\n"), "{text}");
    assert_eq!(out(&run(&server, &["get", "", "--prefix"])), "");
    assert!(run(&server, &["put", "/etcdctl-check-perf/x", "y"]).status.success());
    let filled = run(&server, &["check", "perf"]);
    assert_eq!(filled.status.code(), Some(3));
    assert!(err(&filled).contains("prefix \"/etcdctl-check-perf/\" has keys."), "{}", err(&filled));
    assert_eq!(run(&server, &["check", "perf", "--load=z"]).status.code(), Some(4));
    assert_eq!(run(&server, &["check", "datascale", "--load=z"]).status.code(), Some(4));
}

#[test]
fn an_interrupted_check_leaves_nothing() {
    let server = Server::start(&Kind::Ours);
    let keys = |prefix: &str| {
        let words = ["get", prefix, "--prefix", "--keys-only"];
        out(&run(&server, &[&words[..], &["--limit=1"]].concat()))
    };
    for (check, prefix) in
        [("perf", "/etcdctl-check-perf/"), ("datascale", "/etcdctl-check-datascale/")]
    {
        let mut checking =
            Process::start(etcdctl_in_home(&server).args(["check", check, "--load=l"]));
        eventually("the first writes", || (!keys(prefix).is_empty()).then_some(()));
        checking.signal("INT");
        let code = checking.wait_end().code();
        let output = checking.output().join("\n");
        assert_eq!(keys(prefix), "", "{output}");
        match check {
            // `check perf` reports on the writes up to the signal.
            "perf" => assert!(output.contains("\nStopped after ") && code != Some(5), "{output}"),
            _ => assert!(output.contains("Error: interrupt: ") && code == Some(5), "{output}"),
        }
    }
}

/// Starts a check on a server of its own, and kills the server once the check writes.
fn check_without_a_server(check: &str, timeout: &str) -> Process {
    let server = Server::start(&Kind::Ours);
    let checking =
        Process::start(etcdctl_in_home(&server).args(["check", check, "--load=l", timeout]));
    let first_key = ["get", "", "--prefix", "--keys-only", "--limit=1"];
    eventually("the first writes", || (!out(&run(&server, &first_key)).is_empty()).then_some(()));
    drop(server);
    // A cleanup that is sent on a connection which only seems open fails at once, and does not wait.
    let stale = checking.network_sockets();
    eventually("the loss of all connections", || {
        checking.network_sockets().is_disjoint(&stale).then_some(())
    });
    checking
}

#[test]
fn a_signal_ends_a_check_whose_server_is_gone() {
    for check in ["perf", "datascale"] {
        let mut checking = check_without_a_server(check, "--command-timeout=3s");
        checking.signal("TERM");
        let code = checking.wait_end().code();
        let output = checking.output().join("\n");
        let advice = format!("Delete with 'etcdctl del --prefix /etcdctl-check-{check}/'");
        assert!(code == Some(5) && output.contains(&advice), "{code:?}: {output}");
    }
}

#[test]
fn repeated_signals_end_a_check_before_its_timeout() {
    let mut checking = check_without_a_server("perf", "--command-timeout=1h");
    // Pending signals merge, so three may count as one.
    eventually("the end", || {
        checking.signal("INT");
        checking.has_ended().then_some(())
    });
    assert_eq!(checking.wait_end().code(), Some(5), "{:?}", checking.output());
}

#[test]
fn a_mirror_splits_large_transactions() {
    let source = Server::start_with(&Kind::Ours, "http", &["--max-txn-ops=400"]);
    let copy = Server::start(&Kind::Ours);
    let put = |range: std::ops::Range<u32>| {
        let puts: String = range.map(|key| format!("put many{key:03} x\n")).collect();
        let mut command = etcdctl_in_home(&source);
        let mut child =
            command.arg("txn").stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
        write!(child.stdin.take().unwrap(), "\n{puts}\n\n").unwrap();
        assert!(child.wait().unwrap().success());
    };
    let count =
        || out(&run(&copy, &["get", "many", "--prefix", "--keys-only"])).lines().count() / 2;
    put(0..1);
    let mut mirror = Process::start(etcdctl_in_home(&source).args(["make-mirror", copy.address()]));
    eventually("what was there", || (count() == 1).then_some(()));
    put(1..301);
    eventually("what came at once", || (count() == 301).then_some(()));
    let from =
        ["make-mirror", "--rev=2", "--max-txn-ops=10", "--dest-prefix=other/", copy.address()];
    let _other = Process::start(etcdctl_in_home(&source).args(from));
    let others =
        || out(&run(&copy, &["get", "other/", "--prefix", "--keys-only"])).lines().count() / 2;
    eventually("the changes from there on", || (others() == 301).then_some(()));
    assert!(!mirror.has_ended());
    // `make-mirror` of etcd 3.5 does not split transactions, and fails.
    let Some(dir) = reference::optional().filter(|_| reference::level() == Level::V3_5) else {
        return;
    };
    let other = Server::start(&Kind::Ours);
    let mut command = Command::new(dir.join("etcdctl"));
    command.env_clear().args(["--endpoints", source.address(), "make-mirror", other.address()]);
    let mut theirs = Process::start(&mut command);
    eventually("a copy by the original", || (value(&other, "many300") == "x\n").then_some(()));
    eventually("its end", || {
        // Repeat the write, because the mirror does not say when it has started to watch.
        put(0..300);
        theirs.has_ended().then_some(())
    });
    assert_eq!(theirs.wait_end().code(), Some(1), "fixed in etcd meanwhile?");
    assert!(theirs.output().join("\n").contains("too many operations"), "{:?}", theirs.output());
}

#[test]
fn a_check_of_the_memory_reads_the_metrics_with_and_without_tls() {
    let pki = Pki::new();
    let server = Server::start_tls(&Kind::Ours, &pki, &[]);
    let mut command = etcdctl_in_home(&server);
    command.args(pki.client_flags("client")).args(["check", "datascale"]);
    let ended = command.output().unwrap();
    assert!(ended.status.success(), "{}{}", out(&ended), err(&ended));
    assert!(out(&ended).contains("PASS: Approximate system memory used : "), "{}", out(&ended));
    let plain = Server::start(&Kind::Ours);
    let ended = run(&plain, &["check", "datascale"]);
    assert!(out(&ended).contains("Verdict: 10000 pairs"), "{}{}", out(&ended), err(&ended));
}

#[test]
fn the_status_table_shows_when_certificates_expire() {
    let pki = Pki::new();
    let server = Server::start_tls(&Kind::Ours, &pki, &[]);
    let status = |format: &str| {
        let mut command = etcdctl_in_home(&server);
        command.args(pki.client_flags("client")).args(["endpoint", "status", "-w", format]);
        out(&command.output().unwrap())
    };
    let table = status("table");
    assert!(table.contains(" CERT EXPIRES "), "{table}");
    assert!(table.contains(" day"), "{table}");
    assert!(!status("simple").contains("day"));
    let mut process = server.process;
    process.signal("TERM");
    process.wait_end();
    let log = process.output().join("\n");
    assert!(
        !log.contains("rejected connection"),
        "the expiry probe sent no client certificate: {log}"
    );
}

#[test]
fn a_member_is_replaced_in_one_step_where_the_server_can() {
    let server = Server::start(&Kind::Ours);
    let list = out(&run(&server, &["member", "list"]));
    let id = list.split(',').next().unwrap();
    let replaced = run(&server, &["member", "replace", id, "--peer-urls=http://127.0.0.1:1"]);
    assert!(replaced.status.success(), "{}", err(&replaced));
    let text = out(&replaced);
    assert!(text.contains(&format!("will take the place of {id} ")), "{text}");
    assert!(text.contains("ETCD_INITIAL_CLUSTER_STATE=\"existing\"\n"), "{text}");
    assert!(out(&run(&server, &["member", "list"])).contains(", unstarted, "));
    let Some(dir) = reference::optional() else { return };
    let real = Server::start(&Kind::Reference(dir));
    let refused = run(&real, &["member", "replace", "1", "--peer-urls=http://127.0.0.1:1"]);
    assert_eq!(refused.status.code(), Some(4), "{refused:?}");
    assert!(err(&refused).contains("member add --learner"), "{}", err(&refused));
}

#[test]
#[ignore = "needs real etcd"]
fn downgrade_commands_work_against_etcd_3_5() {
    let dir =
        if reference::level() == Level::V3_5 { reference::folder() } else { reference::patched() };
    let real = Server::start(&Kind::Reference(dir));
    for (words, code, text) in [
        ("validate 3.4", 0, "Downgrade validate success, cluster version 3.5.0\n"),
        ("validate 3.4 -w json", 0, "\"version\":\"3.5.0\"}\n"),
        ("validate 3.4 -w protobuf", 0, "3.5.0"),
        ("validate 3.4 -w fields", 4, "Error: fields not supported as output format\n"),
        ("validate 3.4 -w table", 4, "Error: table not supported as output format\n"),
        ("validate 3.3", 1, "Error: etcdserver: invalid downgrade target version\n"),
        ("validate x", 1, "Error: etcdserver: wrong downgrade target version format\n"),
        ("cancel", 1, "Error: etcdserver: no inflight downgrade job\n"),
        // A server of etcd 3.5 enables the downgrade but never responds.
        ("enable 3.4 --command-timeout=1s", 1, "Error: context deadline exceeded\n"),
        ("enable 3.4", 1, "Error: etcdserver: cluster has a downgrade job in progress\n"),
        ("validate", 128, "Error: TARGET_VERSION not provided\n"),
        ("enable 3.4 3.3", 128, "Error: too many arguments\n"),
        ("cancel x", 128, "Error: too many arguments\n"),
    ] {
        let words: Vec<&str> = ["downgrade"].into_iter().chain(words.split(' ')).collect();
        let ended = run(&real, &words);
        assert_eq!(ended.status.code(), Some(code), "{words:?}: {}{}", out(&ended), err(&ended));
        let output = if code == 0 { out(&ended) } else { err(&ended) };
        assert!(output.ends_with(text), "{words:?}: {output}");
    }
}

/// The responses are those of etcd 3.6; etcd 3.5 implements only a part of the downgrade API.
#[test]
fn a_cluster_is_marked_for_a_downgrade() {
    let server = Server::start_with(&Kind::Ours, "http", &["--emulated-version=3.5"]);
    let expect = |words: &str, code: i32, text: &str| {
        let words: Vec<&str> = ["downgrade"].into_iter().chain(words.split(' ')).collect();
        let ended = run(&server, &words);
        assert_eq!(ended.status.code(), Some(code), "{words:?}: {}{}", out(&ended), err(&ended));
        let output = if code == 0 { out(&ended) } else { err(&ended) };
        assert!(output.ends_with(text), "{words:?}: {output}");
    };
    let version = || http::request(server.address(), "GET", "/version").body;
    let of_cluster = |cluster| format!(r#""etcdcluster":"{cluster}","storage":"3.5.0"}}"#);
    expect("cancel", 0, "Downgrade cancel success, cluster version 3.5\n");
    expect("validate 3.4", 0, "Downgrade validate success, cluster version 3.5\n");
    expect("enable 3.5", 1, "Error: etcdserver: invalid downgrade target version\n");
    expect("enable x", 1, "Error: etcdserver: wrong downgrade target version format\n");
    assert!(version().ends_with(&of_cluster("3.5.0")), "{}", version());

    expect("enable 3.4.0", 0, "Downgrade enable success, cluster version 3.5\n");
    expect("enable 3.3", 1, "Error: etcdserver: cluster has a downgrade job in progress\n");
    assert!(version().ends_with(&of_cluster("3.4.0")), "{}", version());
    let status =
        out(&run(&server, &["endpoint", "status", "-w", "json", "--emulated-version=3.7"]));
    let marked = "\"downgradeInfo\":{\"enabled\":true,\"targetVersion\":\"3.4.0\"}";
    assert!(status.contains(marked), "{status}");

    expect("cancel", 0, "Downgrade cancel success, cluster version 3.4\n");
    assert!(version().ends_with(&of_cluster("3.5.0")), "{}", version());
    let status =
        out(&run(&server, &["endpoint", "status", "-w", "json", "--emulated-version=3.7"]));
    assert!(
        status.contains(r#""storageVersion":"3.5.0","#) && status.contains(r#""downgradeInfo":{}"#),
        "{status}"
    );
}

#[test]
#[ignore = "needs real etcd"]
fn user_add_prompts_twice_and_never_echoes_the_password() {
    let dir = reference::folder();
    let server = Server::start(&Kind::Reference(dir));
    let program = Kind::Ours.program("etcdctl");
    let line = format!("{} --endpoints={} user add bob", program.display(), server.address());
    let mut terminal = Terminal::start(&line, server.home());
    terminal.wait("Password of bob: ");
    terminal.type_line("secret");
    terminal.wait("Type password of bob again");
    terminal.wait("for confirmation: ");
    terminal.type_line("secret");
    terminal.wait("User bob created");
    let (shown, code) = terminal.end();
    assert_eq!(code, Some(0), "{shown}");
    assert!(!shown.contains("secret"), "{shown}");
}
