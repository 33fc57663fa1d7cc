//! Compares leases, locks and elections, also with both programs in the same queue.

use std::process::Command;

use crate::compat::assert_same;
use crate::compat::ctl::{Line, four_ways, line, mask_errors, mask_field, run, start};
use crate::support::process::Process;
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

/// Lease commands; `LEASE` stands for the ID of the latest grant.
pub(super) const LEASES: &[Line] = &[
    line("lease list"),
    line("lease list -w json"),
    line("lease list -w fields"),
    line("lease list extra"),
    line("lease grant 600"),
    line("put --lease=LEASE k v"),
    line("get k -w json"),
    line("get k -w fields"),
    line("lease timetolive LEASE"),
    line("lease timetolive LEASE --keys"),
    line("lease timetolive LEASE -w json"),
    line("lease timetolive LEASE --keys -w json"),
    line("lease timetolive LEASE --keys -w fields"),
    line("lease timetolive LEASE -w table"),
    line("lease list"),
    line("lease list -w json"),
    line("lease list -w fields"),
    line("lease list -w table"),
    line("lease keep-alive LEASE --once"),
    line("lease keep-alive --once LEASE -w json"),
    line("lease keep-alive --once LEASE -w fields"),
    line("lease keep-alive --once LEASE -w table"),
    line("lease keep-alive LEASE -w table"),
    line("lease keep LEASE --once"),
    line("lease revoke LEASE"),
    line("lease revoke LEASE"),
    line("lease keep-alive LEASE"),
    line("lease keep-alive LEASE -w json"),
    line("lease keep-alive LEASE --once"),
    line("get k"),
    line("lease grant 600 -w json"),
    line("lease timetolive LEASE --keys"),
    line("lease timetolive LEASE --keys -w json"),
    line("lease revoke LEASE -w json"),
    line("lease grant 600 -w json"),
    line("lease revoke LEASE -w fields"),
    line("lease grant 600 -w json"),
    line("lease revoke LEASE -w table"),
    line("lease grant 600 -w fields"),
    line("lease grant 600 -w table"),
    line("lease grant 600 -w bogus"),
    line("lease grant"),
    line("lease grant 1 2"),
    line("lease grant x"),
    line("lease grant 99999999999"),
    line("lease grant 99999999999999999999"),
    line("lease revoke"),
    line("lease revoke zz"),
    line("lease revoke 0x12"),
    line("lease revoke 0"),
    line("lease revoke -- -5"),
    line("lease timetolive"),
    line("lease timetolive 1 2"),
    line("lease timetolive zz"),
    line("lease timetolive 1234"),
    line("lease timetolive -- -5"),
    line("lease timetolive 1234 --keys"),
    line("lease timetolive 1234 --keys -w json"),
    line("lease timetolive 1234 -w fields"),
    line("lease keep-alive"),
    line("lease keep-alive 1 2"),
    line("lease keep-alive zz"),
    line("lease keep-alive 1234"),
    line("lease keep-alive 1234 -w fields"),
    line("lease keep-alive 1234 --once"),
    line("lease"),
    line("lease bogus"),
    line("lease grant --bogus"),
    line("lease timetolive --help"),
    line("lease keep-alive --help"),
];

/// `lock` with a command.
pub(super) const LOCKS: &[Line] = &[
    line("lock"),
    line("lock l /bin/echo hi"),
    line("lock l -- /bin/echo -n hi"),
    line("lock l -w json /bin/echo hi"),
    line("lock l -- /bin/sh -c 'echo $ETCD_LOCK_KEY $ETCD_LOCK_REV'"),
    line("lock l/ -- /bin/sh -c 'echo $ETCD_LOCK_KEY $ETCD_LOCK_REV'"),
    line("lock '' -- /bin/sh -c 'echo $ETCD_LOCK_KEY'"),
    line("lock l --ttl 5 -- /bin/true"),
    line("lock l --ttl=0 /bin/true"),
    line("lock l --ttl=-1 /bin/true"),
    line("lock l --ttl=zz /bin/true"),
    line("lock l --bogus /bin/true"),
    line("lock l /bin/sh -c true"),
    line("lock l /bin/false"),
    line("lock l -- /bin/sh -c 'exit 3'"),
    line("lock l -- /bin/sh -c 'echo out; echo err >&2; exit 200'"),
    line("lock l -- /bin/sh -c 'kill -9 $$'"),
    line("lock l -- /bin/sh -c 'kill -15 $$'"),
    line("lock l /nonexistent/command"),
    line("lock l -w bogus /bin/true"),
    line("lock l /bin/cat").typing("commands do not read what we could"),
    line("get l --prefix"),
    line("lock --help"),
];

