//! Compares watches that run until they are stopped.

use std::io::Write;

use crate::compat::ctl::{compared_etcdctl, four_ways, line, mask_output, run, start};
use crate::support::process::Process;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

fn with_history(server: &Kind) -> Server {
    let server = Server::start(server);
    for text in ["put a 1", "put b1 x", "put b2 y"] {
        assert!(run(&Kind::Ours, &server, &[], &line(text)).contains("OK"), "{text}");
    }
    server
}

fn wait_for_lines(watch: &Process, count: usize) {
    eventually("so many lines", || (watch.printed().len() >= count).then_some(()));
}

/// The exit code, the masked standard output and the error messages of a watch.
fn ended(mut watch: Process, server: &Server) -> Vec<String> {
    let code = watch.wait_end().code();
    let printed = watch.printed();
    let mut errors = watch.output();
    for line in &printed {
        let index = errors.iter().position(|other| other == line).unwrap();
        errors.remove(index);
    }
    errors.retain(|line| !line.starts_with("{\"level\":") && !line.starts_with("hint: "));
    let text = printed.join("\n") + "\n";
    let mut record = vec![format!("{code:?}")];
    record.extend(mask_output(&text, server).lines().map(str::to_owned));
    record.extend(errors);
    record
}

#[test]
#[ignore = "needs real etcd"]
fn interactive_watches_match_etcd() {
    four_ways(|program, server| {
        let server = with_history(server);
        let (typed, mut typing) = std::io::pipe().unwrap();
        let watch = Process::start_on(
            compared_etcdctl(program, &server).args(["watch", "-i"]),
            typed.into(),
        );
        let mut type_line = |text: &str, count: usize| {
            writeln!(typing, "{text}").unwrap();
            wait_for_lines(&watch, count);
        };
        type_line("watch a --rev=2", 3);
        type_line("watch \"b\" --prefix --rev=3", 9);
        type_line("watch b1 b3 --rev=4 --prev-kv", 12);
        type_line("watch a --rev=2 -- /bin/echo seen", 16);
        type_line("", 16);
        type_line("nonsense", 16);
        type_line("watch", 16);
        type_line("watch a b --prefix", 16);
        type_line("progress", 17);
        drop(typing);
        let mut record = ended(watch, &server);
        // Each watch prints a progress line, but some may not arrive before the input ends.
        record.dedup();
        record
    });
}

/// For each set of flags, the lines printed per event: three puts, a deletion and another put.
const FORMS: [(&str, [usize; 5]); 6] = [
    ("", [3, 3, 3, 3, 3]),
    (" -w json", [1, 1, 1, 1, 1]),
    (" -w fields", [11, 11, 11, 11, 11]),
    (" --hex", [3, 3, 3, 3, 3]),
    (" --prev-kv", [3, 5, 5, 5, 3]),
    (" -- /bin/echo seen", [4, 4, 4, 4, 4]),
];

#[test]
#[ignore = "needs real etcd"]
fn watches_follow_until_they_are_interrupted() {
    four_ways(|program, server| {
        let mut record = Vec::new();
        for (flags, lines) in FORMS {
            let server = with_history(server);
            let text = format!("watch a --rev=2{flags}");
            let watch = start(program, &server, &text);
            let mut expected = lines[0];
            wait_for_lines(&watch, expected);
            // Wait for each event before the next write, so that no response holds two events.
            for (change, more) in ["put a 2", "put a 3", "del a", "put a 4"].iter().zip(&lines[1..])
            {
                assert!(run(&Kind::Ours, &server, &[], &line(change)).contains("Some(0)"));
                expected += more;
                wait_for_lines(&watch, expected);
            }
            watch.signal("INT");
            record.push(text);
            record.extend(ended(watch, &server));
        }
        record
    });
}
