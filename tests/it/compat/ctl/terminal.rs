//! Password prompts and progress lines, which need a terminal.

use crate::compat::ctl::{level_flag, line, run, run_all};
use crate::support::command::TIMEOUTS;
use crate::support::reference;
use crate::support::server::{Kind, Server};
use crate::support::terminal::Terminal;

fn start(program: &Kind, server: &Server, words: &str) -> Terminal {
    let path = program.program("etcdctl");
    let address = server.address();
    let level = level_flag(program).unwrap_or_default();
    Terminal::start(
        &format!("{} {level} --endpoints={address} {words}", path.display()),
        server.home(),
    )
}

/// Types a reply to each prompt, and returns the exit code and the screen. Ours must never echo a
/// reply; etcd's turns the echo off only after the prompt, so a quick reply may show.
fn dialogue(program: &Kind, server: &Server, words: &str, steps: &[(&str, &str)]) -> String {
    let mut terminal = start(program, server, &format!("{} {words}", TIMEOUTS.join(" ")));
    for (question, response) in steps {
        terminal.wait(question);
        terminal.type_line(response);
    }
    let (mut shown, code) = terminal.end();
    for (_, response) in steps {
        assert!(program != &Kind::Ours || !shown.contains(response), "{response} shows: {shown}");
        shown = shown.replace(&format!("{response}\r\n"), "");
    }
    let lines = shown.lines().filter(|line| !line.starts_with("{\"level\":"));
    format!("{code:?} {:?}", lines.collect::<Vec<_>>())
}

#[test]
#[ignore = "needs real etcd"]
fn password_prompts_match_etcd() {
    let dir = reference::folder();
    let real = Kind::Reference(dir);
    let server = Server::start(&real);
    run_all(&server, &["user add root:rootpw", "auth enable"]);
    const AGAIN: &str = "again for confirmation: ";
    for (words, steps) in [
        ("--user root get a", &[("Password: ", "rootpw")][..]),
        ("--user root get a", &[("Password: ", "wrongpw")]),
        ("--user root:rootpw user add bob", &[("Password of bob: ", "pw1"), (AGAIN, "pw2")]),
        ("--user root:rootpw user add bob", &[("Password of bob: ", "pw1"), (AGAIN, "pw1")]),
        ("--user root:rootpw user passwd bob", &[("Password of bob: ", "pw3"), (AGAIN, "pw3")]),
        ("--user bob get a", &[("Password: ", "pw3")]),
    ] {
        let theirs = dialogue(&real, &server, words, steps);
        if words.contains("add bob") && theirs.starts_with("Some(0)") {
            run_all(&server, &["--user root:rootpw user delete bob"]);
        }
        assert_eq!(theirs, dialogue(&Kind::Ours, &server, words, steps), "{words}");
    }
}

/// The escape sequence that starts a progress line.
const OVER: &str = "\r\u{1b}[K";

#[test]
fn progress_is_shown_only_on_a_terminal() {
    let server = Server::start(&Kind::Ours);
    let mut check = start(&Kind::Ours, &server, "check perf");
    check.wait(" / 9000 writes (");
    check.interrupt();
    let (shown, _) = check.end();
    assert!(shown.contains(OVER), "{shown}");
    assert!(shown.contains("Stopped after "), "{shown}");
    let both = format!("defrag --endpoints={}", server.address());
    let (shown, code) = start(&Kind::Ours, &server, &both).end();
    assert_eq!(code, Some(0), "{shown}");
    assert!(shown.contains("defragmenting") && shown.contains("(2 of 2)"), "{shown}");
    let copy = Server::start(&Kind::Ours);
    run_all(&server, &["put a 1"]);
    let words = format!("make-mirror {}", copy.address());
    let mut mirror = start(&Kind::Ours, &server, &words);
    mirror.wait("mirror: 1 changes copied");
    mirror.interrupt();
    mirror.end();
    // Without a terminal there is no progress output.
    for text in ["check perf --duration=1s", "defrag"] {
        let record = run(&Kind::Ours, &server, &[], &line(text));
        assert!(!record.contains('\r') && !record.contains("(1 of "), "{record}");
    }
    let Some(dir) = reference::optional() else { return };
    let real = Server::start(&Kind::Reference(dir));
    let (shown, code) = start(&Kind::Ours, &real, "snapshot save s.db").end();
    assert_eq!(code, Some(0), "{shown}");
    assert!(shown.contains("snapshot: ") && shown.contains(" %)"), "{shown}");
}