/// `elect` commands that exit immediately.
pub(super) const ELECTIONS: &[Line] = &[
    line("elect"),
    line("elect a"),
    line("elect -l"),
    line("elect a b c"),
    line("elect -l a b"),
    line("elect -l a b c"),
    line("elect a b -w bogus"),
    line("elect --bogus"),
    line("elect --help"),
];

/// The id of a lease in what a program printed.
fn granted(record: &str) -> Option<String> {
    if let Some((before, _)) = record.split_once(" granted with TTL") {
        return before.rsplit(' ').next().map(str::to_owned);
    }
    let (_, id) = record.split_once("\"ID\":")?;
    let id = &id[..id.find(|letter: char| !letter.is_ascii_digit())?];
    id.parse::<u64>().ok().map(|id| format!("{id:016x}"))
}

fn masked(record: &str, ids: &[String]) -> String {
    let mut masked = record.to_owned();
    for (number, id) in ids.iter().enumerate() {
        let decimal = u64::from_str_radix(id, 16).unwrap().to_string();
        for id in [id.as_str(), id.trim_start_matches('0'), &decimal] {
            masked = masked.replace(id, &format!("LEASE{number}"));
        }
    }
    for (field, end) in [
        ("remaining(", &[')'][..]),
        ("\"ttl\":", &[',']),
        ("\"TTL\" : ", &['\n']),
        // Keys of locks and elections, which end with the id of a lease.
        ("\nl/", &[' ', '\n']),
        ("\ne/", &[' ', '\n']),
        ("\n/", &[' ', '\n']),
        ("\"key\":\"bC8", &['"']),
        ("\"key\":\"ZS8", &['"']),
        ("\"Key\" : \"l/", &['"']),
        ("\"Key\" : \"e/", &['"']),
        ("\"lease\":", &['}', ',']),
        ("\"Lease\" : ", &['\n']),
    ] {
        masked = mask_field(&masked, field, end);
    }
    masked
}

fn play(program: &Kind, server: &Kind, lines: &[Line]) -> Vec<String> {
    let server = Server::start(server);
    lines.iter().map(|line| masked(&run(program, &server, &[], line), &[])).collect()
}

#[test]
#[ignore = "needs real etcd"]
fn commands_run_under_locks_alike() {
    four_ways(|program, server| play(program, server, LOCKS));
}

#[test]
#[ignore = "needs real etcd"]
fn protobuf_of_leases_is_the_same_bytes() {
    let dir = reference::folder();
    let real = Kind::Reference(dir);
    for kind in [&real, &Kind::Ours] {
        let server = Server::start(kind);
        for text in [
            "lease grant 600 -w protobuf",
            "lease list -w protobuf",
            "lease timetolive 1234 --keys -w protobuf",
            "lease keep-alive 1234 -w protobuf",
        ] {
            let ours = run(&Kind::Ours, &server, &[], &line(text));
            assert_eq!(run(&real, &server, &[], &line(text)), ours);
        }
    }
}

/// The exit code and masked output of a process.
fn ended(process: &mut Process, server: &Server) -> String {
    let code = process.wait_end().code();
    let output = format!("\n{}\n", process.output().join("\n"));
    format!("{code:?}{}", masked(&mask_errors(&output, server), &[]))
}

fn keys(server: &Server, prefix: &str) -> Vec<String> {
    let mut reader = start(&Kind::Ours, server, &format!("get {prefix} --prefix --keys-only"));
    assert!(reader.wait_end().success());
    reader.output().into_iter().filter(|line| !line.is_empty()).collect()
}

fn wait_for_keys(server: &Server, prefix: &str, count: usize) {
    eventually("keys below the prefix", || (keys(server, prefix).len() == count).then_some(()));
}

/// Starts a command that queues behind others below `prefix`, and waits until it does. Interrupted
/// before it watches its predecessor, etcd's `etcdctl` may leave its key behind.
fn enqueue(program: &Kind, server: &Server, text: &str, prefix: &str) -> Process {
    let watches = || server.metric("grpc_server_started_total{grpc_method=\"Watch\"");
    let keys_before = keys(server, prefix).len();
    let watches_before = watches();
    let process = start(program, server, text);
    wait_for_keys(server, prefix, keys_before + 1);
    if *program != Kind::Ours {
        eventually("a watch of the predecessor", || (watches() > watches_before).then_some(()));
    }
    process
}

