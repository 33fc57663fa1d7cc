//! What `etcdutl audit verify` takes for an incomplete write.

use std::fs;

use serde_json::json;

use super::{LOG, keys, line, put_json, run, start, start_and_stop, verdict, verify};

/// Kills a server after two puts. Returns the lines before those of the puts, and those two.
fn lines_of_a_killed_server() -> [String; 3] {
    let mut server = start(&[]);
    let log = server.home().join(LOG);
    for key in ["first", "second"] {
        put_json(&server, key);
        line(&log, &json!({"keys": keys("put", key)}));
    }
    server.process.kill();
    let text = fs::read_to_string(log).unwrap();
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    let [before @ .., first, second] = &lines[..] else { panic!("{text}") };
    [before.concat(), (*first).to_owned(), (*second).to_owned()]
}

#[test]
fn edited_last_lines_are_no_torn_write_after_a_restart() {
    let [before, first, second] = lines_of_a_killed_server();
    let dir = tempfile::tempdir().unwrap();
    let edited = second.replace("second", "others");
    let log = dir.path().join("audit.log");
    let unhashed = second.split_once(",\"hash\"").unwrap().0;
    for end in [
        format!("{first}{edited}"),
        format!("{first}{}", edited.trim_end()),
        format!("{first}{}", &edited[..edited.len() - 10]),
        format!("{first}{unhashed}}}\n"),
        format!("{first}removed\n"),
        format!("{}{edited}", first.replace("first", "other")),
        format!("{}\n{}\n", &first[..50], &second[..50]),
    ] {
        fs::write(&log, format!("{before}{end}")).unwrap();
        let is_refused = || {
            let output = run("etcdutl", &["audit", "verify", log.to_str().unwrap()]);
            let error = String::from_utf8_lossy(&output.stderr);
            output.status.code() == Some(1) && error.contains("was changed")
        };
        assert!(is_refused(), "{end}");
        start_and_stop(&log);
        assert!(is_refused(), "after a restart: {end}");
    }
}

#[test]
fn a_write_that_ends_at_any_byte_is_torn() {
    let [before, first, second] = lines_of_a_killed_server();
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("audit.log");
    for end in 1..second.len() - 1 {
        fs::write(&log, format!("{before}{first}{}", &second[..end])).unwrap();
        assert_eq!(verify(&log)["torn_writes"], 1, "{end}");
    }
    let part = &first[..50];
    let zeros = "\0".repeat(5000);
    for end in [
        part.to_owned(),
        // A start was killed as well, after its newline or within its own line.
        format!("{part}\n"),
        format!("{part}\n{}", &first[..20]),
        // A power cut lost the last blocks, or some before them.
        format!("{}{zeros}", first.trim_end()),
        format!("{part}{zeros}{}{}", &first[100..], &second[..50]),
    ] {
        fs::write(&log, format!("{before}{end}")).unwrap();
        start_and_stop(&log);
        assert_eq!(verify(&log)["torn_writes"], 1, "{end}");
    }
}

#[test]
fn an_edited_line_cannot_be_removed_after_the_restart() {
    let [before, first, second] = lines_of_a_killed_server();
    let dir = tempfile::tempdir().unwrap();
    let edited = second.replace("second", "others");
    let log = dir.path().join("audit.log");
    fs::write(&log, format!("{before}{first}{edited}")).unwrap();
    start_and_stop(&log);
    fs::write(&log, fs::read_to_string(&log).unwrap().replace(&edited, "")).unwrap();
    let (code, text) = verdict(&log, &[]);
    assert!(
        code == 1
            && text.contains("incomplete or altered audit log lines were removed before line 3"),
        "{text}"
    );
}

#[test]
fn a_torn_write_may_be_rotated_before_the_restart() {
    let [before, first, _] = lines_of_a_killed_server();
    let part = &first[..50];
    for end in [part.to_owned(), format!("{part}\n"), format!("{part}\n{part}")] {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("audit.log");
        fs::write(dir.path().join("audit.log.1"), format!("{before}{end}")).unwrap();
        start_and_stop(&log);
        let report = verify(&log);
        assert_eq!((&report["torn_writes"], &report["new_chains"]), (&json!(1), &json!(0)));
    }
}