fn key_of(process: &mut Process, prefix: &str) -> String {
    process.wait_line("the key", |line| line.starts_with(prefix).then(|| line.to_owned()))
}

/// Makes `holder` and `waiter` compete for one lock, and records what they print.
fn queue_for_a_lock(holder: &Kind, waiter: &Kind, server: &Kind) -> Vec<String> {
    let server = Server::start(server);
    let mut record = Vec::new();
    let mut holding = start(holder, &server, "lock l");
    key_of(&mut holding, "l/");
    let mut waiting = enqueue(waiter, &server, "lock l -- /bin/echo mine", "l/");
    let mut interrupted = enqueue(waiter, &server, "lock l", "l/");
    interrupted.signal("INT");
    record.push(ended(&mut interrupted, &server));
    wait_for_keys(&server, "l/", 2);
    assert!(!waiting.has_ended());
    holding.signal("TERM");
    record.push(ended(&mut holding, &server));
    record.push(ended(&mut waiting, &server));
    wait_for_keys(&server, "l/", 0);
    for format in ["json", "fields"] {
        let mut holding = start(holder, &server, &format!("lock l -w {format}"));
        wait_for_keys(&server, "l/", 1);
        holding.wait_line("the count", |line| line.to_lowercase().contains("count").then_some(()));
        holding.signal("INT");
        record.push(ended(&mut holding, &server));
    }
    let mut revoked = start(holder, &server, "lock l --ttl=3");
    let key = key_of(&mut revoked, "l/");
    let revoke = format!("lease revoke {}", &key["l/".len()..]);
    assert!(start(waiter, &server, &revoke).wait_end().success());
    record.push(ended(&mut revoked, &server));
    record
}

/// One election with candidates and an observer of both programs.
fn elect(leader: &Kind, other: &Kind, server: &Kind) -> Vec<String> {
    let server = Server::start(server);
    let mut record = Vec::new();
    let mut early = start(other, &server, "elect -l e -w fields");
    let mut first = start(leader, &server, "elect e one");
    key_of(&mut first, "e/");
    early.wait_line("the first leader", |line| line.contains("\"one\"").then_some(()));
    let mut listening = start(leader, &server, "elect -l e");
    listening.wait_line("the first leader", |line| (line == "one").then_some(()));
    // `b25l` is "one" in base64, and `dHdv` below is "two".
    let mut coded = start(other, &server, "elect -l e -w json");
    coded.wait_line("the first leader", |line| line.contains("\"b25l\"").then_some(()));
    let mut second = enqueue(other, &server, "elect e two", "e/");
    let mut interrupted = enqueue(other, &server, "elect e three", "e/");
    interrupted.signal("INT");
    record.push(ended(&mut interrupted, &server));
    wait_for_keys(&server, "e/", 2);
    first.signal("INT");
    record.push(ended(&mut first, &server));
    key_of(&mut second, "e/");
    listening.wait_line("the second leader", |line| (line == "two").then_some(()));
    early.wait_line("the second leader", |line| line.contains("\"two\"").then_some(()));
    coded.wait_line("the second leader", |line| line.contains("\"dHdv\"").then_some(()));
    second.signal("TERM");
    record.push(ended(&mut second, &server));
    for mut observer in [listening, early, coded] {
        observer.signal("INT");
        record.push(ended(&mut observer, &server));
    }
    wait_for_keys(&server, "e/", 0);
    record
}

fn together(play: impl Fn(&Kind, &Kind, &Kind) -> Vec<String>) {
    let dir = reference::folder();
    let real = Kind::Reference(dir);
    let expected = play(&real, &real, &real);
    for server in [&real, &Kind::Ours] {
        for (one, other) in [(&Kind::Ours, &Kind::Ours), (&Kind::Ours, &real), (&real, &Kind::Ours)]
        {
            assert_same(&expected, &play(one, other, server));
        }
    }
}

#[test]
#[ignore = "needs real etcd"]
fn both_programs_wait_for_the_same_lock() {
    together(queue_for_a_lock);
}

#[test]
#[ignore = "needs real etcd"]
fn both_programs_stand_for_the_same_election() {
    together(elect);
}

#[test]
#[ignore = "needs real etcd"]
fn leases_are_kept_alive_until_they_are_revoked() {
    four_ways(|program, server| {
        let server = Server::start(server);
        let granted = granted(&run(program, &server, &[], &line("lease grant 5"))).unwrap();
        let mut keeping = start(program, &server, &format!("lease keep-alive {granted}"));
        let renewals = |keeping: &Process| {
            keeping.output().iter().filter(|line| line.ends_with("keepalived with TTL(5)")).count()
        };
        eventually("several renewals", || (renewals(&keeping) >= 3).then_some(()));
        assert!(start(program, &server, &format!("lease revoke {granted}")).wait_end().success());
        let code = keeping.wait_end().code();
        let mut lines = keeping.output();
        lines.dedup();
        vec![format!("{code:?} {}", masked(&lines.join("\n"), &[granted]))]
    });
}

/// Bugs of etcd's lease and lock commands that we fix. Quirks that scripts may depend on are kept
/// and are in the tables above: `-w protobuf` prints only a header, `keep-alive` and `timetolive`
/// exit with 0 for a missing lease, commands under a lock get no standard input, and an observed
/// election has no count.
#[test]
#[ignore = "needs real etcd"]
fn lease_and_lock_bugs_of_etcd_are_fixed() {
    let dir = reference::folder();
    let real = Kind::Reference(dir);
    let server = Server::start(&real);
    let leases = || {
        let record = run(&Kind::Ours, &server, &[], &line("lease list"));
        record.matches("\n").count() - 2
    };
    // etcd's `lease revoke -w protobuf` revokes the lease and then exits with 4.
    let revoked = |program: &Kind| {
        let id = granted(&run(program, &server, &[], &line("lease grant 600"))).unwrap();
        run_owned(program, &server, &format!("lease revoke {id} -w protobuf"))
    };
    let theirs = revoked(&real);
    let ours = revoked(&Kind::Ours);
    assert!(
        theirs.contains("Some(4)\nError: marshal unsupported"),
        "fixed in etcd meanwhile? {theirs}"
    );
    assert!(ours.contains("Some(0)"), "{ours}");
    assert_eq!(leases(), 0);
    // etcd's `lock` leaves its lease behind, and the lock too if it cannot print.
    run_owned(&Kind::Ours, &server, "lock l /bin/true");
    let refused = run_owned(&Kind::Ours, &server, "lock l -w table");
    assert!(refused.contains("Some(4)\nError: table not supported"), "{refused}");
    assert_eq!(leases(), 0);
    run_owned(&real, &server, "lock l /bin/true");
    assert_eq!(leases(), 1, "fixed in etcd meanwhile?");
    // etcd's `lock` succeeds although its key was deleted while the command ran.
    let deleting = |program: &Kind| {
        let etcdctl = program.program("etcdctl");
        let del =
            format!("{} --endpoints={} del --prefix gone/", etcdctl.display(), server.address());
        run_owned(program, &server, &format!("lock gone -- {del}"))
    };
    assert!(deleting(&real).contains("Some(0)"), "fixed in etcd meanwhile?");
    assert!(deleting(&Kind::Ours).contains("Some(1)"));
    // In etcd, a command under two nested locks gets the outer lock's variables.
    let nested = |program: &Kind| {
        let path = program.program("etcdctl");
        let path = path.display();
        let address = server.address();
        let inner = format!("{path} --endpoints={address} lock in /usr/bin/env");
        run_owned(program, &server, &format!("lock out -- {inner}"))
    };
    assert!(nested(&real).contains("ETCD_LOCK_KEY=out/"), "fixed in etcd meanwhile?");
    assert!(nested(&Kind::Ours).contains("ETCD_LOCK_KEY=in/"));
    // etcd's `lease keep-alive` reports an unreachable server as an expired lease, and exits with
    // 0.
    let unreachable = Kind::Ours.program("etcdctl");
    let words = ["--endpoints=127.0.0.1:1", "--dial-timeout=100ms", "lease", "keep-alive", "1"];
    let output = Command::new(unreachable).env_clear().args(words).output().unwrap();
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.ends_with("Error: context deadline exceeded\n"), "{errors}");
    assert!(errors.contains("connect: connection refused"), "the cause is reported: {errors}");
}

fn run_owned(program: &Kind, server: &Server, text: &str) -> String {
    run(program, server, &[], &line(Box::leak(text.to_owned().into())))
}

#[test]
fn lock_forwards_sigterm() {
    let server = Server::start(&Kind::Ours);
    let script =
        "lock l -- /bin/sh -c 'trap \"exit 7\" TERM; echo ready; while :; do sleep 0.1; done'";
    let mut running = start(&Kind::Ours, &server, script);
    running.wait_line("the command", |line| (line == "ready").then_some(()));
    running.signal("TERM");
    assert_eq!(running.wait_end().code(), Some(7), "{:?}", running.output());
    assert!(keys(&server, "l/").is_empty());
}
